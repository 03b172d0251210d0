//! Pull request and response headers.

use super::header;

header! {
    /// A request for the messages of a queue from an offset.
    PullMessage {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        /// The offset to start at.
        queue_offset: i64 = "queueOffset",
        max_msg_nums: i32 = "maxMsgNums",
        /// Flags; see the constants of this type.
        sys_flag: i32 = "sysFlag",
        /// The group's consumed offset in this queue.
        commit_offset: i64 = "commitOffset",
        /// The long-poll timeout in milliseconds.
        suspend_timeout_millis: i64 = "suspendTimeoutMillis",
        /// The expression, if the request includes it.
        subscription: Option<String> = "subscription",
        /// The subscription version, a timestamp.
        sub_version: i64 = "subVersion",
        /// The expression type: `TAG` (the default) or `SQL92`.
        expression_type: Option<String> = "expressionType",
        /// Since 5.x: the maximum response size in bytes. The first message is sent regardless of its size.
        max_msg_bytes: Option<i32> = "maxMsgBytes",
    }
}

impl PullMessage {
    /// The wire name of `queue_offset`.
    pub const QUEUE_OFFSET: &str = "queueOffset";

    /// Flag: store `commit_offset`.
    pub const COMMIT_OFFSET: i32 = 1;
    /// Flag: wait for messages (long polling).
    pub const SUSPEND: i32 = 2;
    /// Flag: use `subscription`.
    pub const SUBSCRIPTION: i32 = 4;
    /// Flag: the subscription uses a class filter.
    pub const CLASS_FILTER: i32 = 8;

    /// Returns whether any bit of `flag` is set.
    pub fn has(&self, flag: i32) -> bool {
        self.sys_flag & flag != 0
    }

    /// Returns the size limit of the response: the client's limit, capped at the server's `limit`.
    pub fn max_bytes(&self, limit: usize) -> usize {
        self.max_msg_bytes.map_or(limit, |bytes| usize::try_from(bytes).unwrap_or(0).min(limit))
    }
}

header! {
    /// The response header of a pull.
    PullResult {
        /// The broker ID to pull from next; 0 is the master.
        suggest_which_broker_id: i64 = "suggestWhichBrokerId",
        /// The offset after all scanned messages, whether or not they matched.
        next_begin_offset: i64 = "nextBeginOffset",
        /// The offset of the queue's first message.
        min_offset: i64 = "minOffset",
        /// The offset that the queue's next message will get.
        max_offset: i64 = "maxOffset",
    }
}
