//! Last message id of a filtered subscription.
//!
//! Filters may reject the topic's tail. A reader that is given too high an id waits forever, and one that is
//! given too low an id stops early.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use weir_store::Position;

use super::parcel::{Extent, PartialBatches};
use super::{Ends, Subscription};
use crate::error::BrokerError;

/// Timeout for the dispatcher to catch up, and again for the backward search. Clients give up after 30
/// seconds.
const PATIENCE: Duration = Duration::from_secs(5);

/// The last entry with a deliverable message and its extent, or `None` if there is no such entry.
pub(super) type LetThrough = Option<(Position, Extent)>;

impl Subscription {
    /// See [`Consumer::topic_bounds`](super::Consumer::topic_bounds).
    pub(super) async fn ends(self: Arc<Self>, batches: PartialBatches) -> Result<Option<Ends>, BrokerError> {
        let has_key_ranges = self.window.lock().only_keys().is_some();
        let (topic, has_filters) = (&self.topic, has_key_ranges || self.chain().is_some());
        let ends_with =
            |last: LetThrough| topic.ends_with(last.map(|(at, extent)| (at, extent.seen_as(batches))));
        if !has_filters && !self.window.lock().is_filtered() {
            return topic.ends().await;
        }
        let last = *topic.last.borrow();
        let has_settled = self.until_settled(last).await;
        let (seen, frontier) = {
            let window = self.window.lock();
            (window.last_not_rejected(), window.frontier())
        };
        if let Some(last) = last.filter(|_| frontier < last) {
            return match self.search_back_from(last).await {
                Some(found) => ends_with(found.max(seen.filter(|(_, extent)| !extent.is_empty()))).await,
                // The consumer has messages to read, and asks again after reading them.
                None if has_settled && has_filters => ends_with(seen).await,
                None => topic.ends().await,
            };
        }
        // The subscription started after this entry and has not accepted any message since.
        if let Some((end, _)) = seen.filter(|(_, extent)| extent.is_empty())
            && let Some(found) = self.search_back_from(end).await
        {
            self.window.lock().learn_last(end, found);
            return ends_with(found).await;
        }
        ends_with(seen).await
    }

    /// Waits until the dispatcher can make no further progress on the entries up to `last`. Returns false on
    /// timeout.
    async fn until_settled(&self, last: Option<Position>) -> bool {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let judged = self.judged.notified();
            {
                let window = self.window.lock();
                if window.has_settled(last) || window.is_put_off(last, deadline) {
                    return true;
                }
            }
            if Instant::now() >= deadline || timeout_at(deadline, judged).await.is_err() {
                return false;
            }
        }
    }

    /// Searches backwards for the last deliverable entry. Returns `None` if it is too far back or the filters
    /// cannot be called.
    async fn search_back_from(self: &Arc<Self>, end: Position) -> Option<LetThrough> {
        if self.topic.passing.is_some() {
            return None;
        }
        let looking = Arc::clone(self);
        let found = self.topic.engine.inspections.run(move |worker| looking.last_let_through(worker, end));
        timeout(PATIENCE, found).await.ok()?.ok()
    }
}
