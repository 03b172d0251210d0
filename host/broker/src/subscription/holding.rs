//! A batch that a filter does not give back: its subscription waits, says so, and goes on with whatever comes in that
//! filter's place.
//!
//! Nothing ends a call of a native library. If it comes back after all, what it said counts; if something else is to
//! judge by then, or the policy is to deliver, its batch is read once more, and what it may still say is thrown away.

use std::sync::Arc;

use tokio::time::Instant;
use weir_filter::{Judging, OnFailure, Panicked, Pinned};

use super::Subscription;
use super::dispatch::{PAUSE_POLL, UnderWay};
use super::judging::Batch;

/// A batch that nobody waits for any more, and the filter that has it, by its id: until it gives it back, it gets no
/// other one of this subscription.
#[derive(Default)]
pub(super) struct Abandoned(Option<(u64, Judging<Batch>)>);

impl Abandoned {
    /// The filter that is not to be called.
    pub(super) fn filter(&mut self) -> Option<u64> {
        self.0.take_if(|(_, judging)| judging.is_over());
        self.0.as_ref().map(|(filter, _)| *filter)
    }
}

/// Waits for what is judged, however long that takes. `None` if it is not to be waited for any more: its entries are
/// to be read again.
pub(super) async fn end(
    subscription: &Arc<Subscription>,
    chain: &Pinned,
    mut judging: Judging<Batch>,
    under_way: &mut UnderWay,
) -> Option<Result<Batch, Panicked>> {
    let end = tokio::select! {
        biased;
        end = judging.end() => end,
        // It may wait behind filters that do not work.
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
            // What is judged already goes out meanwhile; there is nothing else to do.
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

/// Whether messages are to wait for this filter.
async fn still_judges(subscription: &Arc<Subscription>, filter: u64) -> bool {
    let Some(chain) = subscription.chain().filter(|chain| chain.on_failure() != OnFailure::Deliver) else {
        return false;
    };
    // What came in its place is configured there, which may take a while.
    let pinned = tokio::task::spawn_blocking(move || chain.pin()).await;
    pinned.is_ok_and(|pinned| pinned.judges_by(filter))
}
