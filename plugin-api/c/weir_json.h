// The tokens of JSON, for the configuration and for payloads in unit tests. Filters do not include this.
//
// Each `take_` and `parse_` function advances `*at` past a value, or returns false. Strings are decoded in place, in a
// copy of the input, because no escape is shorter than its character.

#ifndef WEIR_JSON_H
#define WEIR_JSON_H

#include <stdlib.h>
#include <string.h>

#include "weir.h"

static inline void skip_space(char **at) { *at += strspn(*at, " \t\r\n"); }

static inline bool take(char **at, const char *text) {
    size_t length = strlen(text);
    bool found = strncmp(*at, text, length) == 0;
    *at += found ? length : 0;
    return found;
}

static inline bool take_token(char **at, const char *token) {
    skip_space(at);
    return take(at, token);
}

static inline bool take_digits(char **at) {
    size_t count = strspn(*at, "0123456789");
    *at += count;
    return count > 0;
}

static inline bool take_integer(char **at) {
    take(at, "-");
    return take(at, "0") || take_digits(at);
}

static inline bool take_number(char **at) {
    if (!take_integer(at) || (take(at, ".") && !take_digits(at))) {
        return false;
    }
    if (take(at, "e") || take(at, "E")) {
        *at += **at == '+' || **at == '-';
        return take_digits(at);
    }
    return true;
}

static inline bool parse_bool(char **at, bool *value) {
    *value = take(at, "true");
    return *value || take(at, "false");
}

static inline bool parse_code_unit(char **at, uint32_t *unit) {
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
static inline bool parse_escape(char **at, uint32_t *code_point) {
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
        return true;
    }
    uint32_t low = 0;
    if (*code_point >= 0xDC00 || !take(at, "\\u") || !parse_code_unit(at, &low) || (low & 0xFC00U) != 0xDC00) {
        return false;
    }
    *code_point = 0x10000 + ((*code_point & 0x3FFU) << 10U) + (low & 0x3FFU);
    return true;
}

static inline char *put_utf8(char *out, uint32_t code_point) {
    static const uint32_t LEADS[] = {0, 0xC0, 0xE0, 0xF0};
    unsigned following = (unsigned)((code_point >= 0x80) + (code_point >= 0x800) + (code_point >= 0x10000));
    *out++ = (char)(LEADS[following] | (code_point >> (6 * following)));
    while (following-- > 0) {
        *out++ = (char)(0x80U | ((code_point >> (6 * following)) & 0x3FU));
    }
    return out;
}

static inline bool parse_text(char **at, weir_text *value) {
    if (!take_token(at, "\"")) {
        return false;
    }
    char *out = *at;
    value->data = out;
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
    value->length = (size_t)(out - value->data);
    return true;
}

#endif
