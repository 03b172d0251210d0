//! Messages that were sent one by one, viewed once for all subscriptions of their topic.
//!
//! To find one in a cache takes as long as to open it, so they are shared by runs: up to [`RUN`] entries that follow each other.
//! Only their view is kept. Who finds in it all that his filters read opens none of them.
//!
//! Growth: as that of batches, in a cache of its own; some 30 KiB a run at most.

use std::cell::LazyCell;
use std::convert::Infallible;
use std::sync::Arc;

use weir_filter::{Field, Messages, Rows, SharedView, TopicName};
use weir_store::StoredEntry;

use super::Opened;
use crate::decoder::OpenedEntry;
use crate::topic::Core;

/// Runs end before each entry whose number is a multiple of this, so reads that began in different places have the same ones.
const RUN: u64 = 64;

/// Entries of one message each.
pub(crate) struct Run {
    view: SharedView,
    /// For each, whether it is a batch of that one.
    is_batch: Box<[bool]>,
    stored_bytes: usize,
}

/// They, while somebody looks into them.
struct Open<'t>(Vec<Box<dyn OpenedEntry>>, &'t TopicName);

/// Whether two entries may lie in one run, the second right behind the first.
pub(crate) fn are_of_one_run(first: &StoredEntry, second: &StoredEntry) -> bool {
    let (at, next) = (first.position, second.position);
    (first.messages, second.messages) == (1, 1)
        && (at.ledger, at.entry + 1) == (next.ledger, next.entry)
        && !next.entry.is_multiple_of(RUN)
}

impl Core {
    /// The run of these entries, each of which is [of one](are_of_one_run) with the next, with these fields in its view.
    /// `None` if there is nobody to share with, or such entries or fields are not shared.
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
        run.filter(|run| run.view.look_for(fields, || open.as_ref().expect("they were opened before")))
    }
}

impl Run {
    /// What stands for each of its entries.
    pub(crate) fn entries(self: &Arc<Self>) -> impl Iterator<Item = Opened> {
        self.is_batch.iter().enumerate().map(|(nth, is_batch)| Opened::InRun {
            is_batch: *is_batch,
            ends: (nth + 1 == self.is_batch.len()).then(|| Arc::clone(self)),
        })
    }

    /// Appends a row for each, to a view of the fields that it was asked for.
    pub(super) fn view<'a>(&'a self, topic: &'a TopicName, messages: &mut Messages<'a>) {
        self.view.append_held_to(topic.as_str(), messages);
    }

    /// About the most that it comes to take.
    pub(super) fn most_bytes(&self) -> usize {
        self.view.most_bytes(self.stored_bytes)
    }
}

impl Rows for Open<'_> {
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
        self.0.iter().for_each(|opened| opened.view(self.1, messages));
    }
}
