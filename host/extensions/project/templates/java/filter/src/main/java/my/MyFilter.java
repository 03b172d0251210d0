package my;

import java.util.OptionalLong;
import weir.Default;
import weir.Description;
import weir.Extension;
import weir.Filter;
import weir.Message;
import weir.PayloadPath;
import weir.Verdict;

/** Accepts messages whose payload has a {@code priority} above a threshold. */
@Extension(name = "{{class}}", version = "0.1.0")
public final class MyFilter implements Filter {
    private static final PayloadPath<OptionalLong> PRIORITY = PayloadPath.number("priority");

    private final Config config;

    /** The configuration, from which weir derives a JSON Schema. */
    public record Config(@Default("5") @Description("The highest priority that is rejected.") long above) {
    }

    public MyFilter(Config config) {
        this.config = config;
    }

    @Override
    public Verdict evaluate(Message message) {
        OptionalLong priority = message.get(PRIORITY);
        if (priority.isEmpty()) {
            // A rejected message is gone. An exception leaves it to the binding's failure policy.
            throw new IllegalArgumentException("the payload has no priority");
        }
        return Verdict.acceptIf(priority.getAsLong() > config.above());
    }
}
