package org.apache.rocketmq.common.filter;

import weir.Field;
import weir.runtime.Current;
import weir.runtime.View;

/** weir's stand-in for RocketMQ's class. */
public final class FilterContext {
    public FilterContext(Current current) {
    }

    public String getConsumerGroup() {
        return View.currentText(Field.SUBSCRIPTION);
    }
}
