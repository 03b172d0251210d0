package com.alibaba.rocketmq.common.filter;

import com.alibaba.rocketmq.common.message.MessageExt;

/** weir's stand-in for the interface of RocketMQ 3. Its earlier releases pass no context. */
public interface MessageFilter {
    default boolean match(MessageExt message, FilterContext context) {
        return match(message);
    }

    default boolean match(MessageExt message) {
        throw new IllegalStateException("the filter implements neither form of match");
    }
}
