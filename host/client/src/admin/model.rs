//! Request and response types of the admin API, which the server can also use.
//!
//! Types that are displayed to operators keep unknown fields from a newer server in `other`. The remaining
//! types ignore them.

mod candidate;
mod diagnosis;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use candidate::{ComparedVersion, Cost, Diff, Difference, FailureKind, ReplayEvent, VerdictDifference};
pub use diagnosis::{Decision, FilterVerdict, MessageDiagnosis, Reevaluation, TraceLine, TraceRecord};

// Names from release 2254e70. They are not deprecated, because that would fail builds that deny warnings.
#[doc(hidden)]
pub use self::{
    ComparedVersion as Contender, FilterVerdict as Said, MessageDiagnosis as WhyMessage,
    MessageView as ShownMessage, Reevaluation as JudgedAgain, ReplayEvent as Replayed, TraceRecord as Traced,
    VerdictDifference as Differing,
};

/// An extension, as returned by `GET /weir/v1/extensions`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Extension {
    /// The class name.
    pub class: String,
    /// The RocketMQ consumer group that registered the extension for its own use, as `topic@group`. `None` if
    /// the extension is global.
    pub scope: Option<String>,
    /// The interfaces that it implements: `filter`, `lister`.
    pub kinds: Vec<String>,
    /// `native`, `component`, `built-in`, or `reference` for a reference to an installed extension.
    pub form: String,
    /// The CRC32 of the artifact, as eight hex digits. Empty for a built-in.
    pub crc32: String,
    /// The SHA-256 of the artifact, in hex. Empty for a built-in.
    pub sha256: String,
    /// The version that the extension declares.
    pub version: String,
    /// The file or address that the artifact came from.
    pub source: String,
    /// Starts with `in-force` if the extension is active. Otherwise, the reason why it cannot be called.
    pub state: String,
    /// The activation time, in milliseconds since the Unix epoch.
    pub since: u64,
    /// The error from the most recently rejected artifact or configuration of this class.
    pub last_error: Option<String>,
    /// The time of `last_error`, in milliseconds since the Unix epoch.
    pub last_error_at: Option<u64>,
    /// Any other fields in the response.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

impl Extension {
    /// Returns whether the extension is registered but requires a configuration that has not been set.
    pub fn is_unconfigured(&self) -> bool {
        self.state.starts_with("waits for a configuration")
    }
}

/// A line of an extension's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct LogLine {
    /// The sequence number among the lines of its class.
    pub number: u64,
    /// The time, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The class that logged the line.
    pub class: String,
    /// The version of the class.
    pub version: String,
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub level: String,
    /// The topic and subscription whose messages the extension was evaluating, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// The text, with control characters escaped.
    pub text: String,
}

/// The result of a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Registered {
    /// The class name under which the artifact is registered.
    pub class: String,
    /// The CRC32 of the artifact, as eight hex digits.
    pub crc32: String,
    /// The SHA-256 of the artifact, in hex.
    pub sha256: String,
    /// Whether an identical artifact was already active.
    pub unchanged: bool,
    /// Whether it replaced an earlier version.
    pub replaced: bool,
    /// Whether a configuration was sent with it and is now active.
    pub configured: bool,
    /// Whether it was registered as a candidate, leaving the active version unchanged.
    pub candidate: bool,
}

/// The result of a rollback.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct RolledBack {
    /// The class name.
    pub class: String,
    /// The SHA-256 of the version that is now active, in hex.
    pub sha256: String,
    /// The declared version of the artifact that is now active.
    pub version: String,
    /// The SHA-256 of the version that was rolled back, in hex.
    pub from_sha256: String,
    /// The declared version of the artifact that was rolled back.
    pub from_version: String,
    /// Whether the previous version's configuration was restored with it.
    pub configuration_too: bool,
}

/// A file in the plugin directory that is not active.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct RefusedFile {
    /// The file's path.
    pub path: String,
    /// The reason why it is not active.
    pub reason: String,
    /// The time since which it has been in this state, in milliseconds since the Unix epoch.
    pub since: u64,
    /// Any other fields in the response.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A RocketMQ topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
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
#[serde(rename_all = "kebab-case", default)]
pub struct RocketmqQueue {
    /// The offset of the first message.
    pub begin: u64,
    /// The offset that the next message will get.
    pub end: u64,
}

/// A RocketMQ consumer group's progress in a topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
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

/// A class that is referenced but not registered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct MissingClass {
    /// The class name.
    pub class: String,
    /// A description of what references the class, and of the consequence.
    pub reason: String,
    /// Any other fields in the response.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A binding, which attaches a chain of filters to subscriptions. Exactly one of `topic`, `pattern` and
/// `group` is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Binding {
    /// A single topic, by its base name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// A pattern that selects all matching topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<String>,
    /// A RocketMQ topic and consumer group, as `topic@group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The subscription. `None` selects all subscriptions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<String>,
    /// The filters, in evaluation order.
    pub filters: Vec<Filter>,
    /// The failure policy for messages on which a filter fails. `None` selects the server's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<String>,
    /// Where the binding was defined: `file` or `rest`. Set only in responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
}

/// A filter in a binding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Filter {
    /// A class name. The filter uses the class's configuration.
    Class(String),
    /// A class with a configuration specific to this binding.
    Configured {
        /// The class name.
        class: String,
        /// The configuration for this binding.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        config: Option<Value>,
    },
}

impl Filter {
    /// Returns the class name.
    pub fn class(&self) -> &str {
        match self {
            Self::Class(class) | Self::Configured { class, .. } => class,
        }
    }
}

/// A message that was quarantined because a filter failed on it too often.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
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
    /// Any other fields in the response.
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

/// A page of quarantined messages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct QuarantinePage {
    /// The messages, ordered by topic, subscription and position.
    pub messages: Vec<Quarantined>,
    /// The token for requesting the next page. `None` on the last page.
    pub next: Option<String>,
}

/// A quarantined message with its content.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct QuarantinedMessage {
    /// The quarantine record.
    #[serde(flatten)]
    pub quarantined: Quarantined,
    /// The content. `None` if it is unavailable.
    pub message: Option<MessageView>,
    /// The reason why the content is unavailable.
    pub missing: Option<String>,
}

/// The content of a message, prepared for display.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct MessageView {
    /// The producer name.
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
#[serde(rename_all = "kebab-case", default)]
pub struct QuarantineChanged {
    /// The number of messages released or dropped.
    pub messages: u64,
}

/// The metadata of a partitioned topic, as returned by `…/partitions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionedMetadata {
    /// The number of partitions, or 0 if the topic is not partitioned.
    pub partitions: u32,
    /// Whether the topic is being deleted.
    pub deleted: bool,
    /// The topic's properties.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
}

/// The settings of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TenantInfo {
    /// The roles that administer the tenant.
    pub admin_roles: Vec<String>,
    /// The clusters that its namespaces may use.
    pub allowed_clusters: Vec<String>,
}

/// The part of a topic's `…/internalStats` that is needed to offload by size threshold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InternalStats {
    /// The ledgers, oldest first. The last one is open, and its size is not reported here.
    pub ledgers: Vec<Ledger>,
    /// The size of the open ledger, in bytes.
    pub current_ledger_size: u64,
}

/// A ledger of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Ledger {
    /// The ledger id.
    pub ledger_id: u64,
    /// The number of entries.
    pub entries: u64,
    /// The size in bytes.
    pub size: u64,
    /// Whether the ledger has been offloaded to an object store.
    pub offloaded: bool,
}

/// The status of an offload, as returned by `…/offload`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OffloadProgress {
    /// `NOT_RUN`, `RUNNING`, `SUCCESS` or `ERROR`.
    pub status: String,
    /// The error message. Empty unless the offload failed.
    pub last_error: String,
    /// After a success, the first message that was not offloaded.
    pub first_unoffloaded_message: FirstUnoffloaded,
    /// The bytes offloaded so far, out of `total_bytes`. Reported only by weir.
    pub offloaded_bytes: u64,
    /// The total bytes to offload. Reported only by weir.
    pub total_bytes: u64,
}

/// The position of the first message that was not offloaded, in Pulsar's JSON format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FirstUnoffloaded {
    /// The ledger id, or -1 if there is none.
    pub ledger_id: i64,
    /// The entry id, or -1 if there is none.
    pub entry_id: i64,
}

impl Default for FirstUnoffloaded {
    fn default() -> Self {
        Self { ledger_id: -1, entry_id: -1 }
    }
}
