package shop;

import org.apache.rocketmq.common.filter.FilterContext;
import org.apache.rocketmq.common.filter.MessageFilter;
import org.apache.rocketmq.common.message.MessageExt;

/** Loops for one group, throws for another, and gives the others the even numbers. */
public class ByGroup implements MessageFilter {
    @Override
    public boolean match(MessageExt message, FilterContext context) {
        long number = Long.parseLong(message.getProperty("n"));
        while (context.getConsumerGroup().equals("looping") && number != -1) {
            number = number * 31 % 1000;
        }
        if (context.getConsumerGroup().equals("throwing")) {
            throw new IllegalStateException("thrown on purpose");
        }
        return number % 2 == 0;
    }
}
