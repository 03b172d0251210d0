// Checks that the test kit reads payload paths as the host does. Standard input has the cases.

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "weir_internal.h"
#include "weir_test.h"

static weir_field path;
static char result[256];

static const char *configure(void) {
    weir_read(path.kind, path.name);
    return NULL;
}

static weir_verdict judge(weir_message *message) {
    bool present = false;
    if (path.kind == WEIR_PAYLOAD_NUMBER) {
        weir_integer number = weir_payload_number(message, path.name);
        present = number.present;
        snprintf(result, sizeof result, "=%" PRId64, number.value);
    } else if (path.kind == WEIR_PAYLOAD_FLOAT) {
        weir_float number = weir_payload_float(message, path.name);
        present = number.present;
        snprintf(result, sizeof result, "=%a", number.value);
    } else if (path.kind == WEIR_PAYLOAD_BOOL) {
        weir_bool flag = weir_payload_bool(message, path.name);
        present = flag.present;
        snprintf(result, sizeof result, "=%s", flag.value ? "true" : "false");
    } else {
        weir_text text = path.kind == WEIR_PAYLOAD_TEXT ? weir_payload_text(message, path.name)
                                                        : weir_payload_value(message, path.name);
        present = text.data != NULL;
        snprintf(result, sizeof result, "=%.*s", WEIR_PRINT(text));
    }
    return weir_accept_if(present);
}

const weir_filter weir_extension = {.configure = configure, .judge = judge};

static weir_field_kind kind_of(const char *type) {
    static const char *const TYPES[] = {
        [WEIR_PAYLOAD_TEXT] = "text",
        [WEIR_PAYLOAD_NUMBER] = "i64",
        [WEIR_PAYLOAD_FLOAT] = "f64",
        [WEIR_PAYLOAD_BOOL] = "bool",
    };
    weir_field_kind kind = WEIR_PAYLOAD_TEXT;
    while (kind < WEIR_PAYLOAD_VALUE && strcmp(TYPES[kind], type) != 0) {
        kind++;
    }
    return kind;
}

static const char *result_of(const char *payload) {
    const char *refusal = weir_test_configure("{}");
    if (refusal) {
        return refusal;
    }
    char log[WEIR_MAX_LINE_BYTES] = {0};
    FILE *original = stderr;
    stderr = weir_allocated(fmemopen(log, sizeof log, "w"));
    weir_outcome outcome = weir_test({.kind = WEIR_PAYLOAD, .value = payload}).outcome;
    fclose(stderr);
    stderr = original;
    if (outcome == WEIR_FAILED) {
        return strstr(log, "invalid path") ? "invalid" : "fail";
    }
    return outcome == WEIR_ACCEPTED ? result : "missing";
}

static bool has_result(char *line) {
    path.name = strsep(&line, "\t");
    path.kind = kind_of(strsep(&line, "\t"));
    const char *payload = strsep(&line, "\t");
    const char *expected = strsep(&line, "\n");
    char number[64];
    if (path.kind == WEIR_PAYLOAD_FLOAT && *expected == '=') {
        snprintf(number, sizeof number, "=%a", strtod(expected + 1, NULL));
        expected = number;
    }
    const char *got = result_of(payload);
    if (strcmp(got, expected) != 0) {
        printf("got %s instead of %s for %s in %s\n", got, expected, path.name, payload);
    }
    return strcmp(got, expected) == 0;
}

int main(void) {
    char line[1024];
    bool passed = true;
    while (fgets(line, sizeof line, stdin)) {
        passed = (line[0] == '#' || has_result(line)) && passed;
    }
    return passed ? EXIT_SUCCESS : EXIT_FAILURE;
}
