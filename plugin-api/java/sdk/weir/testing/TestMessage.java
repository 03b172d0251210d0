package weir.testing;

import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.OptionalLong;
import java.util.Set;
import weir.Field;
import weir.Message;
import weir.internal.Paths;

/**
 * A message for unit tests, to pass to a filter's method {@code evaluate}.
 *
 * <p>A new one has an empty payload, no properties and no consumer. Its other fields are missing, or JSON's null.
 * Paths are found in the decoded payload if that is set, and otherwise in the payload, as JSON. Where weir would
 * fail the message before it calls the filter, reading the path throws.
 */
public final class TestMessage extends Message {
    private static final Set<Field> MAPS =
            EnumSet.of(Field.PROPERTIES, Field.SUBSCRIPTION_PROPERTIES, Field.CONSUMER_PROPERTIES);
    private static final Set<Field> NUMBERS = EnumSet.of(Field.PUBLISH_TIME, Field.EVENT_TIME, Field.SEQUENCE_ID,
            Field.SCHEMA_VERSION, Field.REDELIVERY_COUNT, Field.ROCKETMQ_QUEUE, Field.ROCKETMQ_OFFSET,
            Field.DELIVER_AT_TIME);

    private final Map<Field, byte[]> values = new EnumMap<>(Field.class);
    private final Map<Field, Long> numbers = new EnumMap<>(Field.class);
    private final Map<Field, Map<String, String>> maps = new EnumMap<>(Field.class);
    private boolean hasPayload;

    /** Creates an empty message. */
    public TestMessage() {
        values.put(Field.PAYLOAD, new byte[0]);
        with(Field.DECODED_PAYLOAD, "null").with(Field.DECODED_KEY, "null");
        map(Field.PROPERTIES);
        map(Field.SUBSCRIPTION_PROPERTIES);
    }

    /** Sets a property of the message. */
    public TestMessage withProperty(String name, String value) {
        map(Field.PROPERTIES).put(name, value);
        return this;
    }

    /** Sets a property of the subscription. */
    public TestMessage withSubscriptionProperty(String name, String value) {
        map(Field.SUBSCRIPTION_PROPERTIES).put(name, value);
        return this;
    }

    /** Sets a property of the consumer. */
    public TestMessage withConsumerProperty(String name, String value) {
        map(Field.CONSUMER_PROPERTIES).put(name, value);
        return this;
    }

    /** Sets a field to text, or to its bytes in UTF-8. The two decoded fields take JSON. */
    public TestMessage with(Field field, String text) {
        return with(field, text.getBytes(StandardCharsets.UTF_8));
    }

    /** Sets a field to bytes. */
    public TestMessage with(Field field, byte[] bytes) {
        if (MAPS.contains(field) || NUMBERS.contains(field)) {
            throw new IllegalArgumentException(field + " is neither text nor bytes");
        }
        if (field == Field.CONSUMER) {
            map(Field.CONSUMER_PROPERTIES);
        }
        hasPayload |= field == Field.PAYLOAD;
        values.put(field, bytes.clone());
        return this;
    }

    /** Sets an integer field. Times are in milliseconds since the Unix epoch. */
    public TestMessage with(Field field, long number) {
        if (!NUMBERS.contains(field)) {
            throw new IllegalArgumentException(field + " is not an integer");
        }
        numbers.put(field, number);
        return this;
    }

    @Override
    protected String readText(Field field) {
        return values.containsKey(field) ? new String(values.get(field), StandardCharsets.UTF_8) : null;
    }

    @Override
    protected byte[] readBytes(Field field) {
        return values.containsKey(field) ? values.get(field).clone() : null;
    }

    @Override
    protected OptionalLong readNumber(Field field) {
        return numbers.containsKey(field) ? OptionalLong.of(numbers.get(field)) : OptionalLong.empty();
    }

    @Override
    protected Map<String, String> readMap(Field field) {
        return maps.containsKey(field) ? Collections.unmodifiableMap(maps.get(field)) : null;
    }

    @Override
    protected Object readPath(Paths.Declaration path) {
        return SamplePaths.valueAt(path, decodedPayload().isPresent() || !hasPayload
                ? values.get(Field.DECODED_PAYLOAD) : payload());
    }

    private Map<String, String> map(Field field) {
        return maps.computeIfAbsent(field, absent -> new LinkedHashMap<>());
    }
}
