//! Evaluation of stored entries: connects the pipeline to the decoded cache, the decision log, the failure
//! log and shadow mode. It runs on a filter worker thread, and has no access to cursors or consumers.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use weir_filter::{Pinned, Worker};
use weir_inspect::{BatchRecord, DecodeCache, RecordingHooks, ShadowSubmission};
use weir_pipeline::{
    BatchResult, DecodeError, DeliveryTarget, EntryHandle, EvaluationPurpose, Hooks, Indexes, Job,
    SubscriptionContext,
};
use weir_types::{Position, StoredEntry};

use super::task::{EntryTask, Probed, TaskResult, TaskTag, new_task};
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
    pub probe: Probed,
}

impl EvaluatedBatch {
    fn recorded(hooks: RecordingHooks<'_, TaskTag>, result: BatchResult<TaskTag>) -> Self {
        let RecordingHooks { records, shadow_batches, .. } = hooks;
        Self { result, records, shadow_batches, probe: Probed::default() }
    }

    /// Creates a batch from entries that needed no evaluation.
    pub(crate) fn of(evaluated: Vec<TaskResult>) -> Self {
        Self {
            result: BatchResult::of(evaluated),
            records: Vec::new(),
            shadow_batches: Vec::new(),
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
        tasks: Vec<EntryTask>,
    ) -> EvaluatedBatch {
        let mut hooks = self.hooks();
        // Here a seek ends the recovery first, so an earlier entry has been released from quarantine, or is part of a dry run.
        if let Some(recovery) = chain.and_then(Pinned::recovery) {
            hooks.recovery_from = recovery.start;
        }
        let result = self.job(worker, &mut hooks).run(chain, tasks);
        EvaluatedBatch::recorded(hooks, result)
    }

    /// See [`Job::resume`].
    pub(crate) fn resume(
        &self,
        worker: &mut Worker,
        chain: &Pinned,
        batch: EvaluatedBatch,
    ) -> EvaluatedBatch {
        let EvaluatedBatch { result, records, shadow_batches, probe } = batch;
        let mut hooks = self.hooks();
        (hooks.records, hooks.shadow_batches) = (records, shadow_batches);
        let result = self.job(worker, &mut hooks).resume(chain, result);
        EvaluatedBatch { probe, ..EvaluatedBatch::recorded(hooks, result) }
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
        RecordingHooks::new(&self.topic.name, Some(&*self.topic))
    }

    fn job<'a, H: Hooks>(&'a self, worker: &'a mut Worker, hooks: &'a mut H) -> Job<'a, H> {
        Job::new(worker, &*self.topic.context.decoder, &self.context, self.purpose, hooks)
    }
}

impl DecodeCache for TopicCore {
    fn decoded(&self, position: Position, bytes: &Bytes, messages: u32) -> Result<EntryHandle, DecodeError> {
        self.decode(position, bytes, messages)
    }
}
