import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import org.apache.pulsar.client.api.v5.Checkpoint;
import org.apache.pulsar.client.api.v5.Message;
import org.apache.pulsar.client.api.v5.PulsarClient;
import org.apache.pulsar.client.api.v5.config.SubscriptionInitialPosition;
import org.apache.pulsar.client.api.v5.schema.Schema;

/**
 * Uses Pulsar's V5 client API, and prints the outcome of each step: Scalable URL COUNT [STEP TOPIC]...
 *
 * <p>A producer sends the numbers 0 to 6, of which every third has `keep=yes`. A consumer receives COUNT messages.
 */
public class Scalable {
    private static final Duration PATIENCE = Duration.ofSeconds(60);

    public static void main(String[] arguments) throws Exception {
        PulsarClient client = PulsarClient.builder().serviceUrl(arguments[0]).build();
        int count = Integer.parseInt(arguments[1]);
        for (int i = 2; i < arguments.length; i += 2) {
            try {
                System.out.println("outcome: " + perform(client, arguments[0], arguments[i], arguments[i + 1], count));
            } catch (Exception refusal) {
                System.out.println("outcome: " + refusal.toString().replaceAll("\\s+", " "));
            }
        }
        System.exit(0);
    }

    private static Object perform(PulsarClient client, String url, String step, String topic, int count) throws Exception {
        switch (step) {
            case "produce":
                try (var producer = client.newProducer(Schema.string()).topic(topic).create()) {
                    for (int number = 0; number <= 6; number++) {
                        producer.newMessage().value("" + number).property("keep", number % 3 == 0 ? "yes" : "no").send();
                    }
                    return "sent";
                }
            case "queue", "namespace":
                var queue = client.newQueueConsumer(Schema.string()).subscriptionName("s")
                    .subscriptionInitialPosition(SubscriptionInitialPosition.EARLIEST);
                try (var consumer = (step.equals("queue") ? queue.topic(topic) : queue.namespace(topic)).subscribe()) {
                    return collect(count, () -> {
                        Message<String> message = consumer.receive(PATIENCE);
                        consumer.acknowledge(message.id());
                        return message.value();
                    });
                }
            case "checkpoint", "group":
                var reading = client.newCheckpointConsumer(Schema.string()).topic(topic).startPosition(Checkpoint.earliest());
                try (var consumer = (step.equals("group") ? reading.consumerGroup("g") : reading).create()) {
                    return collect(count, () -> consumer.receive(PATIENCE).value());
                }
            case "stream":
                try (var consumer = client.newStreamConsumer(Schema.string()).topic(topic).subscriptionName("stream")
                    .subscriptionInitialPosition(SubscriptionInitialPosition.EARLIEST).subscribe()) {
                    return collect(count, () -> consumer.receive(PATIENCE).value());
                }
            case "classic":
                try (var classic = org.apache.pulsar.client.api.PulsarClient.builder().serviceUrl(url).build();
                    var reader = classic.newReader(org.apache.pulsar.client.api.Schema.STRING).topic(topic)
                        .startMessageId(org.apache.pulsar.client.api.MessageId.earliest).create()) {
                    return collect(count, () -> reader.readNext((int) PATIENCE.toSeconds(), TimeUnit.SECONDS).getValue());
                }
            default:
                throw new IllegalArgumentException(step);
        }
    }

    private static List<String> collect(int count, Callable<String> next) throws Exception {
        List<String> values = new ArrayList<>();
        while (values.size() < count) {
            values.add(next.call());
        }
        Collections.sort(values);
        return values;
    }
}
