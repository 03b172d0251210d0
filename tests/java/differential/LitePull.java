import com.alibaba.fastjson.JSONObject;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/** A lite pull consumer that commits automatically. */
final class LitePull extends Member {
    private final DefaultLitePullConsumer consumer = new DefaultLitePullConsumer(group);
    private final Thread poller = new Thread(this::poll);
    // The client holds an unfair monitor while it polls, so a seek from another thread could wait indefinitely.
    private final Lock fairLock = new ReentrantLock(true);
    private volatile boolean isStopped;

    LitePull(JSONObject command) {
        super(command);
    }

    @Override
    void start() throws MQClientException {
        Driver.configure(consumer, command);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, type.equals("SQL92") ? MessageSelector.bySql(expression) : MessageSelector.byTag(expression));
        consumer.start();
        poller.start();
    }

    private void poll() {
        while (!isStopped) {
            fairLock.lock();
            try {
                consumer.poll(500).forEach(this::consume);
            } finally {
                fairLock.unlock();
            }
        }
    }

    void rewind() throws MQClientException {
        fairLock.lock();
        try {
            for (var queue : consumer.fetchMessageQueues(topic)) {
                consumer.seekToBegin(queue);
            }
        } finally {
            fairLock.unlock();
        }
    }

    @Override
    void stop() throws InterruptedException {
        isStopped = true;
        poller.join();
        consumer.shutdown();
    }

    @Override
    MQClientInstance instance() throws ReflectiveOperationException {
        return (MQClientInstance) field(field(consumer, "defaultLitePullConsumerImpl"), "mQClientFactory");
    }
}
