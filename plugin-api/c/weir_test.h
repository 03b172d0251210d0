// Unit tests of a filter, compiled for the local machine.

#ifndef WEIR_TEST_H
#define WEIR_TEST_H

#include "weir.h"

/// One field of a test message. Numbers are decimal. `WEIR_PROPERTY` and `WEIR_NUMBER` name the same value.
/// Paths are found in the JSON of `WEIR_DECODED_PAYLOAD`, or else of `WEIR_PAYLOAD`. A path can also be a field of its
/// own, as in `{WEIR_PAYLOAD_BOOL, "customer.active", "true"}`.
typedef struct {
    weir_field_kind kind;
    const char *name;
    const char *value;
    /// The length of a binary value, or 0 for one that ends with a null byte.
    size_t length;
} weir_sample;

/// One cell of a lookup table. With a NULL column, the value is what `weir_table_row` returns.
typedef struct {
    const char *table, *key, *column, *value;
} weir_test_cell;

/// Sets the cells of all tables. The array ends with `{}`, and must stay valid.
void weir_test_tables(const weir_test_cell *all);

/// Restores the defaults and applies a configuration. Returns NULL, or the reason why it was refused.
const char *weir_test_configure(const char *json);

/// Evaluates a message with the given `weir_sample` values, after `weir_test_configure`. Other fields are
/// missing, except that the payload is empty.
#define weir_test(...) weir_test_samples((const weir_sample[]){__VA_ARGS__ __VA_OPT__(, ){}})

weir_verdict weir_test_samples(const weir_sample *samples);

#endif
