package uploads;

import com.alibaba.rocketmq.common.filter.FilterContext;
import com.alibaba.rocketmq.common.filter.MessageFilter;
import com.alibaba.rocketmq.common.message.Message;
import com.alibaba.rocketmq.common.message.MessageExt;
import java.util.ArrayList;

/** A filter for RocketMQ 3, which changes its context. It does not compile in Java 25. */
public class Older implements MessageFilter {
    @SuppressWarnings("serial")
    private static final class Groups extends ArrayList<String> {
        /** Java 25's {@code List} has this method with another result. */
        int getLast() {
            return size() - 1;
        }
    }

    @Override
    public boolean match(MessageExt message, FilterContext context) {
        Message base = message;
        Groups groups = new Groups();
        groups.add(context.getConsumerGroup());
        String group = groups.get(groups.getLast());
        context.setConsumerGroup(base.getUserProperty("group"));
        return (group + " " + context.getConsumerGroup()).equals(message.getProperty("want"));
    }
}
