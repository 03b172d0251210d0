//! Types for rollbacks, and for recovering the messages that the undone state has rejected.

use serde::{Deserialize, Serialize};

use crate::{Binding, TableDetails};

/// The result of a rollback.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "RollbackOf{T}"))]
pub struct Rollback<T> {
    /// What is active now.
    #[serde(flatten)]
    pub restored: T,
    /// How to get rejected messages back.
    #[serde(flatten)]
    pub recovery: Recovery,
}

/// A binding after its rollback.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct RestoredBinding {
    /// The binding now, if there is one.
    pub binding: Option<Binding>,
    /// The time of the first change that was undone, in milliseconds since the Unix epoch.
    pub since: u64,
    /// If the change that it has undone was itself a rollback, the number of that change.
    pub undone_rollback: Option<u64>,
}

/// A lookup table after its rollback.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct RestoredTable {
    /// `rolled-back`, or `unchanged` if the version was active already.
    pub outcome: String,
    /// The table now.
    pub table: TableDetails,
}

/// The steps that recover the messages which an undone state has rejected. The server takes only the rewinds, and only
/// if the request asks it to recover.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct Recovery {
    /// The Pulsar subscriptions that may have lost messages.
    pub rewinds: Vec<Rewind>,
    /// The RocketMQ groups that may have lost messages.
    pub resets: Vec<OffsetReset>,
    /// What else is left to do, or why those lists may be incomplete.
    pub warnings: Vec<String>,
    /// The commands that the warnings may call for, quoted for a shell.
    pub commands: Vec<String>,
    /// Whether the requested version was active already.
    pub unchanged: bool,
    /// Which instances may still have the undone state. They would reject the messages again.
    pub unconfirmed: Option<String>,
    /// Whether a required binding is affected, so that a rewind could deliver what it has hidden.
    pub may_reveal: bool,
}

/// A subscription that can be rewound after a rollback, or the result of its recovery.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct Rewind {
    /// Its topic.
    pub topic: String,
    /// Its name.
    pub subscription: String,
    /// Where to rewind it: message ids separated by commas, one for each partition that moves, or `earliest` if the
    /// start is unknown. Empty if none of the messages is stored, or there are none yet.
    pub position: String,
    /// The earliest publish time at those positions, or 0 if it is unknown. Prefer `position`, because the clocks of
    /// producers can be wrong.
    pub to: u64,
    /// When the mistake was made, in milliseconds since the Unix epoch, if that is known. With `position`, it is the
    /// `since` of a later recovery by hand.
    pub mistake_time: Option<u64>,
    /// The publish time from which every partition still stores its messages. `None` if the topic stores none.
    pub oldest: Option<u64>,
    /// Which of the messages are no longer stored, with one text for each partition.
    pub missing: Vec<String>,
    /// Whether connected consumers may still hold messages. Their acknowledgements can undo
    /// the rewind, so stop them first.
    pub busy: bool,
    /// Whether its consumers have acknowledged cumulatively. One that keeps running drops the messages as duplicates.
    /// This implies `busy`. Once it is `rewound`, only connected consumers count.
    pub cumulative: bool,
    /// Whether the server has rewound it, or has found that it lacks no message.
    pub rewound: bool,
    /// If an earlier request has returned its messages since the rollback, when that was. Another recovery repeats them.
    pub recovered_at: Option<u64>,
    /// The number of acknowledged messages that it then gets. They include any whose acknowledgement weir has forgotten. `None` if
    /// they were not counted, as in a full rewind.
    pub returning: Option<u64>,
    /// All of those if there is a `doubt`, and otherwise 0.
    pub doubtful: u64,
    /// Why it is likely to get messages again.
    pub doubt: Option<String>,
    /// Why it was not rewound, or what may undo that.
    pub problem: Option<String>,
    /// What else to know about it. The recovery is complete nevertheless.
    pub note: Option<String>,
}

impl Rewind {
    /// The position of a rewind whose start is unknown.
    pub const EARLIEST: &str = "earliest";
}

/// A RocketMQ group whose offsets can be reset after a rollback.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct OffsetReset {
    /// The topic.
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// The store time to reset it to, in milliseconds since the Unix epoch, or 0 if the start is unknown.
    pub to: u64,
    /// The `mqadmin` command that does it, quoted for a shell.
    pub command: String,
}
