import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.StringWriter;
import java.nio.charset.StandardCharsets;
import java.security.Key;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.pulsar.client.api.AuthenticationFactory;
import org.apache.pulsar.client.api.ClientBuilder;
import org.apache.pulsar.client.api.CompressionType;
import org.apache.pulsar.client.api.Consumer;
import org.apache.pulsar.client.api.ConsumerBuilder;
import org.apache.pulsar.client.api.DeadLetterPolicy;
import org.apache.pulsar.client.api.KeySharedPolicy;
import org.apache.pulsar.client.api.Message;
import org.apache.pulsar.client.api.MessageId;
import org.apache.pulsar.client.api.Producer;
import org.apache.pulsar.client.api.ProducerAccessMode;
import org.apache.pulsar.client.api.ProducerBuilder;
import org.apache.pulsar.client.api.PulsarClient;
import org.apache.pulsar.client.api.Range;
import org.apache.pulsar.client.api.Reader;
import org.apache.pulsar.client.api.RegexSubscriptionMode;
import org.apache.pulsar.client.api.Schema;
import org.apache.pulsar.client.api.SubscriptionInitialPosition;
import org.apache.pulsar.client.api.SubscriptionType;
import org.apache.pulsar.client.api.TypedMessageBuilder;
import org.apache.pulsar.client.api.transaction.Transaction;
import org.bouncycastle.openssl.jcajce.JcaPEMWriter;

/** The stock Java client, told what to do by lines: `tests/src/stock.rs` says which. */
public class Client {
    /** What a producer with the schema "number" sends. */
    public static class Number {
        public int amount;
    }

    /** What one with "text" sends: the same name, another type. */
    public static class Text {
        public String amount;
    }

    static String url;
    static PulsarClient client;
    static PulsarClient transactionalClient;
    static KeyPair keys;
    static final Map<String, PulsarClient> CLIENTS = table();
    static final Map<String, Producer<byte[]>> PRODUCERS = table();
    static final Map<String, CompletableFuture<Producer<byte[]>>> WAITING = table();
    static final Map<String, Consumer<byte[]>> CONSUMERS = table();
    static final Map<String, Reader<byte[]>> READERS = table();
    static final Map<String, Message<byte[]>> RECEIVED = table();
    static final Map<String, Transaction> TRANSACTIONS = table();
    static final List<CompletableFuture<MessageId>> SENT = new ArrayList<>();

    public static void main(String[] arguments) throws Exception {
        url = arguments[0];
        client = builder().build();
        Executor threads = Executors.newCachedThreadPool();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            if (line.startsWith("@")) {
                String[] tagged = line.split("\t", 2);
                threads.execute(() -> System.out.println(tagged[0] + "\t" + reply(tagged[1])));
            } else {
                System.out.println(reply(line));
            }
        }
        System.exit(0);
    }

    static <T> Map<String, T> table() {
        return Collections.synchronizedMap(new HashMap<>());
    }

    static String reply(String line) {
        try {
            return answer(line.split("\t"));
        } catch (UnsupportedOperationException unable) {
            return "unable";
        } catch (Exception error) {
            return "error\t" + String.valueOf(error.getMessage()).replaceAll("\\s+", " ");
        }
    }

    static String answer(String[] words) throws Exception {
        Map<String, String> given = new HashMap<>();
        Map<String, String> properties = new HashMap<>();
        for (int i = 1; i < words.length; i++) {
            String[] pair = words[i].split("=", 2);
            if (pair[0].startsWith(".")) {
                properties.put(pair[0].substring(1), pair[1]);
            } else {
                given.put(pair[0], pair[1]);
            }
        }
        String name = given.get("as");
        Consumer<byte[]> consumer = CONSUMERS.get(name);
        Transaction transaction = TRANSACTIONS.get(given.get("transaction"));
        switch (words[0]) {
            case "connect":
                CLIENTS.put(name, builder().serviceUrl(given.get("url"))
                    .enableTransaction(given.containsKey("transactional")).build());
                return "ok";
            case "produce":
                produce(name, given);
                return "ok";
            case "turn":
                try {
                    long patience = Long.parseLong(given.get("within"));
                    PRODUCERS.put(name, WAITING.get(name).get(patience, TimeUnit.MILLISECONDS));
                    return "ok";
                } catch (TimeoutException notYet) {
                    return "nothing";
                }
            case "send":
                TypedMessageBuilder<byte[]> message = transaction == null
                    ? PRODUCERS.get(name).newMessage()
                    : PRODUCERS.get(name).newMessage(transaction);
                message.value(given.get("payload").getBytes(StandardCharsets.UTF_8)).properties(properties);
                if (given.containsKey("key")) {
                    message.key(given.get("key"));
                }
                if (given.containsKey("delay")) {
                    message.deliverAfter(Long.parseLong(given.get("delay")), TimeUnit.MILLISECONDS);
                }
                if (given.containsKey("sequence")) {
                    message.sequenceId(Long.parseLong(given.get("sequence")));
                }
                for (int copies = Integer.parseInt(given.getOrDefault("copies", "1")); copies > 1; copies--) {
                    SENT.add(PRODUCERS.get(name).sendAsync(given.get("payload").getBytes(StandardCharsets.UTF_8)));
                }
                SENT.add(message.sendAsync());
                return "ok";
            case "flush":
                List<CompletableFuture<MessageId>> sending = new ArrayList<>(SENT);
                SENT.clear();
                PRODUCERS.get(name).flush();
                for (CompletableFuture<MessageId> sent : sending) {
                    sent.get();
                }
                return "ok";
            case "consume":
                consume(name, given, properties);
                return "ok";
            case "read":
                READERS.put(name, clientFor(given).newReader().topic(given.get("topic"))
                    .readCompacted(given.containsKey("compacted"))
                    .startMessageId(given.containsKey("after")
                        ? RECEIVED.get(given.get("after")).getMessageId() : MessageId.earliest)
                    .create());
                return "ok";
            case "more":
                return "ok\tmore=" + READERS.get(name).hasMessageAvailable();
            case "receive":
                int within = Integer.parseInt(given.get("within"));
                return say(given.get("keep"), consumer == null
                    ? READERS.get(name).readNext(within, TimeUnit.MILLISECONDS)
                    : consumer.receive(within, TimeUnit.MILLISECONDS));
            case "acknowledge":
                if (transaction == null) {
                    consumer.acknowledge(RECEIVED.get(given.get("payload")));
                } else {
                    consumer.acknowledgeAsync(RECEIVED.get(given.get("payload")).getMessageId(), transaction).get();
                }
                return "ok";
            case "acknowledge-up-to":
                Message<byte[]> last = RECEIVED.get(given.get("payload"));
                if (transaction == null) {
                    consumer.acknowledgeCumulative(last);
                } else {
                    consumer.acknowledgeCumulativeAsync(last.getMessageId(), transaction).get();
                }
                return "ok";
            case "redeliver":
                consumer.redeliverUnacknowledgedMessages();
                return "ok";
            case "refuse":
                consumer.negativeAcknowledge(RECEIVED.get(given.get("payload")));
                return "ok";
            case "later":
                long pause = Long.parseLong(given.get("delay"));
                consumer.reconsumeLater(RECEIVED.get(given.get("payload")), pause, TimeUnit.MILLISECONDS);
                return "ok";
            case "identify":
                return "ok\tid=" + RECEIVED.get(given.get("payload")).getMessageId();
            case "measure":
                MessageId id = RECEIVED.get(given.get("payload")).getMessageId();
                // The class of the ID is in another package from 5.0, and 2.10 has no interface with this method.
                return "ok\tsize=" + id.getClass().getMethod("getBatchSize").invoke(id);
            case "stamp":
                Message<byte[]> stamped = RECEIVED.get(given.get("payload"));
                return "ok\ttime=" + stamped.getBrokerPublishTime().orElse(null)
                    + "\tindex=" + stamped.getIndex().orElse(null);
            case "last":
                return "ok\tid=" + consumer.getLastMessageId();
            case "seek":
                MessageId target = RECEIVED.get(given.get("payload")).getMessageId();
                if (consumer == null) {
                    READERS.get(name).seek(target);
                } else {
                    consumer.seek(target);
                }
                return "ok";
            case "begin":
                given.put("transactional", "yes");
                TRANSACTIONS.put(name, clientFor(given).newTransaction()
                    .withTransactionTimeout(5, TimeUnit.MINUTES).build().get());
                return "ok";
            case "commit":
                TRANSACTIONS.remove(name).commit().get();
                return "ok";
            case "abort":
                TRANSACTIONS.remove(name).abort().get();
                return "ok";
            case "rewind":
                consumer.seek(MessageId.earliest);
                return "ok";
            case "close":
                close(name);
                return "ok";
            default:
                throw new UnsupportedOperationException(words[0]);
        }
    }

    /** A builder with the login in the environment. */
    static ClientBuilder builder() throws Exception {
        // With several I/O threads, the timer of grouped acknowledgements can send them after a consumer's close. Any broker
        // then drops them, and delivers those messages again.
        ClientBuilder builder = PulsarClient.builder().serviceUrl(url).ioThreads(1);
        String authority = System.getenv("LOGIN_CA_FILE");
        String token = System.getenv("LOGIN_TOKEN_FILE");
        String certificate = System.getenv("LOGIN_CERT_FILE");
        if (authority != null) {
            builder.tlsTrustCertsFilePath(authority).enableTlsHostnameVerification(true);
        }
        if (token != null) {
            builder.authentication("org.apache.pulsar.client.impl.auth.AuthenticationToken", "file://" + token);
        } else if (certificate != null) {
            builder.authentication(AuthenticationFactory.TLS(certificate, System.getenv("LOGIN_KEY_FILE")));
        }
        return builder;
    }

    /** A separate client, because one with transactions enabled fails to start if the server has none. */
    static PulsarClient transactionalClient() throws Exception {
        if (transactionalClient == null) {
            transactionalClient = builder().enableTransaction(true).build();
        }
        return transactionalClient;
    }

    static PulsarClient clientFor(Map<String, String> given) throws Exception {
        if (given.containsKey("client")) {
            return CLIENTS.get(given.get("client"));
        }
        return given.containsKey("transactional") ? transactionalClient() : client;
    }

    static void produce(String name, Map<String, String> given) throws Exception {
        if (given.containsKey("schema")) {
            Class<?> type = given.get("schema").equals("number") ? Number.class : Text.class;
            client.newProducer(Schema.JSON(type)).topic(given.get("topic")).create().close();
            return;
        }
        int batch = Integer.parseInt(given.getOrDefault("batch", "1"));
        ProducerBuilder<byte[]> producer = clientFor(given).newProducer()
            .topic(given.get("topic"))
            .enableBatching(batch > 1)
            .compressionType(CompressionType.valueOf(given.getOrDefault("compression", "none").toUpperCase()));
        if (batch > 1) {
            // Batches are as large as the test says: it flushes, the clock does not.
            producer.batchingMaxMessages(batch).batchingMaxPublishDelay(1, TimeUnit.MINUTES);
        }
        if (given.containsKey("batch-bytes")) {
            producer.batchingMaxBytes(Integer.parseInt(given.get("batch-bytes")));
        }
        if (given.containsKey("transactional")) {
            // Old clients send in a transaction only without a send timeout.
            producer.sendTimeout(0, TimeUnit.SECONDS);
        }
        if (given.containsKey("access")) {
            producer.accessMode(access(given.get("access")));
        }
        if (given.containsKey("name")) {
            producer.producerName(given.get("name"));
        }
        if (given.containsKey("encrypted")) {
            producer.addEncryptionKey("key").defaultCryptoKeyReader(address(keys().getPublic()));
        }
        producer.enableChunking(given.containsKey("chunked"));
        if ("WaitForExclusive".equals(given.get("access"))) {
            WAITING.put(name, producer.createAsync());
        } else {
            PRODUCERS.put(name, producer.create());
        }
    }

    /** One pair for all producers and consumers of this process. */
    static KeyPair keys() throws Exception {
        if (keys == null) {
            keys = KeyPairGenerator.getInstance("RSA").generateKeyPair();
        }
        return keys;
    }

    /** A key as the client takes one that lies in no file. */
    static String address(Key key) throws Exception {
        StringWriter text = new StringWriter();
        try (JcaPEMWriter pem = new JcaPEMWriter(text)) {
            pem.writeObject(key);
        }
        byte[] bytes = text.toString().getBytes(StandardCharsets.UTF_8);
        return "data:application/x-pem-file;base64," + Base64.getEncoder().encodeToString(bytes);
    }

    /** Old clients do not have all of them. */
    static ProducerAccessMode access(String name) {
        try {
            return ProducerAccessMode.valueOf(name);
        } catch (IllegalArgumentException unknown) {
            throw new UnsupportedOperationException(name);
        }
    }

    static void consume(String name, Map<String, String> given, Map<String, String> properties) throws Exception {
        ConsumerBuilder<byte[]> consumer = clientFor(given).newConsumer()
            .subscriptionName(given.get("subscription"))
            .subscriptionInitialPosition(SubscriptionInitialPosition.Earliest)
            .negativeAckRedeliveryDelay(Long.parseLong(given.getOrDefault("delay", "100")), TimeUnit.MILLISECONDS)
            .isAckReceiptEnabled(given.containsKey("receipts"))
            .properties(properties);
        if (given.containsKey("batch-index")) {
            consumer.enableBatchIndexAcknowledgment(!given.get("batch-index").equals("no"));
        }
        if (given.containsKey("non-durable")) {
            consumer.subscriptionMode(org.apache.pulsar.client.api.SubscriptionMode.NonDurable);
        }
        if (given.containsKey("ungrouped")) {
            consumer.acknowledgmentGroupTime(0, TimeUnit.MILLISECONDS);
        }
        if (given.containsKey("group")) {
            consumer.acknowledgmentGroupTime(Long.parseLong(given.get("group")), TimeUnit.MILLISECONDS);
        }
        if (given.containsKey("name")) {
            consumer.consumerName(given.get("name"));
        }
        if (given.containsKey("encrypted")) {
            consumer.defaultCryptoKeyReader(address(keys().getPrivate()));
        }
        switch (given.getOrDefault("type", "exclusive")) {
            case "shared":
                consumer.subscriptionType(SubscriptionType.Shared);
                break;
            case "failover":
                consumer.subscriptionType(SubscriptionType.Failover);
                break;
            case "key-shared":
                consumer.subscriptionType(SubscriptionType.Key_Shared);
                break;
            default:
        }
        if (given.containsKey("filter")) {
            consumer.subscriptionProperties(Map.of("weir.filter", given.get("filter")));
        }
        if (given.containsKey("hashes")) {
            String[] ends = given.get("hashes").split("-");
            Range range = Range.of(Integer.parseInt(ends[0]), Integer.parseInt(ends[1]));
            consumer.keySharedPolicy(KeySharedPolicy.stickyHashRange().ranges(range));
        }
        if (given.containsKey("queue")) {
            consumer.receiverQueueSize(Integer.parseInt(given.get("queue")));
        }
        if (given.containsKey("patience")) {
            consumer.ackTimeout(Long.parseLong(given.get("patience")), TimeUnit.MILLISECONDS);
        }
        consumer.enableRetry(given.containsKey("retries"));
        if (given.containsKey("dead-letters")) {
            consumer.deadLetterPolicy(DeadLetterPolicy.builder()
                .maxRedeliverCount(Integer.parseInt(given.getOrDefault("redeliveries", "1")))
                .retryLetterTopic(given.get("retry-topic")).deadLetterTopic(given.get("dead-letters")).build());
        }
        if (given.containsKey("pattern")) {
            consumer.topicsPattern(given.get("pattern")).patternAutoDiscoveryPeriod(
                Integer.parseInt(given.getOrDefault("period", "1")), TimeUnit.SECONDS);
            if (given.containsKey("mode")) {
                consumer.subscriptionTopicsMode(RegexSubscriptionMode.valueOf(given.get("mode")));
            }
        } else {
            consumer.topic(given.get("topic").split(","));
        }
        CONSUMERS.put(name, consumer.subscribe());
    }

    static String say(String handle, Message<byte[]> message) {
        if (message == null) {
            return "nothing";
        }
        String payload = new String(message.getData(), StandardCharsets.UTF_8);
        RECEIVED.put(handle == null ? payload : handle, message);
        StringBuilder line = new StringBuilder("ok\tpayload=" + payload + "\ttopic=" + message.getTopicName());
        if (message.hasKey()) {
            line.append("\tkey=").append(message.getKey());
        }
        message.getProperties().forEach((key, value) -> line.append("\t.").append(key).append("=").append(value));
        return line.toString();
    }

    static void close(String name) throws Exception {
        if (PRODUCERS.containsKey(name)) {
            PRODUCERS.remove(name).close();
        } else if (CONSUMERS.containsKey(name)) {
            CONSUMERS.remove(name).close();
        } else if (CLIENTS.containsKey(name)) {
            CLIENTS.remove(name).close();
        } else {
            READERS.remove(name).close();
        }
    }
}
