// Messages, tables and logging in unit tests, where there is no host.

#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "weir_internal.h"
#include "weir_test.h"

#ifndef __wasm__

struct weir_row {
    const weir_sample *samples;
};

static weir_field_kind stored_as(weir_field_kind kind) { return kind == WEIR_NUMBER ? WEIR_PROPERTY : kind; }

weir_bytes weir_row_bytes(const weir_row *row, size_t slot) {
    weir_field field = {stored_as(weir_fields[slot].kind), weir_fields[slot].name};
    for (const weir_sample *sample = row->samples; sample->kind; sample++) {
        if (sample->value && weir_field_is(field, stored_as(sample->kind), sample->name)) {
            size_t length = sample->length > 0 ? sample->length : strlen(sample->value);
            return (weir_bytes){(const uint8_t *)sample->value, length};
        }
    }
    return (weir_bytes){0};
}

weir_integer weir_row_integer(const weir_row *row, size_t slot) {
    weir_bytes bytes = weir_row_bytes(row, slot);
    if (bytes.length == 0 || isspace(bytes.data[0])) {
        return (weir_integer){0};
    }
    char *text = memcpy(weir_allocated(calloc(bytes.length + 1, 1)), bytes.data, bytes.length);
    char *end = NULL;
    errno = 0;
    int64_t value = 0;
    if (weir_fields[slot].kind == WEIR_PAYLOAD_FLOAT) {
        double number = strtod(text, &end);
        memcpy(&value, &number, sizeof value);
    } else if (weir_fields[slot].kind == WEIR_PAYLOAD_BOOL) {
        value = strcmp(text, "true") == 0;
        end = value || strcmp(text, "false") == 0 ? text + bytes.length : text;
    } else {
        value = strtoll(text, &end, 10);
    }
    bool valid = errno == 0 && end == text + bytes.length;
    free(text);
    return (weir_integer){valid, valid ? value : 0};
}

bool weir_row_fetch_payload(weir_row *, weir_bytes *result) {
    *result = (weir_bytes){(const uint8_t *)"", 0};
    return true;
}

static const weir_test_cell *cells;

void weir_test_tables(const weir_test_cell *all) { cells = all; }

const char *weir_declare_table(const char *, const char *) {
    return cells ? NULL : "the filter declares a table: call weir_test_tables first";
}

static bool is_in_column(const weir_test_cell *cell, const char *column) {
    if (!column) {
        return !cell->column;
    }
    return !*column || (cell->column && strcmp(cell->column, column) == 0);
}

bool weir_row_look_up(weir_row *, const char *table, weir_text key, const char *column, weir_text *result) {
    for (const weir_test_cell *cell = cells; cell && cell->table; cell++) {
        if (strcmp(cell->table, table) == 0 && weir_equals(key, cell->key) && is_in_column(cell, column)) {
            const char *text = column && !*column ? "" : cell->value;
            *result = (weir_text){text, text ? strlen(text) : 0};
        }
    }
    return true;
}

void weir_write_log(uint32_t level, char *text) {
    static const char *const LEVELS[] = {"trace", "debug", "info", "warn", "error"};
    uint32_t shown = level == WEIR_REASON ? WEIR_WARN : level;
    fprintf(stderr, "%s: %s\n", LEVELS[shown < WEIR_ERROR ? shown : WEIR_ERROR], text);
}

const char *weir_test_configure(const char *json) { return weir_configure(json); }

weir_verdict weir_test_samples(const weir_sample *samples) {
    weir_row row = {samples};
    for (size_t slot = 0; slot < weir_field_count; slot++) {
        weir_field field = weir_fields[slot];
        bool is_typed = field.kind >= WEIR_PAYLOAD_NUMBER && field.kind <= WEIR_PAYLOAD_BOOL;
        if (is_typed && weir_row_bytes(&row, slot).data && !weir_row_integer(&row, slot).present) {
            weir_log(WEIR_WARN, "%s is not a %s", field.name, weir_kind_identifier(field.kind));
            return (weir_verdict){WEIR_FAILED, 0};
        }
    }
    return weir_evaluate(&row);
}

#endif
