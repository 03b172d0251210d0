package uploads;

import com.alibaba.rocketmq.common.filter.MessageFilter;
import com.alibaba.rocketmq.common.message.MessageExt;
import java.util.ArrayList;

/** A filter for the releases of RocketMQ 3 that pass no context. It compiles in Java 25 too, with another meaning. */
public class Oldest implements MessageFilter {
    private static String getFirst() {
        return "a";
    }

    @Override
    public boolean match(MessageExt message) {
        ArrayList<String> names = new ArrayList<>() {
            {
                // In Java 25, this calls the list's own method, which throws.
                add(getFirst());
            }
        };
        return message.getProperties().containsKey(names.get(0)) && message.getBody().length == 2;
    }
}
