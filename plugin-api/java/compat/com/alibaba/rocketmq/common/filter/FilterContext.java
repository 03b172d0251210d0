package com.alibaba.rocketmq.common.filter;

import weir.runtime.Current;

/** weir's stand-in for the class of RocketMQ 3. */
public class FilterContext extends org.apache.rocketmq.common.filter.FilterContext {
    public FilterContext() {
    }

    public FilterContext(Current current) {
        super(current);
    }
}
