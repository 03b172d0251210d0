// Parser for the configuration: a JSON object whose values have the types of the filter's options.
//
// Each `parse_` function advances `*at` past a value, or returns false. Strings are decoded in place, in a copy
// of the input, because no escape is shorter than its character.

#include <errno.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "weir_internal.h"

typedef struct {
    /// The variable's initial value. A list is the largest type.
    unsigned char initial[sizeof(weir_strings)];
    /// The memory of a configured list.
    const char **items;
    bool given;
} option_state;

static const struct {
    size_t size;
    const char *mismatch;
} TYPES[] = {
    [WEIR_TYPE_BOOL] = {sizeof(bool), "expected true or false"},
    [WEIR_TYPE_INT64] = {sizeof(int64_t), "expected a 64-bit integer without a fraction or exponent"},
    [WEIR_TYPE_DOUBLE] = {sizeof(double), "expected a finite number"},
    [WEIR_TYPE_STRING] = {sizeof(const char *), "expected a string without null characters"},
    [WEIR_TYPE_STRINGS] = {sizeof(weir_strings), "expected a list of strings without null characters"},
};

static const char MALFORMED[] = "the configuration is not a valid JSON object";

static const weir_option *options;
static option_state *states;
static size_t option_count;

static void skip_space(char **at) { *at += strspn(*at, " \t\r\n"); }

static bool take(char **at, const char *text) {
    size_t length = strlen(text);
    bool found = strncmp(*at, text, length) == 0;
    *at += found ? length : 0;
    return found;
}

static bool take_token(char **at, const char *token) {
    skip_space(at);
    return take(at, token);
}

static bool take_digits(char **at) {
    size_t count = strspn(*at, "0123456789");
    *at += count;
    return count > 0;
}

static bool take_integer(char **at) {
    take(at, "-");
    return take(at, "0") || take_digits(at);
}

static bool parse_bool(char **at, bool *value) {
    *value = take(at, "true");
    return *value || take(at, "false");
}

static bool parse_int64(char **at, int64_t *value) {
    errno = 0;
    *value = strtoll(*at, NULL, 10);
    return errno == 0 && take_integer(at) && strspn(*at, ".eE") == 0;
}

static bool parse_double(char **at, double *value) {
    // strtod accepts more than JSON does, so the syntax is checked separately.
    *value = strtod(*at, NULL);
    if (!isfinite(*value) || !take_integer(at) || (take(at, ".") && !take_digits(at))) {
        return false;
    }
    if (take(at, "e") || take(at, "E")) {
        *at += **at == '+' || **at == '-';
        return take_digits(at);
    }
    return true;
}

static bool parse_code_unit(char **at, uint32_t *unit) {
    if (strspn(*at, "0123456789abcdefABCDEF") < 4) {
        return false;
    }
    char digits[5] = {0};
    memcpy(digits, *at, 4);
    *at += 4;
    *unit = (uint32_t)strtoul(digits, NULL, 16);
    return true;
}

/// Parses what follows a backslash.
static bool parse_escape(char **at, uint32_t *code_point) {
    static const char ESCAPES[] = "\"\\/bfnrt";
    static const unsigned char MEANINGS[] = "\"\\/\b\f\n\r\t";
    const char *escape = memchr(ESCAPES, **at, sizeof ESCAPES - 1);
    if (escape) {
        ++*at;
        *code_point = MEANINGS[escape - ESCAPES];
        return true;
    }
    if (!take(at, "u") || !parse_code_unit(at, code_point)) {
        return false;
    }
    if (*code_point < 0xD800 || *code_point > 0xDFFF) {
        return *code_point != 0;
    }
    uint32_t low = 0;
    if (*code_point >= 0xDC00 || !take(at, "\\u") || !parse_code_unit(at, &low) || (low & 0xFC00U) != 0xDC00) {
        return false;
    }
    *code_point = 0x10000 + ((*code_point & 0x3FFU) << 10U) + (low & 0x3FFU);
    return true;
}

static char *put_utf8(char *out, uint32_t code_point) {
    static const uint32_t LEADS[] = {0, 0xC0, 0xE0, 0xF0};
    unsigned following = (unsigned)((code_point >= 0x80) + (code_point >= 0x800) + (code_point >= 0x10000));
    *out++ = (char)(LEADS[following] | (code_point >> (6 * following)));
    while (following-- > 0) {
        *out++ = (char)(0x80U | ((code_point >> (6 * following)) & 0x3FU));
    }
    return out;
}

static bool parse_string(char **at, const char **value) {
    if (!take_token(at, "\"")) {
        return false;
    }
    char *out = *at;
    *value = out;
    while (!take(at, "\"")) {
        if (take(at, "\\")) {
            uint32_t code_point = 0;
            if (!parse_escape(at, &code_point)) {
                return false;
            }
            out = put_utf8(out, code_point);
        } else if ((unsigned char)**at >= ' ') {
            *out++ = *(*at)++;
        } else {
            return false;
        }
    }
    *out = '\0';
    return true;
}

static bool parse_strings(char **at, weir_strings *list, option_state *state) {
    *list = (weir_strings){0};
    if (!take(at, "[")) {
        return false;
    }
    size_t capacity = 0;
    while (!take_token(at, "]")) {
        if (list->count == capacity) {
            capacity = 2 * capacity + 1;
            state->items = weir_allocated(realloc(state->items, capacity * sizeof *state->items));
            list->items = state->items;
        }
        if ((list->count > 0 && !take(at, ",")) || !parse_string(at, &state->items[list->count])) {
            return false;
        }
        list->count++;
    }
    return true;
}

static bool parse_value(char **at, const weir_option *option, option_state *state) {
    skip_space(at);
    switch (option->type) {
    case WEIR_TYPE_BOOL:
        return parse_bool(at, option->variable);
    case WEIR_TYPE_INT64:
        return parse_int64(at, option->variable);
    case WEIR_TYPE_DOUBLE:
        return parse_double(at, option->variable);
    case WEIR_TYPE_STRING:
        return parse_string(at, option->variable);
    case WEIR_TYPE_STRINGS:
        return parse_strings(at, option->variable, state);
    }
    return false;
}

static const char *key_error(const char *key, const char *problem) {
    static char error[256];
    snprintf(error, sizeof error, "%.128s: %s", key, problem);
    return error;
}

static const char *set_option(char **at) {
    const char *key = NULL;
    if (!parse_string(at, &key) || !take_token(at, ":")) {
        return MALFORMED;
    }
    for (size_t i = 0; i < option_count; i++) {
        const weir_option *option = &options[i];
        if (strcmp(option->key, key) != 0) {
            continue;
        }
        if (states[i].given) {
            return key_error(key, "duplicate key");
        }
        states[i].given = true;
        return parse_value(at, option, &states[i]) ? NULL : key_error(key, TYPES[option->type].mismatch);
    }
    return key_error(key, "unknown key");
}

static const char *set_given_options(char *at) {
    if (!take_token(&at, "{")) {
        return MALFORMED;
    }
    for (bool first = true; !take_token(&at, "}"); first = false) {
        const char *error = first || take(&at, ",") ? set_option(&at) : MALFORMED;
        if (error) {
            return error;
        }
    }
    skip_space(&at);
    return *at ? MALFORMED : NULL;
}

/// Saves the defaults on the first call. Only unit tests configure a filter again.
static void restore_defaults(void) {
    if (!states) {
        options = weir_extension.options;
        while (options && options[option_count].key) {
            option_count++;
        }
        states = weir_allocated(calloc(option_count + 1, sizeof *states));
        for (size_t i = 0; i < option_count; i++) {
            memcpy(states[i].initial, options[i].variable, TYPES[options[i].type].size);
        }
    }
    for (size_t i = 0; i < option_count; i++) {
        memcpy(options[i].variable, states[i].initial, TYPES[options[i].type].size);
        states[i].given = false;
    }
}

const char *weir_set_options(const char *json) {
    restore_defaults();
    static char *copy;
    free(copy);
    copy = weir_allocated(strdup(json));

    const char *error = set_given_options(copy);
    for (size_t i = 0; !error && i < option_count; i++) {
        if (options[i].required && !states[i].given) {
            error = key_error(options[i].key, "the key is required");
        }
    }
    return error;
}
