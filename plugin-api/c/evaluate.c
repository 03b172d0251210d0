// Declared fields, the evaluation of one message, and logging.

#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "weir_internal.h"

struct weir_message {
    weir_row *row;
    bool failed;
};

weir_field weir_fields[WEIR_MAX_FIELDS];
bool weir_is_required[WEIR_MAX_FIELDS];
size_t weir_field_count;

static enum { UNCONFIGURED, CONFIGURING, CONFIGURED } state;
static const char *declaration_error;

[[noreturn]] static void abort_with(const char *reason) {
    weir_log(WEIR_ERROR, "%s", reason);
    abort();
}

void *weir_allocated(void *memory) {
    if (!memory) {
        abort_with("out of memory");
    }
    return memory;
}

void weir_log(weir_level level, const char *format, ...) {
    char line[WEIR_MAX_LINE_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);
    weir_write_log(level, line);
}

bool weir_equals(weir_text text, const char *string) {
    return text.data && string && strlen(string) == text.length && memcmp(text.data, string, text.length) == 0;
}

weir_verdict weir_accept() { return (weir_verdict){WEIR_ACCEPTED, 0}; }

weir_verdict weir_reject() { return (weir_verdict){WEIR_REJECTED, 0}; }

weir_verdict weir_accept_if(bool condition) { return condition ? weir_accept() : weir_reject(); }

weir_verdict weir_reschedule(uint32_t delay_ms) { return (weir_verdict){WEIR_RESCHEDULED, delay_ms}; }

weir_verdict weir_fail_at(weir_message *message, const char *location, const char *format, ...) {
    // A later failure of the same message usually follows from the first, and would hide it.
    if (!message->failed) {
        // The host keeps 512 bytes of a failure's reason, which must include the location.
        char reason[440];
        va_list arguments;
        va_start(arguments, format);
        vsnprintf(reason, sizeof reason, format, arguments);
        va_end(arguments);
        char line[WEIR_MAX_LINE_BYTES];
        snprintf(line, sizeof line, "%s (%s)", reason, location);
        weir_write_log(WEIR_REASON, line);
        message->failed = true;
    }
    return (weir_verdict){WEIR_FAILED, 0};
}

bool weir_field_is(weir_field field, weir_field_kind kind, const char *name) {
    return field.kind == kind && (field.name == name || (field.name && name && strcmp(field.name, name) == 0));
}

static bool find_slot(weir_field_kind kind, const char *name, size_t *slot) {
    for (*slot = 0; *slot < weir_field_count; ++*slot) {
        if (weir_field_is(weir_fields[*slot], kind, name)) {
            return true;
        }
    }
    return false;
}

void weir_read(weir_field_kind kind, const char *name) {
    if (state != CONFIGURING) {
        abort_with("weir_read can only be called from configure");
    }
    bool is_optional = kind & WEIR_OPTIONAL;
    kind &= ~WEIR_OPTIONAL;
    bool is_path = kind <= WEIR_PAYLOAD_VALUE;
    size_t slot = 0;
    if (is_optional && !is_path) {
        declaration_error = "the filter declares WEIR_OPTIONAL for a field that is not a path";
    } else if (find_slot(kind, name, &slot)) {
        weir_is_required[slot] = weir_is_required[slot] || (is_path && !is_optional);
    } else if ((kind <= WEIR_CONSUMER_PROPERTY) != (name != NULL)) {
        declaration_error = name ? "the filter declares a name for a field that is not a property or a path"
                                 : "the filter declares a property or a path without a name";
    } else if (weir_field_count == WEIR_MAX_FIELDS) {
        declaration_error = "the filter declares more than 256 fields";
    } else {
        weir_is_required[weir_field_count] = is_path && !is_optional;
        weir_fields[weir_field_count++] = (weir_field){kind, name};
    }
}

static const char *declare_fields(void) {
    weir_field_count = 0;
    declaration_error = NULL;
    for (const weir_field *field = weir_extension.reads; field && field->kind; field++) {
        weir_read(field->kind, field->name);
    }
    const char *error = weir_extension.configure ? weir_extension.configure() : NULL;
    return error ? error : declaration_error;
}

const char *weir_configure(const char *json) {
    state = CONFIGURING;
    const char *error = weir_extension.judge ? weir_set_options(json) : "the filter has no judge function";
    if (!error) {
        error = declare_fields();
    }
    state = error ? UNCONFIGURED : CONFIGURED;
    return error;
}

weir_verdict weir_evaluate(weir_row *row) {
    if (state != CONFIGURED) {
        abort_with("the filter is not configured: call weir_test_configure first");
    }
    weir_message message = {row, false};
    weir_verdict verdict = weir_extension.judge(&message);
    return message.failed ? (weir_verdict){WEIR_FAILED, 0} : verdict;
}

static void fail_undeclared(weir_message *message, weir_field_kind kind, const char *name, const char *location) {
    const char *quote = name ? "\"" : "";
    weir_fail_at(message, location, "the filter did not declare {%s, %s%s%s}: add it to .reads",
                 weir_kind_identifier(kind), quote, name ? name : "NULL", quote);
}

weir_bytes weir_bytes_at(weir_message *message, weir_field_kind kind, const char *name, const char *location) {
    size_t slot = 0;
    if (!find_slot(kind, name, &slot)) {
        fail_undeclared(message, kind, name, location);
        return (weir_bytes){0};
    }
    weir_bytes bytes = weir_row_bytes(message->row, slot);
    if (kind == WEIR_PAYLOAD && !bytes.data && !weir_row_fetch_payload(message->row, &bytes)) {
        weir_fail_at(message, location, "cannot read the payload: %.*s", (int)bytes.length, (const char *)bytes.data);
        return (weir_bytes){0};
    }
    return bytes;
}

weir_text weir_text_at(weir_message *message, weir_field_kind kind, const char *name, const char *location) {
    weir_bytes bytes = weir_bytes_at(message, kind, name, location);
    return (weir_text){(const char *)bytes.data, bytes.length};
}

weir_integer weir_integer_at(weir_message *message, weir_field_kind kind, const char *name, const char *location) {
    size_t slot = 0;
    if (!find_slot(kind, name, &slot)) {
        fail_undeclared(message, kind, name, location);
        return (weir_integer){0};
    }
    return weir_row_integer(message->row, slot);
}

weir_float weir_float_at(weir_message *message, const char *path, const char *location) {
    weir_integer bits = weir_integer_at(message, WEIR_PAYLOAD_FLOAT, path, location);
    weir_float number = {bits.present, 0};
    memcpy(&number.value, &bits.value, sizeof number.value);
    return number;
}

weir_bool weir_bool_at(weir_message *message, const char *path, const char *location) {
    weir_integer flag = weir_integer_at(message, WEIR_PAYLOAD_BOOL, path, location);
    return (weir_bool){flag.present, flag.value != 0};
}

weir_text weir_table_text_at(weir_message *message, const char *table, weir_text key, const char *column,
                             const char *location) {
    weir_text found = {0};
    if (!key.data) {
        weir_fail_at(message, location, "the key for the table %s is missing", table);
    } else if (!weir_row_look_up(message->row, table, key, column, &found)) {
        weir_fail_at(message, location, "%.*s", WEIR_PRINT(found));
        found = (weir_text){0};
    }
    return found;
}

weir_text weir_table_integer_at(weir_message *message, const char *table, weir_integer key, const char *column,
                                const char *location) {
    char digits[sizeof "-9223372036854775808"];
    snprintf(digits, sizeof digits, "%" PRId64, key.value);
    weir_text text = {key.present ? digits : NULL, strlen(digits)};
    return weir_table_text_at(message, table, text, column, location);
}
