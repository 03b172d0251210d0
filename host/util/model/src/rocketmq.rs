//! Types for RocketMQ topics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A RocketMQ topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct RocketmqTopic {
    /// The topic name.
    pub topic: String,
    /// The queues, indexed by queue id.
    pub queues: Vec<RocketmqQueue>,
    /// The consumer groups that have consumed from it.
    pub groups: Vec<RocketmqGroup>,
}

/// The offset range of a RocketMQ queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct RocketmqQueue {
    /// The offset of the first message.
    pub begin: u64,
    /// The offset that the next message will get.
    pub end: u64,
}

/// A RocketMQ consumer group's progress in a topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct RocketmqGroup {
    /// The group name.
    pub group: String,
    /// The group's lag in messages, summed over all queues.
    pub behind: u64,
    /// The next offset to consume, for each queue that the group has started. Returned only when a single
    /// topic is requested.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub offsets: BTreeMap<usize, u64>,
}
