//! The typed headers of requests and responses: what is in a frame's fields.
//!
//! A field that a request must have and lacks, or that holds something else, is an error that names it.
//! Fields that are not listed are passed over: newer clients send more.
//!
//! Source: RocketMQ's `…RequestHeader` and `…ResponseHeader` classes of 4.2.0.

mod admin;
mod pull;
mod send;

pub use admin::{Cluster, DeleteGroup, NamedGroup, ProducerGroup, ViewStats};
pub use pull::{PullMessage, PullResult};
pub use send::{SendMessage, SendResult};

use super::fields::{FieldError, Fields};

/// What a frame's fields say, typed.
pub trait Header: Sized {
    /// Reads it.
    ///
    /// # Errors
    /// When a field is missing or malformed; the error names it.
    fn read(fields: &Fields) -> Result<Self, FieldError>;

    /// Writes it: fields that are `None` are left out.
    fn write(&self) -> Fields;
}

/// A header whose members have names on the wire.
macro_rules! header {
    (
        $(#[$doc:meta])*
        $name:ident { $($(#[$member:meta])* $field:ident: $type:ty = $wire:literal,)* }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name { $($(#[$member])* pub $field: $type,)* }

        impl $crate::rocketmq::header::Header for $name {
            fn read(
                fields: &$crate::rocketmq::fields::Fields,
            ) -> Result<Self, $crate::rocketmq::fields::FieldError> {
                Ok(Self { $($field: fields.read($wire)?,)* })
            }

            fn write(&self) -> $crate::rocketmq::fields::Fields {
                let mut fields = $crate::rocketmq::fields::Fields::new();
                $(fields.push_value($wire, &self.$field);)*
                fields
            }
        }
    };
}
pub(crate) use header;

header! {
    /// Where a queue's offsets are asked for: 30, 31, 32.
    Queue {
        /// The topic.
        topic: String = "topic",
        /// The queue.
        queue_id: i32 = "queueId",
    }
}

header! {
    /// An offset (29, 30, 31 and 14).
    Offset {
        /// In messages.
        offset: i64 = "offset",
    }
}

header! {
    /// The time of a queue's first message (32).
    Timestamp {
        /// In milliseconds since 1970; −1 if there is no message.
        timestamp: i64 = "timestamp",
    }
}

header! {
    /// The offset at a time (29).
    SearchOffset {
        /// The topic.
        topic: String = "topic",
        /// The queue.
        queue_id: i32 = "queueId",
        /// In milliseconds since 1970.
        timestamp: i64 = "timestamp",
        /// From 5.x: `LOWER` for the first message at or after the time, `UPPER` for the last one at or before it.
        boundary_type: Option<String> = "boundaryType",
    }
}

header! {
    /// The offset that a group has reached (14).
    QueryConsumerOffset {
        /// The group.
        consumer_group: String = "consumerGroup",
        /// The topic.
        topic: String = "topic",
        /// The queue.
        queue_id: i32 = "queueId",
        /// From 5.x: whether 0 is the answer where there is none.
        set_zero_if_not_found: Option<bool> = "setZeroIfNotFound",
    }
}

header! {
    /// The messages of a topic that have a key (12).
    QueryMessage {
        /// The topic.
        topic: String = "topic",
        /// The key, or the id that its producer gave a message.
        key: String = "key",
        /// At most so many.
        max_num: i32 = "maxNum",
        /// Stored from then on, in milliseconds since 1970 …
        begin_timestamp: i64 = "beginTimestamp",
        /// … and until then.
        end_timestamp: i64 = "endTimestamp",
        /// The key is a producer's message id, and all its copies are wanted whatever `max_num` is.
        is_unique_key: Option<bool> = "_UNIQUE_KEY_QUERY",
        /// From 5.4: what the key is compared with: `K` keys, `U` the producer's message id, `T` the tag.
        index_type: Option<String> = "indexType",
        /// From 5.4: continues an earlier query.
        last_key: Option<String> = "lastKey",
    }
}

header! {
    /// What comes with them.
    QueryResult {
        /// Up to when messages are known by their keys, in milliseconds since 1970.
        index_last_update_timestamp: i64 = "indexLastUpdateTimestamp",
        /// The same as a place in the store.
        index_last_update_phyoffset: i64 = "indexLastUpdatePhyoffset",
    }
}

header! {
    /// A group has reached this offset (15).
    UpdateConsumerOffset {
        /// The group.
        consumer_group: String = "consumerGroup",
        /// The topic.
        topic: String = "topic",
        /// The queue.
        queue_id: i32 = "queueId",
        /// The next one that it wants.
        commit_offset: i64 = "commitOffset",
    }
}

header! {
    /// How far a group has come (208).
    GetConsumeStats {
        /// The group.
        consumer_group: String = "consumerGroup",
        /// The topic; without one, all that the group has an offset of.
        topic: Option<String> = "topic",
        /// From 5.x: topics separated by `;`. Takes precedence over `topic`.
        topic_list: Option<String> = "topicList",
    }
}

header! {
    /// A group is to go on from a time (222, 220).
    ResetOffset {
        /// The topic.
        topic: String = "topic",
        /// The group.
        group: String = "group",
        /// In milliseconds since 1970; −1 is the end.
        timestamp: i64 = "timestamp",
        /// Whether the group may go on from there if it has not come so far yet.
        is_force: bool = "isForce",
        /// From 5.x: the only queue to reset; negative for all.
        queue_id: Option<i32> = "queueId",
        /// From 5.x: the offset in that queue, instead of a time; −1 for none.
        offset: Option<i64> = "offset",
    }
}

header! {
    /// A group, whose members are asked for (38) or have changed (40).
    Group {
        /// The group.
        consumer_group: String = "consumerGroup",
    }
}

header! {
    /// What a consumer is asked for (307).
    GetConsumerRunningInfo {
        /// Its group.
        consumer_group: String = "consumerGroup",
        /// The client.
        client_id: String = "clientId",
        /// Whether the client is to include a thread dump.
        jstack_enable: Option<bool> = "jstackEnable",
    }
}

header! {
    /// A client's groups end (35).
    UnregisterClient {
        /// The client.
        client_id: String = "clientID",
        /// Its group of producers that ends.
        producer_group: Option<String> = "producerGroup",
        /// Its group of consumers that ends.
        consumer_group: Option<String> = "consumerGroup",
    }
}

header! {
    /// A consumer could not use a message (36).
    SendBack {
        /// Where the message lies in the store: its physical offset.
        offset: i64 = "offset",
        /// The group.
        group: String = "group",
        /// After how long it comes again; 0 leaves that to the broker, a negative one gives it up.
        delay_level: i32 = "delayLevel",
        /// The message's own id.
        origin_msg_id: Option<String> = "originMsgId",
        /// The topic that it was sent to.
        origin_topic: Option<String> = "originTopic",
        /// After how many times it is given up.
        max_reconsume_times: Option<i32> = "maxReconsumeTimes",
    }
}

header! {
    /// Which brokers have a topic's queues (105).
    RouteRequest {
        /// The topic.
        topic: String = "topic",
        /// From 4.9.4: whether the answer must be JSON that anybody can read.
        accept_standard_json_only: Option<bool> = "acceptStandardJsonOnly",
    }
}

header! {
    /// A topic with so many queues (17).
    CreateTopic {
        /// The topic.
        topic: String = "topic",
        /// How many queues are read.
        read_queue_nums: i32 = "readQueueNums",
        /// How many queues are written.
        write_queue_nums: i32 = "writeQueueNums",
        /// What may be done: 4 read, 2 write, 1 serve as a model for others.
        perm: i32 = "perm",
        /// `SINGLE_TAG` or `MULTI_TAG`.
        topic_filter_type: Option<String> = "topicFilterType",
        /// Flags for unit deployments.
        topic_sys_flag: Option<i32> = "topicSysFlag",
        /// Whether routes keep the topic's queues while their broker is down.
        order: Option<bool> = "order",
        /// From 5.x: changes of attributes, as in `+a=b,-c`.
        attributes: Option<String> = "attributes",
    }
}

header! {
    /// A topic (202, 215, 216, 351).
    Topic {
        /// The topic.
        topic: String = "topic",
    }
}

header! {
    /// A consumer's filter for a topic (302); its source is the body.
    RegisterFilterClass {
        /// The group.
        consumer_group: String = "consumerGroup",
        /// The topic.
        topic: String = "topic",
        /// The class, by its full name.
        class_name: String = "className",
        /// Of the body, [`crc31`](super::crc31); 0 if its sender could not tell.
        class_crc: i32 = "classCRC",
    }
}

header! {
    /// A filter server, to its broker (301).
    RegisterFilterServer {
        /// `host:port`.
        filter_server_addr: String = "filterServerAddr",
    }
}

header! {
    /// What a broker answers a filter server (301).
    FilterServerRegistered {
        /// The broker's name.
        broker_name: String = "brokerName",
        /// 0: the master.
        broker_id: i64 = "brokerId",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let header = SendBack {
            offset: 2320,
            group: "CG2".into(),
            delay_level: 0,
            origin_msg_id: None,
            origin_topic: Some("T".into()),
            max_reconsume_times: Some(16),
        };
        let fields = header.write();
        let names: Vec<_> = fields.iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["offset", "group", "delayLevel", "originTopic", "maxReconsumeTimes"]);
        assert_eq!(SendBack::read(&fields), Ok(header));
    }

    #[test]
    fn a_missing_field_is_named() {
        let error = Queue::read(&Fields::new()).unwrap_err();
        assert_eq!(error.to_string(), "the header lacks topic, expected a text");
    }
}
