//! Evaluation of stored entries: connects the pipeline to the decoded cache, the decision log, the failure
//! log and shadow mode. It runs on a filter worker thread, and has no access to cursors or consumers.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use weir_filter::{Outcome, Pinned, ShadowBatch, Worker};
use weir_pipeline::{
    BatchResult, DecodeError, DeliveryTarget, EntryDecoder, EntryHandle, EvaluationPurpose, FollowingChunks,
    Hooks, Indexes, Job, Selection, SubscriptionContext,
};
use weir_store::StoredEntry;
use weir_types::TopicName;

use super::failure_log::log_failures;
use super::task::{EntryTask, Probed, StoredTag, TaskResult, TaskTag, new_task};
use crate::decisions::{BatchRecord, OutcomeKind};
use crate::decoded_cache::detached;
use crate::replay_source::{ShadowEntry, ShadowSubmission};
use crate::topic_core::TopicCore;

#[derive(Clone)]
pub(crate) struct Evaluator {
    pub topic: Arc<TopicCore>,
    pub context: SubscriptionContext,
    pub purpose: EvaluationPurpose,
}

/// The pipeline's result for a batch, with what was recorded during its evaluation.
pub(crate) struct EvaluatedBatch {
    pub result: BatchResult<TaskTag>,
    pub records: Vec<BatchRecord>,
    pub shadow_batches: Vec<ShadowSubmission>,
    /// Time spent on a filter worker with a chain.
    pub elapsed: Duration,
    pub probe: Probed,
}

impl EvaluatedBatch {
    /// Creates a batch from entries that needed no evaluation.
    pub(crate) fn of(evaluated: Vec<TaskResult>) -> Self {
        Self {
            result: BatchResult::of(evaluated),
            records: Vec::new(),
            shadow_batches: Vec::new(),
            elapsed: Duration::ZERO,
            probe: Probed::default(),
        }
    }
}

impl Evaluator {
    /// See [`Job::run`].
    pub(crate) fn run(
        &self,
        worker: &mut Worker,
        chain: Option<&Pinned>,
        mut tasks: Vec<EntryTask>,
    ) -> EvaluatedBatch {
        let (started, mut hooks) = (Instant::now(), self.hooks());
        for task in &mut tasks {
            if let Some(form) = &mut task.tag.same_numbering {
                form.encode(&*self.topic.context.decoder, &task.bytes, task.target.consumer.is_some());
            }
        }
        let result = self.job(worker, &mut hooks).run(chain, tasks);
        hooks.into_batch(result, chain.map_or(Duration::ZERO, |_| started.elapsed()))
    }

    /// See [`Job::resume`].
    pub(crate) fn resume(
        &self,
        worker: &mut Worker,
        chain: &Pinned,
        batch: EvaluatedBatch,
    ) -> EvaluatedBatch {
        let EvaluatedBatch { result, records, shadow_batches, elapsed, probe } = batch;
        let (started, mut hooks) =
            (Instant::now(), RecordingHooks { records, shadow_batches, ..self.hooks() });
        let result = self.job(worker, &mut hooks).resume(chain, result);
        EvaluatedBatch { probe, ..hooks.into_batch(result, elapsed + started.elapsed()) }
    }

    /// Tries `entries` as [probes](Job::probe) until one gets a verdict or the time slice ends. Returns that entry,
    /// and the last one that got none.
    pub(crate) fn probe(
        &self,
        worker: &mut Worker,
        chain: &Pinned,
        entries: Vec<StoredEntry>,
        target: &DeliveryTarget,
    ) -> Probed {
        let (started, mut probed) = (Instant::now(), Probed::default());
        for entry in entries {
            let position = Some(entry.position);
            let task = EntryTask { target: target.clone(), ..new_task(entry, Indexes::All) };
            if self.job(worker, &mut self.hooks()).probe(chain, &task) {
                return Probed { verdict_at: position, ..probed };
            }
            probed.failed_up_to = position;
            if started.elapsed() > worker.time_slice() {
                break;
            }
        }
        probed
    }

    fn hooks(&self) -> RecordingHooks<'_, TaskTag> {
        RecordingHooks::new(&self.topic.name, Some(&self.topic))
    }

    fn job<'a, H: Hooks>(&'a self, worker: &'a mut Worker, hooks: &'a mut H) -> Job<'a, H> {
        Job::new(worker, &*self.topic.context.decoder, &self.context, self.purpose, hooks)
    }
}

/// Collects the decisions and shadow batches of a job, and logs its failures.
pub(crate) struct RecordingHooks<'a, T> {
    topic: &'a TopicName,
    /// The local topic that stores the entries, and caches them in decoded form.
    stored_in: Option<&'a TopicCore>,
    pub records: Vec<BatchRecord>,
    pub shadow_batches: Vec<ShadowSubmission>,
    tag: PhantomData<T>,
}

impl<'a, T> RecordingHooks<'a, T> {
    pub(crate) fn new(topic: &'a TopicName, stored_in: Option<&'a TopicCore>) -> Self {
        Self { topic, stored_in, records: Vec::new(), shadow_batches: Vec::new(), tag: PhantomData }
    }

    fn into_batch(self, result: BatchResult<TaskTag>, elapsed: Duration) -> EvaluatedBatch {
        EvaluatedBatch {
            result,
            records: self.records,
            shadow_batches: self.shadow_batches,
            elapsed,
            probe: Probed::default(),
        }
    }
}

impl<T: StoredTag> Hooks for RecordingHooks<'_, T> {
    type Tag = T;

    fn decode(
        &self,
        decoder: &dyn EntryDecoder,
        task: &weir_pipeline::EntryTask<T>,
    ) -> Result<EntryHandle, DecodeError> {
        match self.stored_in {
            Some(topic) => topic.decode(task.tag.position(), &task.bytes, task.messages),
            None => decoder.decode(&task.bytes).map(EntryHandle::Owned),
        }
    }

    fn detach(&self, bytes: &Bytes) -> Bytes {
        if self.stored_in.is_some() { detached(bytes) } else { bytes.clone() }
    }

    fn on_evaluated<'a>(
        &mut self,
        chain: &Pinned,
        entries: impl Iterator<Item = (&'a Selection<T>, &'a [Outcome], &'a [u8])>,
    ) where
        T: 'a,
    {
        let mut record = BatchRecord::new(chain.versions());
        for (selection, outcomes, decided_by) in entries {
            let (tag, indexes) = (&selection.task().tag, selection.indexes());
            record.push_entry(tag.position(), indexes, selection.count());
            outcomes.iter().zip(decided_by).for_each(|(outcome, filter)| record.outcome(outcome, *filter));
            log_failures(self.topic, chain, tag, indexes, outcomes);
        }
        if !record.is_empty() {
            self.records.push(record);
        }
    }

    fn on_unreadable(
        &mut self,
        chain: &Pinned,
        task: &weir_pipeline::EntryTask<T>,
        reason: &Arc<str>,
        is_delivered: bool,
    ) {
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
