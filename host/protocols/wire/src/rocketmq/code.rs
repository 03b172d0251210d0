//! Request and response codes.
//!
//! Source: RocketMQ `RequestCode` and `ResponseCode` of 4.2.0, and of 5.x where noted.

#![expect(
    missing_docs,
    reason = "names follow RocketMQ's, and are documented only where they need an explanation"
)]

/// Defines an enum whose variants have numeric codes on the wire.
macro_rules! codes {
    ($(#[$doc:meta])* $name:ident { $($(#[$member:meta])* $variant:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum $name { $($(#[$member])* $variant,)* }

        impl $name {
            /// Returns the variant with this code, or `None` if it is unknown.
            pub const fn of(number: i32) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Returns the code on the wire.
            pub const fn number(self) -> i32 {
                match self {
                    $(Self::$variant => $number,)*
                }
            }
        }
    };
}

codes! {
    /// The type of a request. Only those that weir sends, serves or checks rights for are listed. The frames of
    /// others still decode, because a header stores the code as a number.
    RequestCode {
        /// Sends a message, with long header field names.
        SendMessage = 10,
        PullMessage = 11,
        QueryMessage = 12,
        QueryConsumerOffset = 14,
        UpdateConsumerOffset = 15,
        /// Creates a topic or updates its number of queues.
        UpdateAndCreateTopic = 17,
        GetAllTopicConfig = 21,
        GetBrokerRuntimeInfo = 28,
        SearchOffsetByTimestamp = 29,
        /// Queries the offset that the next message of a queue will get.
        GetMaxOffset = 30,
        GetMinOffset = 31,
        GetEarliestMsgStoreTime = 32,
        /// Queries a message by its physical offset.
        ViewMessageById = 33,
        /// Reports a client and its groups.
        HeartBeat = 34,
        UnregisterClient = 35,
        /// Returns a message that a consumer failed to process, for a delayed redelivery.
        ConsumerSendMsgBack = 36,
        /// Commits or rolls back a transactional message.
        EndTransaction = 37,
        GetConsumerListByGroup = 38,
        NotifyConsumerIdsChanged = 40,
        LockBatchMq = 41,
        UnlockBatchMq = 42,
        CheckClientConfig = 46,
        DeleteKvConfig = 102,
        /// Queries the brokers that host a topic's queues.
        GetRouteInfoByTopic = 105,
        /// Queries all brokers.
        GetBrokerClusterInfo = 106,
        GetAllSubscriptionGroupConfig = 201,
        /// Queries the minimum and maximum offsets of a topic's queues.
        GetTopicStatsInfo = 202,
        /// Queries a group's connections and message model.
        GetConsumerConnectionList = 203,
        GetProducerConnectionList = 204,
        GetAllTopicListFromNameServer = 206,
        DeleteSubscriptionGroup = 207,
        /// Queries a group's progress in each queue.
        GetConsumeStats = 208,
        DeleteTopicInBroker = 215,
        DeleteTopicInNameServer = 216,
        /// Tells a client the offsets from which its consumer must continue.
        ResetConsumerClientOffset = 220,
        /// Resets a group's offsets to a time.
        InvokeBrokerToResetOffset = 222,
        GetTopicsByCluster = 224,
        /// Queries the groups that consume a topic.
        QueryTopicConsumeByWho = 300,
        RegisterFilterServer = 301,
        /// Registers a consumer's filter with a filter server.
        RegisterMessageFilterClass = 302,
        GetSystemTopicListFromNameServer = 304,
        GetSystemTopicListFromBroker = 305,
        /// Queries a consumer's state, including its subscriptions. Sent by a server to a client.
        GetConsumerRunningInfo = 307,
        /// Sends a message, with one-letter header field names.
        SendMessageV2 = 310,
        /// Queries one traffic statistic over the last minute, hour and day.
        ViewBrokerStatsData = 315,
        /// Sends a batch of messages, with the header of `SendMessageV2`.
        SendBatchMessage = 320,
        /// Replies to a request message, with the header of `SendMessage`.
        SendReplyMessage = 324,
        /// Replies to a request message, with the header of `SendMessageV2`.
        SendReplyMessageV2 = 325,
        GetAllProducerInfo = 328,
        /// Queries the topics in which a group has offsets.
        QueryTopicsByConsumer = 343,
        QuerySubscriptionByConsumer = 345,
        /// Queries the configuration of a topic, including its number of queues.
        GetTopicConfig = 351,
        GetSubscriptionGroupConfig = 352,
        /// The `PullMessage` request of the 5.x lite pull consumer.
        LitePullMessage = 361,
        PopMessage = 200_050,
        AckMessage = 200_051,
    }
}

codes! {
    /// The result of a request.
    ResponseCode {
        Success = 0,
        /// The request failed; the remark has the reason.
        SystemError = 1,
        SystemBusy = 2,
        RequestCodeNotSupported = 3,
        /// The message is invalid.
        MessageIllegal = 13,
        /// The store is temporarily unavailable.
        ServiceNotAvailable = 14,
        NoPermission = 16,
        TopicNotExist = 17,
        /// There are no messages at or after the offset yet.
        PullNotFound = 19,
        /// None of the scanned messages matched; continue at the next offset.
        PullRetryImmediately = 20,
        /// The offset is outside the queue's range.
        PullOffsetMoved = 21,
        QueryNotFound = 22,
        /// The expression is invalid.
        SubscriptionParseFailed = 23,
        SubscriptionNotExist = 24,
        /// The group's subscription is older than the request's.
        SubscriptionNotLatest = 25,
        SubscriptionGroupNotExist = 26,
        /// The group's expression is invalid.
        FilterDataNotExist = 27,
        ConsumerNotOnline = 206,
        /// A POP found no message.
        PollingTimeout = 210,
    }
}
