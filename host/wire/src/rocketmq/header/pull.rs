//! Pulling messages.

use super::header;

header! {
    /// Messages of a queue from an offset on.
    PullMessage {
        /// The group.
        consumer_group: String = "consumerGroup",
        /// The topic.
        topic: String = "topic",
        /// The queue.
        queue_id: i32 = "queueId",
        /// The first offset that is wanted.
        queue_offset: i64 = "queueOffset",
        /// How many messages at most.
        max_msg_nums: i32 = "maxMsgNums",
        /// See the constants of this type.
        sys_flag: i32 = "sysFlag",
        /// The offset that the group has reached in this queue.
        commit_offset: i64 = "commitOffset",
        /// How long it may wait for a message, in milliseconds.
        suspend_timeout_millis: i64 = "suspendTimeoutMillis",
        /// The expression, if it is sent along.
        subscription: Option<String> = "subscription",
        /// The version of the subscription: a time.
        sub_version: i64 = "subVersion",
        /// What the expression is: `TAG`, which it is without saying so, or `SQL92`.
        expression_type: Option<String> = "expressionType",
        /// From 5.x: how many bytes at most. The first message is sent whatever its size.
        max_msg_bytes: Option<i32> = "maxMsgBytes",
    }
}

impl PullMessage {
    /// The name of `queue_offset`.
    pub const QUEUE_OFFSET: &str = "queueOffset";

    /// `commit_offset` is to be stored.
    pub const COMMIT_OFFSET: i32 = 1;
    /// It may wait for a message.
    pub const SUSPEND: i32 = 2;
    /// `subscription` is to be used.
    pub const SUBSCRIPTION: i32 = 4;
    /// A class filters.
    pub const CLASS_FILTER: i32 = 8;
    /// It comes from the lite pull consumer.
    pub const LITE_PULL: i32 = 16;

    /// Whether its flags have one of these.
    pub fn has(&self, flag: i32) -> bool {
        self.sys_flag & flag != 0
    }

    /// The size limit of the response: the client's, but no more than the server's `limit`.
    pub fn max_bytes(&self, limit: usize) -> usize {
        self.max_msg_bytes.map_or(limit, |bytes| usize::try_from(bytes).unwrap_or(0).min(limit))
    }
}

header! {
    /// Where the next pull goes on.
    PullResult {
        /// Which broker to ask next; 0: the master.
        suggest_which_broker_id: i64 = "suggestWhichBrokerId",
        /// The offset behind all that was looked at, wanted or not.
        next_begin_offset: i64 = "nextBeginOffset",
        /// The offset of the queue's first message.
        min_offset: i64 = "minOffset",
        /// The offset that the queue's next message will have.
        max_offset: i64 = "maxOffset",
    }
}
