package my;

import weir.Extension;
import weir.Filter;
import weir.Json;
import weir.Message;
import weir.Verdict;

/** The benchmark's filter on two fields of a JSON payload. */
@Extension(name = "bench.JavaJson", version = "1.0.0")
public final class MyFilter implements Filter {
    @Override
    public Verdict evaluate(Message message) {
        Json order = message.json();
        return Verdict.acceptIf(order.get("priority").asLong() > 7 && order.get("region").asString().equals("eu"));
    }
}
