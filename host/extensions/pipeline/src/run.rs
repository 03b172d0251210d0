//! Runs: unbatched entries that share one task.
//!
//! A task of its own costs an entry several allocations, which is more than most filters do. A run is a copy of the
//! entries, and whatever leaves it is copied again, so its buffer lives no longer than its job.

use std::ops::Range;

use bytes::Bytes;

use crate::indexes::Indexes;
use crate::job::MAX_GROUP_MESSAGES;
use crate::task::{EntryTask, TaskAction};

/// Entries that each declare one message, and await their first evaluation.
pub struct Run<T> {
    /// Has the bytes of all entries, and the target and the forms that they share. Its other fields are ignored.
    pub common: EntryTask<()>,
    pub(crate) tags: Vec<T>,
    pub(crate) ranges: Vec<Range<usize>>,
}

impl<T> Run<T> {
    /// The most entries that are evaluated together. It is the limit for other groups too, and bounds how many failing
    /// messages the policy `discard` drops on the evidence of one verdict.
    pub const MAX_ENTRIES: usize = MAX_GROUP_MESSAGES;

    /// Copies entries that have `bytes` in total.
    pub fn new<'a>(entries: impl ExactSizeIterator<Item = (T, &'a [u8])>, bytes: usize) -> Self {
        let mut buffer = Vec::with_capacity(bytes);
        let append = |(tag, entry): (T, &[u8])| {
            buffer.extend_from_slice(entry);
            (tag, buffer.len() - entry.len()..buffer.len())
        };
        let (tags, ranges) = entries.map(append).unzip();
        Self {
            common: EntryTask::new((), buffer.into(), 1, TaskAction::Evaluate(Indexes::All)),
            tags,
            ranges,
        }
    }

    /// Returns the tags of the entries.
    pub fn tags(&self) -> &[T] {
        &self.tags
    }

    /// Returns the bytes of the entries.
    pub fn entries(&self) -> impl Iterator<Item = &[u8]> {
        self.ranges.iter().map(|range| &self.common.bytes[range.clone()])
    }

    /// Returns a task for each entry.
    pub fn split(&self) -> Vec<EntryTask<T>>
    where
        T: Clone,
    {
        self.tags.iter().enumerate().map(|(index, tag)| self.task(index, tag.clone())).collect()
    }

    pub(crate) fn task(&self, index: usize, tag: T) -> EntryTask<T> {
        let EntryTask { bytes, action, target, forms, pads_whole_batch, unbatches, .. } = &self.common;
        let bytes = Bytes::copy_from_slice(&bytes[self.ranges[index].clone()]);
        EntryTask {
            target: target.clone(),
            forms: *forms,
            pads_whole_batch: *pads_whole_batch,
            unbatches: *unbatches,
            ..EntryTask::new(tag, bytes, 1, action.clone())
        }
    }
}
