import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;

/**
 * A stock gRPC consumer. Arguments: PROXY TOPIC GROUP PARENT LITE-GROUP... Prints the group and body of each message
 * once it has acknowledged it, and "idle" after a request that returned none. Each lite group has a push consumer of the
 * lite topic "room" of PARENT, which prints its messages too.
 */
public class Receiving {
    public static void main(String[] arguments) throws Exception {
        var lines = System.out;
        System.setOut(System.err);
        ClientConfiguration settings = ClientConfiguration.newBuilder().setEndpoints(arguments[0]).enableSsl(false)
                .setRequestTimeout(Duration.ofSeconds(30)).build();
        for (String group : Arrays.copyOfRange(arguments, 4, arguments.length)) {
            ClientServiceProvider.loadService().newLitePushConsumerBuilder().setClientConfiguration(settings)
                    .setConsumerGroup(group).bindTopic(arguments[3]).setMessageListener(message -> {
                        lines.println(group + "\t" + StandardCharsets.UTF_8.decode(message.getBody()));
                        return ConsumeResult.SUCCESS;
                    }).build().subscribeLite("room");
        }
        SimpleConsumer consumer = ClientServiceProvider.loadService().newSimpleConsumerBuilder()
                .setClientConfiguration(settings).setConsumerGroup(arguments[2]).setAwaitDuration(Duration.ofSeconds(6))
                .setSubscriptionExpressions(Map.of(arguments[1], FilterExpression.SUB_ALL)).build();
        while (true) {
            var messages = consumer.receive(16, Duration.ofSeconds(60));
            for (MessageView message : messages) {
                consumer.ack(message);
                lines.println(arguments[2] + "\t" + StandardCharsets.UTF_8.decode(message.getBody()));
            }
            if (messages.isEmpty()) {
                lines.println("idle");
            }
        }
    }
}
