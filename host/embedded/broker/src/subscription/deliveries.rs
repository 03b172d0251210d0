//! The stream from which a connection takes a consumer's deliveries.

use std::sync::Arc;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

use super::Subscription;
use super::dispatch_state::consumer_set::ConsumerClosed;
use super::types::Delivery;
use crate::topic_core::TopicLifecycle;

/// The stream of entries for a [`Consumer`](crate::Consumer).
pub struct Deliveries {
    pub(super) subscription: Arc<Subscription>,
    pub(super) id: u64,
    pub(super) wake: Arc<Notify>,
    pub(super) active: watch::Receiver<Option<bool>>,
    /// The earliest time for the first delivery.
    pub(super) not_before: Option<Instant>,
}

impl Deliveries {
    /// Returns a receiver that tracks whether this is the active consumer of a Failover subscription. The
    /// value is `None` for other subscription types.
    pub fn active(&self) -> watch::Receiver<Option<bool>> {
        self.active.clone()
    }

    /// Returns the next delivery, or `None` once the consumer is closed. It is closed by dropping it, or by
    /// the broker on a topic or subscription deletion, a seek or a drain; in that case the caller must notify
    /// the client. Cancel-safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        if let Some(start) = self.not_before {
            sleep_until(start).await;
            self.not_before = None;
        }
        loop {
            let taken = {
                let mut state = self.subscription.state.lock();
                self.subscription.close_outdated(&mut state);
                let taken = state.next_delivery(self.id);
                self.subscription.log_warnings(&mut state, self.id);
                taken
            };
            match taken {
                Err(ConsumerClosed) => return None,
                Ok(Some(delivery)) => {
                    // The queue has space again.
                    self.subscription.wake.notify_one();
                    return Some(delivery);
                }
                Ok(None) => self.wake.notified().await,
            }
        }
    }

    /// Returns whether the stream ended because the topic was deleted. Waits for a deletion in progress to
    /// finish.
    pub async fn is_topic_deleted(&self) -> bool {
        let mut end = self.subscription.topic.lifecycle.subscribe();
        let ended = end.wait_for(|end| *end != TopicLifecycle::Deleting).await;
        // The topic owns the sender and outlives the subscription.
        ended.is_ok_and(|end| *end == TopicLifecycle::Deleted)
    }
}
