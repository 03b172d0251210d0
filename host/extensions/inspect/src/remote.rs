//! Evaluation of entries that another broker stores, for the Pulsar gateway. It feeds the same decision log,
//! traces, failure log and shadow mode as the embedded broker's subscriptions.

use std::sync::Arc;

use weir_filter::{Pinned, Worker};
use weir_pipeline::{
    BatchResult, EntryDecoder, EntryTask, EvaluationPurpose, Indexes, Job, Run, SubscriptionContext,
    TaskAction,
};
use weir_types::{MessagePosition, Position};

use crate::decisions::{Decision, DecisionLog, DecisionLogs};
use crate::diagnosis::{MAX_DECISIONS, Reevaluation};
use crate::dry_run::DryRuns;
use crate::error::ToolError;
use crate::failure_log::StoredTag;
use crate::recording::RecordingHooks;
use crate::replay::{EntrySource, Replay, following_chunks};

/// Identifies an entry of another broker.
#[derive(Clone, Debug)]
pub struct RemoteTag {
    /// The caller's key for the entry.
    pub id: u64,
    /// The entry's position in that broker's topic.
    pub position: Position,
    /// Messages on which a filter has failed before, ascending. They have already been logged.
    pub failed_before: Vec<u32>,
}

impl StoredTag for RemoteTag {
    fn position(&self) -> Position {
        self.position
    }

    fn failed_before(&self) -> &[u32] {
        &self.failed_before
    }
}

/// Evaluates the entries of one subscription of another broker. The evaluating methods run on a filter worker.
pub struct RemoteEvaluator {
    pub(crate) decoder: Arc<dyn EntryDecoder>,
    pub(crate) decisions: Arc<DecisionLogs>,
    pub(crate) log: Arc<DecisionLog>,
    pub(crate) dry_runs: DryRuns,
}

impl RemoteEvaluator {
    /// See [`Job::run`].
    pub fn run(
        &self,
        worker: &mut Worker,
        context: &SubscriptionContext,
        purpose: EvaluationPurpose,
        chain: Option<&Pinned>,
        tasks: Vec<EntryTask<RemoteTag>>,
    ) -> BatchResult<RemoteTag> {
        self.with_job(worker, context, purpose, |job| job.run(chain, tasks))
    }

    /// See [`Job::run_together`].
    pub fn run_together(
        &self,
        worker: &mut Worker,
        context: &SubscriptionContext,
        purpose: EvaluationPurpose,
        chain: &Pinned,
        run: &Run<RemoteTag>,
    ) -> Option<BatchResult<RemoteTag>> {
        self.with_job(worker, context, purpose, |job| job.run_together(chain, run))
    }

    /// See [`Job::resume`].
    pub fn resume(
        &self,
        worker: &mut Worker,
        context: &SubscriptionContext,
        purpose: EvaluationPurpose,
        chain: &Pinned,
        batch: BatchResult<RemoteTag>,
    ) -> BatchResult<RemoteTag> {
        self.with_job(worker, context, purpose, |job| job.resume(chain, batch))
    }

    /// See [`Job::probe`].
    pub fn probe(
        &self,
        worker: &mut Worker,
        context: &SubscriptionContext,
        chain: &Pinned,
        task: &EntryTask<RemoteTag>,
    ) -> bool {
        self.with_job(worker, context, EvaluationPurpose::Delivery, |job| job.probe(chain, task))
    }

    /// Returns the recent decisions about a message, newest first, and the time of the oldest in the log.
    pub fn decisions(&self, location: MessagePosition) -> (Vec<Decision>, Option<u64>) {
        (self.log.find(location, MAX_DECISIONS), self.log.oldest_time())
    }

    /// Starts a read-only replay from the first entry of `source` to `last`.
    pub fn replay(
        &self,
        context: SubscriptionContext,
        source: impl EntrySource + 'static,
        last: Option<Position>,
    ) -> Replay {
        Replay::new(Box::new(source), Arc::clone(&self.decoder), context, last)
    }

    /// Evaluates one message of `source` as a dry run, on a thread of its own.
    ///
    /// # Errors
    /// Fails if the source cannot be read, or the filters time out.
    pub async fn reevaluate(
        &self,
        context: SubscriptionContext,
        chain: Pinned,
        mut source: impl EntrySource + 'static,
        location: MessagePosition,
    ) -> Result<Reevaluation, ToolError> {
        let (decoder, MessagePosition { position, index }) = (Arc::clone(&self.decoder), location);
        let work = move |worker: &mut Worker| {
            let entry = source.read(position, 1, 1)?.pop().filter(|entry| entry.position == position);
            let Some(entry) = entry else { return Ok(Reevaluation::Deleted) };
            let chunk = decoder.delivery_metadata(&entry.bytes).chunk;
            let chunks = following_chunks(&mut source, &*decoder, &entry, chunk)?;
            // A message that has failed before is not logged.
            let tag = RemoteTag { id: 0, position, failed_before: vec![index] };
            let action = TaskAction::Evaluate(Indexes::Only([index].into()));
            let task = EntryTask { chunks, ..EntryTask::new(tag, entry.bytes, entry.messages, action) };
            let mut hooks = RecordingHooks::new(&context.topic, None);
            let (batch, explanations) = worker.explaining(|worker| {
                Job::new(worker, &*decoder, &context, EvaluationPurpose::DryRun, &mut hooks)
                    .run(Some(&chain), vec![task])
            });
            Ok(Reevaluation::of(&hooks.records, batch.paused, location, explanations))
        };
        self.dry_runs.run(work).await
    }

    fn with_job<T>(
        &self,
        worker: &mut Worker,
        context: &SubscriptionContext,
        purpose: EvaluationPurpose,
        run: impl FnOnce(Job<'_, RecordingHooks<'_, RemoteTag>>) -> T,
    ) -> T {
        let mut hooks = RecordingHooks::new(&context.topic, None);
        let result = run(Job::new(worker, &*self.decoder, context, purpose, &mut hooks));
        if purpose != EvaluationPurpose::DryRun {
            let subscription = context.subscription.as_deref().unwrap_or_default();
            self.decisions.traces.publish(&context.topic, subscription, &hooks.records);
            self.decisions.append(&self.log, hooks.records);
            for batch in hooks.shadow_batches {
                batch.submit(Arc::clone(&self.decoder), context.clone());
            }
        }
        result
    }
}
