package com.alibaba.rocketmq.common.message;

import weir.runtime.Current;

/** weir's stand-in for the class of RocketMQ 3. */
public class MessageExt extends Message {
    public MessageExt(Current current) {
        super(current);
    }
}
