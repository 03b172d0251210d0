//! Types for subscriptions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ErrorCode;

/// A subscription, over all partitions of its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct SubscriptionSummary {
    /// The name.
    pub name: String,
    /// `Exclusive`, `Failover`, `Shared` or `Key_Shared`. Empty until a consumer connects.
    #[serde(rename = "type")]
    pub kind: String,
    /// Unacknowledged messages. The cluster behind a gateway counts a batch as one.
    pub backlog: u64,
    /// The largest number of consumers on one partition.
    pub consumers: u64,
    /// The subscription's properties.
    pub properties: BTreeMap<String, String>,
    /// The classes of its binding, in evaluation order.
    pub filters: Vec<String>,
    /// The value of `weir.filter` that the subscription or its consumers state.
    pub consumer_filter: Option<String>,
    /// The reason why delivery is paused, if it is on any instance.
    pub paused: Option<String>,
    /// The kind of the pause, if delivery is paused.
    pub paused_code: Option<ErrorCode>,
    /// The role that it serves, if one is recorded. It is empty for clients without a role.
    pub role: Option<String>,
    /// The required bindings of the topic from which that role is exempt.
    pub exempt_from: Vec<String>,
    /// What needs attention, on any instance.
    pub attention: Vec<Notice>,
    /// When weir has last rewound or recovered it, in milliseconds since the Unix epoch, or 0. This is the value of
    /// `expect`, and is set only if the request names the subscription.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
}

/// Something that an operator should look at.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct Notice {
    /// Such as `paused`, `rejects-all`, `rule-unmatched` or `refused-role`.
    pub kind: String,
    /// What has happened.
    pub reason: String,
    /// The kind of the pause, if this is one.
    pub code: Option<ErrorCode>,
    /// The Pulsar topic, without a partition.
    pub topic: Option<String>,
    /// Its subscription.
    pub subscription: Option<String>,
    /// A RocketMQ `TOPIC@GROUP`.
    pub group: Option<String>,
    /// An extension's class.
    pub class: Option<String>,
    /// A lookup table.
    pub table: Option<String>,
    /// A plugin file.
    pub path: Option<String>,
    /// The number of messages.
    pub count: Option<u64>,
    /// The required binding.
    pub required: Option<String>,
    /// Its redaction rule, or the absent names, if the caller may see the configuration.
    pub rule: Option<String>,
    /// Whether the admins of the topic's tenant can change that configuration.
    #[serde(rename = "of-tenant")]
    pub is_of_tenant: bool,
    /// The instance on which it has happened, if instances share their state.
    pub instance: Option<String>,
    /// Since when, in milliseconds since the Unix epoch. This is also the revision of an operator's pause.
    pub at: Option<u64>,
    /// The command that delivers the affected messages again, or ends the pause.
    pub command: Option<String>,
}
