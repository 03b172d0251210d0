// Declarations that the SDK's files share. Filters do not include this.

#ifndef WEIR_INTERNAL_H
#define WEIR_INTERNAL_H

#include <stdio.h>

#include "weir.h"

/// The host's limits.
enum { WEIR_MAX_FIELDS = 256, WEIR_MAX_LINE_BYTES = 4096 };

/// The level of a warning that says why a message has failed.
enum { WEIR_REASON = 131 };

/// The values of one message: a row of a batch in component.c, or samples in native.c.
typedef struct weir_row weir_row;

// component.c or native.c. A slot is an index into `weir_fields`.

weir_bytes weir_row_bytes(const weir_row *row, size_t slot);
weir_integer weir_row_integer(const weir_row *row, size_t slot);
/// Gets a payload that the row lacks. If that fails, `result` is the reason.
bool weir_row_fetch_payload(weir_row *row, weir_bytes *result);
/// Gets a cell, or without a column a row, which is valid until the message has been evaluated. If that fails,
/// `result` is the reason.
bool weir_row_look_up(weir_row *row, const char *table, weir_text key, const char *column, weir_text *result);
/// The level is a `weir_level` or `WEIR_REASON`. May modify the text.
void weir_write_log(uint32_t level, char *text);

// evaluate.c

extern weir_field weir_fields[WEIR_MAX_FIELDS];
/// Whether a slot has a path that is declared at least once without `WEIR_OPTIONAL`.
extern bool weir_is_required[WEIR_MAX_FIELDS];
extern size_t weir_field_count;

/// Sets the options and declares the fields. Returns NULL or an error.
const char *weir_configure(const char *json);
weir_verdict weir_evaluate(weir_row *row);
bool weir_field_is(weir_field field, weir_field_kind kind, const char *name);
/// Returns the result of an allocation, or aborts if it is NULL.
void *weir_allocated(void *memory);

// config.c

/// Restores the defaults, then sets the options from a JSON object. Returns NULL or an error.
const char *weir_set_options(const char *json);

// describe.c

/// Returns the constant's name, such as "WEIR_KEY".
const char *weir_kind_identifier(weir_field_kind kind);
/// Writes the result of the contract's `describe`. The options' current values appear as their defaults.
void weir_write_description(FILE *out);
/// Writes the result of the contract's `configure`.
void weir_write_fields(FILE *out);

// sample_path.c

/// The value of a path in a unit test. The owner frees `text`.
typedef struct {
    char *text;
    size_t length;
    weir_integer number;
} weir_path_cell;

/// Finds a path in a JSON document. Returns NULL, or the reason why weir would fail the message.
const char *weir_find_path(weir_field path, weir_bytes document, weir_path_cell *cell);
/// Likewise, for a document that is the value itself.
const char *weir_convert_path(weir_field_kind kind, weir_bytes document, weir_path_cell *cell);

// utf8.c

/// Replaces each byte that is not part of valid UTF-8 with a question mark.
void weir_repair_utf8(char *text);

#endif
