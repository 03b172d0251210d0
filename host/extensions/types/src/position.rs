//! Stored entries of a Pulsar topic, their positions, and the targets of a seek.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::TopicName;

/// Position of an entry. Positions are ordered by write order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// Ledger ID. It increases over the lifetime of a topic.
    pub ledger: u64,
    /// Entry ID. It counts from 0 in each ledger, without gaps.
    pub entry: u64,
}

impl Position {
    /// The lowest position.
    pub const MIN: Self = Self::start_of(0);
    /// The highest position.
    pub const MAX: Self = Self { ledger: u64::MAX, entry: u64::MAX };

    /// Returns the position of a ledger's first entry.
    pub const fn start_of(ledger: u64) -> Self {
        Self { ledger, entry: 0 }
    }

    /// Returns the id of a message in this entry, as Pulsar's clients print it: ledger, entry, partition and any batch index.
    pub fn message_id(self, topic: &TopicName, index: Option<u32>) -> String {
        let index = index.map(|index| format!(":{index}")).unwrap_or_default();
        format!("{}:{}:{}{index}", self.ledger, self.entry, topic.partition().map_or(-1, i64::from))
    }
}

/// Position of one message within the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessagePosition {
    /// Position of the message's entry.
    pub position: Position,
    /// Batch index of the message, counted from 0.
    pub index: u32,
}

/// An entry that a broker has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    /// Position of the entry.
    pub position: Position,
    /// Number of messages in the entry.
    pub messages: u32,
    /// The bytes that the producer sent.
    pub bytes: Bytes,
}

/// An entry of at least this size may keep sharing the buffer that it was read into.
const MIN_SHARED_BYTES: usize = 32 * 1024;

/// Detaches an entry from the buffer that it was read into.
/// Small entries are copied, so that a 100-byte message does not keep a 64 KiB block alive.
pub fn detach(bytes: &mut Bytes) {
    if bytes.len() < MIN_SHARED_BYTES {
        *bytes = Bytes::copy_from_slice(bytes);
    }
}

/// Returns bytes that no longer borrow from a read buffer, so that they can be retained.
pub fn detached(borrowed: &Bytes) -> Bytes {
    let mut bytes = borrowed.clone();
    detach(&mut bytes);
    bytes
}

/// Returns the position at which to continue reading after an entry. A broker skips to the next existing
/// entry.
pub fn next(position: Position) -> Position {
    match position.entry.checked_add(1) {
        Some(entry) => Position { entry, ..position },
        None => Position { ledger: position.ledger.saturating_add(1), entry: 0 },
    }
}

/// The target of a seek.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTo {
    /// After the last entry.
    Latest,
    /// The oldest stored entry.
    Earliest,
    /// This entry, which is delivered next. A position after the last entry is treated as
    /// [`Latest`](Self::Latest).
    Position(Position),
    /// This message of a batch, by the producer's batch index. An index past the end of the batch means the
    /// next entry.
    Message(MessagePosition),
    /// The first entry published at or after this time, in milliseconds since the Unix epoch. As in Pulsar,
    /// it is found by binary search, which is exact if publish times never decrease.
    PublishTime(u64),
}
