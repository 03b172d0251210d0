// The imports and exports of the world filter-guest, in the canonical ABI of the component model, and the
// reader of its batches. weir.wit defines their layout, and guarantees that all offsets are in range.

// For open_memstream, whichever version of POSIX the project selects.
#undef _POSIX_C_SOURCE
#define _POSIX_C_SOURCE 200809L // NOLINT(bugprone-reserved-identifier)

#include <stdlib.h>
#include <string.h>

#include "weir_internal.h"

#ifdef __wasm__

#define IMPORT(name) __attribute__((import_module("weir:extension/host@1.0.0"), import_name(name)))
#define EXPORT(name) __attribute__((export_name(name)))

enum : unsigned { LAYOUT_VERSION = 1, FLAG_CONSTANT = 1, FLAG_ALL_PRESENT = 2 };

/// A string or list<u8>.
typedef struct {
    char *data;
    size_t length;
} list;

/// A result with a list in both cases.
typedef struct {
    bool failed;
    list value;
} call_result;

/// A result<option<string>, string>.
typedef struct {
    bool failed;
    union {
        list error;
        struct {
            bool present;
            list text;
        } found;
    };
} lookup_result;

/// Memory that is freed after a message.
typedef struct owned {
    struct owned *next;
    char *data;
} owned;

typedef struct {
    uint16_t slot;
    uint8_t type, flags;
    uint32_t presence, offsets, data;
} column_header;

/// The start of a batch. Its sections are aligned, because its memory comes from malloc.
typedef struct {
    uint16_t layout, column_count;
    uint32_t row_count, total_bytes, flags;
    column_header columns[];
} batch_header;

struct weir_row {
    const uint8_t *batch;
    /// By slot. NULL if the field is missing in every message.
    const column_header *const *columns;
    size_t index;
    call_result fetched_payload;
    owned *lookups;
};

IMPORT("log") void weir_host_log(uint32_t level, const char *text, size_t length);
IMPORT("payload") void weir_host_payload(size_t index, call_result *result);
IMPORT("declare-table") void weir_host_declare(const char *, size_t, const char *, size_t, call_result *);
IMPORT("table-row") void weir_host_row(const char *, size_t, const char *, size_t, lookup_result *);
IMPORT("table-cell")
void weir_host_cell(const char *, size_t, const char *, size_t, const char *, size_t, lookup_result *);

EXPORT("cabi_realloc") void *weir_export_allocate(void *old, size_t old_size, size_t alignment, size_t size);
EXPORT("weir:extension/meta@1.0.0#describe") const list *weir_export_describe(void);
EXPORT("weir:extension/meta@1.0.0#configure") const call_result *weir_export_configure(char *json, size_t length);
EXPORT("weir:extension/filter@1.0.0#judge") const call_result *weir_export_judge(batch_header *batch, size_t length);

void weir_write_log(uint32_t level, char *text) {
    weir_repair_utf8(text);
    weir_host_log(level, text, strlen(text));
}

static const void *section(const weir_row *row, uint32_t offset) { return row->batch + offset; }

/// Finds the index of the row's cell in a column. Returns false if the cell is missing.
static bool find_cell(const weir_row *row, const column_header *column, size_t *cell) {
    if (!column) {
        return false;
    }
    *cell = column->flags & FLAG_CONSTANT ? 0 : row->index;
    const uint8_t *presence = section(row, column->presence);
    return (column->flags & (FLAG_CONSTANT | FLAG_ALL_PRESENT)) || (presence[*cell / 8] & (1U << (*cell % 8)));
}

weir_bytes weir_row_bytes(const weir_row *row, size_t slot) {
    const column_header *column = row->columns[slot];
    size_t cell = 0;
    if (!find_cell(row, column, &cell)) {
        return (weir_bytes){0};
    }
    const uint32_t *offsets = section(row, column->offsets);
    return (weir_bytes){section(row, column->data + offsets[cell]), offsets[cell + 1] - offsets[cell]};
}

weir_integer weir_row_integer(const weir_row *row, size_t slot) {
    const column_header *column = row->columns[slot];
    size_t cell = 0;
    if (!find_cell(row, column, &cell)) {
        return (weir_integer){0};
    }
    const int64_t *values = section(row, column->data);
    return (weir_integer){true, values[cell]};
}

bool weir_row_fetch_payload(weir_row *row, weir_bytes *result) {
    call_result *fetched = &row->fetched_payload;
    if (!fetched->value.data) {
        weir_host_payload(row->index, fetched);
    }
    *result = (weir_bytes){(const uint8_t *)fetched->value.data, fetched->value.length};
    return !fetched->failed;
}

const char *weir_declare_table(const char *table, const char *columns) {
    static call_result result;
    free(result.value.data);
    result = (call_result){0};
    weir_host_declare(table, strlen(table), columns ? columns : "", columns ? strlen(columns) : 0, &result);
    if (result.failed) {
        result.value.data[result.value.length] = '\0';
    }
    return result.value.data;
}

bool weir_row_look_up(weir_row *row, const char *table, weir_text key, const char *column, weir_text *result) {
    lookup_result lookup = {0};
    if (column) {
        weir_host_cell(table, strlen(table), key.data, key.length, column, strlen(column), &lookup);
    } else {
        weir_host_row(table, strlen(table), key.data, key.length, &lookup);
    }
    if (lookup.failed || lookup.found.present) {
        list text = lookup.failed ? lookup.error : lookup.found.text;
        owned *kept = weir_allocated(malloc(sizeof *kept));
        *kept = (owned){row->lookups, text.data};
        row->lookups = kept;
        *result = (weir_text){text.data, text.length};
    }
    return !lookup.failed;
}

static void free_row(weir_row *row) {
    free(row->fetched_payload.value.data);
    while (row->lookups) {
        owned *kept = row->lookups;
        row->lookups = kept->next;
        free(kept->data);
        free(kept);
    }
}

/// Ends a call. It takes ownership of `value`, which the host copies before the next call.
static const call_result *respond(bool failed, list value) {
    static call_result response;
    fflush(stdout);
    free(response.value.data);
    response = (call_result){failed, value};
    return &response;
}

static const call_result *respond_with_error(const char *error) {
    char *text = weir_allocated(strdup(error));
    weir_repair_utf8(text);
    return respond(true, (list){text, strlen(text)});
}

static const call_result *respond_with_json(void (*write_json)(FILE *)) {
    list json = {0};
    FILE *out = weir_allocated(open_memstream(&json.data, &json.length));
    write_json(out);
    fclose(out);
    return respond(false, json);
}

/// Allocates one spare byte, so that text can be terminated.
void *weir_export_allocate(void *old, size_t, size_t, size_t size) {
    void *memory = realloc(old, size + 1);
    if (!memory) {
        // This function must not call the host, not even to log.
        abort();
    }
    return memory;
}

const list *weir_export_describe(void) { return &respond_with_json(weir_write_description)->value; }

const call_result *weir_export_configure(char *json, size_t length) {
    json[length] = '\0';
    const char *error = weir_configure(json);
    free(json);
    return error ? respond_with_error(error) : respond_with_json(weir_write_fields);
}

static list evaluate_batch(const batch_header *batch) {
    const column_header *columns[WEIR_MAX_FIELDS];
    for (size_t slot = 0; slot < weir_field_count; slot++) {
        columns[slot] = NULL;
    }
    for (size_t i = 0; i < batch->column_count; i++) {
        if (batch->columns[i].slot < weir_field_count) {
            columns[batch->columns[i].slot] = &batch->columns[i];
        }
    }
    size_t count = batch->row_count;
    list encoded = {weir_allocated(malloc(count * (1 + sizeof(uint32_t)))), count};
    for (size_t i = 0; i < count; i++) {
        weir_row row = {.batch = (const uint8_t *)batch, .columns = columns, .index = i};
        weir_verdict verdict = weir_evaluate(&row);
        free_row(&row);
        encoded.data[i] = (char)verdict.outcome;
        if (verdict.outcome == WEIR_RESCHEDULED) {
            memcpy(encoded.data + encoded.length, &verdict.delay_ms, sizeof verdict.delay_ms);
            encoded.length += sizeof verdict.delay_ms;
        }
    }
    return encoded;
}

const call_result *weir_export_judge(batch_header *batch, size_t length) {
    const call_result *response =
        length >= sizeof *batch && batch->layout == LAYOUT_VERSION
            ? respond(false, evaluate_batch(batch))
            : respond_with_error("this extension does not support the batch's layout version");
    free(batch);
    return response;
}

#endif
