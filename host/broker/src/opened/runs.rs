//! Shared views of unbatched messages, built once for all subscriptions of a topic.
//!
//! A cache lookup costs as much as decoding one such message, so they are cached in runs of up to
//! [`MAX_RUN_ENTRIES`] consecutive entries. Only the view is retained. A subscription that finds all fields
//! that its filters read in the view decodes nothing.
//!
//! Memory: a separate cache of the same size as that for batches, and at most about 30 KiB per run.

use std::cell::LazyCell;
use std::convert::Infallible;
use std::sync::Arc;

use weir_filter::{Field, Messages, Rows, SharedView, TopicName};
use weir_store::StoredEntry;

use super::Opened;
use crate::decoder::OpenedEntry;
use crate::topic::Core;

/// Runs are aligned to entry ids that are multiples of this value, so reads that start at different positions
/// produce the same runs.
const RUN: u64 = 64;

/// Consecutive entries of one message each.
pub(crate) struct Run {
    view: SharedView,
    /// For each entry, whether it is a batch of one message.
    is_batch: Box<[bool]>,
    stored_bytes: usize,
}

/// The decoded entries of a run, while its view is being filled.
struct Open<'t>(Vec<Box<dyn OpenedEntry>>, &'t TopicName);

/// Returns whether `second` directly follows `first` and both can belong to the same run.
pub(crate) fn are_of_one_run(first: &StoredEntry, second: &StoredEntry) -> bool {
    let (at, next) = (first.position, second.position);
    (first.messages, second.messages) == (1, 1)
        && (at.ledger, at.entry + 1) == (next.ledger, next.entry)
        && !next.entry.is_multiple_of(RUN)
}

impl Core {
    /// Returns the run for `entries`, with `fields` in its view. Adjacent entries must satisfy
    /// [`are_in_same_run`]. Returns `None` if no other subscription would use it, or if the entries or fields
    /// cannot be shared.
    pub(crate) fn run<'e>(
        &self,
        entries: &(impl ExactSizeIterator<Item = &'e StoredEntry> + Clone),
        fields: &[Field],
    ) -> Option<Arc<Run>> {
        if !SharedView::may_hold(entries.len(), fields) || !self.shares() {
            return None;
        }
        let open = LazyCell::new(|| {
            let open = |entry: &StoredEntry| self.engine.decoder.open_ahead(&entry.bytes);
            let all = entries.clone().map(|entry| open(entry).filter(|opened| opened.len() == 1));
            Some(Open(all.collect::<Option<_>>()?, &self.name))
        });
        let key = (self.id, entries.clone().next()?.position, entries.len());
        let new = || {
            let is_batch = open.as_ref()?.0.iter().map(|opened| opened.is_batch()).collect();
            let stored_bytes = entries.clone().map(|entry| entry.bytes.len()).sum();
            Some(Arc::new(Run { view: SharedView::new(entries.len()), is_batch, stored_bytes }))
        };
        let Ok(run) = self.engine.left_open.runs.get_or_insert_with(&key, || Ok::<_, Infallible>(new()));
        run.filter(|run| {
            run.view.look_for(fields, || open.as_ref().expect("the entries were decoded before"))
        })
    }
}

impl Run {
    /// Returns a handle for each entry of the run.
    pub(crate) fn entries(self: &Arc<Self>) -> impl Iterator<Item = Opened> {
        self.is_batch.iter().enumerate().map(|(nth, is_batch)| Opened::InRun {
            is_batch: *is_batch,
            ends: (nth + 1 == self.is_batch.len()).then(|| Arc::clone(self)),
        })
    }

    /// Appends one row per entry. `messages` must have the fields for which the run was requested.
    pub(super) fn view<'a>(&'a self, topic: &'a TopicName, messages: &mut Messages<'a>) {
        self.view.append_held_to(topic.as_str(), messages);
    }

    /// Returns an approximate upper bound of the run's memory use.
    pub(super) fn most_bytes(&self) -> usize {
        self.view.most_bytes(self.stored_bytes)
    }
}

impl Rows for Open<'_> {
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
        self.0.iter().for_each(|opened| opened.view(self.1, messages));
    }
}
