package uploads;

import module java.base;
import weir.Default;
import weir.Field;
import weir.Filter;
import weir.Json;
import weir.Message;
import weir.Verdict;

/** A filter for the SDK, with each type of configuration, in Java 25. It compares a value with {@code want}. */
public final class Configured implements Filter {
    private final Config config;

    enum Level {
        LOW,
        HIGH
    }

    record Range(long from, @Default("9") int to) {
    }

    record Config(
            @Default("true") boolean flag,
            @Default("0.5") double ratio,
            @Default("0.10") BigDecimal price,
            @Default("a+") Pattern pattern,
            @Default("HIGH") Level level,
            @Default("[{\"from\": 1}]") List<Range> ranges,
            @Default("{\"eu\": [\"de\", \"de\"]}") Map<String, Set<String>> regions,
            @Default("[null]") Json extra,
            Optional<String> note) {
    }

    public Configured(Config config) {
        this.config = Objects.requireNonNull(config);
        super();
    }

    @Override
    public boolean reads(Field field) {
        return field != Field.ROLE;
    }

    @Override
    public Verdict evaluate(Message message) {
        String name = message.property("do");
        if (name.equals("null")) {
            return null;
        }
        String got = String.valueOf(switch (name) {
            case "config" -> config.flag() + " " + config.ratio() + " " + config.price() + " " + config.pattern() + " "
                    + config.level() + " " + config.ranges().get(0).from() + " " + config.ranges().get(0).to() + " "
                    + config.regions() + " " + config.extra() + " " + config.note().isPresent();
            case "json" -> message.json();
            case "total" -> message.json().get("order").get("totals").get(1).asDecimal();
            case "number" -> message.number(message.text()).orElse(-1);
            case "patterns" -> Stream.of(config.ranges().getLast(), new Range(0, 1), config.level(), Level.LOW, null)
                    .map(Configured::describe).toList().reversed();
            case "declined" -> message.role();
            default -> throw new IllegalArgumentException(name);
        });
        if (!got.equals(message.property("want"))) {
            throw new IllegalStateException("got " + got);
        }
        return Verdict.ACCEPT;
    }

    private static String describe(Object value) {
        return switch (value) {
            case Range(long from, int to) when from > 0 -> from + ".." + to;
            case Range(_, int to) -> ".." + to;
            case Level.HIGH -> "high";
            case Level _ -> "level";
            case null, default -> "other";
        };
    }
}
