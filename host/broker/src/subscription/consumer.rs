//! The consumer API: deliveries, permits, acknowledgements and redelivery.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::{Notify, watch};
use weir_pipeline::{Indexes, PartialBatches};
use weir_store::Position;

use super::part::Part;
use super::{SeekTo, Subscription, TopicBounds, cursor, dispatch_state};
use crate::delivery_budget::Reservation;
use crate::error::BrokerError;
use crate::topic::Topic;
use crate::topic::context::TopicLifecycle;

/// An entry to be sent to a consumer.
#[derive(Debug)]
pub struct Delivery {
    /// The id that the client acknowledges: the entry's position or an [alias](crate::is_alias).
    pub position: Position,
    /// The number of times that a consumer has requested redelivery.
    pub redelivery_count: u32,
    /// The consumer's epoch at its last request to redeliver everything, or `None` on Shared and Key_Shared
    /// subscriptions. The client drops deliveries from earlier epochs: they would be out of order, and a
    /// cumulative acknowledgement of one would cover messages that the client has discarded. Source: Pulsar
    /// `CommandMessage.consumer_epoch`.
    pub consumer_epoch: Option<u64>,
    /// The producer's bytes, or the [masked or rewritten](PartialBatches) batch if a filter has removed
    /// messages.
    pub entry: Bytes,
    /// The number of messages that the client passes to the application.
    pub messages: u32,
    /// The batch indexes of those messages, if `entry` also contains others.
    pub ack_set: Option<Arc<[u32]>>,
    pub(super) part: Part,
    /// The stored messages to which the client's batch indexes refer.
    pub(super) numbering: Indexes,
    pub(super) permits: u32,
    /// The entry's share of the connection budget. Drop it once the bytes are written.
    pub reservation: Reservation,
}

/// The acknowledgement type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckKind {
    /// Acknowledges the given positions.
    Individual,
    /// Acknowledges everything delivered up to the position. As in Pulsar, it is ignored on Shared and
    /// Key_Shared subscriptions.
    Cumulative,
}

/// The acknowledgement of one entry. Batch indexes refer to the entry as it was delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The entry's id.
    pub position: Position,
    /// The batch indexes that remain unacknowledged, or `None` if the whole entry is acknowledged.
    pub unacked: Option<Vec<u32>>,
    /// The batch size reported by the client, if any. It distinguishes a masked batch from a rewritten one.
    pub batch_size: Option<u32>,
}

/// A consumer's handle for requests to its subscription.
///
/// Dropping it closes the consumer, and its unacknowledged messages are redelivered to other consumers. A
/// handle that the broker has closed still keeps a non-durable subscription alive, so that a client closed by
/// a seek reconnects at the new position.
pub struct Consumer {
    pub(super) topic: Arc<Topic>,
    pub(super) subscription: Arc<Subscription>,
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) batches: PartialBatches,
}

/// The stream of entries for a [`Consumer`].
pub struct Deliveries {
    pub(super) subscription: Arc<Subscription>,
    pub(super) id: u64,
    pub(super) wake: Arc<Notify>,
    pub(super) active: watch::Receiver<Option<bool>>,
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
        loop {
            let taken = self.subscription.state.lock().next_delivery(self.id);
            match taken {
                Err(dispatch_state::ConsumerClosed) => return None,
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

impl Consumer {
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
        self.subscription.state.lock().flow(self.id, permits);
        self.subscription.wake.notify_one();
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
        async move { cursor::wait_until_persisted(subscription, acknowledged?).await }
    }

    /// Requests redelivery of the given entries, or of all unacknowledged ones. An Exclusive or Failover
    /// subscription always redelivers all, to preserve their order.
    pub fn redeliver(&self, positions: Option<&[Position]>) {
        self.subscription.state.lock().redeliver(self.id, positions);
        self.subscription.wake.notify_one();
    }

    /// Requests redelivery of all unacknowledged entries under a new [epoch](Delivery::consumer_epoch).
    pub fn begin_epoch(&self, epoch: u64) {
        self.subscription.state.lock().begin_epoch(self.id, epoch);
        self.subscription.wake.notify_one();
    }

    /// Records that the client closed the consumer deliberately, rather than losing its connection. The next
    /// consumer with this name is treated as a different one.
    pub fn mark_closed_by_client(&self) {
        self.subscription.state.lock().remove_recipient(self.id, &self.name);
        self.subscription.dirty.notify_one();
    }

    /// Returns whether the broker has closed the consumer. See [`Deliveries::next`].
    pub fn is_closed(&self) -> bool {
        !self.subscription.state.lock().consumers.contains_key(&self.id)
    }

    /// Moves the cursor durably and closes all consumers of the subscription, whose clients then reconnect.
    ///
    /// # Errors
    /// Fails without any change if the store cannot be read or written, or the subscription is closed.
    pub async fn seek(&self, to: SeekTo) -> Result<(), BrokerError> {
        let is_rewritten = self.batches == PartialBatches::Rewritten && self.subscription.chain().is_some();
        let to = match to {
            // The client skips to the index itself, counting in the rewritten batch, so the broker must not
            // skip messages too.
            SeekTo::Message(location) if is_rewritten => SeekTo::Position(location.position),
            other => other,
        };
        self.subscription.seek(to).await
    }

    /// Returns the topic's first and last entries, or `None` if it is empty. Filtered-out messages are
    /// excluded. Withheld and rescheduled messages are included, because they may still be delivered. The
    /// call can take up to ten seconds.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub fn topic_bounds(
        &self,
    ) -> impl Future<Output = Result<Option<TopicBounds>, BrokerError>> + Send + use<> {
        Arc::clone(&self.subscription).topic_bounds(self.batches)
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
        self.subscription.state.lock().remove_consumer(self.id);
        self.subscription.wake.notify_one();
        let last = self.subscription.handles.fetch_sub(1, Ordering::AcqRel) == 1;
        if last && !self.subscription.durable {
            self.topic.remove_if_unused(&self.subscription);
        }
    }
}
