//! Types for subscriptions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A subscription, over all partitions of its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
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
    /// The reason why delivery is paused on this instance, if it is.
    pub paused: Option<String>,
}
