// The SDK for message filters in C. A project defines `weir_extension`.

#ifndef WEIR_H
#define WEIR_H

#if __STDC_VERSION__ < 202311L
#error "weir's SDK needs C23: compile with -std=gnu23, and GCC 15 or clang 19 or later"
#endif

#include <stddef.h>
#include <stdint.h>

// --- Values ---

/// UTF-8 text, which is NOT terminated by a null byte. `data` is NULL if the field is missing.
typedef struct {
    const char *data;
    size_t length;
} weir_text;

/// Binary data. `data` is NULL if the field is missing.
typedef struct {
    const uint8_t *data;
    size_t length;
} weir_bytes;

/// An integer. `value` is 0 if the field is missing.
typedef struct {
    bool present;
    int64_t value;
} weir_integer;

/// A number. `value` is 0 if the field is missing.
typedef struct {
    bool present;
    double value;
} weir_float;

/// A boolean. `value` is false if the field is missing.
typedef struct {
    bool present;
    bool value;
} weir_bool;

/// Returns whether `text` is present and equal to `string`. A NULL string equals nothing.
bool weir_equals(weir_text text, const char *string);

/// Expands to the two arguments that print a `weir_text` with the format `%.*s`.
#define WEIR_PRINT(text) (int)(text).length, ((text).data ? (text).data : "")

// --- Messages ---

/// One of the constants below.
typedef unsigned weir_field_kind;

/// What a filter can read. Each has an accessor of the same name in lower case.
enum : weir_field_kind {
    /// Ends a list. The macros add it.
    WEIR_END,

    // These five need a path of the payload, such as "customer.tier", which weir decodes from JSON, Avro or Protobuf.
    // A message that has another type there fails, and does not reach the filter.
    WEIR_PAYLOAD_TEXT,
    WEIR_PAYLOAD_NUMBER,
    WEIR_PAYLOAD_FLOAT,
    WEIR_PAYLOAD_BOOL,
    WEIR_PAYLOAD_VALUE,

    // These four need the name of a property.
    WEIR_PROPERTY,
    WEIR_NUMBER,
    WEIR_SUBSCRIPTION_PROPERTY,
    WEIR_CONSUMER_PROPERTY,

    WEIR_KEY,
    WEIR_ORDERING_KEY,
    WEIR_TOPIC,
    WEIR_PRODUCER,
    WEIR_PUBLISH_TIME,
    WEIR_EVENT_TIME,
    WEIR_SEQUENCE_ID,
    WEIR_PAYLOAD,
    WEIR_SUBSCRIPTION,
    WEIR_CONSUMER,
    WEIR_ROLE,
    WEIR_REDELIVERY_COUNT,
    WEIR_SCHEMA_TYPE,
    WEIR_SCHEMA_DEFINITION,
    WEIR_SCHEMA_VERSION,
    WEIR_DECODED_PAYLOAD,
    WEIR_DECODED_KEY,
    WEIR_PROPERTIES,
    WEIR_SUBSCRIPTION_PROPERTIES,
    WEIR_CONSUMER_PROPERTIES,
    WEIR_ROCKETMQ_MESSAGE_ID,
    WEIR_ROCKETMQ_QUEUE,
    WEIR_ROCKETMQ_OFFSET,
    WEIR_REPLICATED_FROM,
    WEIR_DELIVER_AT_TIME,

    /// Marks a path that a message's schema may lack, as in `{WEIR_PAYLOAD_TEXT | WEIR_OPTIONAL, "coupon"}`. Without
    /// the mark, such a message fails.
    WEIR_OPTIONAL = 0x100,
};

/// A field, such as `{WEIR_PROPERTY, "region"}` or `{WEIR_PAYLOAD, NULL}`.
typedef struct {
    weir_field_kind kind;
    const char *name;
} weir_field;

/// The message that is being evaluated. It and its values are valid until `judge` returns.
///
/// Reading a field that the filter did not declare fails the message, whatever `judge` returns.
typedef struct weir_message weir_message;

// These return a `weir_text`, a `weir_integer`, a `weir_float`, a `weir_bool`, and a `weir_text` with the JSON of any
// value. A null counts as missing.
#define weir_payload_text(m, path) weir_text_at(m, WEIR_PAYLOAD_TEXT, path, WEIR_HERE)
#define weir_payload_number(m, path) weir_integer_at(m, WEIR_PAYLOAD_NUMBER, path, WEIR_HERE)
#define weir_payload_float(m, path) weir_float_at(m, path, WEIR_HERE)
#define weir_payload_bool(m, path) weir_bool_at(m, path, WEIR_HERE)
#define weir_payload_value(m, path) weir_text_at(m, WEIR_PAYLOAD_VALUE, path, WEIR_HERE)

// These return a `weir_text`.
#define weir_property(m, name) weir_text_at(m, WEIR_PROPERTY, name, WEIR_HERE)
#define weir_subscription_property(m, name) weir_text_at(m, WEIR_SUBSCRIPTION_PROPERTY, name, WEIR_HERE)
#define weir_consumer_property(m, name) weir_text_at(m, WEIR_CONSUMER_PROPERTY, name, WEIR_HERE)
#define weir_key(m) weir_text_at(m, WEIR_KEY, NULL, WEIR_HERE)
#define weir_topic(m) weir_text_at(m, WEIR_TOPIC, NULL, WEIR_HERE)
#define weir_producer(m) weir_text_at(m, WEIR_PRODUCER, NULL, WEIR_HERE)
#define weir_subscription(m) weir_text_at(m, WEIR_SUBSCRIPTION, NULL, WEIR_HERE)
#define weir_consumer(m) weir_text_at(m, WEIR_CONSUMER, NULL, WEIR_HERE)
#define weir_role(m) weir_text_at(m, WEIR_ROLE, NULL, WEIR_HERE)
#define weir_schema_type(m) weir_text_at(m, WEIR_SCHEMA_TYPE, NULL, WEIR_HERE)
#define weir_rocketmq_message_id(m) weir_text_at(m, WEIR_ROCKETMQ_MESSAGE_ID, NULL, WEIR_HERE)
#define weir_replicated_from(m) weir_text_at(m, WEIR_REPLICATED_FROM, NULL, WEIR_HERE)

// These return a `weir_text` of JSON, which weir decodes with the message's schema.
#define weir_decoded_payload(m) weir_text_at(m, WEIR_DECODED_PAYLOAD, NULL, WEIR_HERE)
#define weir_decoded_key(m) weir_text_at(m, WEIR_DECODED_KEY, NULL, WEIR_HERE)

// These return a `weir_text` with all properties, as a JSON object of strings.
#define weir_properties(m) weir_text_at(m, WEIR_PROPERTIES, NULL, WEIR_HERE)
#define weir_subscription_properties(m) weir_text_at(m, WEIR_SUBSCRIPTION_PROPERTIES, NULL, WEIR_HERE)
#define weir_consumer_properties(m) weir_text_at(m, WEIR_CONSUMER_PROPERTIES, NULL, WEIR_HERE)

// These return a `weir_integer`. A property that is not a 64-bit decimal integer counts as missing. Times are
// in milliseconds since the Unix epoch.
#define weir_number(m, name) weir_integer_at(m, WEIR_NUMBER, name, WEIR_HERE)
#define weir_publish_time(m) weir_integer_at(m, WEIR_PUBLISH_TIME, NULL, WEIR_HERE)
#define weir_event_time(m) weir_integer_at(m, WEIR_EVENT_TIME, NULL, WEIR_HERE)
#define weir_sequence_id(m) weir_integer_at(m, WEIR_SEQUENCE_ID, NULL, WEIR_HERE)
#define weir_redelivery_count(m) weir_integer_at(m, WEIR_REDELIVERY_COUNT, NULL, WEIR_HERE)
#define weir_schema_version(m) weir_integer_at(m, WEIR_SCHEMA_VERSION, NULL, WEIR_HERE)
#define weir_rocketmq_queue(m) weir_integer_at(m, WEIR_ROCKETMQ_QUEUE, NULL, WEIR_HERE)
#define weir_rocketmq_offset(m) weir_integer_at(m, WEIR_ROCKETMQ_OFFSET, NULL, WEIR_HERE)
#define weir_deliver_at_time(m) weir_integer_at(m, WEIR_DELIVER_AT_TIME, NULL, WEIR_HERE)

// These return a `weir_bytes`. A large payload is copied from the host when it is first read.
#define weir_payload(m) weir_bytes_at(m, WEIR_PAYLOAD, NULL, WEIR_HERE)
#define weir_ordering_key(m) weir_bytes_at(m, WEIR_ORDERING_KEY, NULL, WEIR_HERE)
#define weir_schema_definition(m) weir_bytes_at(m, WEIR_SCHEMA_DEFINITION, NULL, WEIR_HERE)

// --- Lookup tables ---

/// Declares that the filter reads a table, and needs some columns, which are separated by line feeds. Call it only
/// from `configure`. Returns NULL, or the reason to refuse the configuration.
const char *weir_declare_table(const char *table, const char *columns);

// In these macros, `key` is a `weir_text`, or a `weir_integer`, which stands for its decimal text. A missing key fails
// the message, whatever `judge` returns.

// clang-format off
/// Returns a cell as `weir_text`: its text, or the JSON of another value. It is missing if there is no such row, or
/// the cell is null.
#define weir_table_get(m, table, key, column) _Generic((key), \
    weir_text: weir_table_text_at,                            \
    weir_integer: weir_table_integer_at)(m, table, key, column, WEIR_HERE)
// clang-format on

/// Returns whether a row has the key.
#define weir_table_has(m, table, key) (weir_table_get(m, table, key, "").data != NULL)

/// Returns a row as a `weir_text` of JSON, or a missing one.
#define weir_table_row(m, table, key) weir_table_get(m, table, key, NULL)

// --- Verdicts ---

typedef enum { WEIR_ACCEPTED, WEIR_REJECTED, WEIR_RESCHEDULED, WEIR_FAILED } weir_outcome;

/// A filter's decision on one message.
typedef struct {
    weir_outcome outcome;
    uint32_t delay_ms;
} weir_verdict;

/// Delivers the message, unless another filter decides otherwise.
[[nodiscard]] weir_verdict weir_accept();

/// Acknowledges the message for this subscription without delivering it.
[[nodiscard]] weir_verdict weir_reject();

/// Accepts the message if the condition is true, and rejects it otherwise.
[[nodiscard]] weir_verdict weir_accept_if(bool condition);

/// Evaluates the message again after a delay.
[[nodiscard]] weir_verdict weir_reschedule(uint32_t delay_ms);

/// Fails the message and returns that verdict. It logs the reason, formatted as by printf, and the location.
#define weir_fail(m, ...) weir_fail_at(m, WEIR_HERE, __VA_ARGS__)

// --- Logging ---

typedef enum { WEIR_TRACE, WEIR_DEBUG, WEIR_INFO, WEIR_WARN, WEIR_ERROR } weir_level;

/// Writes a line to the extension's log, or to standard error in a unit test.
__attribute__((format(printf, 2, 3))) void weir_log(weir_level level, const char *format, ...);

// --- Configuration ---

/// A list of strings in the configuration.
typedef struct {
    const char *const *items;
    size_t count;
} weir_strings;

typedef enum { WEIR_TYPE_BOOL, WEIR_TYPE_INT64, WEIR_TYPE_DOUBLE, WEIR_TYPE_STRING, WEIR_TYPE_STRINGS } weir_type;

/// A key of the configuration. Create it with `WEIR_OPTION` or `WEIR_REQUIRED`.
typedef struct {
    const char *key;
    void *variable;
    const char *description;
    weir_type type;
    bool required;
} weir_option;

// clang-format off
/// A key that sets a static `bool`, `int64_t`, `double`, `const char *` or `weir_strings`, given by its
/// address. The variable's initial value is the default.
#define WEIR_OPTION(key, address, description) {key, (void *)(address), description, WEIR_TYPE(address), false}

/// Like `WEIR_OPTION`, for a key that every configuration must have.
#define WEIR_REQUIRED(key, address, description) {key, (void *)(address), description, WEIR_TYPE(address), true}

#define WEIR_TYPE(address) _Generic((address), \
    bool *: WEIR_TYPE_BOOL,                    \
    int64_t *: WEIR_TYPE_INT64,                \
    double *: WEIR_TYPE_DOUBLE,                \
    const char **: WEIR_TYPE_STRING,           \
    weir_strings *: WEIR_TYPE_STRINGS)
// clang-format on

// --- The filter ---

#define WEIR_OPTIONS(...) ((const weir_option[]){__VA_ARGS__ __VA_OPT__(, ){}})
#define WEIR_READS(...) ((const weir_field[]){__VA_ARGS__ __VA_OPT__(, ){}})

typedef struct {
    /// The name by which bindings refer to the filter, such as "com.example.Urgent".
    const char *class_name;
    /// The filter's own version, as free text.
    const char *version;
    /// The keys of the configuration, from `WEIR_OPTIONS`. Optional.
    const weir_option *options;
    /// The fields that `judge` may read, from `WEIR_READS`. Optional.
    const weir_field *reads;
    /// Runs once the options are set. Returns NULL, or the reason to refuse the configuration. Optional.
    const char *(*configure)(void);
    /// Evaluates one message.
    weir_verdict (*judge)(weir_message *message);
} weir_filter;

/// The filter, which the project defines.
extern const weir_filter weir_extension;

/// Declares one more field. Call it only from `configure`, with a name that stays valid.
void weir_read(weir_field_kind kind, const char *name);

// --- The functions behind the macros ---

#define WEIR_QUOTE(text) #text
#define WEIR_QUOTE_VALUE(macro) WEIR_QUOTE(macro)
#define WEIR_HERE __FILE__ ":" WEIR_QUOTE_VALUE(__LINE__)

weir_text weir_text_at(weir_message *message, weir_field_kind kind, const char *name, const char *location);
weir_bytes weir_bytes_at(weir_message *message, weir_field_kind kind, const char *name, const char *location);
weir_integer weir_integer_at(weir_message *message, weir_field_kind kind, const char *name, const char *location);
weir_float weir_float_at(weir_message *message, const char *path, const char *location);
weir_bool weir_bool_at(weir_message *message, const char *path, const char *location);
weir_text weir_table_text_at(weir_message *message, const char *table, weir_text key, const char *column,
                             const char *location);
weir_text weir_table_integer_at(weir_message *message, const char *table, weir_integer key, const char *column,
                                const char *location);
__attribute__((format(printf, 3, 4))) weir_verdict weir_fail_at(weir_message *message, const char *location,
                                                                const char *format, ...);

#endif
