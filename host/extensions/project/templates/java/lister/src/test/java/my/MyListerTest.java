package my;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import weir.testing.TestNamespace;

class MyListerTest {
    private final TestNamespace namespace = new TestNamespace()
            .withTopic("news", Map.of("team", "all"))
            .withTopic("orders", Map.of("team", "red"))
            .withTopic("stock", Map.of("team", "blue"));

    @Test
    void aTeamSeesItsOwnAndSharedTopics() throws Exception {
        assertEquals(List.of("news", "orders"), namespace.list(new MyLister(), Map.of("team", "red")));
    }

    @Test
    void otherClientsSeeOnlySharedTopics() throws Exception {
        assertEquals(List.of("news"), namespace.list(new MyLister(), Map.of()));
    }
}
