#include <weir.h>

static int64_t above = 5;

static weir_verdict judge(weir_message *message) {
    weir_integer priority = weir_payload_number(message, "priority");
    if (!priority.present) {
        // A rejected message is gone. A failure leaves it to the binding's failure policy.
        return weir_fail(message, "the payload has no priority");
    }
    return weir_accept_if(priority.value > above);
}

const weir_filter weir_extension = {
    .class_name = "{{class}}",
    .version = "0.1.0",
    .options = WEIR_OPTIONS(WEIR_OPTION("above", &above, "Accept priorities above this one.")),
    .reads = WEIR_READS({WEIR_PAYLOAD_NUMBER, "priority"}),
    .judge = judge,
};
