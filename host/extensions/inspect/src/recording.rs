//! Pipeline hooks that feed the decision log, the failure log and shadow mode.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use weir_filter::{Outcome, Pinned, ShadowBatch};
use weir_pipeline::{
    DecodeError, EntryDecoder, EntryHandle, EntryTask, FollowingChunks, Hooks, Indexes, Selection,
};
use weir_types::position::detached;
use weir_types::{Position, TopicName};

use crate::decisions::{BatchRecord, OutcomeKind};
use crate::failure_log::{StoredTag, log_failures};
use crate::replay::{ShadowEntry, ShadowSubmission};

/// A topic that stores its entries locally, and caches them in decoded form.
pub trait DecodeCache {
    /// Returns the entry at a position, after decoding `bytes` if needed.
    fn decoded(&self, position: Position, bytes: &Bytes, messages: u32) -> Result<EntryHandle, DecodeError>;
}

/// Collects the decisions and shadow batches of a job, and logs its failures.
pub struct RecordingHooks<'a, T> {
    topic: &'a TopicName,
    /// The local topic that stores the entries, and caches them in decoded form.
    stored_in: Option<&'a dyn DecodeCache>,
    /// The decisions so far.
    pub records: Vec<BatchRecord>,
    /// The batches for shadow-mode candidates so far.
    pub shadow_batches: Vec<ShadowSubmission>,
    /// A recovery is not asked about the entries before this one, and so does not take them for a sign of a moved cursor.
    pub recovery_from: Position,
    tag: PhantomData<T>,
}

impl<'a, T> RecordingHooks<'a, T> {
    /// Creates hooks that have recorded nothing.
    pub fn new(topic: &'a TopicName, stored_in: Option<&'a dyn DecodeCache>) -> Self {
        Self {
            topic,
            stored_in,
            records: Vec::new(),
            shadow_batches: Vec::new(),
            recovery_from: Position::MIN,
            tag: PhantomData,
        }
    }
}

impl<T: StoredTag> Hooks for RecordingHooks<'_, T> {
    type Tag = T;

    fn position(&self, tag: &T) -> Option<Position> {
        Some(tag.position()).filter(|position| *position >= self.recovery_from)
    }

    fn decode(&self, decoder: &dyn EntryDecoder, task: &EntryTask<T>) -> Result<EntryHandle, DecodeError> {
        match self.stored_in {
            Some(topic) => topic.decoded(task.tag.position(), &task.bytes, task.messages),
            None => decoder.decode(&task.bytes).map(EntryHandle::Owned),
        }
    }

    fn detach(&self, bytes: &Bytes) -> Bytes {
        if self.stored_in.is_some() { detached(bytes) } else { bytes.clone() }
    }

    fn on_evaluated<'a>(
        &mut self,
        chain: &Pinned,
        entries: impl Iterator<Item = (&'a T, &'a Indexes, &'a [Outcome], &'a [u8])>,
    ) where
        T: 'a,
    {
        let mut record = BatchRecord::new(chain.versions());
        for (tag, indexes, outcomes, decided_by) in entries {
            record.push_entry(tag.position(), indexes, u32::try_from(outcomes.len()).unwrap_or(u32::MAX));
            outcomes.iter().zip(decided_by).for_each(|(outcome, filter)| record.outcome(outcome, *filter));
            log_failures(self.topic, chain, tag, indexes, outcomes);
        }
        if !record.is_empty() {
            self.records.push(record);
        }
    }

    fn on_unreadable(&mut self, chain: &Pinned, task: &EntryTask<T>, reason: &Arc<str>, is_delivered: bool) {
        let outcome = if is_delivered { OutcomeKind::Delivered } else { OutcomeKind::Withheld };
        let (position, wanted) = (task.tag.position(), task.action.indexes());
        let (messages, reason) = (wanted.count(task.messages), Arc::clone(reason));
        let record = BatchRecord::unreadable(chain.versions(), position, wanted, messages, outcome, reason);
        self.records.push(record);
    }

    fn on_shadow_batches(&mut self, candidates: Vec<ShadowBatch>, entries: &[Selection<T>]) {
        let entries = entries.iter().map(shadow_entry).collect();
        self.shadow_batches.push(ShadowSubmission { candidates, entries });
    }
}

/// Returns an entry as it was evaluated, detached from the store's buffers.
fn shadow_entry<T: StoredTag>(selection: &Selection<T>) -> ShadowEntry {
    let task = selection.task();
    let chunks = match &task.chunks {
        FollowingChunks::Complete(others) => FollowingChunks::Complete(others.iter().map(detached).collect()),
        other => other.clone(),
    };
    ShadowEntry {
        position: task.tag.position(),
        target: task.target.clone(),
        chunks,
        bytes: selection.reduced_bytes().cloned().unwrap_or_else(|| detached(&task.bytes)),
        indexes: selection.indexes().clone(),
        messages: selection.count(),
        is_batch: selection.decoded().is_batch(),
    }
}
