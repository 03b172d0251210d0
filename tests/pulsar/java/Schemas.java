import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import java.util.concurrent.TimeUnit;
import org.apache.pulsar.client.api.Consumer;
import org.apache.pulsar.client.api.Message;
import org.apache.pulsar.client.api.Producer;
import org.apache.pulsar.client.api.PulsarClient;
import org.apache.pulsar.client.api.Schema;
import org.apache.pulsar.client.api.SubscriptionInitialPosition;
import org.apache.pulsar.client.api.schema.GenericRecord;
import org.apache.pulsar.common.schema.KeyValue;

/**
 * The stock Java client with its schemas. Each line is a verb, a topic and more, with tabs between:
 * `send TOPIC SCHEMA AMOUNT` by a producer of that schema; `mixed TOPIC AMOUNT` by one producer with two;
 * `bytes TOPIC AMOUNT` by one that asks which schema the topic has; `read TOPIC COUNT` by a consumer that takes any;
 * `typed TOPIC SCHEMA` by one that has its own. Says `ok` and what came, or `error` and what the client says.
 */
public class Schemas {
    /** The first schema. */
    public static class Number {
        public int amount;
    }

    /** One that goes with it: what is missing there may be null here. */
    public static class Wider {
        public int amount;
        public String more;
    }

    /** One that does not. */
    public static class Text {
        public String amount;
    }

    /** Number with a leading optional field, which moves the amount in Avro's encoding. */
    public static class WithAccount {
        public String account;
        public int amount;
    }

    static PulsarClient client;

    public static void main(String[] arguments) throws Exception {
        client = PulsarClient.builder().serviceUrl(arguments[0]).build();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String answer;
            try {
                answer = "ok\tsaid=" + answer(line.split("\t"));
            } catch (Exception error) {
                answer = "error\t" + error.getClass().getSimpleName();
            }
            System.out.println(answer);
            System.out.flush();
        }
        System.exit(0);
    }

    static String answer(String[] words) throws Exception {
        String topic = words[1];
        switch (words[0]) {
            case "send":
                return send(topic, words[2], Integer.parseInt(words[3]));
            case "mixed":
                try (Producer<Number> producer = client.newProducer(Schema.JSON(Number.class)).topic(topic).create()) {
                    producer.send(number(Integer.parseInt(words[2])));
                    producer.newMessage(Schema.JSON(Wider.class)).value(wider(Integer.parseInt(words[2]))).send();
                }
                return "";
            case "bytes":
                try (Producer<byte[]> producer =
                        client.newProducer(Schema.AUTO_PRODUCE_BYTES()).topic(topic).create()) {
                    producer.send(Schema.JSON(Number.class).encode(number(Integer.parseInt(words[2]))));
                }
                return "";
            case "read":
                return read(topic, Integer.parseInt(words[2]));
            case "typed":
                client.newConsumer(schema(words[2])).topic(topic).subscriptionName("typed").subscribe().close();
                return "";
            default:
                throw new UnsupportedOperationException(words[0]);
        }
    }

    static Schema<?> schema(String name) {
        switch (name) {
            case "number":
                return Schema.JSON(Number.class);
            case "wider":
                return Schema.JSON(Wider.class);
            case "text":
                return Schema.JSON(Text.class);
            case "avro":
                return Schema.AVRO(Number.class);
            case "avro-account":
                return Schema.AVRO(WithAccount.class);
            case "key-value":
                return Schema.KeyValue(Schema.STRING, Schema.AVRO(Number.class));
            default:
                return Schema.STRING;
        }
    }

    @SuppressWarnings({"unchecked", "rawtypes"})
    static String send(String topic, String name, int amount) throws Exception {
        Object value;
        switch (name) {
            case "number":
            case "avro":
                value = number(amount);
                break;
            case "avro-account":
                value = withAccount(amount);
                break;
            case "wider":
                value = wider(amount);
                break;
            case "key-value":
                value = new KeyValue<>("key", number(amount));
                break;
            case "text":
                value = new Text();
                break;
            default:
                value = String.valueOf(amount);
        }
        try (Producer producer = client.newProducer(schema(name)).topic(topic).create()) {
            producer.send(value);
        }
        return "";
    }

    /** Of each message its schema's version, and what it holds. */
    static String read(String topic, int count) throws Exception {
        StringBuilder said = new StringBuilder();
        try (Consumer<GenericRecord> consumer = client.newConsumer(Schema.AUTO_CONSUME()).topic(topic)
                .subscriptionName("any").subscriptionInitialPosition(SubscriptionInitialPosition.Earliest).subscribe()) {
            for (int i = 0; i < count; i++) {
                Message<GenericRecord> message = consumer.receive(30, TimeUnit.SECONDS);
                byte[] version = message.getSchemaVersion();
                said.append(version == null ? "-" : HexFormat.of().formatHex(version)).append(':');
                said.append(show(message.getValue().getNativeObject())).append(' ');
                consumer.acknowledge(message);
            }
        }
        return said.toString().trim();
    }

    static String show(Object value) {
        if (value instanceof KeyValue) {
            KeyValue<?, ?> pair = (KeyValue<?, ?>) value;
            return pair.getKey() + "=" + show(pair.getValue());
        }
        if (value instanceof GenericRecord) {
            return show(((GenericRecord) value).getNativeObject());
        }
        return String.valueOf(value).replaceAll("\\s+", "");
    }

    static Number number(int amount) {
        Number number = new Number();
        number.amount = amount;
        return number;
    }

    /** Only odd amounts have an account. */
    static WithAccount withAccount(int amount) {
        WithAccount order = new WithAccount();
        order.account = amount % 2 == 1 ? "a" + amount : null;
        order.amount = amount;
        return order;
    }

    static Wider wider(int amount) {
        Wider wider = new Wider();
        wider.amount = amount;
        wider.more = "more";
        return wider;
    }
}
