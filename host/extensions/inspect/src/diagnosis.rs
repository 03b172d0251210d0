//! The answer to why a message was not delivered.

use weir_filter::Paused;
use weir_model::Explanation;
use weir_types::{ClassName, MessagePosition, Position, TopicName};

use crate::decisions::{BatchRecord, Decision};
use crate::error::ToolError;

/// Maximum number of recent decisions returned for a message. A withheld message is evaluated repeatedly.
pub const MAX_DECISIONS: usize = 10;

/// The diagnosis of one message on one subscription or RocketMQ group.
#[derive(Clone, Debug)]
pub struct Diagnosis {
    /// The batch index, if the entry has several messages or the request had one.
    pub index: Option<u32>,
    /// The delivery state, such as `rejected` or `quarantined`.
    pub state: &'static str,
    /// The state as the predicate of a sentence about the message, then any pause, and what is not known.
    pub reason: String,
    /// Whether the message is still stored.
    pub is_stored: bool,
    /// The subscription's current filters, in order.
    pub filters: Vec<ClassName>,
    /// This instance's retained decisions about the message, newest first.
    pub decisions: Vec<Decision>,
    /// Time of the subscription's oldest retained decision, in milliseconds since the Unix epoch.
    pub oldest_decision_at: Option<u64>,
    /// The result of the dry run, if one was requested.
    pub reevaluation: Option<Reevaluation>,
}

/// The result of evaluating a stored message again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reevaluation {
    /// No binding covers the subscription, so every message is delivered.
    Unfiltered,
    /// The filters cannot be called, for the given reason.
    Paused(String),
    /// The filters evaluated the message, and some of them explained their verdict.
    Evaluated(Decision, Vec<Explanation>),
    /// The entry is no longer stored.
    Deleted,
}

impl Reevaluation {
    /// Returns what a dry run has recorded about a message.
    pub fn of(
        records: &[BatchRecord],
        paused: Option<Paused>,
        location: MessagePosition,
        explanations: Vec<Explanation>,
    ) -> Self {
        match (records.iter().find_map(|record| record.find(location)), paused) {
            (Some(decision), _) => Self::Evaluated(decision, explanations),
            (None, Some(paused)) => Self::Paused(paused.reason.to_string()),
            (None, None) => Self::Deleted,
        }
    }
}

/// Validates a batch index against the number of messages in its entry, if that is known. The index may be
/// omitted for a single message.
///
/// # Errors
/// Fails if the index is out of range, or is missing for a batch.
pub fn resolve_index(
    topic: &TopicName,
    Position { ledger, entry }: Position,
    messages: Option<u32>,
    index: Option<u32>,
) -> Result<u32, ToolError> {
    let partition = topic.partition().map_or(-1, i64::from);
    match (index, messages) {
        (Some(index), Some(messages)) if index >= messages => Err(ToolError::MessageNotFound(format!(
            "batch {ledger}:{entry} has {messages} messages, so index {index} does not exist"
        ))),
        (None, Some(messages)) if messages > 1 => Err(ToolError::Invalid(format!(
            "{ledger}:{entry} is a batch of {messages} messages; specify one, from \
             {ledger}:{entry}:{partition}:0 to {ledger}:{entry}:{partition}:{}",
            messages - 1
        ))),
        (index, _) => Ok(index.unwrap_or(0)),
    }
}
