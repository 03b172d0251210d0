//! Types for changes of bindings, and for undoing them.

use serde::{Deserialize, Serialize};

use crate::{BindingDetails, Rewind};

/// The result of setting a binding.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct BindingChange {
    /// `created`, `replaced` or `unchanged`.
    pub outcome: String,
    /// The binding that had the same target and subscription.
    pub before: Option<BindingDetails>,
    /// Less specific bindings, which do not apply where this one does.
    pub overrides: Vec<BindingDetails>,
}

/// A change in the history of a binding. This is also a stored format.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct BindingRevision {
    /// Its position in the history, from 1.
    pub number: u64,
    /// When it was made, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The authenticated role that made it, if any.
    pub role: Option<String>,
    /// That client's address.
    pub source: String,
    /// The binding before the change, unless it was created.
    pub before: Option<BindingDetails>,
    /// The binding after the change, unless it was removed.
    pub after: Option<BindingDetails>,
    /// For a rollback, the number of the change whose result it has restored, or 0 for the state before the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<u64>,
}

/// The result of rolling a binding back.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct BindingRollback {
    /// The binding now, if there is one.
    pub binding: Option<BindingDetails>,
    /// The time of the first change that was undone, in milliseconds since the Unix epoch.
    pub since: u64,
    /// The subscriptions that may have missed messages since then.
    pub rewinds: Vec<Rewind>,
    /// Why that list may be incomplete.
    pub warnings: Vec<String>,
}
