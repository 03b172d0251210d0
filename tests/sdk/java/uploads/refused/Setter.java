import org.apache.rocketmq.common.filter.FilterContext;
import org.apache.rocketmq.common.filter.MessageFilter;
import org.apache.rocketmq.common.message.MessageExt;

/** Changes the message, which RocketMQ's filter server allows. */
public class Setter implements MessageFilter {
    @Override
    public boolean match(MessageExt message, FilterContext context) {
        message.setBody(new byte[0]);
        return true;
    }
}
