package uploads;

import com.alibaba.rocketmq.common.filter.FilterContext;
import com.alibaba.rocketmq.common.filter.MessageFilter;
import com.alibaba.rocketmq.common.message.Message;
import com.alibaba.rocketmq.common.message.MessageExt;

/** A filter for RocketMQ 3, which changes its context. */
public class Older implements MessageFilter {
    @Override
    public boolean match(MessageExt message, FilterContext context) {
        Message base = message;
        String group = context.getConsumerGroup();
        context.setConsumerGroup(base.getUserProperty("group"));
        return (group + " " + context.getConsumerGroup()).equals(message.getProperty("want"));
    }
}
