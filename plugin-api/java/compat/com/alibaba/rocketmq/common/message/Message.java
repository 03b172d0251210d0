package com.alibaba.rocketmq.common.message;

import weir.runtime.Current;

/** weir's stand-in for the class of RocketMQ 3. It inherits the methods of its subclass too. */
public abstract class Message extends org.apache.rocketmq.common.message.MessageExt {
    Message(Current current) {
        super(current);
    }
}
