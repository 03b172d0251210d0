//! Dry-run evaluation of stored messages for operators. Nothing is delivered, acknowledged or counted.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use weir_filter::Worker;
use weir_store::{MessagePlace, Position};

use crate::decisions::Decision;
use crate::error::BrokerError;
use crate::subscription::{BacklogAnalysis, For, Indexes, Task, judge};
use crate::topic::Topic;

/// Maximum number of concurrent dry runs, each on its own thread. Further requests wait.
const MAX_INSPECTIONS: usize = 2;

/// Time that a caller waits for a dry run. A call into a native library cannot be interrupted.
const LONGEST: Duration = Duration::from_secs(50);

/// The result of evaluating a stored message again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Again {
    /// No binding covers the subscription, so every message is delivered.
    Unfiltered,
    /// The filters cannot be called, for the given reason.
    Paused(String),
    /// The filters evaluated the message.
    Judged(Decision),
    /// The entry is no longer stored.
    Gone,
}

/// Limits the number of concurrent dry runs.
pub(crate) struct Inspections(Arc<Semaphore>);

impl Default for Inspections {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_INSPECTIONS)))
    }
}

impl Inspections {
    /// Runs `work` on a dedicated low-priority thread.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Worker) -> Result<T, BrokerError> + Send + 'static,
    ) -> Result<T, BrokerError> {
        let done = async {
            let place = Arc::clone(&self.0).acquire_owned().await;
            let place = place.expect("the semaphore is never closed");
            let (tell, told) = oneshot::channel();
            let thread = std::thread::Builder::new().name("weir-inspect".to_owned());
            let started = thread.spawn(move || {
                let _place = place;
                // The caller may have stopped waiting.
                drop(tell.send(Worker::for_people(work)));
            });
            started.map_err(|error| {
                BrokerError::TooMany(format!("cannot start a thread for the dry run: {error}"))
            })?;
            told.await.map_err(|_panicked| BrokerError::lost("the dry run"))?
        };
        tokio::time::timeout(LONGEST, done).await.unwrap_or_else(|_elapsed| {
            let reason = format!(
                "dry run timed out after {} s: a filter is very slow or hangs, or other dry runs are \
                     in progress",
                LONGEST.as_secs()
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
        let engine = Arc::clone(&self.core().engine);
        engine.inspections.run(move |worker| subscription.analyze(worker, from)).await
    }

    /// Evaluates one message again with the subscription's filters, as a dry run. For a version on trial,
    /// only that version is called.
    ///
    /// # Errors
    /// See [`diagnose`](Self::diagnose). Returns [`BrokerError::TooSlow`] if the filters time out.
    pub async fn judge_again(
        &self,
        subscription: &str,
        position: Position,
        index: Option<u32>,
    ) -> Result<Again, BrokerError> {
        let subscription = self.subscription(subscription)?;
        let engine = Arc::clone(&self.core().engine);
        let work = move |worker: &mut Worker| {
            let stored = subscription.stored(position)?;
            let index = subscription.index_in(position, stored.as_ref(), index)?;
            let (Some(entry), Some(chain)) = (stored, subscription.chain()) else {
                return Ok(if subscription.chain().is_some() { Again::Gone } else { Again::Unfiltered });
            };
            let chain = chain.pin();
            let rest = subscription.rest_of(&entry)?;
            let task = Task::for_people(entry, Indexes::These([index].into()), rest);
            let batch = judge(worker, For::People, Some(&chain), &subscription.whose(), vec![task]);
            let place = MessagePlace { position, index };
            let judged = batch.pages.iter().find_map(|page| page.find(place));
            Ok(match (judged, batch.paused) {
                (Some(decision), _) => Again::Judged(decision),
                (None, Some(paused)) => Again::Paused(paused.reason.to_string()),
                (None, None) => Again::Gone,
            })
        };
        engine.inspections.run(work).await
    }
}
