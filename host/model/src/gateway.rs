//! The status of a gateway (`GET /weir/v1/gateway`).

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// One instance's view of the gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "kebab-case")]
pub struct GatewayStatus {
    /// Open connections from Pulsar clients.
    pub connections: u64,
    /// Memory used by entries that wait for a verdict or for the client's permits, in bytes.
    pub held_bytes: u64,
    /// The reason why the Pulsar cluster cannot be reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_error: Option<String>,
    /// The Pulsar brokers that this instance has connected to.
    pub brokers: Vec<GatewayBroker>,
    /// The Pulsar subscriptions that this instance has filtered.
    pub subscriptions: Vec<GatewaySubscription>,
    /// All live instances that share this one's state.
    pub instances: Vec<GatewayInstance>,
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
}

/// An instance that uses the shared state (`gateway.state`), as it last reported itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct GatewayInstance {
    /// The host name and a random suffix. It stays the same for as long as the data directory exists.
    pub name: String,
    /// The generation that the instance has applied, or `None` if it has never loaded the state.
    pub generation: Option<u64>,
    /// Why the instance cannot read the state or apply all of it. `None` once it can again.
    pub last_error: Option<String>,
    /// The time of the report, in milliseconds since the Unix epoch.
    pub reported_at: u64,
    /// Fields from a newer server.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}
