//! Headers of POP, in which the broker hands out messages of any queue, and hides each until it is acknowledged.
//!
//! Source: RocketMQ 5.4.0.

use super::header;

header! {
    /// A request for messages (200050), as far as weir reads it.
    PopMessage {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        /// The long-poll timeout in milliseconds.
        poll_time: i64 = "pollTime",
        /// `TAG` or `SQL92`.
        expression_type: Option<String> = "expType",
        /// A consumer with a class filter sends the name of its class.
        expression: Option<String> = "exp",
    }
}

header! {
    /// The response header of a POP.
    PopResult {
        pop_time: i64 = "popTime",
        invisible_time: i64 = "invisibleTime",
        revive_queue: i32 = "reviveQid",
        /// The number of messages that the broker still has.
        remaining: i64 = "restNum",
        /// For each queue, `MARK QUEUE OFFSET` with the offset at which it was read, separated by semicolons. The mark
        /// is 0 for the topic, and 1 or 2 for a retry topic.
        start_offsets: Option<String> = "startOffsetInfo",
        /// Likewise, with the offsets of its messages, separated by commas.
        message_offsets: Option<String> = "msgOffsetInfo",
    }
}

header! {
    /// The acknowledgement of a popped message (200051).
    AckMessage {
        consumer_group: String = "consumerGroup",
        /// The topic or retry topic that the message was popped from.
        topic: String = "topic",
        queue_id: i32 = "queueId",
        /// `START POP-TIME INVISIBLE-TIME REVIVE-QUEUE MARK BROKER QUEUE OFFSET`.
        receipt: String = "extraInfo",
        offset: i64 = "offset",
    }
}
