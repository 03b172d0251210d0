//! Handling of hung filters. The subscription pauses, reports the reason, and continues once the filter is
//! replaced.
//!
//! A call into a native library cannot be interrupted. If it returns after all, its verdicts are used. If the
//! filter has been replaced by then, or the failure policy is `deliver`, the batch is read again and any late
//! result is discarded.

use std::sync::Arc;

use tokio::time::Instant;
use weir_filter::{EvaluationHandle, OnFailure, Panicked, Pinned};

use super::{DispatcherState, PAUSE_POLL_INTERVAL};
use crate::subscription::Subscription;
use crate::subscription::evaluate::EvaluatedBatch;

/// An abandoned worker job and the id of the filter that it hangs in. That filter receives no further batch
/// from this subscription until the job returns.
#[derive(Default)]
pub(super) struct AbandonedJob(Option<(u64, EvaluationHandle<EvaluatedBatch>)>);

impl AbandonedJob {
    /// Returns the id of the filter that must not be called.
    pub(super) fn filter(&mut self) -> Option<u64> {
        self.0.take_if(|(_, job)| job.is_finished());
        self.0.as_ref().map(|(filter, _)| *filter)
    }
}

/// Waits for a worker job without a time limit. Returns `None` if the job is abandoned, in which case its
/// entries must be read again.
pub(super) async fn wait_for_job(
    subscription: &Arc<Subscription>,
    chain: &Pinned,
    mut job: EvaluationHandle<EvaluatedBatch>,
    dispatcher: &mut DispatcherState,
) -> Option<Result<EvaluatedBatch, Panicked>> {
    let outcome = tokio::select! {
        biased;
        outcome = job.wait() => outcome,
        // The job may be queued behind failing or hung filters.
        () = subscription.stop.cancelled() => return None,
    };
    let hung = match outcome {
        Ok(outcome) => return Some(outcome),
        Err(hung) => hung,
    };
    dispatcher.suspend();
    let filter = hung.filter();
    while must_wait_for(subscription, filter.id()).await {
        let status = chain.record_hang(filter).status();
        {
            let mut state = subscription.state.lock();
            let (now, last) = (Instant::now(), *subscription.topic.last.borrow());
            // Keep dispatching the entries that have already been evaluated.
            state.next_action(now, last);
            state.pause.pause_since(status, hung.since(), now + PAUSE_POLL_INTERVAL);
        }
        tokio::select! {
            outcome = job.wait() => {
                chain.clear_hang(filter);
                return outcome.ok();
            }
            () = subscription.wake.notified() => {}
            () = tokio::time::sleep(PAUSE_POLL_INTERVAL) => {}
            () = subscription.stop.cancelled() => break,
        }
    }
    dispatcher.abandoned.0 = Some((filter.id(), job));
    None
}

async fn must_wait_for(subscription: &Arc<Subscription>, filter: u64) -> bool {
    let Some(chain) = subscription.chain().filter(|chain| chain.on_failure() != OnFailure::Deliver) else {
        return false;
    };
    chain.pin_async().await.is_ok_and(|pinned| pinned.uses_filter(filter))
}
