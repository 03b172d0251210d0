import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.sql.Time;
import java.sql.Timestamp;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.util.Arrays;
import java.util.Date;
import java.util.List;
import org.apache.pulsar.client.api.Schema;
import org.apache.pulsar.client.impl.schema.StringSchema;

/** Rows for the primitive schema types, and for keys without a schema. */
final class PrimitiveRows {
    private static final Instant NOON = RecordRows.NOON;
    private static final long NOON_MILLIS = NOON.toEpochMilli();
    private static final String AFTER_NOON = "payload > timestamp('2025-06-01T12:00:00Z')";

    private PrimitiveRows() {}

    static List<Row<?>> all() {
        LocalDateTime localNoon = RecordRows.LOCAL_NOON;
        return List.of(
                new Row<>("boolean", Schema.BOOL).values(true, false).where("payload", it -> it),
                new Row<>("int8", Schema.INT8).values((byte) -128, (byte) 0, (byte) 127)
                        .where("payload < 0", it -> it < 0),
                new Row<>("int16-big-endian", Schema.INT16).values((short) 258, (short) 513, (short) -2)
                        .where("payload == 258 || payload < 0", it -> it == 258 || it < 0),
                new Row<>("int32-big-endian", Schema.INT32).values(258, 1, Integer.MIN_VALUE, null)
                        .where("payload != null && payload > 257", it -> it != null && it > 257),
                new Row<>("int64-big-endian", Schema.INT64).values(Long.MAX_VALUE, Long.MAX_VALUE - 1, -1L)
                        .where("payload == 9223372036854775807", it -> it == Long.MAX_VALUE),
                new Row<>("int32", Schema.INT32).values(258, 1).undecodable("payload > 257", "byte-order"),
                new Row<>("float", Schema.FLOAT).values(0.1f, -2.5f, Float.NaN, Float.POSITIVE_INFINITY)
                        .where("payload <= 0.1", it -> it <= 0.1f),
                new Row<>("double", Schema.DOUBLE).values(0.1 + 0.2, 0.3, -0.0, Double.NaN, Double.NEGATIVE_INFINITY)
                        .where("payload > 0.3 || payload == 0", it -> it > 0.3 || it == 0),
                new Row<>("date", Schema.DATE).values(new Date(NOON_MILLIS), new Date(NOON_MILLIS + 1), new Date(-1))
                        .where(AFTER_NOON, it -> it.getTime() > NOON_MILLIS),
                new Row<>("time", Schema.TIME).values(new Time(NOON_MILLIS), new Time(NOON_MILLIS + 1), new Time(0))
                        .where(AFTER_NOON, it -> it.getTime() > NOON_MILLIS),
                new Row<>("timestamp", Schema.TIMESTAMP)
                        .values(Timestamp.from(NOON), Timestamp.from(NOON.plusMillis(1)))
                        .where(AFTER_NOON, it -> it.toInstant().isAfter(NOON)),
                new Row<>("instant", Schema.INSTANT).values(NOON, NOON.plusNanos(1), Instant.EPOCH.minusMillis(1))
                        .where(AFTER_NOON, it -> it.isAfter(NOON)),
                new Row<>("local-date", Schema.LOCAL_DATE)
                        .values(LocalDate.of(2025, 6, 1), LocalDate.of(2025, 6, 2), LocalDate.of(1969, 12, 31))
                        .where(AFTER_NOON, it -> it.atStartOfDay().isAfter(localNoon)),
                new Row<>("local-time", Schema.LOCAL_TIME)
                        .values(LocalTime.NOON, LocalTime.NOON.plusNanos(1), LocalTime.MIN)
                        .where("payload > duration('12h')", it -> it.isAfter(LocalTime.NOON)),
                new Row<>("local-date-time", Schema.LOCAL_DATE_TIME)
                        .values(localNoon, localNoon.plusNanos(1), localNoon.minusYears(60))
                        .where(AFTER_NOON, it -> it.isAfter(localNoon)),
                new Row<>("string", Schema.STRING).values("apple", "", "zoë 😀", "[warn] disk", null)
                        .where("payload == ''", ""::equals)
                        .where("payload == null", it -> it == null)
                        .where("payload != null && size(payload) == 5",
                                it -> it != null && it.codePointCount(0, it.length()) == 5),
                stringsThatAreJsonScalars(),
                stringsThatAreJsonContainers(),
                charset("utf-16", StandardCharsets.UTF_16),
                charset("latin-1", StandardCharsets.ISO_8859_1),
                new Row<>("string-windows-1252", new StringSchema(Charset.forName("windows-1252"))).values("zoë", "zoe")
                        .undecodable("payload == 'zoë'", "character set"),
                keys());
    }

    private static Row<String> stringsThatAreJsonScalars() {
        return new Row<>("string-scalars", Schema.STRING)
                .values("42", "42.0", "true", "null", "\"apple\"", "apple", "NaN")
                .where("payload == '42'", "42"::equals)
                .where("payload in ['true', 'null', 'NaN']", List.of("true", "null", "NaN")::contains)
                // As released, a JSON string is read as what it holds.
                .where("payload == 'apple'", List.of("apple", "\"apple\"")::contains)
                .where("payload.startsWith('4') || payload_text.endsWith('\"')",
                        it -> it.startsWith("4") || it.endsWith("\""))
                .where("size(payload) == 4", it -> it.length() == 4)
                .where("payload_text == 'apple' || payload_text == 'null'",
                        it -> it.equals("apple") || it.equals("null"));
    }

    private static Row<String> stringsThatAreJsonContainers() {
        // A peek shows these as the JSON that they hold.
        return new Row<>("string-containers", Schema.STRING).values("{\"a\":1}", "[1]", "apple").shownAs(null)
                .where("payload == '[1]'", "[1]"::equals)
                .where("payload_text.contains('1')", it -> it.contains("1"));
    }

    private static Row<String> charset(String name, Charset charset) {
        return new Row<>("string-" + name, new StringSchema(charset)).values("zoë", "zoe", "")
                .where("payload == 'zoë' && payload_text.endsWith('ë')", "zoë"::equals);
    }

    private static Row<String> keys() {
        byte[] binary = {-1, 0};
        byte[] text = "abc".getBytes(StandardCharsets.UTF_8);
        // The first message of a batch also lends its key to the batch.
        return new Row<>("keys", Schema.STRING)
                .messages(List.of(
                        it -> it.value("a").keyBytes(binary),
                        it -> it.value("b"),
                        it -> it.value("c").keyBytes(text),
                        it -> it.value("d").key("abc"),
                        it -> it.value("e").key("YWJj"),
                        it -> it.value(null).key("abc")))
                .whereMessage("decoded_key == b'\\xff\\x00'",
                        it -> it.hasKey() && Arrays.equals(it.getKeyBytes(), binary))
                .whereMessage("decoded_key == b'abc'", it -> it.hasKey() && Arrays.equals(it.getKeyBytes(), text))
                .whereMessage("decoded_key == 'abc'",
                        it -> it.hasKey() && new String(it.getKeyBytes(), StandardCharsets.UTF_8).equals("abc"))
                .whereMessage("decoded_key == null", it -> !it.hasKey())
                .whereMessage("key == 'YWJj'", it -> "YWJj".equals(it.getKey()));
    }
}
