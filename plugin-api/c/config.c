// Parser for the configuration: a JSON object whose values have the types of the filter's options.

#include <errno.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "weir_internal.h"
#include "weir_json.h"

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

static bool parse_int64(char **at, int64_t *value) {
    errno = 0;
    *value = strtoll(*at, NULL, 10);
    return errno == 0 && take_integer(at) && strspn(*at, ".eE") == 0;
}

static bool parse_double(char **at, double *value) {
    // strtod accepts more than JSON does, so the syntax is checked separately.
    *value = strtod(*at, NULL);
    return isfinite(*value) && take_number(at);
}

static bool parse_string(char **at, const char **value) {
    weir_text text = {0};
    bool is_valid = parse_text(at, &text) && strlen(text.data) == text.length;
    *value = text.data;
    return is_valid;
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
