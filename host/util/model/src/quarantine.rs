//! Types for quarantined messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A message that was quarantined because a filter failed on it too often.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct Quarantined {
    /// The topic or partition.
    pub topic: String,
    /// The subscription.
    pub subscription: String,
    /// The message id: `ledger:entry:partition`, followed by the batch index if the entry has several
    /// messages.
    pub id: String,
    /// The number of failed attempts.
    pub times: u32,
    /// The time when it was first withheld, in milliseconds since the Unix epoch.
    pub since: u64,
    /// The time when it was quarantined, in milliseconds since the Unix epoch.
    pub quarantined_at: u64,
    /// The kind of the last failure: `error`, `trap`, `panic`, `deadline`, `memory`, `bad-answer` or
    /// `unreadable`.
    pub kind: String,
    /// The class that failed. Empty if no filter was called.
    pub class: String,
    /// The declared version of that class.
    pub version: String,
    /// The SHA-256 of that class's artifact, in hex. Empty for a built-in.
    pub sha256: String,
    /// The error message of the last failure.
    pub reason: String,
    /// Whether a gateway is returning it to its subscription. It stays listed until it has arrived.
    pub released: bool,
    /// Any other fields in the response.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A page of quarantined messages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct QuarantinePage {
    /// The messages, ordered by topic, subscription and position. A gateway orders them by subscription and
    /// then by the time of their quarantine.
    pub messages: Vec<Quarantined>,
    /// The token for requesting the next page. `None` on the last page.
    pub next: Option<String>,
}

/// Some quarantined messages of a subscription, without those that have been released.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QuarantineSummary {
    /// Their number.
    pub messages: u64,
    /// Whether the count has stopped at its limit, so that others may remain.
    pub more: bool,
    /// With this as `expect`, a release or a drop changes exactly these, and none that is quarantined later.
    pub revision: String,
}

/// A quarantined message with its content.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct QuarantinedMessage {
    /// The quarantine record.
    #[serde(flatten)]
    pub quarantined: Quarantined,
    /// The content. `None` if it is unavailable.
    pub message: Option<MessageView>,
    /// The reason why the content is unavailable.
    pub missing: Option<String>,
    /// The whole message, decoded and with its schemas, as a search returns it. It has no message if its entry cannot be
    /// read.
    pub decoded: crate::StoredMessages,
}

/// The content of a message, prepared for display.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct MessageView {
    /// The producer name. Empty if a dead letter does not record it, and then the next two fields are 0.
    pub producer: String,
    /// The producer's sequence id.
    pub sequence_id: u64,
    /// The publish time, in milliseconds since the Unix epoch.
    pub publish_time: u64,
    /// The event time, in milliseconds since the Unix epoch, if the producer set one.
    pub event_time: Option<u64>,
    /// The key.
    pub key: Option<String>,
    /// The ordering key, in hex.
    pub ordering_key: Option<String>,
    /// The properties.
    pub properties: BTreeMap<String, String>,
    /// The payload size in bytes. If the entry cannot be decoded, the size of its payload as stored.
    pub size: u64,
    /// The start of the payload.
    pub payload: String,
    /// The encoding of `payload`: `text` or `hex`.
    pub payload_encoding: String,
    /// Whether `payload` is truncated.
    pub payload_is_cut: bool,
    /// The reason why the entry cannot be decoded, if it cannot.
    pub unreadable: Option<String>,
}

/// The result of releasing or dropping quarantined messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct QuarantineChanged {
    /// The number of messages released or dropped.
    pub messages: u64,
    /// What the operator must still do, such as read a subscription that was created for the messages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
