//! The next read, begun while filters judge what the last one took: where they reject nearly all, reading takes about as long
//! as judging, and consumers wait for both. Entries are opened there, too, or the view is made that subscriptions share of them.
//!
//! Growth: what one read may cost, for each subscription that is at it, out of what its consumer's connection may hold; where
//! there is no room, nothing is read ahead.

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

/// What was read ahead, and what that costs.
pub(super) struct Found {
    pub(super) held: Held,
    pub(super) entries: Vec<StoredEntry>,
    /// Those of them that are opened, in order.
    pub(super) opened: Vec<(Position, Box<dyn OpenedEntry>)>,
}

/// What holding entries counts for, of which some are opened.
pub(super) fn cost_of(entries: &[StoredEntry], opened: &[(Position, Box<dyn OpenedEntry>)]) -> usize {
    let stored: usize = entries.iter().map(|entry| cost(entry.bytes.len())).sum();
    stored + opened.iter().map(|(_, opened)| opened.unpacked_bytes()).sum::<usize>()
}

/// A read that is under way.
pub(super) struct Ahead {
    from: Position,
    /// Who is to take what it comes to, by its share's number.
    share: u64,
    read: JoinHandle<Found>,
}

impl Ahead {
    /// Begins to read as many entries as were read just now, up to `last`, for filters of these `fields`; `None` if it is not worth it.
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
            // What has failed is read again, and says why.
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

    /// Whether it reads what is wanted now, for somebody who can take it.
    pub(super) fn suits(&self, work: &Work, shares: &[Share]) -> bool {
        matches!(work, Work::Read { from, .. } if *from == self.from)
            && shares.iter().any(|share| share.id() == self.share)
    }

    /// What it came to; `None` if that is nothing.
    pub(super) async fn end(self) -> Option<Found> {
        self.read.await.ok().filter(|found| !found.entries.is_empty())
    }
}
