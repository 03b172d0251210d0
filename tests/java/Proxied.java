import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.UUID;
import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;

/**
 * Stock remoting consumers behind RocketMQ's proxy. Arguments: PROXY TOPIC GROUP... The groups "orderly", "broadcasting"
 * and "pull" have that kind of consumer, and others a concurrent one. Prints the group and body of each message, and
 * ends with its input.
 */
public class Proxied {
    public static void main(String[] arguments) throws Exception {
        var lines = System.out;
        System.setOut(System.err);
        for (String group : List.of(arguments).subList(2, arguments.length)) {
            Consumer<List<MessageExt>> print = messages -> messages
                    .forEach(it -> lines.println(group + "\t" + new String(it.getBody(), StandardCharsets.UTF_8)));
            if (group.equals("pull")) {
                startPull(arguments[0], arguments[1], group, print);
            } else {
                startPush(arguments[0], arguments[1], group, print);
            }
        }
        System.in.readAllBytes();
        System.exit(0);
    }

    private static void startPull(String proxy, String topic, String group, Consumer<List<MessageExt>> print)
            throws MQClientException {
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer(group);
        consumer.setNamesrvAddr(proxy);
        consumer.setMqClientApiTimeout(60000);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.start();
        new Thread(() -> {
            while (true) {
                print.accept(consumer.poll());
            }
        }).start();
    }

    private static void startPush(String proxy, String topic, String group, Consumer<List<MessageExt>> print)
            throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(proxy);
        consumer.setMqClientApiTimeout(60000);
        // The retry topic exists only from the first retry.
        consumer.setPollNameServerInterval(2000);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        if (group.equals("broadcasting")) {
            consumer.setMessageModel(MessageModel.BROADCASTING);
            // Under the default name, it would find the offsets of an earlier run.
            consumer.setInstanceName(UUID.randomUUID().toString());
        }
        if (group.equals("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                print.accept(messages);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                print.accept(messages);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        consumer.start();
    }
}
