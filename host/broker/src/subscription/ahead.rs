//! Read-ahead: starts the next read while filters evaluate the previous one.
//!
//! When filters reject nearly everything, reading takes about as long as evaluating, and consumers wait for
//! both. The read-ahead also decodes the entries, or builds the view that subscriptions share.
//!
//! Memory: one read per subscription, reserved from the consumer's connection budget. Nothing is read ahead
//! if that budget is exhausted.

use std::sync::Arc;

use tokio::task::JoinHandle;
use weir_filter::Field;
use weir_store::{Position, StoredEntry};

use super::dispatch::{MAX_READ_BYTES, MAX_READ_ENTRIES};
use super::window::Work;
use super::{Subscription, next};
use crate::budget::{Held, Share, cost};
use crate::decoder::OpenedEntry;
use crate::opened::are_of_one_run;

/// The result of a read-ahead, with its memory reservation.
pub(super) struct Found {
    pub(super) held: Held,
    pub(super) entries: Vec<StoredEntry>,
    /// The entries that have already been decoded, in order.
    pub(super) opened: Vec<(Position, Box<dyn OpenedEntry>)>,
}

/// Returns the budget charge for `entries`, including the decoded forms of some of them.
pub(super) fn cost_of(entries: &[StoredEntry], opened: &[(Position, Box<dyn OpenedEntry>)]) -> usize {
    let stored: usize = entries.iter().map(|entry| cost(entry.bytes.len())).sum();
    stored + opened.iter().map(|(_, opened)| opened.unpacked_bytes()).sum::<usize>()
}

/// A read-ahead in progress.
pub(super) struct Ahead {
    from: Position,
    /// Id of the connection budget that the read is charged to.
    share: u64,
    read: JoinHandle<Found>,
}

impl Ahead {
    /// Starts reading up to `max_entries` entries after `last`, for filters that read `fields`. Returns
    /// `None` if read-ahead would not help or the budget is exhausted.
    pub(super) fn begin(
        subscription: &Arc<Subscription>,
        last: Position,
        max_entries: usize,
        fields: Arc<[Field]>,
        share: &Share,
    ) -> Option<Self> {
        let is_rejecting = max_entries > MAX_READ_ENTRIES;
        let is_more = *subscription.topic.last.borrow() > Some(last);
        if !is_rejecting || !is_more || subscription.inbox().is_some() {
            return None;
        }
        let mut held = share.try_read()?;
        let (subscription, from) = (Arc::clone(subscription), next(last));
        let read = tokio::task::spawn_blocking(move || {
            // After a failure, the dispatcher repeats the read and reports the error.
            let entries = subscription.read(from, max_entries, MAX_READ_BYTES).unwrap_or_default();
            let decoder = &*subscription.topic.engine.decoder;
            let open = |entry: &StoredEntry| Some((entry.position, decoder.open_ahead(&entry.bytes)?));
            let is_unshared = |run: &&[StoredEntry]| subscription.topic.run(&run.iter(), &fields).is_none();
            let unshared = entries.chunk_by(are_of_one_run).filter(is_unshared).flatten();
            let opened: Vec<_> = unshared.filter_map(open).collect();
            held.fit(cost_of(&entries, &opened));
            Found { held, entries, opened }
        });
        Some(Self { from, share: share.id(), read })
    }

    /// Returns whether this read matches `work` and is charged to the connection of an available consumer.
    pub(super) fn suits(&self, work: &Work, shares: &[Share]) -> bool {
        matches!(work, Work::Read { from, .. } if *from == self.from)
            && shares.iter().any(|share| share.id() == self.share)
    }

    /// Waits for the read. Returns `None` if it produced no entries.
    pub(super) async fn end(self) -> Option<Found> {
        self.read.await.ok().filter(|found| !found.entries.is_empty())
    }
}
