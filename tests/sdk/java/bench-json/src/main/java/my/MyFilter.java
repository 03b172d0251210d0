package my;

import java.util.OptionalLong;
import weir.Extension;
import weir.Filter;
import weir.Message;
import weir.PayloadPath;
import weir.Verdict;

/** The benchmark's filter on two fields of a JSON payload. */
@Extension(name = "bench.JavaJson", version = "1.0.0")
public final class MyFilter implements Filter {
    private static final PayloadPath<OptionalLong> PRIORITY = PayloadPath.number("priority");
    private static final PayloadPath<String> REGION = PayloadPath.text("region");

    @Override
    public Verdict evaluate(Message message) {
        return Verdict.acceptIf(message.get(PRIORITY).orElse(0) > 7 && "eu".equals(message.get(REGION)));
    }
}
