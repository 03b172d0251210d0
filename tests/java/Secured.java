import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * A stock client that signs its requests, uses TLS and verifies the server's certificate.
 *
 * <p>Arguments: NAMESERVER CA-FILE ACCESS-KEY SECRET-KEY. Each input line is a command:
 *
 * <pre>
 * send TOPIC N...                      sends one message or a batch, with N as the body and the property n;
 *                                      prints "sent", or "refused CODE"
 * consume TOPIC GROUP [CLASS SOURCE]   prints the body of each message; sends the message 3 back once
 * </pre>
 */
public class Secured {
    /** Some versions log to standard output, so it is kept for results. */
    private static final PrintStream RESULTS = System.out;

    private static final int TIMEOUT_MILLIS = 60000;
    private static final int INTERVAL_MILLIS = 500;

    public static void main(String[] arguments) throws Exception {
        System.setOut(System.err);
        System.setProperty("rocketmq.namesrv.addr", arguments[0]);
        System.setProperty("rocketmq.client.rebalance.waitInterval", String.valueOf(INTERVAL_MILLIS));
        System.setProperty("com.rocketmq.remoting.client.connect.timeout", String.valueOf(TIMEOUT_MILLIS));
        System.setProperty("tls.enable", "true");
        System.setProperty("tls.test.mode.enable", "false");
        System.setProperty("tls.client.authServer", "true");
        System.setProperty("tls.client.trustCertPath", arguments[1]);
        RPCHook hook = new AclClientRPCHook(new SessionCredentials(arguments[2], arguments[3]));
        DefaultMQProducer producer = new DefaultMQProducer("producers", hook);
        producer.setSendMsgTimeout(TIMEOUT_MILLIS);
        producer.setMqClientApiTimeout(TIMEOUT_MILLIS);
        producer.start();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            if (words[0].equals("send")) {
                RESULTS.println(send(producer, words[1], Arrays.copyOfRange(words, 2, words.length)));
            } else {
                consume(hook, words);
            }
        }
        System.exit(0);
    }

    private static String send(DefaultMQProducer producer, String topic, String[] numbers) throws Exception {
        List<Message> messages = new ArrayList<>();
        for (String number : numbers) {
            Message message = new Message(topic, number.getBytes(StandardCharsets.UTF_8));
            message.putUserProperty("n", number);
            messages.add(message);
        }
        try {
            if (messages.size() == 1) {
                producer.send(messages.get(0));
            } else {
                producer.send(messages);
            }
            return "sent";
        } catch (MQClientException error) {
            if (error.getCause() instanceof MQBrokerException) {
                return "refused " + ((MQBrokerException) error.getCause()).getResponseCode();
            }
            throw error;
        }
    }

    private static void consume(RPCHook hook, String[] words) throws Exception {
        DefaultMQPushConsumer consumer =
                new DefaultMQPushConsumer(words[2], hook, new AllocateMessageQueueAveragely());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setMqClientApiTimeout(TIMEOUT_MILLIS);
        consumer.setPollNameServerInterval(INTERVAL_MILLIS);
        consumer.setHeartbeatBrokerInterval(INTERVAL_MILLIS);
        if (words.length > 3) {
            consumer.subscribe(words[1], words[3], words[4]);
        } else {
            consumer.subscribe(words[1], "*");
        }
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            MessageExt message = messages.get(0);
            String body = new String(message.getBody(), StandardCharsets.UTF_8);
            if (body.equals("3") && message.getReconsumeTimes() == 0) {
                context.setDelayLevelWhenNextConsume(1);
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            RESULTS.println(body);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }
}
