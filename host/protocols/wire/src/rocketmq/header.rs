//! Typed request and response headers, parsed from a frame's fields. Numbers in parentheses are request
//! codes.
//!
//! A missing or invalid field is an error that names the field. Unknown fields are ignored, because newer
//! clients send more.
//!
//! Source: RocketMQ's `…RequestHeader` and `…ResponseHeader` classes of 4.2.0.

#![expect(
    missing_docs,
    reason = "names follow RocketMQ's, and are documented only where they need an explanation"
)]

mod admin;
mod pop;
mod pull;
mod send;

pub use admin::{Cluster, DeleteGroup, NamedGroup, ProducerGroup, ViewStats};
pub use pop::{AckMessage, PopMessage, PopResult};
pub use pull::{PullMessage, PullResult};
pub use send::{SendMessage, SendResult};

use super::fields::{FieldError, Fields};

/// A typed view of a frame's fields.
pub trait Header: Sized {
    /// Parses the header from a frame's fields.
    ///
    /// # Errors
    /// When a field is missing or malformed. The error names the field.
    fn read(fields: &Fields) -> Result<Self, FieldError>;

    /// Converts the header to fields, omitting those that are `None`.
    fn write(&self) -> Fields;
}

/// Defines a header struct and the wire name of each of its fields.
macro_rules! header {
    (
        $(#[$doc:meta])*
        $name:ident { $($(#[$member:meta])* $field:ident: $type:ty = $wire:literal,)* }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name { $($(#[$member])* pub $field: $type,)* }

        impl $crate::rocketmq::header::Header for $name {
            fn read(fields: &$crate::rocketmq::Fields) -> Result<Self, $crate::rocketmq::FieldError> {
                Ok(Self { $($field: fields.read($wire)?,)* })
            }

            fn write(&self) -> $crate::rocketmq::Fields {
                let mut fields = $crate::rocketmq::Fields::new();
                $(fields.push_value($wire, &self.$field);)*
                fields
            }
        }
    };
}
pub(crate) use header;

header! {
    /// A request for the offsets or the earliest store time of a queue (30, 31, 32).
    Queue {
        topic: String = "topic",
        queue_id: i32 = "queueId",
    }
}

header! {
    /// A response with an offset (14, 29, 30, 31).
    Offset {
        /// The offset, counted in messages.
        offset: i64 = "offset",
    }
}

header! {
    /// A response with the store time of a queue's first message (32).
    Timestamp {
        /// Milliseconds since the Unix epoch; −1 if the queue is empty.
        timestamp: i64 = "timestamp",
    }
}

header! {
    /// A request for the offset at a time (29).
    SearchOffset {
        topic: String = "topic",
        queue_id: i32 = "queueId",
        /// Milliseconds since the Unix epoch.
        timestamp: i64 = "timestamp",
        /// Since 5.x: `LOWER` for the first message at or after the time, `UPPER` for the last one at or
        /// before it.
        boundary_type: Option<String> = "boundaryType",
    }
}

header! {
    /// A request for a group's committed offset (14).
    QueryConsumerOffset {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        /// Since 5.x: whether to return 0 if the group has no offset.
        set_zero_if_not_found: Option<bool> = "setZeroIfNotFound",
    }
}

header! {
    /// A query for the messages of a topic that have a key (12).
    QueryMessage {
        topic: String = "topic",
        /// The key, or a producer-assigned message ID.
        key: String = "key",
        max_num: i32 = "maxNum",
        /// The earliest store time, in milliseconds since the Unix epoch.
        begin_timestamp: i64 = "beginTimestamp",
        /// The latest store time, in milliseconds since the Unix epoch.
        end_timestamp: i64 = "endTimestamp",
        /// Whether the key is a producer-assigned message ID. All copies are then requested, regardless of
        /// `max_num`.
        is_unique_key: Option<bool> = "_UNIQUE_KEY_QUERY",
        /// Since 5.4: the index to search: `K` for keys, `U` for producer-assigned IDs, `T` for tags.
        index_type: Option<String> = "indexType",
        /// Since 5.4: the position from which to continue an earlier query.
        last_key: Option<String> = "lastKey",
    }
}

header! {
    /// The response header of a message query (12).
    QueryResult {
        /// The time up to which messages are indexed, in milliseconds since the Unix epoch.
        index_last_update_timestamp: i64 = "indexLastUpdateTimestamp",
        /// The physical offset up to which messages are indexed.
        index_last_update_phyoffset: i64 = "indexLastUpdatePhyoffset",
    }
}

header! {
    /// A request to commit a group's offset (15).
    UpdateConsumerOffset {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        queue_id: i32 = "queueId",
        /// The offset of the next message to consume.
        commit_offset: i64 = "commitOffset",
    }
}

header! {
    /// A request for a group's progress (208).
    GetConsumeStats {
        consumer_group: String = "consumerGroup",
        /// The topic name; if absent, all topics in which the group has an offset.
        topic: Option<String> = "topic",
        /// Since 5.x: topics separated by `;`. Takes precedence over `topic`.
        topic_list: Option<String> = "topicList",
    }
}

header! {
    /// A request to reset a group's offsets to a time (220, 222).
    ResetOffset {
        topic: String = "topic",
        group: String = "group",
        /// Milliseconds since the Unix epoch; −1 means the end of the queue.
        timestamp: i64 = "timestamp",
        /// Whether the reset may move an offset forwards.
        is_force: bool = "isForce",
        /// Since 5.x: the only queue to reset; negative for all.
        queue_id: Option<i32> = "queueId",
        /// Since 5.x: the offset in that queue, instead of a time; −1 for none.
        offset: Option<i64> = "offset",
    }
}

header! {
    /// A query for a group's members (38), or a notification that they have changed (40).
    Group {
        consumer_group: String = "consumerGroup",
    }
}

header! {
    /// A request for a consumer's running info (307).
    GetConsumerRunningInfo {
        consumer_group: String = "consumerGroup",
        client_id: String = "clientId",
        /// Whether the client should include a thread dump.
        jstack_enable: Option<bool> = "jstackEnable",
    }
}

header! {
    /// A request to remove a client from its groups (35).
    UnregisterClient {
        client_id: String = "clientID",
        /// The producer group to leave.
        producer_group: Option<String> = "producerGroup",
        /// The consumer group to leave.
        consumer_group: Option<String> = "consumerGroup",
    }
}

header! {
    /// A request to redeliver a message that a consumer failed to process (36).
    SendBack {
        /// The physical offset of the message.
        offset: i64 = "offset",
        group: String = "group",
        /// The delay level for the redelivery. 0 lets the broker choose, and a negative value dead-letters
        /// the message.
        delay_level: i32 = "delayLevel",
        origin_msg_id: Option<String> = "originMsgId",
        origin_topic: Option<String> = "originTopic",
        /// The number of redeliveries after which the message is dead-lettered.
        max_reconsume_times: Option<i32> = "maxReconsumeTimes",
    }
}

header! {
    /// A request for a topic's route (105).
    RouteRequest {
        topic: String = "topic",
        /// Since 4.9.4: whether the response must be standard JSON.
        accept_standard_json_only: Option<bool> = "acceptStandardJsonOnly",
    }
}

header! {
    /// A request to create or update a topic (17).
    CreateTopic {
        topic: String = "topic",
        read_queue_nums: i32 = "readQueueNums",
        write_queue_nums: i32 = "writeQueueNums",
        /// Permission bits: 4 read, 2 write, 1 inherit (serve as a template for other topics).
        perm: i32 = "perm",
        /// `SINGLE_TAG` or `MULTI_TAG`.
        topic_filter_type: Option<String> = "topicFilterType",
        /// Flags for unit deployments.
        topic_sys_flag: Option<i32> = "topicSysFlag",
        /// Whether routes keep the topic's queues while their broker is down.
        order: Option<bool> = "order",
        /// Since 5.x: attribute changes, such as `+a=b,-c`.
        attributes: Option<String> = "attributes",
    }
}

header! {
    /// A request that names a topic (202, 215, 216, 351).
    Topic {
        topic: String = "topic",
    }
}

header! {
    /// A request to register a consumer's filter for a topic (302). The body is the filter's source.
    RegisterFilterClass {
        consumer_group: String = "consumerGroup",
        topic: String = "topic",
        /// The fully qualified class name.
        class_name: String = "className",
        /// The [`crc31`](super::crc31) of the body; 0 if the sender could not compute it.
        class_crc: i32 = "classCRC",
    }
}

header! {
    /// A request to register a filter server with its broker (301).
    RegisterFilterServer {
        /// The filter server's address as `host:port`.
        filter_server_addr: String = "filterServerAddr",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_round_trips() {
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
    fn error_names_the_missing_field() {
        let error = Queue::read(&Fields::new()).unwrap_err();
        assert_eq!(error.to_string(), "header field topic is missing, expected a string");
    }
}
