//! Types for trying a binding on recent messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::LookupCounts;

/// What a change of classes and bindings would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct ChangePreview {
    /// The subscriptions and RocketMQ groups whose chains change.
    pub subscriptions: Vec<SubscriptionChange>,
    /// The effect on topic listings, if the lister changes. Its warnings are among `warnings`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listings: Option<crate::ListingChange>,
    /// What would happen to messages, and is probably not meant.
    pub warnings: Vec<String>,
    /// The unchanged filters that would reject messages because transforms give them other content.
    pub unintended_rejects: Vec<String>,
    /// The required bindings that would leave data visible, because they miss a field or a topic.
    pub misdirected: Vec<String>,
    /// What could not be examined, and why.
    pub unexamined: Vec<String>,
    /// Which less specific bindings would no longer apply.
    pub overrides: Vec<String>,
    /// Recommendations, which do not refuse a strict change.
    pub advice: Vec<String>,
}

impl ChangePreview {
    /// Returns the reasons for which a strict change is refused.
    pub fn objections(&self) -> impl Iterator<Item = &String> {
        self.unexamined.iter().chain(&self.warnings)
    }

    /// Returns why the change is refused, and what overrides that.
    pub fn refusal(&self, overrides: Overrides) -> Option<String> {
        self.describe_refusal(overrides, [", or use --allow-rejects", ", or use --force"])
    }

    /// Returns only why the change is refused.
    pub fn cause_of_refusal(&self, overrides: Overrides) -> Option<String> {
        self.describe_refusal(overrides, ["", ""])
    }

    fn describe_refusal(&self, overrides: Overrides, [or_allow, or_force]: [&str; 2]) -> Option<String> {
        let rejects = (!overrides.allow_rejects && !self.unintended_rejects.is_empty()).then(|| {
            format!(
                "a filter would see other values and lose messages: {}; change that filter first{or_allow}",
                self.unintended_rejects.join("; ")
            )
        });
        let leaks = (!overrides.force && !self.misdirected.is_empty()).then(|| {
            format!("data would stay visible: {}; correct the binding{or_force}", self.misdirected.join("; "))
        });
        let reasons = Vec::from_iter(rejects.into_iter().chain(leaks));
        (!reasons.is_empty()).then(|| format!("nothing was changed, because {}", reasons.join(". Also, ")))
    }
}

/// The findings of its preview despite which a change is made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// Allows [`ChangePreview::misdirected`].
    pub force: bool,
    /// Allows [`ChangePreview::unintended_rejects`].
    pub allow_rejects: bool,
}

/// What a change would do to the recent messages of a subscription, for the roles that required bindings treat alike.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct SubscriptionChange {
    /// A description of the subscription.
    pub name: String,
    /// The Pulsar or RocketMQ topic.
    pub topic: String,
    /// The subscription or RocketMQ group. `None` stands for any new subscription or reader.
    pub subscription: Option<String>,
    /// One of those roles. `None` is exempt from nothing.
    pub role: Option<String>,
    /// Whether the subscription exists now.
    pub exists: bool,
    /// The verdicts of its present chain. If delivery is paused, all messages count as failed.
    pub before: VerdictCounts,
    /// The verdicts of its chain afterwards.
    pub after: VerdictCounts,
    /// The messages that would get another verdict, other content or another failure policy.
    pub different: u64,
    /// The messages that only the present chain accepts.
    pub no_longer_accepted: u64,
    /// The messages that only the new chain accepts.
    pub newly_accepted: MessageSample,
    /// The messages that only the new chain rejects.
    pub newly_rejected: MessageSample,
    /// The messages on which only the new chain fails.
    pub newly_failed: MessageSample,
    /// The messages that would show something that required bindings hide now.
    pub revealed: MessageSample,
    /// Why delivery would pause.
    pub paused: Option<String>,
    /// The connected consumers that could not subscribe again, each with the reason.
    pub refused: Vec<String>,
    /// Assumptions that the result depends on.
    pub notes: Vec<String>,
    /// The lookups of its chain afterwards in the batches that were read, for each table that the caller may read.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lookups: BTreeMap<String, LookupCounts>,
}

/// A number of messages, with examples.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct MessageSample {
    /// The number.
    pub messages: u64,
    /// The ids of the newest few.
    pub ids: Vec<String>,
}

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
    /// The subscriptions that it would apply to.
    pub subscriptions: Vec<SubscriptionChange>,
    /// Recommendations, which do not refuse a strict change.
    pub advice: Vec<String>,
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
