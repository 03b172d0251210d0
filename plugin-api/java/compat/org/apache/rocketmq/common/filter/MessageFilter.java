package org.apache.rocketmq.common.filter;

import org.apache.rocketmq.common.message.MessageExt;

/** weir's stand-in for the interface of RocketMQ's filter server. */
public interface MessageFilter {
    boolean match(MessageExt message, FilterContext context);
}
