//! Read-ahead: starts the next read while filters evaluate the previous one.
//!
//! When filters reject nearly everything, reading takes about as long as evaluating, and consumers wait for
//! both. The read-ahead also decodes the entries for which that needs little memory.
//!
//! Memory: one read per subscription, reserved from the consumer's connection budget. Nothing is read ahead
//! if that budget is exhausted.

use std::sync::Arc;

use tokio::task::JoinHandle;
use weir_pipeline::DecodedMessages;
use weir_types::position::next;
use weir_types::{Position, StoredEntry};

use crate::delivery_budget::{ConnectionBudget, Reservation, cost};
use crate::limits::{MAX_READ_BYTES, MAX_READ_ENTRIES};
use crate::subscription::Subscription;
use crate::subscription::dispatch_state::NextAction;

pub(super) struct PrefetchedEntries {
    pub(super) reservation: Reservation,
    pub(super) entries: Vec<StoredEntry>,
    /// The entries that have already been decoded, in order.
    pub(super) decoded: Vec<(Position, Box<dyn DecodedMessages>)>,
}

/// Returns the budget charge for `entries`, including the decoded forms of some of them.
pub(super) fn cost_of(entries: &[StoredEntry], decoded: &[(Position, Box<dyn DecodedMessages>)]) -> usize {
    let stored: usize = entries.iter().map(|entry| cost(entry.bytes.len())).sum();
    stored + decoded.iter().map(|(_, decoded)| decoded.decompressed_bytes()).sum::<usize>()
}

pub(super) struct ReadAhead {
    from: Position,
    connection_id: u64,
    read: JoinHandle<PrefetchedEntries>,
}

impl ReadAhead {
    /// Starts reading up to `max_entries` entries after `last`. Returns `None` if
    /// read-ahead would not help or the budget is exhausted.
    pub(super) fn begin(
        subscription: &Arc<Subscription>,
        last: Position,
        max_entries: usize,
        budget: &ConnectionBudget,
    ) -> Option<Self> {
        let is_rejecting = max_entries > MAX_READ_ENTRIES;
        let has_more = *subscription.topic.last.borrow() > Some(last);
        if !is_rejecting || !has_more || subscription.inbox().is_some() {
            return None;
        }
        let mut reservation = budget.try_reserve_read()?;
        let (subscription, from) = (Arc::clone(subscription), next(last));
        let read = tokio::task::spawn_blocking(move || {
            // After a failure, the dispatcher repeats the read and reports the error.
            let entries = subscription.read(from, max_entries, MAX_READ_BYTES).unwrap_or_default();
            let decoder = &*subscription.topic.context.decoder;
            let decode = |entry: &StoredEntry| Some((entry.position, decoder.decode_ahead(&entry.bytes)?));
            let decoded: Vec<_> = entries.iter().filter_map(decode).collect();
            reservation.resize(cost_of(&entries, &decoded));
            PrefetchedEntries { reservation, entries, decoded }
        });
        Some(Self { from, connection_id: budget.id(), read })
    }

    /// Returns whether this read matches `work` and is charged to the connection of an available consumer.
    pub(super) fn matches(&self, work: &NextAction, budgets: &[ConnectionBudget]) -> bool {
        matches!(work, NextAction::Read { from, .. } if *from == self.from)
            && budgets.iter().any(|budget| budget.id() == self.connection_id)
    }

    /// Waits for the read. Returns `None` if it produced no entries.
    pub(super) async fn finish(self) -> Option<PrefetchedEntries> {
        self.read.await.ok().filter(|prefetched| !prefetched.entries.is_empty())
    }
}
