//! The numbers of requests and responses.
//!
//! Source: RocketMQ `RequestCode` and `ResponseCode` of 4.2.0, and of 5.x where that is said.

/// An enumeration whose members have numbers on the wire.
macro_rules! numbers {
    ($(#[$doc:meta])* $name:ident { $($(#[$member:meta])* $variant:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum $name { $($(#[$member])* $variant,)* }

        impl $name {
            /// The one with this number; `None` if there is none here.
            pub const fn of(number: i32) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Its number on the wire.
            pub const fn number(self) -> i32 {
                match self {
                    $(Self::$variant => $number,)*
                }
            }
        }
    };
}

numbers! {
    /// What is asked. Requests that nobody here sends or serves are not listed: their frames decode all the
    /// same, as a header holds a number.
    RequestCode {
        /// A message; its header has long names.
        SendMessage = 10,
        /// Messages from an offset on.
        PullMessage = 11,
        /// The messages that have a key.
        QueryMessage = 12,
        /// The offset that a group has reached.
        QueryConsumerOffset = 14,
        /// A group has reached this offset.
        UpdateConsumerOffset = 15,
        /// A topic with so many queues.
        UpdateAndCreateTopic = 17,
        /// The configuration of all topics.
        GetAllTopicConfig = 21,
        /// What a broker is, and is at.
        GetBrokerRuntimeInfo = 28,
        /// The offset at a time.
        SearchOffsetByTimestamp = 29,
        /// The offset that the next message of a queue will have.
        GetMaxOffset = 30,
        /// The offset of a queue's first message.
        GetMinOffset = 31,
        /// The time of a queue's first message.
        GetEarliestMsgStoreTime = 32,
        /// A message, by where it lies in the store.
        ViewMessageById = 33,
        /// A client is there, with these groups.
        HeartBeat = 34,
        /// A client's group ends.
        UnregisterClient = 35,
        /// A consumer could not use a message: again later.
        ConsumerSendMsgBack = 36,
        /// A transaction ends.
        EndTransaction = 37,
        /// The members of a group.
        GetConsumerListByGroup = 38,
        /// From a server: a group has other members.
        NotifyConsumerIdsChanged = 40,
        /// Queues for one consumer alone.
        LockBatchMq = 41,
        /// The same given back.
        UnlockBatchMq = 42,
        /// Whether an expression can be used.
        CheckClientConfig = 46,
        /// Deletes a key-value setting of a name server.
        DeleteKvConfig = 102,
        /// From a broker: its topics and filter servers.
        RegisterBroker = 103,
        /// From a broker that ends.
        UnregisterBroker = 104,
        /// Which brokers have a topic's queues.
        GetRouteInfoByTopic = 105,
        /// All brokers.
        GetBrokerClusterInfo = 106,
        /// The configuration of all consumer groups.
        GetAllSubscriptionGroupConfig = 201,
        /// The ends of a topic's queues.
        GetTopicStatsInfo = 202,
        /// The members of a group with their connections, and how they share messages.
        GetConsumerConnectionList = 203,
        /// The connections of a producer group.
        GetProducerConnectionList = 204,
        /// All topics.
        GetAllTopicListFromNameServer = 206,
        /// Deletes a consumer group.
        DeleteSubscriptionGroup = 207,
        /// How far a group has come, queue by queue.
        GetConsumeStats = 208,
        /// A topic goes, at its broker.
        DeleteTopicInBroker = 215,
        /// The same, at the name server.
        DeleteTopicInNameServer = 216,
        /// From a server: the offsets from which a consumer is to go on.
        ResetConsumerClientOffset = 220,
        /// A group is to go on from a time.
        InvokeBrokerToResetOffset = 222,
        /// The topics of a cluster.
        GetTopicsByCluster = 224,
        /// The groups of a topic.
        QueryTopicConsumeByWho = 300,
        /// From a filter server to its broker.
        RegisterFilterServer = 301,
        /// From a consumer to a filter server: its filter.
        RegisterMessageFilterClass = 302,
        /// The system topics that a name server knows.
        GetSystemTopicListFromNameServer = 304,
        /// The system topics of a broker.
        GetSystemTopicListFromBroker = 305,
        /// From a server: what a consumer is at, its subscriptions included.
        GetConsumerRunningInfo = 307,
        /// A message; its header has names of one letter.
        SendMessageV2 = 310,
        /// One traffic statistic over the last minute, hour and day.
        ViewBrokerStatsData = 315,
        /// Several messages; its header is that of `SendMessageV2`.
        SendBatchMessage = 320,
        /// The connections of all producer groups.
        GetAllProducerInfo = 328,
        /// The topics in which a group has offsets.
        QueryTopicsByConsumer = 343,
        /// A group's subscription to one topic.
        QuerySubscriptionByConsumer = 345,
        /// How many queues a topic has, and the like.
        GetTopicConfig = 351,
        /// The configuration of one consumer group.
        GetSubscriptionGroupConfig = 352,
        /// `PullMessage` of the lite pull consumer of 5.x.
        LitePullMessage = 361,
    }
}

numbers! {
    /// How a request ended.
    ResponseCode {
        /// It was done.
        Success = 0,
        /// It failed; the remark says how.
        SystemError = 1,
        /// Too much is asked at the moment.
        SystemBusy = 2,
        /// Such requests are not served.
        RequestCodeNotSupported = 3,
        /// The message is not one that is taken.
        MessageIllegal = 13,
        /// The store takes nothing at the moment.
        ServiceNotAvailable = 14,
        /// It may not be done here.
        NoPermission = 16,
        /// There is no such topic.
        TopicNotExist = 17,
        /// There are no messages from that offset on, yet.
        PullNotFound = 19,
        /// None of the messages that were looked at is wanted: go on at the next offset.
        PullRetryImmediately = 20,
        /// The offset is outside of the queue.
        PullOffsetMoved = 21,
        /// What was asked for is not there.
        QueryNotFound = 22,
        /// The expression cannot be used.
        SubscriptionParseFailed = 23,
        /// The group has no such subscription.
        SubscriptionNotExist = 24,
        /// The group's subscription is older than the one of the request.
        SubscriptionNotLatest = 25,
        /// There is no such group.
        SubscriptionGroupNotExist = 26,
        /// The group's expression could not be used.
        FilterDataNotExist = 27,
        /// The group's expression is older than the one of the request.
        FilterDataNotLatest = 28,
        /// The group has no members.
        ConsumerNotOnline = 206,
    }
}
