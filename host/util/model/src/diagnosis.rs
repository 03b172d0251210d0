//! Types for message diagnosis and filter traces.

use serde::{Deserialize, Serialize};

/// The diagnosis of a message: its delivery state in one subscription, and the filters' decisions on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct MessageDiagnosis {
    /// The topic or partition.
    pub topic: String,
    /// The subscription.
    pub subscription: String,
    /// The message id: `ledger:entry:partition`, followed by the batch index if the entry has several
    /// messages.
    pub id: String,
    /// The delivery state:
    ///
    /// | State | Meaning |
    /// | --- | --- |
    /// | `rejected` | Filtered out, and therefore acknowledged. |
    /// | `discarded` | A filter failed on it, and the failure policy acknowledged it. |
    /// | `acknowledged` | Passed on for delivery and acknowledged. |
    /// | `done` | Acknowledged, with no record of how. |
    /// | `before-begin` | The subscription started after it. |
    /// | `behind-seek` | A seek moved the cursor past it. |
    /// | `quarantined` | Quarantined after too many attempts. |
    /// | `out` | Sent to a consumer and not yet acknowledged. |
    /// | `waits` | Ready for delivery, but no consumer can receive it. |
    /// | `in-line` | Blocked by an earlier message with the same key. |
    /// | `judging` | Being read or evaluated. |
    /// | `delayed` | The delivery time set by its producer has not been reached. |
    /// | `rescheduled` | A filter rescheduled it. |
    /// | `withheld` | Its evaluation failed and will be retried. |
    /// | `paused` | Delivery is paused for the subscription. |
    /// | `unread` | Not read from the log yet. |
    /// | `backlog` | On a Pulsar gateway: its entry is in the cluster's backlog. |
    /// | `unknown` | On a Pulsar gateway: the subscription cannot be read from the cluster. |
    pub state: String,
    /// A human-readable explanation of `state`.
    pub reason: String,
    /// Whether the message is still stored.
    pub stored: bool,
    /// The classes of the filters that are currently bound, in evaluation order.
    pub filters: Vec<String>,
    /// The decisions on the message that are still in the decision log, most recent first.
    pub decisions: Vec<Decision>,
    /// The time of the subscription's oldest decision in the decision log, in milliseconds since the Unix
    /// epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remembered_since: Option<u64>,
    /// The result of evaluating the message again, if that was requested, or if a gateway has no decision on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub again: Option<Reevaluation>,
    /// One for each CEL filter that the message reaches now. Empty if the message is no longer stored, or the caller
    /// may not read it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub explanations: Vec<Explanation>,
    /// One for each extension with payload paths that the message reaches now. Empty in the same cases.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<PathValues>,
    /// The versions of tables that the recorded decisions used, and the lookups that the filters make now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<crate::TableRead>,
}

/// The decision of a filter chain on one evaluation of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct Decision {
    /// The time, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The outcome: `accepted`, `rejected`, `rescheduled`, `delivered` (although a filter failed), `withheld`
    /// or `discarded`.
    pub outcome: String,
    /// The verdict of each filter in the chain, in evaluation order.
    pub filters: Vec<FilterVerdict>,
    /// The reason why the message could not be evaluated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The verdict of one filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct FilterVerdict {
    /// The class name.
    pub class: String,
    /// The version that the extension declares. Empty if no version could be called.
    pub version: String,
    /// The SHA-256 of the artifact, in hex. Empty for a built-in.
    pub sha256: String,
    /// The verdict: `accepted`, `rejected`, `rescheduled`, `failed`, or `not-asked` if the filter was not
    /// called.
    pub said: String,
    /// The required binding that the filter belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub required: Option<String>,
    /// In a diagnosis, the start of the expression that a built-in filter had, if the caller may read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
    /// In a diagnosis, whether the filter no longer applies with this version and configuration.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
}

/// A trace record: the decision on one message for one subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct TraceRecord {
    /// The topic or partition.
    pub topic: String,
    /// The subscription.
    pub subscription: String,
    /// The message id.
    pub id: String,
    /// The decision.
    #[serde(flatten)]
    pub decision: Decision,
}

/// A line of a filter trace. Exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct TraceLine {
    /// A trace record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<TraceRecord>,
    /// The number of decisions that were dropped because the client read too slowly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<u64>,
}

/// The result of evaluating a message again as a dry run, which delivers nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct Reevaluation {
    /// The filters' decision. `None` if no filter was called.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
    /// The reason why no filter was called.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Why a CEL expression has its result for a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct Explanation {
    /// The expression.
    pub expression: String,
    /// `true`, `false` or `failed`.
    pub result: String,
    /// The part of the expression that is false or fails.
    pub condition: Option<String>,
    /// What that part reads, or else the whole expression: pairs of a name and the start of a value.
    pub values: Vec<(String, String)>,
    /// The lookups in tables. The server moves them to [`MessageDiagnosis::tables`].
    #[doc(hidden)]
    #[serde(skip)]
    pub lookups: Vec<crate::TableRead>,
    /// What an extension reads instead of `values`. The server moves it to [`MessageDiagnosis::paths`].
    #[doc(hidden)]
    #[serde(skip)]
    pub paths: Option<PathValues>,
}

/// What an extension reads from a message through the payload paths that it declares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct PathValues {
    /// The class name.
    pub class: String,
    /// Pairs of a path and the start of its value.
    pub values: Vec<(String, String)>,
}
