//! Positions in a topic: their order and format, and the ways to name one.

use bytes::Bytes;
use weir_types::{MessagePosition, Position};

/// Returns the mark-delete position at which `position` is read next, or `None` for the start of the topic.
pub(crate) fn before(position: Position) -> Option<Position> {
    match position.entry.checked_sub(1) {
        Some(entry) => Some(Position { entry, ..position }),
        None => Some(Position { ledger: position.ledger.checked_sub(1)?, entry: u64::MAX }),
    }
}

/// Formats a position as Pulsar does: `ledger:entry`.
pub(crate) fn format_position(position: Option<Position>) -> String {
    position.map_or("-1:-1".to_owned(), |position| format!("{}:{}", position.ledger, position.entry))
}

/// The initial position of a new subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriptionStart {
    /// After the last entry.
    Latest,
    /// At the oldest stored entry.
    Earliest,
    /// At this entry, or the next existing one. A position after the last entry is treated as
    /// [`Latest`](Self::Latest).
    At(Position),
    /// At the first entry published at or after this time. See [`weir_types::SeekTo::PublishTime`].
    Since(u64),
}

#[derive(Clone, Debug)]
pub(crate) struct SeekTarget {
    pub mark_delete: Option<Position>,
    /// If the seek targets a message within a batch, that entry and its indexes from the target onwards.
    pub partial_batch: Option<(Position, Vec<u32>)>,
}

impl SeekTarget {
    /// Returns whether a message precedes the target.
    pub(crate) fn skips(&self, location: MessagePosition) -> bool {
        let is_skipped_within = |(position, remaining): &(Position, Vec<u32>)| {
            *position == location.position && !remaining.contains(&location.index)
        };
        Some(location.position) <= self.mark_delete
            || self.partial_batch.as_ref().is_some_and(is_skipped_within)
    }
}

/// The first and last entries of a topic, as seen by a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicBounds {
    /// Position of the first entry.
    pub first: Position,
    /// The last entry from which the consumer receives a message, or `None` if there has been none since the
    /// subscription began.
    pub last: Option<LastEntry>,
}

/// The last entry of a topic, as seen by a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastEntry {
    /// The entry's position.
    pub position: Position,
    /// One more than the batch index of the last message that the consumer receives from the entry.
    pub messages: u32,
    /// The entry's stored bytes.
    pub entry: Bytes,
}
