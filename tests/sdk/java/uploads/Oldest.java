package uploads;

import com.alibaba.rocketmq.common.filter.MessageFilter;
import com.alibaba.rocketmq.common.message.MessageExt;

/** A filter for the releases of RocketMQ 3 that pass no context. */
public class Oldest implements MessageFilter {
    @Override
    public boolean match(MessageExt message) {
        return message.getProperties().containsKey("a") && message.getBody().length == 2;
    }
}
