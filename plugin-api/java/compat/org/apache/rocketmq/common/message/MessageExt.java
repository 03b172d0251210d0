package org.apache.rocketmq.common.message;

import java.util.OptionalLong;
import weir.Field;
import weir.runtime.Current;

/** weir's stand-in for RocketMQ's class. */
public class MessageExt extends Message {
    public MessageExt(Current current) {
    }

    public String getMsgId() {
        return requiredText(Field.ROCKETMQ_MESSAGE_ID);
    }

    public int getQueueId() {
        return (int) requiredNumber(Field.ROCKETMQ_QUEUE);
    }

    public long getQueueOffset() {
        return requiredNumber(Field.ROCKETMQ_OFFSET);
    }

    public long getBornTimestamp() {
        return requiredNumber(Field.PUBLISH_TIME);
    }

    public int getReconsumeTimes() {
        return (int) requiredNumber(Field.REDELIVERY_COUNT);
    }

    /** Leaves out the retry count too, because a filter that reads it is evaluated again on every delivery. */
    @Override
    public String toString() {
        return "MessageExt [queueId=" + show(number(Field.ROCKETMQ_QUEUE))
                + ", queueOffset=" + show(number(Field.ROCKETMQ_OFFSET))
                + ", bornTimestamp=" + show(number(Field.PUBLISH_TIME))
                + ", msgId=" + text(Field.ROCKETMQ_MESSAGE_ID) + ", toString()=" + super.toString() + "]";
    }

    private static String show(OptionalLong number) {
        return number.isPresent() ? Long.toString(number.getAsLong()) : "null";
    }
}
