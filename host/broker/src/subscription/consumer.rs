//! What a client has of a subscription: what it is sent, and what it says of that.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::{Notify, watch};
use weir_store::Position;

use super::parcel::PartialBatches;
use super::part::Part;
use super::window::Indexes;
use super::{Ends, SeekTo, Subscription, cursor, window};
use crate::budget::Held;
use crate::error::BrokerError;
use crate::topic::{End, Topic};

/// An entry on its way to a consumer.
#[derive(Debug)]
pub struct Delivery {
    /// The id that the client acknowledges: where the entry lies, or an [alias](crate::is_alias).
    pub position: Position,
    /// How often its consumer asked for it to be delivered again.
    pub redelivery_count: u32,
    /// What its client had counted to when it last asked for everything again. It drops what was on its way then, which
    /// would come out of order: a cumulative acknowledgement of that would cover messages that it has thrown away.
    /// `None` where consumers share. Source: Pulsar `CommandMessage.consumer_epoch`.
    pub consumer_epoch: Option<u64>,
    /// The producer's bytes; or, if a filter has removed messages, the batch [masked or rewritten](PartialBatches).
    pub entry: Bytes,
    /// How many messages the client shows.
    pub messages: u32,
    /// The indexes of those messages, if `entry` has others, too (`ack_set`).
    pub left: Option<Arc<[u32]>>,
    pub(super) part: Part,
    /// The messages that the client's batch indexes count.
    pub(super) counted: Indexes,
    pub(super) permits: u32,
    /// What it takes of its connection's share: to be dropped when the bytes are written.
    pub held: Held,
}

/// Which acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckKind {
    /// These positions.
    Individual,
    /// Everything that was delivered up to the position. On shared and key-shared subscriptions it does nothing,
    /// as Pulsar's.
    Cumulative,
}

/// One acknowledged position, as the client sees the entry (indexes count in what it was delivered).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// Which entry.
    pub position: Position,
    /// The batch indexes that are still to be acknowledged; `None`: the whole entry is.
    pub unacked: Option<Vec<u32>>,
    /// How many messages the client says the batch has, if it says so: that tells a masked batch from a rewritten one.
    pub batch_size: Option<u32>,
}

/// A consumer: what its client asks of the subscription. Dropping it closes the consumer: what it had not
/// acknowledged is delivered to others, or to the next. One that the broker has closed still keeps a
/// subscription that is not durable, so that who was closed by a seek finds it where the seek has put it.
pub struct Consumer {
    pub(super) topic: Arc<Topic>,
    pub(super) subscription: Arc<Subscription>,
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) batches: PartialBatches,
}

/// The other half of a [`Consumer`]: the entries for it.
pub struct Deliveries {
    pub(super) subscription: Arc<Subscription>,
    pub(super) id: u64,
    pub(super) wake: Arc<Notify>,
    pub(super) active: watch::Receiver<Option<bool>>,
}

impl Deliveries {
    /// Whether its consumer is the one that gets everything, on a failover subscription; told anew each time that
    /// changes. `None` on others.
    pub fn active(&self) -> watch::Receiver<Option<bool>> {
        self.active.clone()
    }

    /// The next delivery; `None` once the consumer is closed: dropped, or by the broker (topic or
    /// subscription deleted, seek, drain), when the client has to be told. Cancel-safe.
    pub async fn next(&mut self) -> Option<Delivery> {
        loop {
            let taken = self.subscription.window.lock().take(self.id);
            match taken {
                Err(window::Closed) => return None,
                Ok(Some(delivery)) => {
                    // There is room in the queue again.
                    self.subscription.wake.notify_one();
                    return Some(delivery);
                }
                Ok(None) => self.wake.notified().await,
            }
        }
    }

    /// Whether there are no more because the topic was deleted. Waits for the end of that, if it is under way.
    pub async fn is_topic_deleted(&self) -> bool {
        let mut end = self.subscription.topic.end.subscribe();
        let ended = end.wait_for(|end| *end != End::Deleting).await;
        // The sender lives as long as the topic, and so as the subscription.
        ended.is_ok_and(|end| *end == End::Deleted)
    }
}

impl Consumer {
    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether this is its topic, and not a later one of the same name.
    pub fn consumes(&self, topic: &Topic) -> bool {
        self.topic.core().id == topic.core().id
    }

    /// The subscription's name.
    pub fn subscription(&self) -> &str {
        &self.subscription.name
    }

    /// Lets the broker send this many more messages.
    pub fn flow(&self, permits: u32) {
        self.subscription.window.lock().flow(self.id, permits);
        self.subscription.wake.notify_one();
    }

    /// Acknowledges; done in memory when this is called, and the future resolves once the cursor would
    /// survive the end of the process. Unknown positions and indexes are ignored.
    ///
    /// # Errors
    /// When the store cannot write, and when the consumer has been closed: nothing is acknowledged then, and
    /// what it had will be delivered again.
    pub fn acknowledge(
        &self,
        kind: AckKind,
        acks: &[Ack],
    ) -> impl Future<Output = Result<(), BrokerError>> + Send + use<> {
        let acknowledged = self.subscription.acknowledge(self.id, kind, acks);
        let subscription = Arc::clone(&self.subscription);
        async move {
            let version = acknowledged?;
            if subscription.durable { cursor::written(subscription, version).await } else { Ok(()) }
        }
    }

    /// Asks for these entries again, or for all that are not acknowledged. On an exclusive subscription
    /// it is always all, so that their order is kept.
    pub fn redeliver(&self, positions: Option<&[Position]>) {
        self.subscription.window.lock().redeliver(self.id, positions);
        self.subscription.wake.notify_one();
    }

    /// Asks for all that is not acknowledged again, under another [epoch](Delivery::consumer_epoch).
    pub fn begin_epoch(&self, epoch: u64) {
        self.subscription.window.lock().begin_epoch(self.id, epoch);
        self.subscription.wake.notify_one();
    }

    /// Its client is through with it, and has not just lost its connection: whoever comes under its name next is another one.
    pub fn end(&self) {
        self.subscription.window.lock().forget_recipient(self.id, &self.name);
        self.subscription.dirty.notify_one();
    }

    /// Whether the broker has closed it; see [`Deliveries::next`].
    pub fn is_closed(&self) -> bool {
        !self.subscription.window.lock().seats.contains_key(&self.id)
    }

    /// Moves the cursor, durably, and closes all consumers of the subscription: their clients come again.
    ///
    /// # Errors
    /// When the store cannot read or write, or the subscription has ended; nothing has changed then.
    pub async fn seek(&self, to: SeekTo) -> Result<(), BrokerError> {
        let is_rewritten = self.batches == PartialBatches::Rewritten && self.subscription.chain().is_some();
        let to = match to {
            // Its client skips by index itself, in the batch that it is sent: that must not begin later than before.
            SeekTo::Message(place) if is_rewritten => SeekTo::Position(place.position),
            other => other,
        };
        self.subscription.seek(to).await
    }

    /// The topic's ends; `None` while it has no entry. Where filters judge, what they reject is not there; what is withheld
    /// or put off is, as it may be delivered yet. This may take ten seconds.
    ///
    /// # Errors
    /// When the store cannot read.
    pub fn ends(&self) -> impl Future<Output = Result<Option<Ends>, BrokerError>> + Send + use<> {
        Arc::clone(&self.subscription).ends(self.batches)
    }

    /// Everything up to here is acknowledged or rejected; `None` before the first entry.
    pub fn mark_delete(&self) -> Option<Position> {
        self.subscription.window.lock().mark_delete()
    }

    /// Deletes the subscription, and closes this consumer. With `force` the others are closed, too.
    ///
    /// # Errors
    /// When it has other consumers and `force` is false: [`BrokerError::InUse`].
    pub async fn unsubscribe(&self, force: bool) -> Result<(), BrokerError> {
        self.topic.drop_subscription(&self.subscription.name, Some(self.id), force).await
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.subscription.window.lock().stand_up(self.id);
        self.subscription.wake.notify_one();
        let last = self.subscription.handles.fetch_sub(1, Ordering::AcqRel) == 1;
        if last && !self.subscription.durable {
            self.topic.forget_if_unused(&self.subscription);
        }
    }
}
