//! Acknowledgements of one consumer. A client can acknowledge a whole batch of which it has seen a part, or all entries up
//! to a position. Only the messages that its connection has shown to it are remembered.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_types::Position;
use weir_types::position::next;

use super::entry_map::EntryMap;
use super::memory::{AckMemory, SubscriptionMemory};
use super::running::{PartitionRecovery, SeenHere};
use crate::spans::Spans;

/// Maximum number of unacknowledged entries that are followed for one consumer. It is Pulsar's default limit of
/// unacknowledged messages.
const MAX_UNACKNOWLEDGED: usize = 50_000;

/// Maximum number of [`Unacknowledged::repeated`] entries. They matter only while a redelivery is on its way.
const MAX_REPEATED: usize = 1024;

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
    /// Whether a view has evaluated it. The view may be the mistake, so its acknowledgement does not count.
    pub is_view: bool,
    /// The recovery of the chain that has evaluated it.
    pub recovery: Option<&'a PartitionRecovery>,
}

/// An entry that has been shown, and is not acknowledged as a whole.
struct Pending {
    messages: u32,
    /// The messages that every delivery has shown, and that are not acknowledged. `None` stands for all.
    open: Option<Arc<[u32]>>,
    /// False for a view, and for what a recovery returns, because a client may acknowledge that unseen, as a duplicate.
    is_remembered: bool,
    /// Whether it has been shown more than once.
    is_repeated: bool,
    /// Whether deliveries have shown different messages, so that the consumer may hold more than `open`.
    has_other_copies: bool,
    /// The value of [`Unacknowledged::redeliveries`] when it was last shown.
    redeliveries: u32,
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
    pending: EntryMap<Pending>,
    /// Any entry before this may have been shown and forgotten.
    forgotten_before: Option<Position>,
    /// The end of the cumulative acknowledgements.
    acknowledged_before: Option<Position>,
    /// The acknowledged entries that were shown more than once, so that another acknowledgement may follow.
    repeated: BTreeSet<Position>,
    /// The number of redelivery requests.
    redeliveries: u32,
}

impl Unacknowledged {
    pub(super) fn entries(&self) -> Spans {
        let forgotten = Spans::of_entries(Position::MIN, self.forgotten_before.unwrap_or(Position::MIN));
        forgotten.union(&Spans::of_messages(self.pending.positions().map(|position| (position, None))))
    }

    /// Returns whether a delivery has crossed the acknowledgement of an earlier one. The client may then drop it as a
    /// duplicate, or acknowledge another earlier copy, although it has further messages.
    fn is_late(&self, position: Position) -> bool {
        Some(position) < self.acknowledged_before || self.repeated.contains(&position)
    }

    /// Removes an entry that is acknowledged as a whole, and returns the messages to remember.
    fn complete(&mut self, position: Position) -> Option<(Position, Option<Arc<[u32]>>)> {
        let pending = self.pending.remove(position)?;
        if pending.is_repeated && self.repeated.insert(position) && self.repeated.len() > MAX_REPEATED {
            self.repeated.pop_first();
        }
        if let Some(release) = pending.release {
            release.watcher.add_handled(position, release.offered.as_deref());
        }
        pending.is_remembered.then_some((position, pending.open))
    }
}

impl Pending {
    /// An acknowledgement could then be meant for either delivery, so only the messages in both count.
    fn show_again(&mut self, again: Self) {
        self.is_remembered &= again.is_remembered;
        self.is_repeated = true;
        self.redeliveries = again.redeliveries;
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
        let ShownEntry { position, messages, shown, offered, is_view, recovery } = entry;
        let mut unacknowledged = self.unacknowledged.lock();
        if Some(position) < unacknowledged.forgotten_before {
            return;
        }
        let is_late = unacknowledged.is_late(position);
        let watcher = recovery.filter(|_| !is_late).and_then(|recovery| recovery.watcher_of(position));
        let pending = Pending {
            messages,
            open: shown,
            is_remembered: !is_late && !is_view && recovery.is_none_or(|recovery| position >= recovery.end),
            is_repeated: false,
            has_other_copies: false,
            redeliveries: unacknowledged.redeliveries,
            release: watcher.map(|watcher| Box::new(Release { watcher: watcher.clone(), offered })),
        };
        match unacknowledged.pending.get_mut(position) {
            Some(earlier) => earlier.show_again(pending),
            None => unacknowledged.pending.insert(position, pending),
        }
        if unacknowledged.pending.len() > MAX_UNACKNOWLEDGED
            && let Some(oldest) = unacknowledged.pending.first()
        {
            unacknowledged.pending.remove(oldest);
            unacknowledged.forgotten_before = Some(next(oldest));
        }
    }

    /// Notes the individual acknowledgement of whole entries.
    pub fn acknowledge_entries(&self, positions: impl IntoIterator<Item = Position>) {
        let mut unacknowledged = self.unacknowledged.lock();
        let completed = positions.into_iter().filter_map(|position| unacknowledged.complete(position));
        self.memory.add(&self.subscription, completed);
    }

    /// Notes a redelivery request. The client discards what waits in its queue, and the filters may then reject that. So a
    /// cumulative acknowledgement counts only for the entries that are shown from now on.
    pub fn note_redelivery(&self) {
        let mut unacknowledged = self.unacknowledged.lock();
        unacknowledged.redeliveries = unacknowledged.redeliveries.wrapping_add(1);
    }

    /// Notes the cumulative acknowledgement of all entries before `end`.
    pub fn acknowledge_before(&self, end: Position) {
        let mut unacknowledged = self.unacknowledged.lock();
        unacknowledged.acknowledged_before = unacknowledged.acknowledged_before.max(Some(end));
        let complete_first = || {
            let first = unacknowledged.pending.first().filter(|first| *first < end)?;
            let redeliveries = unacknowledged.redeliveries;
            if unacknowledged.pending.get_mut(first)?.redeliveries != redeliveries {
                unacknowledged.pending.remove(first);
                return Some(None);
            }
            Some(unacknowledged.complete(first))
        };
        self.memory.add(&self.subscription, std::iter::from_fn(complete_first).flatten());
    }

    /// Notes the acknowledgement of some messages of a batch, by their stored indexes. It visits each open message, so
    /// bound [`ShownEntry::messages`] if nothing has verified that.
    pub fn acknowledge_messages(&self, position: Position, is_acknowledged: impl Fn(u32) -> bool) {
        let mut unacknowledged = self.unacknowledged.lock();
        let Some(pending) = unacknowledged.pending.get_mut(position) else { return };
        let mut open = match &pending.open {
            Some(open) => open.to_vec(),
            None => Vec::from_iter(0..pending.messages),
        };
        let mut acknowledged = Vec::with_capacity(open.len());
        acknowledged.extend(open.extract_if(.., |index| is_acknowledged(*index)));
        if pending.is_remembered && !acknowledged.is_empty() {
            self.memory.add(&self.subscription, [(position, Some(acknowledged))]);
        }
        if open.is_empty() && !pending.has_other_copies {
            unacknowledged.complete(position);
        } else {
            pending.open = Some(open.into());
        }
    }
}
