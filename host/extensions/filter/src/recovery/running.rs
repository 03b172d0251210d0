//! Running recoveries. They are stored and shared with the bindings, and the serde names are the stored format.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_types::{MessagePosition, Position, TopicName};

use super::memory::Since;
use super::message_set::MessageSet;
use crate::spans::Spans;

/// Approximate size of one stored span, in bytes.
const SPAN_BYTES: usize = 40;

/// A rewind that skips what the subscription has already acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredRecovery", into = "StoredRecovery")]
pub struct RunningRecovery {
    /// When it was requested, in milliseconds since the Unix epoch. The recoveries of one request have the same id.
    pub id: u64,
    /// How far it has got.
    pub phase: Phase,
    /// The instance that moves and watches its cursors. `None` without shared state.
    pub driver: Option<String>,
    /// The partitions that take part.
    pub partitions: BTreeMap<TopicName, PartitionRecovery>,
    /// The entries of a gateway's dead-letter topic whose messages it returns.
    pub letters: Spans,
}

/// The phases of a recovery, in their order. Delivery waits until the last one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The instances store what they remember, and the driver searches for the messages that return.
    Searching(RecoveryRequest),
    /// The driver moves the cursors.
    Moving,
    /// The subscription passes the old entries again.
    Delivering,
}

/// What a recovery is to return. Any instance can continue from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct RecoveryRequest {
    /// For each partition to search, the messages that were done before the mistake. They include all before its start.
    pub done: BTreeMap<TopicName, Spans>,
    /// The quarantined messages that return although they are done.
    pub released: BTreeMap<TopicName, Spans>,
    /// The time of the mistake, in milliseconds since the Unix epoch. `None` for a release from quarantine.
    pub mistake_time: Option<u64>,
    /// The remembered acknowledgements that count. With `None`, none do.
    pub acknowledged_since: Option<Since>,
    /// The recoveries that ran at the time of the mistake. The messages that they skip were done by then.
    pub done_recoveries: BTreeSet<u64>,
    /// Whether the rewound backlog may exceed a quota.
    pub ignores_quota: bool,
    /// The recovery that it replaces, which goes on if this one moves nothing.
    pub earlier: Option<Arc<RunningRecovery>>,
}

/// The entries of one partition that a recovery passes again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionRecovery {
    /// The first entry.
    pub start: Position,
    /// The position after the last entry.
    pub end: Position,
    /// The skipped messages that form long runs.
    pub skipped: Spans,
    /// The other skipped messages.
    #[serde(default, skip_serializing_if = "MessageSet::is_empty")]
    pub scattered: MessageSet,
    /// The stored entries that were acknowledged before the cursor moved. The recovery ends when they are acknowledged
    /// again. `None` stands for all of its entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited: Option<Spans>,
    /// The messages whose dead letters are in [`RunningRecovery::letters`].
    #[serde(default, skip_serializing_if = "Spans::is_empty")]
    pub released: Spans,
    /// Unused, but 3.0.0 cannot read a recovery without it.
    #[serde(default)]
    expired: u64,
    #[serde(skip)]
    seen: SeenHere,
}

/// What delivery on this instance has seen of a partition's recovery. Clones share it, and comparisons ignore it.
#[derive(Clone, Debug, Default)]
pub(super) struct SeenHere(Arc<Seen>);

#[derive(Debug, Default)]
struct Seen {
    was_reset: AtomicBool,
    handled: Mutex<MessageSet>,
}

impl PartialEq for SeenHere {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for SeenHere {}

impl SeenHere {
    pub(super) fn add_handled(&self, position: Position, offered: Option<&[u32]>) {
        let mut handled = self.0.handled.lock();
        match offered {
            Some(indexes) => handled.insert_messages(position, indexes),
            None => handled.insert_entry(position),
        }
    }
}

impl PartitionRecovery {
    /// Returns one that skips `skipped`.
    pub fn new(start: Position, end: Position, skipped: Spans) -> Self {
        Self {
            start,
            end,
            skipped,
            scattered: MessageSet::default(),
            awaited: None,
            released: Spans::default(),
            expired: 0,
            seen: SeenHere::default(),
        }
    }

    /// Returns whether it skips a message.
    pub fn skips(&self, message: MessagePosition) -> bool {
        self.skipped.contains(message) || self.scattered.contains(message)
    }

    /// Notes an entry that the subscription's cursor has yielded.
    ///
    /// One from before the start shows that someone has reset the cursor. Nothing is skipped from then on.
    pub fn note_arrival(&self, position: Position) {
        if position < self.start {
            self.seen.0.was_reset.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether it skips all messages of an entry (`Some(true)`), or none (`Some(false)`).
    pub fn skips_entry(&self, position: Position) -> Option<bool> {
        if self.was_reset() || !(self.start..self.end).contains(&position) {
            return Some(false);
        }
        match self.skipped.has_whole(position) {
            Some(true) => Some(true),
            _ if self.scattered.has_entry(position) => Some(true),
            Some(false) if self.scattered.is_empty() => Some(false),
            _ => None,
        }
    }

    /// Returns whether this instance has seen an entry from before the start.
    pub fn was_reset(&self) -> bool {
        self.seen.0.was_reset.load(Ordering::Relaxed)
    }

    /// Notes that weir itself has finished an entry, by rejecting, discarding or quarantining its messages. `offered` are
    /// those that the broker has sent as unacknowledged, or `None` for all.
    pub fn add_handled(&self, position: Position, offered: Option<&[u32]>) {
        if let Some(seen) = self.watcher_of(position) {
            seen.add_handled(position, offered);
        }
    }

    /// Removes and returns the released messages that this instance has seen acknowledged, rejected or quarantined again.
    pub fn take_handled(&self) -> MessageSet {
        std::mem::take(&mut self.seen.0.handled.lock())
    }

    /// Returns where to note that an entry has been handled, if it has a released message.
    pub(super) fn watcher_of(&self, position: Position) -> Option<&SeenHere> {
        (self.released.has_whole(position) != Some(false)).then_some(&self.seen)
    }

    /// Returns its approximate size in a generation, in bytes.
    pub fn size(&self) -> usize {
        let spans =
            1 + self.skipped.len() + self.released.len() + self.awaited.as_ref().map_or(0, Spans::len);
        spans * SPAN_BYTES + self.scattered.size()
    }
}

impl RunningRecovery {
    /// Returns one whose cursors have been moved.
    pub fn delivering(id: u64, partitions: BTreeMap<TopicName, PartitionRecovery>) -> Self {
        Self { id, phase: Phase::Delivering, driver: None, partitions, letters: Spans::default() }
    }

    /// Returns whether it stops delivery.
    pub fn holds_delivery(&self) -> bool {
        !matches!(self.phase, Phase::Delivering)
    }

    /// Returns its approximate size in a generation, in bytes.
    pub fn size(&self) -> usize {
        self.letters.len() * SPAN_BYTES + self.partitions.values().map(PartitionRecovery::size).sum::<usize>()
    }
}

/// The form that 3.0.0 also reads. It drops the fields that it does not know, and then skips fewer messages.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct StoredRecovery {
    since: u64,
    is_rewound: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request: Option<RecoveryRequest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    driver: Option<String>,
    partitions: BTreeMap<TopicName, PartitionRecovery>,
    #[serde(default, skip_serializing_if = "Spans::is_empty")]
    letters: Spans,
}

impl From<StoredRecovery> for RunningRecovery {
    fn from(stored: StoredRecovery) -> Self {
        let StoredRecovery { since, is_rewound, request, driver, partitions, letters } = stored;
        let phase = match request {
            _ if is_rewound => Phase::Delivering,
            Some(request) => Phase::Searching(request),
            None => Phase::Moving,
        };
        Self { id: since, phase, driver, partitions, letters }
    }
}

impl From<RunningRecovery> for StoredRecovery {
    fn from(RunningRecovery { id, phase, driver, partitions, letters }: RunningRecovery) -> Self {
        let (is_rewound, request) = match phase {
            Phase::Searching(request) => (false, Some(request)),
            Phase::Moving => (false, None),
            Phase::Delivering => (true, None),
        };
        Self { since: id, is_rewound, request, driver, partitions, letters }
    }
}
