// The JSON in which a filter describes itself, its configuration and its fields.

#include <inttypes.h>
#include <math.h>

#include "weir_internal.h"

#define KIND(identifier, name) [identifier] = {#identifier, name}

static const struct {
    const char *identifier;
    /// The contract's name, or the type of a path.
    const char *name;
} KINDS[] = {
    KIND(WEIR_PAYLOAD_TEXT, "text"),
    KIND(WEIR_PAYLOAD_NUMBER, "i64"),
    KIND(WEIR_PAYLOAD_FLOAT, "f64"),
    KIND(WEIR_PAYLOAD_BOOL, "bool"),
    KIND(WEIR_PAYLOAD_VALUE, "json"),
    KIND(WEIR_PROPERTY, "property"),
    KIND(WEIR_NUMBER, "property"),
    KIND(WEIR_SUBSCRIPTION_PROPERTY, "subscription-property"),
    KIND(WEIR_CONSUMER_PROPERTY, "consumer-property"),
    KIND(WEIR_KEY, "key"),
    KIND(WEIR_ORDERING_KEY, "ordering-key"),
    KIND(WEIR_TOPIC, "topic"),
    KIND(WEIR_PRODUCER, "producer"),
    KIND(WEIR_PUBLISH_TIME, "publish-time"),
    KIND(WEIR_EVENT_TIME, "event-time"),
    KIND(WEIR_SEQUENCE_ID, "sequence-id"),
    KIND(WEIR_PAYLOAD, "payload"),
    KIND(WEIR_SUBSCRIPTION, "subscription"),
    KIND(WEIR_CONSUMER, "consumer"),
    KIND(WEIR_ROLE, "role"),
    KIND(WEIR_REDELIVERY_COUNT, "redelivery-count"),
    KIND(WEIR_SCHEMA_TYPE, "schema-type"),
    KIND(WEIR_SCHEMA_DEFINITION, "schema-definition"),
    KIND(WEIR_SCHEMA_VERSION, "schema-version"),
    KIND(WEIR_DECODED_PAYLOAD, "decoded-payload"),
    KIND(WEIR_DECODED_KEY, "decoded-key"),
    KIND(WEIR_PROPERTIES, "properties"),
    KIND(WEIR_SUBSCRIPTION_PROPERTIES, "subscription-properties"),
    KIND(WEIR_CONSUMER_PROPERTIES, "consumer-properties"),
    KIND(WEIR_ROCKETMQ_MESSAGE_ID, "rocketmq-message-id"),
    KIND(WEIR_ROCKETMQ_QUEUE, "rocketmq-queue"),
    KIND(WEIR_ROCKETMQ_OFFSET, "rocketmq-offset"),
    KIND(WEIR_REPLICATED_FROM, "replicated-from"),
    KIND(WEIR_DELIVER_AT_TIME, "deliver-at-time"),
};

static const char *const TYPE_SCHEMAS[] = {
    [WEIR_TYPE_BOOL] = "\"type\":\"boolean\"",
    [WEIR_TYPE_INT64] = "\"type\":\"integer\"",
    [WEIR_TYPE_DOUBLE] = "\"type\":\"number\"",
    [WEIR_TYPE_STRING] = "\"type\":\"string\"",
    [WEIR_TYPE_STRINGS] = "\"type\":\"array\",\"items\":{\"type\":\"string\"}",
};

const char *weir_kind_identifier(weir_field_kind kind) { return KINDS[kind].identifier; }

/// Writes `prefix` as it is, and then `text` as a JSON string. Writes neither if `text` is NULL.
static void write_string(FILE *out, const char *prefix, const char *text) {
    if (!text) {
        return;
    }
    fprintf(out, "%s\"", prefix);
    for (; *text; text++) {
        if ((unsigned char)*text < ' ' || *text == '"' || *text == '\\') {
            fprintf(out, "\\u%04x", (unsigned)*text);
        } else {
            fputc(*text, out);
        }
    }
    fputc('"', out);
}

static void write_strings(FILE *out, const char *prefix, const weir_strings *list) {
    fprintf(out, "%s[", prefix);
    for (size_t i = 0; i < list->count; i++) {
        write_string(out, i > 0 ? "," : "", list->items[i]);
    }
    fputc(']', out);
}

/// A default that JSON cannot express, NULL or infinity, applies without being shown.
static void write_default(FILE *out, const weir_option *option) {
    const char *prefix = ",\"default\":";
    switch (option->type) {
    case WEIR_TYPE_BOOL:
        fprintf(out, "%s%s", prefix, *(bool *)option->variable ? "true" : "false");
        break;
    case WEIR_TYPE_INT64:
        fprintf(out, "%s%" PRId64, prefix, *(int64_t *)option->variable);
        break;
    case WEIR_TYPE_DOUBLE:
        if (isfinite(*(double *)option->variable)) {
            fprintf(out, "%s%.17g", prefix, *(double *)option->variable);
        }
        break;
    case WEIR_TYPE_STRING:
        write_string(out, prefix, *(const char **)option->variable);
        break;
    case WEIR_TYPE_STRINGS:
        write_strings(out, prefix, option->variable);
        break;
    }
}

static void write_schema(FILE *out, const weir_option *options) {
    fputs("{\"type\":\"object\",\"additionalProperties\":false,\"properties\":{", out);
    for (const weir_option *option = options; option && option->key; option++) {
        write_string(out, option == options ? "" : ",", option->key);
        fprintf(out, ":{%s", TYPE_SCHEMAS[option->type]);
        write_string(out, ",\"description\":", option->description);
        if (!option->required) {
            write_default(out, option);
        }
        fputc('}', out);
    }
    fputs("},\"required\":[", out);
    const char *separator = "";
    for (const weir_option *option = options; option && option->key; option++) {
        if (option->required) {
            write_string(out, separator, option->key);
            separator = ",";
        }
    }
    fputs("]}", out);
}

void weir_write_description(FILE *out) {
    fputs("{\"kinds\":[\"filter\"],\"contract\":\"1.0\"", out);
    write_string(out, ",\"class\":", weir_extension.class_name);
    write_string(out, ",\"version\":", weir_extension.version);
    fputs(",\"schema\":", out);
    write_schema(out, weir_extension.options);
    fputc('}', out);
}

void weir_write_fields(FILE *out) {
    fputc('[', out);
    bool has_required = false;
    for (size_t slot = 0; slot < weir_field_count; slot++) {
        weir_field field = weir_fields[slot];
        const char *kind = KINDS[field.kind].name;
        fputs(slot > 0 ? "," : "", out);
        if (field.kind <= WEIR_PAYLOAD_VALUE) {
            write_string(out, "{\"payload\":", field.name);
            fprintf(out, ",\"as\":\"%s\"%s}", kind, weir_is_required[slot] ? ",\"required\":true" : "");
            has_required = has_required || weir_is_required[slot];
            continue;
        }
        write_string(out, "{", field.name ? kind : "field");
        write_string(out, ":", field.name ? field.name : kind);
        fputs(field.kind == WEIR_NUMBER ? ",\"as\":\"i64\"}" : "}", out);
    }
    // A host that would ignore the key "required" refuses this name.
    fputs(has_required ? ",{\"field\":\"required payload paths (weir 4.0 or later)\"}]" : "]", out);
}
