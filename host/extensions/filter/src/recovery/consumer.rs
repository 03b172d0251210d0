//! Acknowledgements of one consumer. A client can acknowledge a whole batch of which it has seen a part, or all entries up
//! to a position. Only the messages that its connection has shown to it are remembered.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_types::Position;
use weir_types::position::next;

use super::memory::{AckMemory, SubscriptionMemory};
use super::running::{PartitionRecovery, SeenHere};
use crate::spans::Spans;

/// Maximum number of unacknowledged entries that are followed for one consumer. It is Pulsar's default limit of
/// unacknowledged messages.
const MAX_UNACKNOWLEDGED: usize = 50_000;

/// An entry that is sent to a consumer. All indexes are the stored ones, in ascending order, and `None` stands for all.
pub struct ShownEntry<'a> {
    /// Where it is stored.
    pub position: Position,
    /// The number of messages that it stores.
    pub messages: u32,
    /// The messages that the application gets.
    pub shown: Option<Arc<[u32]>>,
    /// Those, and the messages that this delivery has rejected, discarded or quarantined.
    pub offered: Option<Arc<[u32]>>,
    /// The recovery of the chain that has evaluated it.
    pub recovery: Option<&'a PartitionRecovery>,
}

/// An entry that has been shown, and is not acknowledged as a whole.
struct Pending {
    messages: u32,
    /// The messages that every delivery has shown, and that are not acknowledged. `None` stands for all.
    open: Option<Arc<[u32]>>,
    /// False for what a recovery returns, because a client may acknowledge that unseen, as a duplicate.
    is_remembered: bool,
    /// Whether deliveries have shown different messages, so that the consumer may hold more than `open`.
    has_other_copies: bool,
    release: Option<Box<Release>>,
}

/// A delivery with a message that was released from quarantine.
struct Release {
    watcher: SeenHere,
    offered: Option<Arc<[u32]>>,
}

/// What one consumer has been shown, and has not acknowledged.
#[derive(Default)]
pub(super) struct Unacknowledged {
    pending: BTreeMap<Position, Pending>,
    /// Any entry before this may have been shown and forgotten.
    forgotten_before: Option<Position>,
}

impl Unacknowledged {
    pub(super) fn entries(&self) -> Spans {
        let mut entries = Spans::of_entries(Position::MIN, self.forgotten_before.unwrap_or(Position::MIN));
        for position in self.pending.keys() {
            entries.push_entries(*position, next(*position));
        }
        entries
    }
}

impl Pending {
    fn indexes(&self) -> impl Iterator<Item = u32> {
        let all = if self.open.is_none() { 0..self.messages } else { 0..0 };
        all.chain(self.open.iter().flat_map(|open| open.iter().copied()))
    }

    /// An acknowledgement could then be meant for either delivery, so only the messages in both count.
    fn show_again(&mut self, again: Self) {
        self.is_remembered &= again.is_remembered;
        if self.open == again.open {
            self.release = again.release;
            return;
        }
        self.has_other_copies = true;
        self.release = None;
        if let Some(shown) = again.open {
            self.open = match &self.open {
                Some(open) => {
                    Some(open.iter().copied().filter(|it| shown.binary_search(it).is_ok()).collect())
                }
                None => Some(shown),
            };
        }
    }

    /// Returns the messages to remember when the whole entry is acknowledged.
    fn complete(self, position: Position) -> Option<(Position, Option<Arc<[u32]>>)> {
        if let Some(release) = self.release {
            release.watcher.add_handled(position, release.offered.as_deref());
        }
        self.is_remembered.then_some((position, self.open))
    }
}

/// Follows one consumer on one connection. Tell it only of acknowledgements that weir applies, and that are in no transaction.
pub struct ConsumerAcks {
    memory: Arc<AckMemory>,
    subscription: Arc<Mutex<SubscriptionMemory>>,
    unacknowledged: Arc<Mutex<Unacknowledged>>,
}

impl ConsumerAcks {
    pub(super) fn new(
        memory: Arc<AckMemory>,
        subscription: Arc<Mutex<SubscriptionMemory>>,
        unacknowledged: Arc<Mutex<Unacknowledged>>,
    ) -> Self {
        Self { memory, subscription, unacknowledged }
    }

    /// Notes an entry that is sent to the consumer.
    pub fn show(&self, entry: ShownEntry<'_>) {
        let ShownEntry { position, messages, shown, offered, recovery } = entry;
        let mut unacknowledged = self.unacknowledged.lock();
        if Some(position) < unacknowledged.forgotten_before {
            return;
        }
        let watcher = recovery.and_then(|recovery| recovery.watcher_of(position));
        let pending = Pending {
            messages,
            open: shown,
            is_remembered: recovery.is_none_or(|recovery| position >= recovery.end),
            has_other_copies: false,
            release: watcher.map(|watcher| Box::new(Release { watcher: watcher.clone(), offered })),
        };
        match unacknowledged.pending.entry(position) {
            Entry::Occupied(earlier) => earlier.into_mut().show_again(pending),
            Entry::Vacant(place) => {
                place.insert(pending);
            }
        }
        if unacknowledged.pending.len() > MAX_UNACKNOWLEDGED
            && let Some((oldest, _)) = unacknowledged.pending.pop_first()
        {
            unacknowledged.forgotten_before = Some(next(oldest));
        }
    }

    /// Notes the individual acknowledgement of whole entries.
    pub fn acknowledge_entries(&self, positions: impl IntoIterator<Item = Position>) {
        let pending = &mut self.unacknowledged.lock().pending;
        let complete = |position| pending.remove(&position)?.complete(position);
        self.memory.add(&self.subscription, positions.into_iter().filter_map(complete));
    }

    /// Notes the cumulative acknowledgement of all entries before `end`.
    pub fn acknowledge_before(&self, end: Position) {
        let pending = &mut self.unacknowledged.lock().pending;
        let completed = pending.extract_if(..end, |_, _| true);
        self.memory.add(&self.subscription, completed.filter_map(|(position, it)| it.complete(position)));
    }

    /// Notes the acknowledgement of some messages of a batch, by their stored indexes. It visits each open message, so
    /// bound [`ShownEntry::messages`] if nothing has verified that.
    pub fn acknowledge_messages(&self, position: Position, is_acknowledged: impl Fn(u32) -> bool) {
        let mut unacknowledged = self.unacknowledged.lock();
        let Entry::Occupied(mut entry) = unacknowledged.pending.entry(position) else { return };
        let pending = entry.get_mut();
        let (acknowledged, open): (Vec<_>, Vec<_>) = pending.indexes().partition(|it| is_acknowledged(*it));
        if pending.is_remembered && !acknowledged.is_empty() {
            self.memory.add(&self.subscription, [(position, Some(acknowledged))]);
        }
        if open.is_empty() && !pending.has_other_copies {
            entry.remove().complete(position);
        } else {
            pending.open = Some(open.into());
        }
    }
}
