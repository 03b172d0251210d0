//! The status of a gateway (`GET /weir/v1/gateway`).

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Notice;

/// The response header with which a change says that it may not be in effect on all instances.
pub const WARNING_HEADER: &str = "weir-warning";

/// One instance's view of the gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "kebab-case")]
pub struct GatewayStatus {
    /// Open connections from Pulsar clients.
    pub connections: u64,
    /// Memory used by entries that wait for a verdict or for the client, in bytes.
    pub held_bytes: u64,
    /// Bytes that connections have read in part or have yet to write. `limits.total-pending-deliveries` excludes them.
    pub buffered_bytes: u64,
    /// The reason why the Pulsar cluster cannot be reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_error: Option<String>,
    /// The Pulsar brokers that this instance has connected to.
    pub brokers: Vec<GatewayBroker>,
    /// The Pulsar subscriptions that this instance has filtered.
    pub subscriptions: Vec<GatewaySubscription>,
    /// The instances that share this one's state, including unreachable ones.
    pub instances: Vec<GatewayInstance>,
    /// The namespaces whose topics' properties it holds for listings.
    pub namespaces: Vec<IndexedNamespace>,
    /// What needs attention and is not listed with an instance, including what this status lacks.
    pub attention: Vec<Notice>,
}

/// What an instance knows of the properties of a namespace's topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct IndexedNamespace {
    /// Its name. It can appear more than once, because lists with non-persistent topics are kept for each broker.
    pub namespace: String,
    /// Its topics, counting a partitioned one once.
    pub topics: u64,
    /// The topics whose properties are unknown. Listings that need properties wait for them, or fail.
    pub unknown: u64,
    /// The age of the oldest properties, in seconds.
    pub age_seconds: u64,
    /// The age at which properties become unknown, in seconds.
    pub max_age_seconds: u64,
    /// Whether another instance fetches them.
    pub supplied: bool,
}

/// A broker behind the gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct GatewayBroker {
    /// Its IP address and port.
    pub address: String,
    /// This instance's open connections to it.
    pub connections: u64,
}

/// A filtered subscription of one topic or partition. The counts are this instance's, since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "kebab-case")]
pub struct GatewaySubscription {
    /// The topic, including its partition suffix.
    pub topic: String,
    /// The subscription's name.
    pub subscription: String,
    /// Connected consumers.
    pub consumers: u64,
    /// Messages that passed the filters.
    pub accepted: u64,
    /// Messages that were rejected or discarded.
    pub rejected: u64,
    /// Messages published to the dead-letter topic.
    pub quarantined: u64,
    /// Messages that are withheld or rescheduled now.
    pub withheld: u64,
    /// The reason why a consumer receives nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<String>,
    /// The last filter failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// Messages that were skipped because a filter failed on them, and the subscription has no quarantine.
    pub skipped: u64,
    /// A problem that does not pause delivery, and its remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The result of initialising the shared state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct GatewayInit {
    /// False if the store already had a state, which is unchanged.
    pub created: bool,
    /// The newest generation.
    pub generation: u64,
}

/// An instance that uses the shared state (`gateway.state`), as it last reported itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct GatewayInstance {
    /// The host name and a random suffix. It stays the same for as long as the data directory exists, unless a copy of
    /// that is in use too.
    pub name: String,
    /// The generation that the instance has applied, or `None` if it has never loaded the state.
    pub generation: Option<u64>,
    /// Why the instance cannot read the state or apply all of it, how its local files differ from another's, or
    /// that it is unreachable.
    pub last_error: Option<String>,
    /// The time of the report, in milliseconds since the Unix epoch.
    pub reported_at: u64,
    /// Its version of weir, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Whether it is the instance that has answered the request.
    #[serde(rename = "answering", skip_serializing_if = "std::ops::Not::not")]
    pub is_answering: bool,
    /// Whether its reports have ended without a shutdown. It has crashed, or is cut off from the state.
    #[serde(rename = "unreachable", skip_serializing_if = "std::ops::Not::not")]
    pub is_unreachable: bool,
    /// What needs attention on it.
    pub attention: Vec<Notice>,
    /// Fields from a newer server.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}
