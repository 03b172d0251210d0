//! Why a message was not delivered.

use serde::{Deserialize, Serialize};

/// What is known of a message, as one subscription sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct WhyMessage {
    /// The topic, or the partition of it.
    pub topic: String,
    /// The subscription.
    pub subscription: String,
    /// Where the message lies: `ledger:entry:partition`, and its number in its batch if that holds several.
    pub id: String,
    /// Where it is, in one word: `rejected`, `discarded`, `acknowledged`, `done`, `before-begin`, `behind-seek`,
    /// `quarantined`, `out`, `waits`, `in-line`, `judging`, `delayed`, `rescheduled`, `withheld`, `paused` or `unread`.
    pub state: String,
    /// The same in a sentence.
    pub reason: String,
    /// Whether the message is still stored.
    pub stored: bool,
    /// The classes of the filters that stand between now, in order.
    pub filters: Vec<String>,
    /// What filters decided about it, the last time first, as far as is remembered.
    pub decisions: Vec<Decision>,
    /// When the oldest decision was made that is remembered of the subscription, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remembered_since: Option<u64>,
    /// What its filters say of it now, if that was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub again: Option<JudgedAgain>,
}

/// What filters decided about one message at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Decision {
    /// When, in milliseconds since 1970.
    pub at: u64,
    /// What became of it: `accepted`, `rejected`, `rescheduled`, `delivered` (although a filter failed), `withheld` or
    /// `discarded`.
    pub outcome: String,
    /// The chain, in order.
    pub filters: Vec<Said>,
    /// Why it could not be judged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// What one filter said.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Said {
    /// Its class.
    pub class: String,
    /// What the version says of itself; empty if none could be called.
    pub version: String,
    /// SHA-256 of its artifact, in hex; empty for a built-in.
    pub sha256: String,
    /// `accepted`, `rejected`, `rescheduled`, `failed` or `not-asked`.
    pub said: String,
}

/// A message that was judged for a subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Traced {
    /// The topic, or the partition of it.
    pub topic: String,
    /// The subscription.
    pub subscription: String,
    /// Where the message lies.
    pub id: String,
    /// What was decided.
    #[serde(flatten)]
    pub decision: Decision,
}

/// A line of a trace: one of the two.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct TraceLine {
    /// What was decided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Traced>,
    /// So many decisions came faster than they were read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<u64>,
}

/// What filters say of a message now. Nothing was delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct JudgedAgain {
    /// What they decided; `None` if none was asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
    /// Why none was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
