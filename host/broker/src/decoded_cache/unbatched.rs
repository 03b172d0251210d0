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

use super::EntryHandle;
use crate::decoder::DecodedMessages;
use crate::topic::TopicCore;

/// Runs are aligned to entry ids that are multiples of this value, so reads that start at different positions
/// produce the same runs.
const MAX_RUN_ENTRIES: u64 = 64;

/// Consecutive entries of one message each.
pub(crate) struct UnbatchedRun {
    view: SharedView,
    /// For each entry, whether it is a batch of one message.
    is_batch: Box<[bool]>,
    stored_bytes: usize,
}

/// The decoded entries of a run, while its view is being filled.
struct DecodedRun<'t>(Vec<Box<dyn DecodedMessages>>, &'t TopicName);

/// Returns whether `second` directly follows `first` and both can belong to the same run.
pub(crate) fn are_in_same_run(first: &StoredEntry, second: &StoredEntry) -> bool {
    let (at, next) = (first.position, second.position);
    (first.messages, second.messages) == (1, 1)
        && (at.ledger, at.entry + 1) == (next.ledger, next.entry)
        && !next.entry.is_multiple_of(MAX_RUN_ENTRIES)
}

impl TopicCore {
    /// Returns the run for `entries`, with `fields` in its view. Adjacent entries must satisfy
    /// [`are_in_same_run`]. Returns `None` if no other subscription would use it, or if the entries or fields
    /// cannot be shared.
    pub(crate) fn run<'e>(
        &self,
        entries: &(impl ExactSizeIterator<Item = &'e StoredEntry> + Clone),
        fields: &[Field],
    ) -> Option<Arc<UnbatchedRun>> {
        if !SharedView::is_cacheable(entries.len(), fields) || !self.uses_decoded_cache() {
            return None;
        }
        let decode = LazyCell::new(|| {
            let decode = |entry: &StoredEntry| self.context.decoder.decode_ahead(&entry.bytes);
            let all = entries.clone().map(|entry| decode(entry).filter(|decoded| decoded.len() == 1));
            Some(DecodedRun(all.collect::<Option<_>>()?, &self.name))
        });
        let key = (self.id, entries.clone().next()?.position, entries.len());
        let new = || {
            let is_batch = decode.as_ref()?.0.iter().map(|decoded| decoded.is_batch()).collect();
            let stored_bytes = entries.clone().map(|entry| entry.bytes.len()).sum();
            Some(Arc::new(UnbatchedRun { view: SharedView::new(entries.len()), is_batch, stored_bytes }))
        };
        let Ok(run) = self.context.decoded_cache.runs.get_or_insert_with(&key, || Ok::<_, Infallible>(new()));
        run.filter(|run| {
            run.view.ensure_cached(fields, || decode.as_ref().expect("the entries were decoded before"))
        })
    }
}

impl UnbatchedRun {
    /// Returns a handle for each entry of the run.
    pub(crate) fn entries(self: &Arc<Self>) -> impl Iterator<Item = EntryHandle> {
        self.is_batch.iter().enumerate().map(|(i, is_batch)| EntryHandle::InRun {
            is_batch: *is_batch,
            completed_run: (i + 1 == self.is_batch.len()).then(|| Arc::clone(self)),
        })
    }

    /// Appends one row per entry. `messages` must have the fields for which the run was requested.
    pub(super) fn view<'a>(&'a self, topic: &'a TopicName, messages: &mut Messages<'a>) {
        self.view.append_cached_to(topic.as_str(), messages);
    }

    /// Returns an approximate upper bound of the run's memory use.
    pub(super) fn max_bytes(&self) -> usize {
        self.view.max_bytes(self.stored_bytes)
    }
}

impl Rows for DecodedRun<'_> {
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
        self.0.iter().for_each(|decoded| decoded.view(self.1, messages));
    }
}
