//! Types for trying a binding on recent messages.

use serde::{Deserialize, Serialize};

/// What a binding would do with recent messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct BindingPreview {
    /// The results of the whole chain. A message that the policy `deliver` lets through counts as failed.
    #[serde(flatten)]
    pub counts: VerdictCounts,
    /// The results of each filter, for the messages that reach it.
    pub filters: Vec<FilterPreview>,
    /// Likely mistakes in the binding, and limits of the preview.
    pub warnings: Vec<String>,
}

/// Numbers of messages by verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct VerdictCounts {
    /// The sum of the other numbers.
    pub messages: u64,
    /// Accepted messages.
    pub accepted: u64,
    /// Rejected messages.
    pub rejected: u64,
    /// Rescheduled messages.
    pub rescheduled: u64,
    /// Messages without a verdict.
    pub failed: u64,
}

/// The results of one filter of a chain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct FilterPreview {
    /// The class name.
    pub class: String,
    /// Its verdicts.
    #[serde(flatten)]
    pub counts: VerdictCounts,
    /// The most frequent reasons for its failures.
    pub failures: Vec<PreviewFailure>,
}

/// The failures of a filter that have the same reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct PreviewFailure {
    /// The reason.
    pub reason: String,
    /// The number of messages.
    pub messages: u64,
    /// The topic or partition of one of them.
    pub topic: String,
    /// The id of that message.
    pub id: String,
}
