import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import org.apache.pulsar.client.api.Consumer;
import org.apache.pulsar.client.api.Message;
import org.apache.pulsar.client.api.MessageId;
import org.apache.pulsar.client.api.Producer;
import org.apache.pulsar.client.api.PulsarClient;
import org.apache.pulsar.client.api.PulsarClientException;
import org.apache.pulsar.client.api.Schema;
import org.apache.pulsar.client.api.SubscriptionInitialPosition;
import org.apache.pulsar.client.api.TypedMessageBuilder;
import org.apache.pulsar.common.schema.KeyValue;

/** One topic: what producers write to it, and conditions on the values of type T that a consumer decodes. */
final class Row<T> {
    private static final int TIMEOUT_SECONDS = 120;

    /** A schema, and the messages that are written with it. */
    private record Writer<W>(Schema<W> schema, List<UnaryOperator<TypedMessageBuilder<W>>> messages) {
        /** Sends the messages, numbered from `first`, and then possibly the end marker. */
        void send(PulsarClient client, String topic, boolean isBatched, int first, boolean isLast)
                throws PulsarClientException {
            try (Producer<W> producer = client.newProducer(schema).topic(topic).enableBatching(isBatched)
                    .batchingMaxPublishDelay(1, TimeUnit.HOURS).create()) {
                List<CompletableFuture<MessageId>> receipts = new ArrayList<>();
                for (var message : messages) {
                    String number = String.valueOf(first + receipts.size());
                    receipts.add(message.apply(producer.newMessage()).property("n", number).sendAsync());
                }
                producer.flush();
                if (isLast) {
                    receipts.add(messages.get(0).apply(producer.newMessage()).property("n", "end").sendAsync());
                    producer.flush();
                }
                receipts.forEach(CompletableFuture::join);
            }
        }
    }

    final String name;
    private final Schema<T> schema;
    private final List<Writer<?>> writers = new ArrayList<>();
    private final List<Function<List<Message<T>>, Map<String, Object>>> conditions = new ArrayList<>();
    private Function<T, Object> shown = value -> value;
    private String undecodable;

    /** `schema` is the consumer's. */
    Row(String name, Schema<T> schema) {
        this.name = name;
        this.schema = schema;
    }

    /** Adds values that are written with the consumer's schema. */
    @SafeVarargs
    @SuppressWarnings("varargs")
    final Row<T> values(T... values) {
        return writtenWith(schema, Arrays.asList(values));
    }

    <W> Row<T> writtenWith(Schema<W> writer, List<W> values) {
        var messages = values.stream().<UnaryOperator<TypedMessageBuilder<W>>>map(value -> it -> it.value(value));
        writers.add(new Writer<>(writer, messages.toList()));
        return this;
    }

    /** Adds messages that have more than a value. */
    Row<T> messages(List<UnaryOperator<TypedMessageBuilder<T>>> messages) {
        writers.add(new Writer<>(schema, messages));
        return this;
    }

    /** Adds a condition, in CEL and in Java. */
    Row<T> where(String filter, Predicate<T> condition) {
        return whereMessage(filter, message -> condition.test(message.getValue()));
    }

    Row<T> whereMessage(String filter, Predicate<Message<T>> condition) {
        conditions.add(read -> Map.of("filter", filter, "matches", read.stream().map(condition::test).toList()));
        return this;
    }

    /** States that weir cannot know how to decode this topic, so that the filter must fail with this reason. */
    Row<T> undecodable(String filter, String reason) {
        undecodable = reason;
        conditions.add(read -> Map.of("filter", filter, "failure", reason));
        return this;
    }

    /** Sets what a peek must show for a decoded value. With null, it is not compared. */
    Row<T> shownAs(Function<T, Object> shown) {
        this.shown = shown;
        return this;
    }

    /** Writes and reads the topic, and returns the row's line of output. */
    Map<String, Object> run(PulsarClient client, String topic) throws PulsarClientException {
        int count = 0;
        for (Writer<?> writer : writers) {
            for (boolean isBatched : List.of(false, true)) {
                writer.send(client, topic, isBatched, count, isBatched && writer == writers.get(writers.size() - 1));
                count += writer.messages.size();
            }
        }
        try (Consumer<T> consumer = client.newConsumer(schema).topic(topic).subscriptionName("typed")
                .subscriptionInitialPosition(SubscriptionInitialPosition.Earliest).subscribe()) {
            List<Message<T>> read = new ArrayList<>();
            while (read.size() < count) {
                read.add(Objects.requireNonNull(consumer.receive(TIMEOUT_SECONDS, TimeUnit.SECONDS), "no message"));
            }
            return Map.of("topic", topic, "evolves", writers.size() > 1,
                    "messages", read.stream().map(this::describe).toList(),
                    "conditions", conditions.stream().filter(condition -> System.getenv("PAYLOADS_WITHOUT_CONDITIONS") == null)
                            .map(condition -> condition.apply(read)).toList());
        }
    }

    private Map<String, Object> describe(Message<T> message) {
        Map<String, Object> fields = new HashMap<>(Map.of("n", message.getProperty("n")));
        T value = message.getValue();
        if (undecodable != null) {
            fields.put("undecodable", undecodable);
        } else if (shown != null) {
            Object payload = shown.apply(value);
            if (payload instanceof KeyValue<?, ?> pair) {
                fields.put("decoded-key", Notation.of(pair.getKey()));
                payload = pair.getValue();
            }
            fields.put("decoded-payload", Notation.of(payload));
        }
        return fields;
    }
}
