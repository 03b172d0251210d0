//! What a partition stores, and how far its subscriptions have got.

use std::collections::BTreeMap;

use weir_filter::Spans;
use weir_text::ShellCommand;
use weir_types::{NamespaceName, Position, TopicName};

/// The ledgers and cursors of a non-partitioned topic or a partition.
pub struct Positions {
    /// The position after the last entry of each ledger, oldest first.
    pub ends: Vec<Position>,
    /// Retention may have deleted the entries before this position.
    pub floor: Position,
    /// For each subscription, a position at or before its first unacknowledged entry.
    pub backlogs: BTreeMap<String, Position>,
    /// For each subscription, the messages that it has acknowledged. A cluster tells only of whole entries.
    pub acknowledged: BTreeMap<String, Spans>,
    /// The position before which the topic has been compacted, if it has been.
    pub compacted_before: Option<Position>,
}

impl Positions {
    /// Returns the first stored entry at or after a position.
    pub fn first_from(&self, start: Position) -> Option<Position> {
        let end = self.ends.iter().find(|end| end.entry > 0 && **end > start)?;
        Some(start.max(Position::start_of(end.ledger)))
    }

    /// Returns the stored entries. Each span is within one ledger.
    pub fn stored(&self) -> Spans {
        let mut stored = Spans::default();
        for end in &self.ends {
            stored.push_entries(Position::start_of(end.ledger), *end);
        }
        stored
    }

    /// Returns those of `messages` that a subscription has not acknowledged.
    pub fn backlog_in(&self, subscription: &str, messages: &Spans) -> Spans {
        self.acknowledged
            .get(subscription)
            .map_or_else(|| messages.clone(), |acknowledged| messages.without(acknowledged))
    }

    /// Returns the position that is `entries` stored entries before `start`, or the first stored one.
    pub fn back_from(&self, start: Position, mut entries: u64) -> Position {
        let mut position = start;
        for end in self.ends.iter().rev().filter(|end| end.ledger <= start.ledger) {
            let last = start.min(*end);
            let step = entries.min(last.entry);
            if step > 0 {
                position = Position { entry: last.entry - step, ..last };
            }
            entries -= step;
        }
        position
    }

    /// Like [`first_from`](Self::first_from), but returns the end of the topic if there is no such entry.
    pub fn next_from(&self, start: Position) -> Position {
        self.first_from(start).or(self.ends.last().copied()).unwrap_or(self.floor)
    }
}

/// The place of a retention policy that keeps no acknowledged message.
pub enum NoRetention {
    /// A namespace, or the default that applies to it.
    Namespace(NamespaceName),
    /// A topic with a policy of its own.
    Topic(TopicName),
}

impl NoRetention {
    /// Describes the consequence.
    pub fn problem(&self) -> String {
        let subject = match self {
            Self::Namespace(namespace) => format!("the namespace {namespace}"),
            Self::Topic(topic) => format!("the topic {topic}"),
        };
        format!("{subject} has no retention, so messages that a wrong filter rejects cannot be recovered")
    }

    /// Names the command that sets retention.
    pub fn remedy(&self) -> String {
        let command = match self {
            Self::Namespace(namespace) => {
                ShellCommand::new("pulsar-admin namespaces set-retention").arg(namespace)
            }
            Self::Topic(topic) => ShellCommand::new("pulsar-admin topicPolicies set-retention").arg(topic),
        };
        format!("to keep them for a day, run `{}`", command.flags("--time 1d --size -1"))
    }
}
