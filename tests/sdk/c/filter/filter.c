// The C guest of the conformance suite. The property "do" selects what it does.

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include <weir.h>

static const char *label = "none";
static int64_t limit = 5;

static weir_verdict check_text(weir_message *m, weir_text got) {
    if (!got.data) {
        got = (weir_text){"missing", strlen("missing")};
    }
    weir_text want = weir_property(m, "want");
    bool equal = want.data && want.length == got.length && memcmp(want.data, got.data, got.length) == 0;
    return equal ? weir_accept() : weir_fail(m, "got %.*s", WEIR_PRINT(got));
}

static weir_verdict check_integer(weir_message *m, weir_integer got) {
    char text[32];
    snprintf(text, sizeof text, "%" PRId64, got.value);
    return check_text(m, (weir_text){got.present ? text : NULL, strlen(text)});
}

static weir_verdict check_bytes(weir_message *m, weir_bytes got) {
    size_t sum = 0;
    for (size_t i = 0; i < got.length; i++) {
        sum += got.data[i];
    }
    char text[48];
    snprintf(text, sizeof text, "%zu:%zu", got.length, sum);
    return check_text(m, (weir_text){got.data ? text : NULL, strlen(text)});
}

static weir_verdict check_json(weir_message *m, weir_text got) {
    return check_text(m, weir_equals(got, "null") ? (weir_text){NULL, 0} : got);
}

// Renders a JSON object whose strings are sorted and have no escapes.
static weir_verdict check_pairs(weir_message *m, weir_text json) {
    char text[256] = "";
    char name[64];
    char value[64];
    char copy[512];
    snprintf(copy, sizeof copy, "%.*s", WEIR_PRINT(json));
    int length = 0;
    for (const char *at = copy; sscanf(at, "%*c\"%63[^\"]\":\"%63[^\"]\"%n", name, value, &length) == 2; at += length) {
        if (strcmp(name, "do") != 0 && strcmp(name, "want") != 0) {
            size_t used = strlen(text);
            snprintf(text + used, sizeof text - used, "%s%s=%s", used ? "," : "", name, value);
        }
    }
    return check_text(m, (weir_text){json.data ? text : NULL, strlen(text)});
}

static weir_verdict check_table(weir_message *m, weir_text name) {
    if (weir_equals(name, "table-has")) {
        return check_integer(m, (weir_integer){true, weir_table_has(m, "plans", weir_property(m, "text"))});
    }
    if (weir_equals(name, "table-cell")) {
        return check_text(m, weir_table_get(m, "plans", weir_number(m, "number"), "tier"));
    }
    weir_text row = weir_table_row(m, "plans", weir_property(m, "text"));
    char copy[256];
    char tier[64] = "";
    snprintf(copy, sizeof copy, "%.*s", WEIR_PRINT(row));
    bool found = sscanf(copy, "{\"id\":\"%*[^\"]\",\"tier\":\"%63[^\"]", tier) == 1;
    return check_text(m, (weir_text){found ? tier : NULL, strlen(tier)});
}

static weir_verdict check_broker_field(weir_message *m, weir_text name) {
    if (weir_equals(name, "rocketmq-message-id")) {
        return check_text(m, weir_rocketmq_message_id(m));
    }
    if (weir_equals(name, "rocketmq-queue")) {
        return check_integer(m, weir_rocketmq_queue(m));
    }
    if (weir_equals(name, "rocketmq-offset")) {
        return check_integer(m, weir_rocketmq_offset(m));
    }
    if (weir_equals(name, "replicated-from")) {
        return check_text(m, weir_replicated_from(m));
    }
    if (weir_equals(name, "deliver-at-time")) {
        return check_integer(m, weir_deliver_at_time(m));
    }
    if (weir_equals(name, "schema-type")) {
        return check_text(m, weir_schema_type(m));
    }
    if (weir_equals(name, "schema-definition")) {
        return check_bytes(m, weir_schema_definition(m));
    }
    if (weir_equals(name, "schema-version")) {
        return check_integer(m, weir_schema_version(m));
    }
    return strcmp(label, "table") == 0 ? check_table(m, name) : weir_reject();
}

static weir_verdict check_path(weir_message *m, weir_text name) {
    if (weir_equals(name, "path-text")) {
        return check_text(m, weir_payload_text(m, "a.text"));
    }
    if (weir_equals(name, "path-number")) {
        return check_integer(m, weir_payload_number(m, "a[\"the number\"]"));
    }
    if (weir_equals(name, "path-float")) {
        weir_float number = weir_payload_float(m, "float");
        return check_integer(m, (weir_integer){number.present, (int64_t)(number.value * 4)});
    }
    if (weir_equals(name, "path-bool")) {
        weir_bool flag = weir_payload_bool(m, "flag");
        return check_integer(m, (weir_integer){flag.present, flag.value});
    }
    if (weir_equals(name, "path-value")) {
        return check_text(m, weir_payload_value(m, "value"));
    }
    return check_broker_field(m, name);
}

static weir_verdict check_value(weir_message *m, weir_text name) {
    if (weir_equals(name, "label")) {
        return check_text(m, (weir_text){label, strlen(label)});
    }
    if (weir_equals(name, "limit")) {
        return check_integer(m, (weir_integer){true, limit});
    }
    if (weir_equals(name, "text")) {
        return check_text(m, weir_property(m, "text"));
    }
    if (weir_equals(name, "größe")) {
        return check_text(m, weir_property(m, "größe"));
    }
    if (weir_equals(name, "number")) {
        return check_integer(m, weir_number(m, "number"));
    }
    if (weir_equals(name, "tier")) {
        return check_text(m, weir_subscription_property(m, "tier"));
    }
    if (weir_equals(name, "zone")) {
        return check_text(m, weir_consumer_property(m, "zone"));
    }
    if (weir_equals(name, "key")) {
        return check_text(m, weir_key(m));
    }
    if (weir_equals(name, "ordering-key")) {
        return check_bytes(m, weir_ordering_key(m));
    }
    if (weir_equals(name, "topic")) {
        return check_text(m, weir_topic(m));
    }
    if (weir_equals(name, "producer")) {
        return check_text(m, weir_producer(m));
    }
    if (weir_equals(name, "publish-time")) {
        return check_integer(m, weir_publish_time(m));
    }
    if (weir_equals(name, "event-time")) {
        return check_integer(m, weir_event_time(m));
    }
    if (weir_equals(name, "sequence-id")) {
        return check_integer(m, weir_sequence_id(m));
    }
    if (weir_equals(name, "payload")) {
        return check_bytes(m, weir_payload(m));
    }
    if (weir_equals(name, "subscription")) {
        return check_text(m, weir_subscription(m));
    }
    if (weir_equals(name, "consumer")) {
        return check_text(m, weir_consumer(m));
    }
    if (weir_equals(name, "role")) {
        return check_text(m, weir_role(m));
    }
    if (weir_equals(name, "redelivery-count")) {
        return check_integer(m, weir_redelivery_count(m));
    }
    if (weir_equals(name, "decoded-payload")) {
        return check_json(m, weir_decoded_payload(m));
    }
    if (weir_equals(name, "decoded-key")) {
        return check_json(m, weir_decoded_key(m));
    }
    if (weir_equals(name, "properties")) {
        return check_pairs(m, weir_properties(m));
    }
    if (weir_equals(name, "subscription-properties")) {
        return check_pairs(m, weir_subscription_properties(m));
    }
    if (weir_equals(name, "consumer-properties")) {
        return check_pairs(m, weir_consumer_properties(m));
    }
    return check_path(m, name);
}

static weir_verdict add_to_cache(weir_message *m, size_t size) {
    static void **volatile cache;
    void **entry = (void **)malloc(sizeof *entry + size);
    if (!entry) {
        return weir_fail(m, "cannot allocate");
    }
    *entry = (void *)cache;
    cache = entry;
    return weir_accept();
}

__attribute__((noinline)) static weir_verdict spin(volatile uint64_t number) {
    while (number != 0) {
        number |= 1U;
    }
    return weir_accept();
}

static weir_verdict print_random(weir_message *m) {
    uint8_t bytes[13] = {0};
    if (getentropy(bytes, sizeof bytes) != 0) {
        return weir_fail(m, "no entropy");
    }
    // Without a line feed, this reaches the log only if the SDK flushes it.
    for (size_t i = 0; i < sizeof bytes; i++) {
        printf("%02x", bytes[i]);
    }
    return weir_accept();
}

static int local_hour(time_t time, weir_text zone) {
    char name[64];
    (void)snprintf(name, sizeof name, "%.*s", WEIR_PRINT(zone));
    setenv("TZ", name, 1);
    return localtime(&time)->tm_hour;
}

static void log_at_each_level(weir_text text) {
    weir_log(WEIR_INFO, "info: %.*s", WEIR_PRINT(text));
    weir_log(WEIR_WARN, "warn: %.*s", WEIR_PRINT(text));
    weir_log(WEIR_ERROR, "error: %.*s", WEIR_PRINT(text));
}

static weir_verdict judge(weir_message *m) {
    weir_text action = weir_property(m, "do");
    weir_text text = weir_property(m, "text");
    int64_t number = weir_number(m, "number").value;
    if (weir_equals(action, "reschedule")) {
        return weir_reschedule((uint32_t)number);
    }
    if (weir_equals(action, "cache")) {
        return add_to_cache(m, (size_t)number);
    }
    if (weir_equals(action, "spin")) {
        return spin((uint64_t)number);
    }
    if (weir_equals(action, "throw")) {
        return weir_fail(m, "thrown on purpose");
    }
    if (weir_equals(action, "random")) {
        return print_random(m);
    }
    if (weir_equals(action, "clock")) {
        int64_t elapsed = time(NULL) - number;
        return weir_accept_if(elapsed >= 0 && elapsed < 3600);
    }
    if (weir_equals(action, "local-hour")) {
        return weir_accept_if(local_hour(weir_event_time(m).value / 1000, text) == number);
    }
    if (weir_equals(action, "open")) {
        return weir_accept_if(access("weir.toml", R_OK) == 0);
    }
    if (weir_equals(action, "log")) {
        log_at_each_level(text);
    } else if (weir_equals(action, "print")) {
        printf("printed: %.*s\n", WEIR_PRINT(text));
    } else if (weir_equals(action, "stderr")) {
        fprintf(stderr, "stderr: %.*s\n", WEIR_PRINT(text));
    } else if (weir_equals(action, "invalid-text")) {
        weir_log(WEIR_INFO, "before %c after", 0xFF);
    } else if (weir_equals(action, "undeclared")) {
        weir_property(m, "other");
    } else if (weir_equals(action, "exit")) {
        exit(1);
    } else if (!weir_equals(action, "accept")) {
        return check_value(m, action);
    }
    return weir_accept();
}

static const char *configure(void) {
    weir_read(WEIR_PROPERTY, "größe");
    weir_read(WEIR_PROPERTY, "do");
    weir_read(WEIR_PROPERTIES, NULL);
    weir_read(WEIR_SUBSCRIPTION_PROPERTIES, NULL);
    weir_read(WEIR_CONSUMER_PROPERTIES, NULL);
    weir_read(WEIR_ROCKETMQ_MESSAGE_ID, NULL);
    weir_read(WEIR_ROCKETMQ_QUEUE, NULL);
    weir_read(WEIR_ROCKETMQ_OFFSET, NULL);
    weir_read(WEIR_REPLICATED_FROM, NULL);
    weir_read(WEIR_DELIVER_AT_TIME, NULL);
    if (strcmp(label, "paths") == 0) {
        weir_read(WEIR_PAYLOAD_TEXT | WEIR_OPTIONAL, "a.text");
        weir_read(WEIR_PAYLOAD_NUMBER | WEIR_OPTIONAL, "a[\"the number\"]");
        weir_read(WEIR_PAYLOAD_FLOAT | WEIR_OPTIONAL, "float");
        weir_read(WEIR_PAYLOAD_FLOAT, "float");
        weir_read(WEIR_PAYLOAD_BOOL | WEIR_OPTIONAL, "flag");
        weir_read(WEIR_PAYLOAD_VALUE | WEIR_OPTIONAL, "value");
    }
    if (strcmp(label, "decoded") == 0) {
        weir_read(WEIR_DECODED_PAYLOAD, NULL);
        weir_read(WEIR_DECODED_KEY, NULL);
    }
    if (strcmp(label, "table") == 0) {
        return weir_declare_table("plans", "tier");
    }
    return limit < 0 ? "limit must not be negative" : NULL;
}

const weir_filter weir_extension = {
    .class_name = "conformance.Filter",
    .version = "0.1.0",
    .options = WEIR_OPTIONS(WEIR_OPTION("label", &label, NULL), WEIR_OPTION("limit", &limit, NULL)),
    .reads =
        WEIR_READS({WEIR_PROPERTY, "do"}, {WEIR_PROPERTY, "want"}, {WEIR_PROPERTY, "text"}, {WEIR_NUMBER, "number"},
                   {WEIR_SUBSCRIPTION_PROPERTY, "tier"}, {WEIR_CONSUMER_PROPERTY, "zone"}, {WEIR_KEY, NULL},
                   {WEIR_ORDERING_KEY, NULL}, {WEIR_TOPIC, NULL}, {WEIR_PRODUCER, NULL}, {WEIR_PUBLISH_TIME, NULL},
                   {WEIR_EVENT_TIME, NULL}, {WEIR_SEQUENCE_ID, NULL}, {WEIR_PAYLOAD, NULL}, {WEIR_SUBSCRIPTION, NULL},
                   {WEIR_CONSUMER, NULL}, {WEIR_ROLE, NULL}, {WEIR_REDELIVERY_COUNT, NULL}, {WEIR_SCHEMA_TYPE, NULL},
                   {WEIR_SCHEMA_DEFINITION, NULL}, {WEIR_SCHEMA_VERSION, NULL}),
    .configure = configure,
    .judge = judge,
};
