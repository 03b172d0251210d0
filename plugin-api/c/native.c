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
    /// By slot.
    weir_path_cell paths[WEIR_MAX_FIELDS];
};

static weir_field_kind stored_as(weir_field_kind kind) { return kind == WEIR_NUMBER ? WEIR_PROPERTY : kind; }

static weir_bytes sample_of(const weir_row *row, weir_field_kind kind, const char *name) {
    weir_field field = {stored_as(kind), name};
    for (const weir_sample *sample = row->samples; sample->kind; sample++) {
        if (sample->value && weir_field_is(field, stored_as(sample->kind), sample->name)) {
            size_t length = sample->length > 0 ? sample->length : strlen(sample->value);
            return (weir_bytes){(const uint8_t *)sample->value, length};
        }
    }
    return (weir_bytes){0};
}

weir_bytes weir_row_bytes(const weir_row *row, size_t slot) {
    const weir_path_cell *found = &row->paths[slot];
    return found->text ? (weir_bytes){(const uint8_t *)found->text, found->length}
                       : sample_of(row, weir_fields[slot].kind, weir_fields[slot].name);
}

weir_integer weir_row_integer(const weir_row *row, size_t slot) {
    if (weir_fields[slot].kind <= WEIR_PAYLOAD_VALUE) {
        return row->paths[slot].number;
    }
    weir_bytes bytes = weir_row_bytes(row, slot);
    if (bytes.length == 0 || isspace(bytes.data[0])) {
        return (weir_integer){0};
    }
    char *text = memcpy(weir_allocated(calloc(bytes.length + 1, 1)), bytes.data, bytes.length);
    char *end = NULL;
    errno = 0;
    int64_t value = strtoll(text, &end, 10);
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

/// Returns NULL, or the reason why weir would fail the message.
static const char *read_path(const weir_row *row, weir_field path, weir_path_cell *cell) {
    weir_bytes own = sample_of(row, path.kind, path.name);
    if (own.data) {
        bool is_text = path.kind == WEIR_PAYLOAD_TEXT || path.kind == WEIR_PAYLOAD_VALUE;
        return is_text ? NULL : weir_convert_path(path.kind, own, cell);
    }
    weir_bytes document = sample_of(row, WEIR_DECODED_PAYLOAD, NULL);
    document = document.data ? document : sample_of(row, WEIR_PAYLOAD, NULL);
    return weir_find_path(path, document.data ? document : (weir_bytes){(const uint8_t *)"null", 4}, cell);
}

weir_verdict weir_test_samples(const weir_sample *samples) {
    weir_row row = {.samples = samples};
    const char *error = NULL;
    for (size_t slot = 0; slot < weir_field_count && !error; slot++) {
        weir_field field = weir_fields[slot];
        error = field.kind <= WEIR_PAYLOAD_VALUE ? read_path(&row, field, &row.paths[slot]) : NULL;
        if (error) {
            weir_log(WEIR_WARN, "cannot read %s as %s: %s", field.name, weir_kind_identifier(field.kind), error);
        }
    }
    weir_verdict verdict = error ? (weir_verdict){WEIR_FAILED, 0} : weir_evaluate(&row);
    for (size_t slot = 0; slot < weir_field_count; slot++) {
        free(row.paths[slot].text);
    }
    return verdict;
}

#endif
