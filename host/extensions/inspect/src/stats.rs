//! A topic's statistics, as far as weir reads them. A field is optional only if a supported version of Pulsar omits it.
//!
//! Source: Pulsar `TopicStatsImpl`, `SubscriptionStatsImpl` and `ConsumerStatsImpl`.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};
use weir_filter::PauseStatus;

type Properties = BTreeMap<String, String>;

/// The statistics of a non-partitioned topic or a partition.
#[derive(Debug, Deserialize)]
pub struct TopicStats {
    /// By name.
    pub subscriptions: BTreeMap<String, SubscriptionStats>,
}

/// The statistics of a subscription in one partition.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionStats {
    /// Pulsar counts entries, and the embedded broker messages.
    #[serde(rename = "msgBacklog", deserialize_with = "count")]
    pub backlog: u64,
    /// Its type, such as `Key_Shared`. Until a consumer has connected, it is absent or the text "None".
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Whether it has a stored cursor.
    pub is_durable: bool,
    /// Its own properties. Pulsar omits a map that is null.
    #[serde(rename = "subscriptionProperties", default)]
    pub properties: Properties,
    /// The connected consumers.
    pub consumers: Vec<ConsumerStats>,
    /// Whether the broker has stopped delivery at its limit of unacknowledged messages.
    #[serde(rename = "blockedSubscriptionOnUnackedMsgs")]
    pub is_blocked: bool,
    /// The ranges of acknowledged entries between unacknowledged ones.
    #[serde(rename = "nonContiguousDeletedMessagesRanges", deserialize_with = "count")]
    pub acknowledged_ranges: u64,
    /// The messages in the embedded broker's quarantine.
    #[serde(skip)]
    pub quarantined: Option<u64>,
    /// Why weir has paused it.
    #[serde(skip)]
    pub paused: Option<PauseStatus>,
}

/// The statistics of a consumer of one partition.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerStats {
    /// The name that its client has chosen.
    #[serde(rename = "consumerName")]
    pub name: String,
    /// In the form `/host:port`.
    pub address: Option<String>,
    /// What its client has sent, if anything.
    pub client_version: Option<String>,
    /// An RFC 3339 time.
    pub connected_since: Option<String>,
    /// The messages that it has received and not acknowledged.
    #[serde(rename = "unackedMessages", deserialize_with = "count")]
    pub unacknowledged: u64,
    /// The consumer's own properties.
    #[serde(rename = "metadata", default)]
    pub properties: Properties,
    /// See [`SubscriptionStats::is_blocked`].
    #[serde(rename = "blockedConsumerOnUnackedMsgs")]
    pub is_blocked: bool,
}

impl SubscriptionStats {
    /// Returns whether its type lets several consumers receive messages.
    pub fn is_shared(&self) -> bool {
        matches!(self.kind.as_deref(), Some("Shared" | "Key_Shared"))
    }

    /// Returns the properties that can state its filter: its own, and then those of a consumer.
    pub fn stated_properties(&self) -> impl Iterator<Item = &Properties> {
        std::iter::once(&self.properties).chain(self.consumers.first().map(|consumer| &consumer.properties))
    }
}

/// Reads a count. Pulsar's can become negative after a race.
fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    Ok(i64::deserialize(deserializer)?.max(0).cast_unsigned())
}
