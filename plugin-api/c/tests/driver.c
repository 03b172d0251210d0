// Driver for the fuzz tests of the C SDK in weir-project. Requests and answers end with a null byte.
//
// For "u" and a text, it prints the repaired text. For "c" and a configuration, it prints the error, or the
// description with the new values as defaults.

#include <stdlib.h>

#include "weir_internal.h"

static bool needed;
static bool flag;
static int64_t count;
static double ratio;
static const char *text = "";
static weir_strings list;

const weir_filter weir_extension = {
    .options = WEIR_OPTIONS(WEIR_REQUIRED("needed", &needed, "Has \"no\" default."), WEIR_OPTION("flag", &flag, NULL),
                            WEIR_OPTION("count", &count, NULL), WEIR_OPTION("ratio", &ratio, NULL),
                            WEIR_OPTION("text", &text, NULL), WEIR_OPTION("list", &list, NULL)),
};

static void configure(const char *json) {
    const char *error = weir_set_options(json);
    if (error) {
        printf("error: %s", error);
    } else {
        weir_write_description(stdout);
    }
}

int main(void) {
    char *request = NULL;
    size_t capacity = 0;
    while (getdelim(&request, &capacity, '\0', stdin) > 1) {
        if (request[0] == 'u') {
            weir_repair_utf8(request + 1);
            fputs(request + 1, stdout);
        } else {
            configure(request + 1);
        }
        putchar('\0');
        fflush(stdout);
    }
    free(request);
    return 0;
}
