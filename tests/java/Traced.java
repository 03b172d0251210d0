import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;

/** A stock push consumer with message tracing. Arguments: NAMESERVER TOPIC GROUP. Ends with its input. */
public class Traced {
    public static void main(String[] arguments) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(arguments[2], true, null);
        consumer.setNamesrvAddr(arguments[0]);
        consumer.setMqClientApiTimeout(60000);
        consumer.subscribe(arguments[1], "*");
        consumer.registerMessageListener(
                (MessageListenerConcurrently) (messages, context) -> ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        consumer.start();
        System.in.readAllBytes();
        System.exit(0);
    }
}
