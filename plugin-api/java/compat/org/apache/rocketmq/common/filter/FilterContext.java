package org.apache.rocketmq.common.filter;

import weir.Field;
import weir.runtime.Current;
import weir.runtime.View;

/** weir's stand-in for RocketMQ's class. */
public class FilterContext {
    /** Whether the group is that of the current message, and not {@code consumerGroup}. */
    private boolean isCurrent;
    private String consumerGroup;

    public FilterContext() {
    }

    public FilterContext(Current current) {
        isCurrent = true;
    }

    public String getConsumerGroup() {
        return isCurrent ? View.currentText(Field.SUBSCRIPTION) : consumerGroup;
    }

    public void setConsumerGroup(String group) {
        isCurrent = false;
        consumerGroup = group;
    }
}
