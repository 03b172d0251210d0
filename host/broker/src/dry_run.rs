//! Dry-run evaluation of stored messages for operators. Nothing is delivered, acknowledged or counted.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use weir_filter::Worker;
use weir_pipeline::{EvaluationPurpose, Indexes};
use weir_store::{MessagePosition, Position};

use crate::decisions::Decision;
use crate::error::BrokerError;
use crate::subscription::backlog_analysis::BacklogAnalysis;
use crate::subscription::task::dry_run_task;
use crate::topic::Topic;

/// Maximum number of concurrent dry runs, each on its own thread. Further requests wait.
const MAX_DRY_RUNS: usize = 2;

/// Time that a caller waits for a dry run. A call into a native library cannot be interrupted.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(50);

/// The result of evaluating a stored message again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reevaluation {
    /// No binding covers the subscription, so every message is delivered.
    Unfiltered,
    /// The filters cannot be called, for the given reason.
    Paused(String),
    /// The filters evaluated the message.
    Evaluated(Decision),
    /// The entry is no longer stored.
    Deleted,
}

/// Limits the number of concurrent dry runs.
pub(crate) struct DryRuns(Arc<Semaphore>);

impl Default for DryRuns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_DRY_RUNS)))
    }
}

impl DryRuns {
    /// Runs `work` on a dedicated low-priority thread.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Worker) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let done = async {
            let permit = Arc::clone(&self.0).acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            let (sender, receiver) = oneshot::channel();
            let thread = std::thread::Builder::new().name("weir-inspect".to_owned());
            let started = thread.spawn(move || {
                let _permit = permit;
                // The caller may have stopped waiting.
                drop(sender.send(Worker::with_dry_run(work)));
            });
            started.map_err(|error| {
                BrokerError::TooMany(format!("cannot start a thread for the dry run: {error}"))
            })?;
            receiver.await.map_err(|_panicked| BrokerError::aborted("the dry run"))?
        };
        tokio::time::timeout(DRY_RUN_TIMEOUT, done).await.unwrap_or_else(|_elapsed| {
            let reason = format!(
                "dry run timed out after {} s: a filter is very slow or hangs, or other dry runs are \
                     in progress",
                DRY_RUN_TIMEOUT.as_secs()
            );
            Err(BrokerError::TooSlow(reason))
        })
    }
}

impl Topic {
    /// Evaluates a subscription's backlog as a dry run, starting at `from` or at the mark-delete position.
    /// Scans about 10,000 entries at most, and reports whether it reached the end.
    ///
    /// # Errors
    /// Fails if the subscription does not exist, its filters cannot be called or time out, or the store
    /// cannot be read.
    pub async fn analyze_backlog(
        &self,
        subscription: &str,
        from: Option<Position>,
    ) -> Result<BacklogAnalysis, BrokerError> {
        let subscription = self.subscription(subscription)?;
        let context = Arc::clone(&self.core().context);
        context.dry_runs.run(move |worker| subscription.analyze(worker, from)).await
    }

    /// Evaluates one message again with the subscription's filters, as a dry run. For a version on trial,
    /// only that version is called.
    ///
    /// # Errors
    /// See [`diagnose`](Self::diagnose). Returns [`BrokerError::TooSlow`] if the filters time out.
    pub async fn reevaluate(
        &self,
        subscription: &str,
        position: Position,
        index: Option<u32>,
    ) -> Result<Reevaluation, BrokerError> {
        let subscription = self.subscription(subscription)?;
        let context = Arc::clone(&self.core().context);
        let work = move |worker: &mut Worker| {
            let stored = subscription.stored_entry(position)?;
            let index = subscription.resolve_index(position, stored.as_ref(), index)?;
            let (Some(entry), Some(chain)) = (stored, subscription.chain()) else {
                return Ok(if subscription.chain().is_some() {
                    Reevaluation::Deleted
                } else {
                    Reevaluation::Unfiltered
                });
            };
            let chain = chain.pin();
            let chunks = subscription.following_chunks(&entry)?;
            let task = dry_run_task(entry, Indexes::Only([index].into()), chunks);
            let batch =
                subscription.evaluator(EvaluationPurpose::DryRun).run(worker, Some(&chain), vec![task]);
            let location = MessagePosition { position, index };
            let decision = batch.records.iter().find_map(|record| record.find(location));
            Ok(match (decision, batch.result.paused) {
                (Some(decision), _) => Reevaluation::Evaluated(decision),
                (None, Some(paused)) => Reevaluation::Paused(paused.reason.to_string()),
                (None, None) => Reevaluation::Deleted,
            })
        };
        context.dry_runs.run(work).await
    }
}
