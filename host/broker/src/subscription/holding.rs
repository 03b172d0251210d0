//! Handling of hung filters. The subscription pauses, reports the reason, and continues once the filter is
//! replaced.
//!
//! A call into a native library cannot be interrupted. If it returns after all, its verdicts are used. If the
//! filter has been replaced by then, or the failure policy is `deliver`, the batch is read again and any late
//! result is discarded.

use std::sync::Arc;

use tokio::time::Instant;
use weir_filter::{Judging, OnFailure, Panicked, Pinned};

use super::Subscription;
use super::dispatch::{PAUSE_POLL, UnderWay};
use super::judging::Batch;

/// An abandoned worker job and the id of the filter that it hangs in. That filter receives no further batch
/// from this subscription until the job returns.
#[derive(Default)]
pub(super) struct Abandoned(Option<(u64, Judging<Batch>)>);

impl Abandoned {
    /// Returns the id of the filter that must not be called.
    pub(super) fn filter(&mut self) -> Option<u64> {
        self.0.take_if(|(_, judging)| judging.is_over());
        self.0.as_ref().map(|(filter, _)| *filter)
    }
}

/// Waits for a worker job without a time limit. Returns `None` if the job is abandoned, in which case its
/// entries must be read again.
pub(super) async fn end(
    subscription: &Arc<Subscription>,
    chain: &Pinned,
    mut judging: Judging<Batch>,
    under_way: &mut UnderWay,
) -> Option<Result<Batch, Panicked>> {
    let end = tokio::select! {
        biased;
        end = judging.end() => end,
        // The job may be queued behind failing or hung filters.
        () = subscription.stop.cancelled() => return None,
    };
    let held = match end {
        Ok(end) => return Some(end),
        Err(held) => held,
    };
    under_way.rest();
    let filter = held.filter();
    while still_judges(subscription, filter.id()).await {
        let reason = chain.is_held_up(filter).to_string();
        {
            let mut window = subscription.window.lock();
            let (now, last) = (Instant::now(), *subscription.topic.last.borrow());
            // Keep dispatching the entries that have already been evaluated.
            window.next_work(now, last);
            window.pause_since(reason, held.since(), now + PAUSE_POLL);
        }
        tokio::select! {
            end = judging.end() => {
                chain.is_back(filter);
                return end.ok();
            }
            () = subscription.wake.notified() => {}
            () = tokio::time::sleep(PAUSE_POLL) => {}
            () = subscription.stop.cancelled() => break,
        }
    }
    under_way.abandoned.0 = Some((filter.id(), judging));
    None
}

/// Returns whether delivery must keep waiting for this filter.
async fn still_judges(subscription: &Arc<Subscription>, filter: u64) -> bool {
    let Some(chain) = subscription.chain().filter(|chain| chain.on_failure() != OnFailure::Deliver) else {
        return false;
    };
    // Pinning configures a replacement filter, which can be slow.
    let pinned = tokio::task::spawn_blocking(move || chain.pin()).await;
    pinned.is_ok_and(|pinned| pinned.judges_by(filter))
}
