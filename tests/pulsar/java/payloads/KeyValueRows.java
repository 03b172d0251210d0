import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.avro.reflect.AvroDefault;
import org.apache.avro.reflect.AvroSchema;
import org.apache.pulsar.client.api.Schema;
import org.apache.pulsar.client.api.schema.GenericRecord;
import org.apache.pulsar.common.schema.KeyValue;
import org.apache.pulsar.common.schema.KeyValueEncodingType;
import org.apache.pulsar.common.schema.SchemaInfo;
import shop.v1.Order;

/** Rows for the schema type KEY_VALUE, in both encodings. */
final class KeyValueRows {
    public static class Key {
        public long id;
    }

    public static class WiderKey extends Key {
        @AvroDefault("1")
        public int shard = 1;
    }

    public static class WiderLine extends RecordRows.Line {
        @AvroDefault("3")
        public int priority = 3;
    }

    public static class Customer {
        public String tier;
        @AvroSchema("{\"type\": \"long\", \"connect.name\": \"io.debezium.time.MicroTimestamp\"}")
        public long updated;
    }

    /** A change event in Debezium's shape. */
    public static class Envelope {
        public Customer before;
        public Customer after;
        public String op;
    }

    /** An Avro schema as Pulsar's Kafka Connect adaptor has it: five bytes precede the data. */
    private record WithHeader<T>(Schema<T> avro) implements Schema<T> {
        @Override
        public byte[] encode(T value) {
            byte[] data = avro.encode(value);
            return ByteBuffer.allocate(5 + data.length).put((byte) 0).putInt(258).put(data).array();
        }

        @Override
        public SchemaInfo getSchemaInfo() {
            SchemaInfo info = avro.getSchemaInfo();
            return SchemaInfo.builder().name(info.getName()).type(info.getType()).schema(info.getSchema())
                    .properties(Map.of("__AVRO_READ_OFFSET__", "5")).build();
        }

        @Override
        public Schema<T> clone() {
            return this;
        }
    }

    private KeyValueRows() {}

    static List<Row<?>> all() {
        List<Row<?>> rows = new ArrayList<>(List.of(changeStream(), jsonWithEnvelope()));
        for (KeyValueEncodingType encoding : KeyValueEncodingType.values()) {
            String name = encoding == KeyValueEncodingType.INLINE ? "inline" : "separated";
            rows.add(records(name + "-avro",
                    Schema.KeyValue(Schema.AVRO(Key.class), Schema.AVRO(RecordRows.Line.class), encoding)));
            rows.add(records(name + "-json",
                    Schema.KeyValue(Schema.JSON(Key.class), Schema.JSON(RecordRows.Line.class), encoding)));
            rows.add(new Row<>(name + "-string-int32", Schema.KeyValue(Schema.STRING, Schema.INT32, encoding))
                    .values(pair("zoë", 258), pair(null, -1), pair("42", null), pair("", 0), pair("YWJj", 1))
                    .where("payload != null && payload > 257", it -> it.getValue() != null && it.getValue() > 257)
                    .where("decoded_key in ['zoë', '42', 'YWJj']",
                            it -> it.getKey() != null && List.of("zoë", "42", "YWJj").contains(it.getKey()))
                    .where("decoded_key == null", it -> it.getKey() == null));
            rows.add(new Row<>(name + "-int64-string", Schema.KeyValue(Schema.INT64, Schema.STRING, encoding))
                    .values(pair(258L, "apple"), pair(-1L, ""), pair(0L, null))
                    .where("decoded_key > 257", it -> it.getKey() > 257)
                    .where("payload == ''", it -> "".equals(it.getValue()))
                    .where("payload_text == null", it -> it.getValue() == null));
            rows.add(evolution(name + "-evolution", encoding));
        }
        rows.add(new Row<>("separated-protobuf-native",
                Schema.KeyValue(Schema.STRING, Schema.PROTOBUF_NATIVE(Order.class), KeyValueEncodingType.SEPARATED))
                .values(pair("a", Order.newBuilder().setAmount(8).build()), pair("b", Order.getDefaultInstance()))
                .where("payload.amount == 0 && decoded_key == 'b'",
                        it -> it.getValue().getAmount() == 0 && it.getKey().equals("b")));
        return rows;
    }

    private static <K, V> KeyValue<K, V> pair(K key, V value) {
        return new KeyValue<>(key, value);
    }

    private static Key key(long id) {
        return RecordRows.with(new Key(), it -> it.id = id);
    }

    private static Row<?> records(String name, Schema<KeyValue<Key, RecordRows.Line>> schema) {
        return new Row<>(name, schema)
                .values(pair(key(1), RecordRows.line("a", 8)), pair(null, RecordRows.line("b", 9)),
                        pair(key(-300), null),
                        pair(key(2), RecordRows.line(null, 1)), pair(null, null))
                .where("payload != null && payload.quantity > 7",
                        it -> it.getValue() != null && it.getValue().quantity > 7)
                .where("payload == null", it -> it.getValue() == null)
                .where("decoded_key != null && decoded_key.id < 2", it -> it.getKey() != null && it.getKey().id < 2)
                .where("decoded_key == null", it -> it.getKey() == null);
    }

    private static Row<?> evolution(String name, KeyValueEncodingType encoding) {
        var older = Schema.KeyValue(Schema.AVRO(Key.class), Schema.AVRO(RecordRows.Line.class), encoding);
        return new Row<>(name, Schema.KeyValue(Schema.AVRO(WiderKey.class), Schema.AVRO(WiderLine.class), encoding))
                .writtenWith(older, List.of(pair(key(1), RecordRows.line("a", 8)),
                        pair(key(2), RecordRows.line("b", 1))))
                .values(pair(RecordRows.with(new WiderKey(), it -> it.shard = 2), new WiderLine()),
                        pair(new WiderKey(), RecordRows.with(new WiderLine(), it -> it.priority = 9)))
                .where("payload.priority == 3 && decoded_key.shard == 1",
                        it -> it.getValue().priority == 3 && it.getKey().shard == 1);
    }

    private static Customer customer(String tier, long micros) {
        Customer customer = new Customer();
        customer.tier = tier;
        customer.updated = ChronoUnit.MICROS.between(Instant.EPOCH, RecordRows.NOON) + micros;
        return customer;
    }

    private static Envelope change(String op, Customer before, Customer after) {
        Envelope envelope = new Envelope();
        envelope.op = op;
        envelope.before = before;
        envelope.after = after;
        return envelope;
    }

    private static KeyValue<?, ?> parts(GenericRecord record) {
        return (KeyValue<?, ?>) record.getNativeObject();
    }

    /** Returns the field at a path, or null if a part of the path is null. */
    private static Object field(Object value, String... path) {
        for (String name : path) {
            value = value == null ? null : ((GenericRecord) value).getField(name);
        }
        return value;
    }

    private static Object changed(GenericRecord record, String... path) {
        return field(parts(record).getValue(), path);
    }

    /** Only the generic consumer skips the header. */
    private static Row<?> changeStream() {
        var schema = Schema.KeyValue(new WithHeader<>(Schema.AVRO(Key.class)),
                new WithHeader<>(Schema.AVRO(Envelope.class)),
                KeyValueEncodingType.SEPARATED);
        return new Row<>("debezium-avro", Schema.AUTO_CONSUME())
                .writtenWith(schema, List.of(
                        pair(key(1), change("c", null, customer("free", 0))),
                        pair(key(1), change("u", customer("free", 0), customer("gold", 1))),
                        pair(key(2), change("u", customer("gold", -1), customer("gold", 0))),
                        pair(key(2), change("d", customer("gold", 0), null)),
                        pair(key(2), null)))
                // The consumer has a number where weir shows a time.
                .shownAs(null)
                .where("payload == null || payload.op == 'd'",
                        it -> changed(it) == null || "d".equals(changed(it, "op")))
                .where("has(payload.before) && has(payload.after) && payload.before.tier != payload.after.tier",
                        it -> changed(it, "before") != null && changed(it, "after") != null
                                && !changed(it, "before", "tier").equals(changed(it, "after", "tier")))
                .where("has(payload.after.updated) && payload.after.updated > timestamp('2025-06-01T12:00:00Z')",
                        it -> changed(it, "after", "updated") instanceof Long micros
                                && Instant.EPOCH.plus(micros, ChronoUnit.MICROS).isAfter(RecordRows.NOON))
                .where("decoded_key.id == 2", it -> field(parts(it).getKey(), "id").equals(2L));
    }

    private static byte[] enveloped(String payload) {
        return ("{\"schema\": {\"type\": \"struct\"}, \"payload\": " + payload + "}").getBytes(StandardCharsets.UTF_8);
    }

    private static JsonNode at(byte[] json, String pointer) {
        try {
            return Payloads.JSON.readTree(json == null ? new byte[0] : json).at(pointer);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** With `json-with-envelope`, both parts are bytes, which the application parses. */
    private static Row<?> jsonWithEnvelope() {
        return new Row<>("debezium-json-with-envelope", Schema.KV_BYTES())
                .values(pair(enveloped("{\"id\": 1}"), enveloped("{\"op\": \"c\", \"after\": {\"tier\": \"gold\"}}")),
                        pair(enveloped("{\"id\": 2}"), enveloped("{\"op\": \"d\", \"after\": null}")),
                        pair(enveloped("{\"id\": 2}"), null))
                .shownAs(null)
                .where("has(payload.payload.after.tier) && payload.payload.after.tier == 'gold'",
                        it -> at(it.getValue(), "/payload/after/tier").asText().equals("gold"))
                .where("decoded_key.payload.id == 2", it -> at(it.getKey(), "/payload/id").asInt() == 2);
    }
}
