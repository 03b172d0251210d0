// Payload paths in unit tests, where there is no host. They follow the cases in weir's paths.tsv.

#include <errno.h>
#include <math.h>

#include "weir_internal.h"
#include "weir_json.h"

#ifndef __wasm__

enum { MAX_NAMES = 32, MAX_DOUBLE_DIGITS = 17 };

static char *copy_of(const void *data, size_t length) {
    return memcpy(weir_allocated(calloc(length + 1, 1)), data, length);
}

// --- Paths ---

/// Returns whether a name that is not quoted has Unicode's white space.
static bool has_space(weir_text name) {
    static const uint32_t RANGES[][2] = {{9, 13},          {' ', ' '},       {0x85, 0x85},     {0xA0, 0xA0},
                                         {0x1680, 0x1680}, {0x2000, 0x200A}, {0x2028, 0x2029}, {0x202F, 0x202F},
                                         {0x205F, 0x205F}, {0x3000, 0x3000}};
    for (size_t i = 0; i < sizeof RANGES / sizeof *RANGES; i++) {
        for (uint32_t code_point = RANGES[i][0]; code_point <= RANGES[i][1]; code_point++) {
            char space[5] = {0};
            put_utf8(space, code_point);
            const char *found = strstr(name.data, space);
            if (found && found < name.data + name.length) {
                return true;
            }
        }
    }
    return false;
}

static bool parse_step(char **at, bool is_first, weir_text *name) {
    if (take(at, "[")) {
        return parse_text(at, name) && take(at, "]");
    }
    if (!is_first && !take(at, ".")) {
        return false;
    }
    *name = (weir_text){*at, strcspn(*at, ".[]*\"'")};
    *at += name->length;
    return name->length > 0 && !weir_equals(*name, "$") && !has_space(*name);
}

/// Returns the number of names, or 0 if the path is invalid.
static size_t parse_path(char *at, weir_text names[MAX_NAMES]) {
    size_t count = 0;
    for (; *at; count++) {
        if (count == MAX_NAMES || !parse_step(&at, count == 0, &names[count])) {
            return 0;
        }
    }
    return count;
}

// --- JSON, with Python's words for some doubles, and with the bare numbers that fastjson writes as names ---

static bool take_special_double(char **at) { return take(at, "NaN") || take(at, "Infinity") || take(at, "-Infinity"); }

/// Unlike `parse_text`, it changes nothing, and allows lone surrogates.
static bool take_string(char **at) {
    for (++*at; !take(at, "\"");) {
        uint32_t unused = 0;
        if (take(at, "\\u") ? !parse_code_unit(at, &unused)
                            : (take(at, "\\") ? !parse_escape(at, &unused) : (unsigned char)*(*at)++ < ' ')) {
            return false;
        }
    }
    return true;
}

static void put(FILE *out, const char *start, const char *end, const char *quote) {
    if (out) {
        fprintf(out, "%s%.*s%s", quote, (int)(end - start), start, quote);
    }
}

/// Like `copy_value`, for a name or a value without parts.
static bool copy_token(char **at, bool is_name, FILE *out) {
    skip_space(at);
    char *start = *at;
    if (*start == '"') {
        bool is_valid = take_string(at);
        put(out, start, *at, "");
        return is_valid && (!out || parse_text(&start, &(weir_text){0}));
    }
    if (!is_name && (take(at, "null") || take(at, "true") || take(at, "false"))) {
        put(out, start, *at, "");
        return true;
    }
    bool is_special = !is_name && take_special_double(at);
    bool is_valid = is_special || (take_number(at) && (!out || is_name || isfinite(strtod(start, NULL))));
    put(out, start, *at, is_name || is_special ? "\"" : "");
    return is_valid;
}

static bool copy_mark(char **at, const char *mark, FILE *out) {
    return take_token(at, mark) && (!out || fputs(mark, out) >= 0);
}

/// Passes a value. With `out`, it also checks that weir can decode it, and writes it there without white space.
static bool copy_value(char **at, FILE *out) {
    bool is_object = copy_mark(at, "{", out);
    if (!is_object && !copy_mark(at, "[", out)) {
        return copy_token(at, false, out);
    }
    for (bool is_first = true; !copy_mark(at, is_object ? "}" : "]", out); is_first = false) {
        if ((!is_first && !copy_mark(at, ",", out)) ||
            (is_object && !(copy_token(at, true, out) && copy_mark(at, ":", out))) || !copy_value(at, out)) {
            return false;
        }
    }
    return true;
}

/// Moves from the start of a valid value to its last member with a name, or to NULL if it has none.
static const char *enter(char **value, weir_text wanted) {
    char *at = *value;
    *value = NULL;
    if (!take_token(&at, "{")) {
        return take(&at, "null") ? NULL : "the path does not lead through objects";
    }
    for (; !take_token(&at, "}"); take_token(&at, ",")) {
        weir_text name = {at, 0};
        if (take_number(&at)) {
            name.length = (size_t)(at - name.data);
        } else if (!parse_text(&at, &name)) {
            return "a name has a lone surrogate";
        }
        take_token(&at, ":");
        if (name.length == wanted.length && memcmp(name.data, wanted.data, name.length) == 0) {
            *value = at;
        }
        copy_value(&at, NULL);
    }
    return NULL;
}

// --- Numbers ---

typedef struct {
    double value;
    /// Whether it has more digits than a double.
    bool is_long;
    /// The length of its integer part, if it is an integer whose digits weir keeps. Otherwise 0.
    size_t whole;
} json_number;

static bool parse_number(char *start, json_number *number) {
    char *end = start;
    if (!take_number(&end)) {
        return false;
    }
    size_t digits = 0;
    for (const char *at = start + strspn(start, "-0."); at < end && *at != 'e' && *at != 'E'; at++) {
        digits += *at != '.';
    }
    *number = (json_number){strtod(start, NULL), digits > MAX_DOUBLE_DIGITS, 0};
    char *point = start;
    take_integer(&point);
    if (point == end || (number->is_long && point + strspn(point, ".0") == end)) {
        number->whole = (size_t)(point - start);
    }
    return isfinite(number->value);
}

static bool to_integer(char *at, int64_t *value) {
    json_number number = {0};
    if (!parse_number(at, &number)) {
        return false;
    }
    if (number.whole > 0) {
        errno = 0;
        *value = strtoll(at, NULL, 10);
        return errno == 0;
    }
    bool is_exact = !number.is_long && fabs(number.value) < 0x1p53 && number.value == (double)(int64_t)number.value;
    *value = is_exact ? (int64_t)number.value : 0;
    return is_exact;
}

/// Returns whether an integer is exactly a double, or is its shortest digits with zeros after them.
static bool keeps_digits(const char *integer, json_number number) {
    char text[sizeof "-" + 309];
    snprintf(text, sizeof text, "%.0f", number.value);
    if (strlen(text) == number.whole && memcmp(text, integer, number.whole) == 0) {
        return true;
    }
    for (int precision = 0; precision == 0 || strtod(text, NULL) != number.value; precision++) {
        snprintf(text, sizeof text, "%.*e", precision, number.value);
    }
    const char *shortest = text;
    for (size_t i = 0; i < number.whole; i++) {
        shortest += *shortest == '.';
        if (integer[i] != (*shortest == 'e' ? '0' : *shortest)) {
            return false;
        }
        shortest += *shortest != 'e';
    }
    return true;
}

static bool to_float(char *at, int64_t *bits) {
    double value = strtod(at, NULL);
    memcpy(bits, &value, sizeof value);
    json_number number = {0};
    return take_special_double(&at) || (parse_number(at, &number) && (number.whole == 0 || keeps_digits(at, number)));
}

// --- Cells ---

static bool convert(char *at, weir_field_kind kind, weir_path_cell *cell) {
    if (!at || take_token(&at, "null")) {
        return true;
    }
    if (kind == WEIR_PAYLOAD_TEXT) {
        weir_text text = {0};
        if (parse_text(&at, &text)) {
            *cell = (weir_path_cell){.text = copy_of(text.data, text.length), .length = text.length};
        }
        return cell->text != NULL;
    }
    if (kind == WEIR_PAYLOAD_VALUE) {
        FILE *out = weir_allocated(open_memstream(&cell->text, &cell->length));
        bool is_valid = copy_value(&at, out);
        return fclose(out) == 0 && is_valid;
    }
    cell->number.present = true;
    if (kind == WEIR_PAYLOAD_BOOL) {
        bool flag = false;
        bool is_valid = parse_bool(&at, &flag);
        cell->number.value = flag;
        return is_valid;
    }
    return kind == WEIR_PAYLOAD_FLOAT ? to_float(at, &cell->number.value) : to_integer(at, &cell->number.value);
}

static const char *find(const weir_text *names, size_t count, weir_field_kind kind, weir_bytes document,
                        weir_path_cell *cell) {
    char *text = copy_of(document.data, document.length);
    weir_repair_utf8(text);
    char *value = text;
    take(&value, "\xEF\xBB\xBF");
    char *end = value;
    bool is_valid = memcmp(text, document.data, document.length) == 0 && copy_value(&end, NULL);
    const char *error = is_valid && end + strspn(end, " \t\r\n") == text + document.length ? NULL : "it is not JSON";
    for (size_t i = 0; i < count && value && !error; i++) {
        error = enter(&value, names[i]);
    }
    if (!error && !convert(value, kind, cell)) {
        error = "that type cannot hold the value exactly";
    }
    free(text);
    return error;
}

const char *weir_find_path(weir_field path, weir_bytes document, weir_path_cell *cell) {
    char *steps = weir_allocated(strdup(path.name));
    weir_text names[MAX_NAMES];
    size_t count = parse_path(steps, names);
    const char *error = count > 0 ? find(names, count, path.kind, document, cell) : "invalid path";
    free(steps);
    return error;
}

const char *weir_convert_path(weir_field_kind kind, weir_bytes document, weir_path_cell *cell) {
    return find(NULL, 0, kind, document, cell);
}

#endif
