import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/**
 * Stock push consumers that let the broker choose between pull and POP. Arguments: NAMESERVER TOPIC, then for each
 * consumer GROUP TAG|SQL92|CLASS EXPRESSION. Prints the group and body of each message, and ends with its input.
 */
public class Popping {
    public static void main(String[] arguments) throws Exception {
        var lines = System.out;
        System.setOut(System.err);
        for (int i = 2; i < arguments.length; i += 3) {
            String group = arguments[i];
            DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
            consumer.setNamesrvAddr(arguments[0]);
            consumer.setMqClientApiTimeout(60000);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.setClientRebalance(false);
            // Later heartbeats then omit the subscriptions.
            consumer.setUseHeartbeatV2(true);
            consumer.setHeartbeatBrokerInterval(1000);
            switch (arguments[i + 1]) {
                case "CLASS" -> consumer.subscribe(arguments[1], arguments[i + 2], "");
                case "SQL92" -> consumer.subscribe(arguments[1], MessageSelector.bySql(arguments[i + 2]));
                default -> consumer.subscribe(arguments[1], arguments[i + 2]);
            }
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                messages.forEach(it -> lines.println(group + "\t" + new String(it.getBody(), StandardCharsets.UTF_8)));
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
        }
        System.in.readAllBytes();
        System.exit(0);
    }
}
