package my;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import org.junit.jupiter.api.Test;
import weir.Field;
import weir.Verdict;
import weir.testing.TestMessage;

class MyFilterTest {
    private final MyFilter filter = new MyFilter(new MyFilter.Config(5));

    @Test
    void acceptsOnlyPrioritiesAboveTheThreshold() {
        assertEquals(Verdict.ACCEPT, filter.evaluate(new TestMessage().with(Field.PAYLOAD, "{\"priority\": 6}")));
        assertEquals(Verdict.REJECT, filter.evaluate(new TestMessage().with(Field.PAYLOAD, "{\"priority\": 5}")));
    }

    @Test
    void failsAMessageWithoutAPriority() {
        TestMessage renamed = new TestMessage().with(Field.PAYLOAD, "{\"urgency\": 6}");
        assertThrows(IllegalArgumentException.class, () -> filter.evaluate(renamed));
    }
}
