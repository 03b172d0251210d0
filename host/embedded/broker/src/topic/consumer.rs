//! The consumer API: permits, acknowledgements, redelivery and seeks.

use std::sync::Arc;

use parking_lot::Mutex;
use weir_filter::consumer_filter::ConsumerFilter;
use weir_filter::observations::Behaviour;
use weir_pipeline::{PartialBatches, ResumePoint};
use weir_types::{Position, SeekTo};

use super::Topic;
use crate::error::BrokerError;
use crate::position::TopicBounds;
use crate::subscription::Subscription;
use crate::subscription::cursor::wait_until_persisted;
use crate::subscription::deliveries::Deliveries;
use crate::subscription::dispatch_state::DispatchState;
use crate::subscription::required::Audience;
use crate::subscription::types::{Ack, AckKind, ConsumerOptions, LastSeek};

/// A consumer's handle for requests to its subscription.
///
/// Dropping it closes the consumer, and its unacknowledged messages are redelivered to other consumers. A
/// handle that the broker has closed still keeps a non-durable subscription alive, so that a client closed by
/// a seek reconnects at the new position.
pub struct Consumer {
    topic: Arc<Topic>,
    subscription: Arc<Subscription>,
    id: u64,
    name: String,
    /// The form in which it receives filtered batches.
    batches: PartialBatches,
    last_seek: Mutex<LastSeek>,
}

impl Consumer {
    /// Adds a consumer to a subscription of `topic`. The caller must hold the topic's lock.
    pub(super) fn attach(
        topic: &Arc<Topic>,
        subscription: &Arc<Subscription>,
        options: ConsumerOptions,
        admitted: (Option<Arc<ConsumerFilter>>, Audience),
    ) -> Result<(Self, Deliveries), BrokerError> {
        let (name, batches) = (options.consumer_name.clone(), options.partial_batches);
        let last_seek = Mutex::new(options.last_seek);
        let (id, deliveries) = subscription.add_consumer(options, admitted)?;
        // Its class counts as in use from now on, and not only from the first message.
        drop(subscription.chain());
        let (topic, subscription) = (Arc::clone(topic), Arc::clone(subscription));
        Ok((Self { topic, subscription, id, name, batches, last_seek }, deliveries))
    }

    /// Returns the consumer name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the consumer belongs to this topic, as opposed to another one of the same name.
    pub fn consumes(&self, topic: &Topic) -> bool {
        self.topic.core().id == topic.core().id
    }

    /// Returns the subscription name.
    pub fn subscription(&self) -> &str {
        &self.subscription.name
    }

    /// Grants the broker permits to send more messages.
    pub fn flow(&self, permits: u32) {
        self.subscription.state.lock().consumers.flow(self.id, permits);
        self.subscription.wake_dispatcher();
    }

    /// Acknowledges messages. The call applies them in memory, and the future resolves once the cursor would
    /// survive a process exit. Unknown positions and indexes are ignored.
    ///
    /// # Errors
    /// Fails if the store cannot be written. Also fails if the consumer is closed, in which case nothing is
    /// acknowledged and its messages are redelivered.
    pub fn acknowledge(
        &self,
        kind: AckKind,
        acks: &[Ack],
    ) -> impl Future<Output = Result<(), BrokerError>> + Send + use<> {
        let acknowledged = self.subscription.acknowledge(self.id, kind, acks);
        let subscription = Arc::clone(&self.subscription);
        async move { wait_until_persisted(subscription, acknowledged?).await }
    }

    /// Records that the client is about to acknowledge these entries because it could not read them. A recovery returns them.
    pub fn mark_unseen(&self, acks: &[Ack]) {
        let mut state = self.subscription.state.lock();
        for ack in acks {
            state.record_unseen(self.id, ack.position);
        }
    }

    /// Requests redelivery of the given entries, or of all unacknowledged ones. An Exclusive or Failover
    /// subscription always redelivers all, to preserve their order.
    pub fn redeliver(&self, positions: Option<&[Position]>) {
        self.change(|state| state.redeliver(self.id, positions));
        self.subscription.wake_dispatcher();
    }

    /// Requests redelivery of all unacknowledged entries under a new
    /// [epoch](crate::Delivery::consumer_epoch).
    pub fn begin_epoch(&self, epoch: u64) {
        self.change(|state| state.begin_epoch(self.id, epoch));
        self.subscription.wake_dispatcher();
    }

    /// Records that the client closed the consumer deliberately, rather than losing its connection. The next
    /// consumer with this name is treated as a different one.
    pub fn mark_closed_by_client(&self) {
        self.subscription.state.lock().remove_recipient(self.id, &self.name);
        self.subscription.wake_writer();
    }

    /// Changes the subscription's state, and logs the warnings that result.
    fn change(&self, change: impl FnOnce(&mut DispatchState)) {
        let mut state = self.subscription.state.lock();
        change(&mut state);
        self.subscription.log_warnings(&mut state, self.id);
    }

    /// Returns whether the broker has closed the consumer. See [`Deliveries::next`].
    pub fn is_closed(&self) -> bool {
        self.subscription.state.lock().consumers.get(self.id).is_none()
    }

    /// Moves the cursor durably and closes all consumers of the subscription, whose clients then reconnect. From then on, this
    /// consumer's client drops the first indexes at `point`.
    ///
    /// # Errors
    /// Fails without moving the cursor if the store cannot be read or written, or the subscription is closed.
    pub async fn seek(&self, to: SeekTo, point: Option<ResumePoint>) -> Result<(), BrokerError> {
        let to_store = |point| self.subscription.seek_to_store(&self.name, self.batches, point);
        if let Some(seek) = to_store(point) {
            self.subscription.add_seek(seek).await?;
        }
        self.move_cursor(to).await?;
        let previous = std::mem::replace(&mut *self.last_seek.lock(), LastSeek::Known(point));
        if let LastSeek::Known(previous) = previous
            && let Some(seek) = to_store(previous)
        {
            self.subscription.remove_seek(seek).await;
        }
        Ok(())
    }

    /// Like [`seek`](Self::seek), for a client that keeps the point of its last seek.
    ///
    /// # Errors
    /// As for [`seek`](Self::seek).
    pub async fn move_cursor(&self, to: SeekTo) -> Result<(), BrokerError> {
        self.topic.end_recovery(&self.subscription.name).await?;
        let is_filtered = self.subscription.chain().is_some();
        let to = match to {
            // The client skips to the index itself, and would not complete a batch with an `ack_set`.
            SeekTo::Message(location) if is_filtered && self.batches == PartialBatches::Rewritten => {
                SeekTo::Position(location.position)
            }
            other => other,
        };
        if is_filtered {
            self.subscription.observe(Behaviour::Sought);
        }
        self.subscription.seek(to).await
    }

    /// Returns what to pass on when its client subscribes again on the same connection.
    pub fn last_seek(&self) -> LastSeek {
        *self.last_seek.lock()
    }

    /// Returns the topic's first and last entries, or `None` if it is empty. Filtered-out messages are
    /// excluded. Withheld and rescheduled messages are included, because they may still be delivered. The
    /// call can take up to ten seconds.
    pub fn topic_bounds(
        &self,
    ) -> impl Future<Output = Result<Option<TopicBounds>, BrokerError>> + Send + use<> {
        Arc::clone(&self.subscription).topic_bounds(self.id, self.batches)
    }

    /// Returns the position up to which every message is acknowledged or filtered out, or `None` before the
    /// first entry.
    pub fn mark_delete(&self) -> Option<Position> {
        self.subscription.state.lock().mark_delete()
    }

    /// Deletes the subscription and closes this consumer. With `force`, also closes the other consumers.
    ///
    /// # Errors
    /// Returns [`BrokerError::InUse`] if there are other consumers and `force` is false.
    pub async fn unsubscribe(&self, force: bool) -> Result<(), BrokerError> {
        self.topic.drop_subscription(&self.subscription.name, Some(self.id), force).await
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        let is_last = self.subscription.remove_consumer(self.id);
        if is_last && !self.subscription.durable {
            self.topic.remove_if_unused(&self.subscription);
        }
    }
}
