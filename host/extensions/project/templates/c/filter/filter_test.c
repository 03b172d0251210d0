#undef NDEBUG
#include <assert.h>
#include <stdio.h>
#include <weir_test.h>

static weir_outcome outcome_for(const char *priority) {
    return weir_test({.kind = WEIR_PAYLOAD_NUMBER, .name = "priority", .value = priority}).outcome;
}

int main() {
    assert(weir_test_configure("{\"above\": 7}") == nullptr);
    assert(outcome_for("8") == WEIR_ACCEPTED);
    assert(outcome_for("7") == WEIR_REJECTED);
    assert(outcome_for("high") == WEIR_FAILED);
    assert(weir_test().outcome == WEIR_FAILED);
    puts("ok");
}
