package my;

import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.TreeMap;
import weir.Default;
import weir.Extension;
import weir.Field;
import weir.Filter;
import weir.Json;
import weir.Log;
import weir.Message;
import weir.PayloadPath;
import weir.Table;
import weir.Verdict;

/** The conformance filter, which does what the property {@code do} says. */
@Extension(name = "conformance.Filter")
public final class MyFilter implements Filter {
    private static final String MISSING = "missing";

    private final Config config;
    private final Table plans;
    private final List<byte[]> cache = new ArrayList<>();

    /** The configuration. */
    public record Config(@Default("none") String label, @Default("5") int limit) {
        public Config {
            if (limit < 0) {
                throw new IllegalArgumentException("limit must not be negative");
            }
        }
    }

    public MyFilter(Config config) {
        this.config = config;
        this.plans = config.label().equals("table") ? Table.declare("plans", "tier") : null;
        if (config.label().equals("paths")) {
            PayloadPath.text("a.text").optional();
            PayloadPath.number("a[\"the number\"]").optional();
            PayloadPath.floating("float").optional();
            PayloadPath.floating("float");
            PayloadPath.bool("flag").optional();
            PayloadPath.value("value").optional();
        }
    }

    @Override
    public boolean reads(Field field) {
        return field != Field.DECODED_PAYLOAD && field != Field.DECODED_KEY || config.label().equals("decoded");
    }

    @Override
    public Verdict evaluate(Message message) {
        String action = String.valueOf(message.property("do"));
        String text = message.property("text");
        switch (action) {
            case "accept" -> { }
            case "reschedule" -> {
                return Verdict.reschedule(Duration.ofMillis(message.number("number").orElse(0)));
            }
            case "cache" -> cache.add(new byte[(int) message.number("number").orElse(0)]);
            case "spin" -> spin(message.number("number").orElse(0));
            case "throw" -> throw new IllegalStateException("thrown on purpose");
            case "log" -> {
                Log.info("info: " + text);
                Log.warn("warn: " + text);
                Log.error("error: " + text);
            }
            case "print" -> System.out.println("printed: " + text);
            case "clock" -> {
                long elapsed = Instant.now().getEpochSecond() - message.number("number").orElse(0);
                return Verdict.acceptIf(elapsed >= 0 && elapsed < 3600);
            }
            case "local-hour" -> {
                int hour = Instant.ofEpochMilli(message.eventTime().orElse(0)).atZone(zone(text)).getHour();
                return Verdict.acceptIf(hour == message.number("number").orElse(0));
            }
            default -> {
                String got = value(action, message);
                if (got != null && !got.equals(message.property("want"))) {
                    throw new IllegalStateException("got " + got);
                }
                return Verdict.acceptIf(got != null);
            }
        }
        return Verdict.ACCEPT;
    }

    private static void spin(long number) {
        long rest = number;
        while (rest != 0) {
            rest |= 1;
        }
    }

    /** Returns the rendered value with a name, or null if there is no such name. */
    private String value(String name, Message message) {
        return switch (name) {
            case "label" -> config.label();
            case "limit" -> Integer.toString(config.limit());
            case "text" -> render(message.property("text"));
            case "größe" -> render(message.property("größe"));
            case "number" -> render(message.number("number"));
            case "tier" -> render(message.subscriptionProperty("tier"));
            case "zone" -> render(message.consumerProperty("zone"));
            case "properties" -> render(message.properties());
            case "subscription-properties" -> render(message.subscriptionProperties());
            case "consumer-properties" -> render(message.consumerProperties());
            case "key" -> render(message.key());
            case "ordering-key" -> render(message.orderingKey());
            case "topic" -> render(message.topic());
            case "producer" -> render(message.producer());
            case "publish-time" -> render(message.publishTime());
            case "event-time" -> render(message.eventTime());
            case "sequence-id" -> render(message.sequenceId());
            case "payload" -> render(message.payload());
            case "path-text" -> render(message.get(PayloadPath.text("a.text")));
            case "path-number" -> render(message.get(PayloadPath.number("a[\"the number\"]")));
            case "path-float" -> {
                double number = message.get(PayloadPath.floating("float")).orElse(Double.NaN);
                yield Double.isNaN(number) ? MISSING : Long.toString((long) (number * 4));
            }
            case "path-bool" -> message.get(PayloadPath.bool("flag")).map(flag -> flag ? "1" : "0").orElse(MISSING);
            case "path-value" -> render(message.get(PayloadPath.value("value")));
            case "decoded-payload" -> render(message.decodedPayload());
            case "decoded-key" -> render(message.decodedKey());
            case "schema-type" -> render(message.schemaType());
            case "schema-definition" -> render(message.schemaDefinition());
            case "schema-version" -> render(message.schemaVersion());
            case "subscription" -> render(message.subscription());
            case "consumer" -> render(message.consumer());
            case "role" -> render(message.role());
            case "redelivery-count" -> render(message.redeliveryCount());
            case "rocketmq-message-id" -> render(message.rocketmqMessageId());
            case "rocketmq-queue" -> render(message.rocketmqQueue());
            case "rocketmq-offset" -> render(message.rocketmqOffset());
            case "replicated-from" -> render(message.replicatedFrom());
            case "deliver-at-time" -> render(message.deliverAtTime());
            case "table-has" -> plans.contains(message.property("text")) ? "1" : "0";
            case "table-cell" -> render(plans.get(message.number("number").getAsLong(), "tier"));
            case "table-row" -> tierOf(plans.row(message.property("text")));
            default -> null;
        };
    }

    private static ZoneId zone(String name) {
        try {
            return ZoneId.of(name);
        } catch (DateTimeException e) {
            return ZoneOffset.UTC;
        }
    }

    private static String tierOf(Json row) {
        return row == null ? MISSING : row.get("tier").asString();
    }

    private static String render(String text) {
        return text == null ? MISSING : text;
    }

    private static String render(OptionalLong number) {
        return number.isPresent() ? Long.toString(number.getAsLong()) : MISSING;
    }

    private static String render(Json number) {
        return number.isPresent() ? Long.toString(number.asLong()) : MISSING;
    }

    private static String render(byte[] bytes) {
        if (bytes == null) {
            return MISSING;
        }
        long sum = 0;
        for (byte b : bytes) {
            sum += b & 0xff;
        }
        return bytes.length + ":" + sum;
    }

    private static String render(Map<String, String> properties) {
        if (properties == null) {
            return MISSING;
        }
        List<String> pairs = new ArrayList<>();
        new TreeMap<>(properties).forEach((name, value) -> {
            if (!name.equals("do") && !name.equals("want")) {
                pairs.add(name + "=" + value);
            }
        });
        return String.join(",", pairs);
    }
}
