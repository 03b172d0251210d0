//! Handlers for SUBSCRIBE, FLOW, UNSUBSCRIBE and CLOSE_CONSUMER, and the task that sends a consumer's
//! deliveries.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};
use weir_broker::{
    BrokerError, Consumer, ConsumerOptions, Deliveries, Delivery, KeyHash, KeyRanges, Position, SchemaKind,
    Start, SubscriptionType, TopicName,
};
use weir_wire::pulsar::command::{
    CommandActiveConsumerChange, CommandCloseConsumer, CommandFlow, CommandMessage, CommandSubscribe,
    CommandUnsubscribe, InitialPosition, IntRange, KeySharedMeta, KeySharedMode, MessageIdData, SubType,
};
use weir_wire::pulsar::entry::deliverable;
use weir_wire::pulsar::{NO_REQUEST, ServerError, ack_set};

use super::client_kind::ClientKind;
use super::connection::{Connection, Ended};
use super::errors::Refused;
use super::frames;
use super::outbox::{Closed, Outbox};
use super::producer::too_many;
use super::schema;
use crate::metrics::Metrics;

/// The consumer epoch that a client without epoch support may send: −1.
pub(super) const NO_EPOCH: u64 = u64::MAX;

/// The protocol version that introduced ACTIVE_CONSUMER_CHANGE.
const ACTIVE_CONSUMER_CHANGE_SINCE: i32 = 12;

/// A consumer of this connection.
pub(super) struct Consuming {
    pub(super) consumer: Consumer,
    pub(super) topic: TopicName,
    pub(super) subscription: String,
    is_reader: bool,
    /// The client acknowledges messages below this position without passing them to the application. The Go
    /// client does this after a seek.
    pub(super) discards_below: Option<Position>,
    /// The task that sends deliveries. It ends when the broker closes the consumer.
    delivering: JoinHandle<()>,
    /// Cancelled once the delivery task has sent everything for the consumer, including CLOSE_CONSUMER.
    told: CancellationToken,
    /// Set when the client itself requested the close, so that it gets no CLOSE_CONSUMER.
    asked_to_end: Arc<AtomicBool>,
}

impl Consuming {
    /// Returns a future that completes once the client has been notified that its consumer was closed.
    pub(super) fn told(&self) -> WaitForCancellationFutureOwned {
        self.told.clone().cancelled_owned()
    }

    /// Closes the consumer in the broker. Unacknowledged messages will be redelivered.
    pub(super) async fn close(self) {
        self.delivering.abort();
        // The cancellation error is expected. Nothing is sent for the consumer after this.
        let _aborted = self.delivering.await;
    }
}

impl Connection<'_> {
    pub(super) async fn subscribe(&mut self, request: CommandSubscribe) -> Result<(), Ended> {
        let (id, request_id) = (request.consumer_id, request.request_id);
        if self.consumers.get(&id).is_some_and(|known| !known.consumer.is_closed()) {
            return Ok(self.answers.answer(frames::success(request_id)).await?);
        }
        // Keep the closed consumer until its replacement exists: a reader's subscription lives only as long
        // as its consumers, and the broker closes them on a seek.
        let closed = self.consumers.remove(&id);
        let (consuming, refused) = match self.new_consumer(request, closed.as_ref()).await {
            Ok(consuming) => (Some(consuming), None),
            Err(refused) => (None, Some(refused)),
        };
        match (consuming, closed) {
            (Some(consuming), closed) => {
                if let Some(closed) = closed {
                    closed.close().await;
                }
                self.consumers.insert(id, consuming);
            }
            (None, Some(closed)) => drop(self.consumers.insert(id, closed)),
            (None, None) => {}
        }
        match refused {
            // Nothing is delivered before FLOW, which clients send after this response.
            None => Ok(self.answers.answer(frames::success(request_id)).await?),
            Some(refused) => self.refuse(request_id, refused).await,
        }
    }

    /// Creates a consumer. `previous` is the consumer with the same ID that the broker closed, if any.
    async fn new_consumer(
        &self,
        request: CommandSubscribe,
        before: Option<&Consuming>,
    ) -> Result<Consuming, Refused> {
        let kind = match request.sub_type() {
            SubType::Exclusive => SubscriptionType::Exclusive,
            SubType::Shared => SubscriptionType::Shared,
            SubType::Failover => SubscriptionType::Failover,
            SubType::KeyShared => SubscriptionType::KeyShared,
        };
        // weir never compacts topics, so `readCompacted` reads all messages, as in Pulsar before the first
        // compaction.
        if request.read_compacted()
            && !matches!(kind, SubscriptionType::Exclusive | SubscriptionType::Failover)
        {
            let text = "readCompacted only allowed on failover or exclusive subscriptions";
            return Err(Refused::new(ServerError::NotAllowedError, text));
        }
        if request.replicate_subscription_state() {
            return Err(Refused::replication());
        }
        if request.key_shared_meta.as_ref().is_some_and(KeySharedMeta::entry_bucket_dispatch) {
            let text = "entry-bucket dispatch is not supported: subscribe without entryBucketDispatch";
            return Err(Refused::new(ServerError::NotAllowedError, text));
        }
        if !self.has_room() {
            return Err(too_many(self.service.limits.handles_per_connection));
        }
        let name = TopicName::new(&request.topic)?;
        let durable = request.durable();
        // After a seek, consumers other than readers also send a start message ID.
        let has_start = before.map_or(request.start_message_id.is_some(), |before| before.is_reader);
        let is_reader = !durable && kind == SubscriptionType::Exclusive && has_start;
        let metadata = frames::properties(request.metadata.clone());
        let partial_batches = self.kind.partial_batches(&metadata, is_reader)?;
        let priority = request.priority_level();
        let key_ranges = request.key_shared_meta.as_ref().and_then(key_ranges).transpose()?;
        // A reconnecting client that omits the flag has not asked to recreate the topic. See
        // `TopicRecreated`.
        let is_silent = request.force_topic_creation.is_none();
        let create = request.force_topic_creation() && !(is_silent && before.is_some());
        let topic = self.service.broker.topic(&name, create).await?;
        let any_schema = match request.schema.as_ref().map(schema::read).transpose()?.flatten() {
            None => false,
            Some(schema) => {
                let any_schema = schema.kind == SchemaKind::AutoConsume;
                topic.check_schema(schema).await?;
                any_schema
            }
        };
        let start = match before {
            // The topic was recreated, so all its messages are newer than the consumer.
            Some(before) if !before.consumer.consumes(&topic) => Start::Earliest,
            _ => start(&request),
        };
        let said = frames::properties(request.subscription_properties);
        let options = ConsumerOptions {
            subscription: request.subscription.clone(),
            kind,
            start,
            durable,
            create: true,
            consumer_name: request.consumer_name.unwrap_or_default(),
            metadata,
            subscription_properties: said.clone(),
            any_schema,
            priority,
            key_ranges,
            consumer_epoch: request.consumer_epoch.filter(|epoch| *epoch != NO_EPOCH),
            partial_batches,
            leaves_batches_open: is_reader && matches!(self.kind, ClientKind::Cpp(_) | ClientKind::Go(_)),
            origin: self.origin.clone(),
            share: self.share.clone(),
        };
        let (consumer, deliveries) = topic.subscribe(options).await?;
        self.service.listing.subscribed(&self.client, said);
        let asked_to_end = Arc::new(AtomicBool::new(false));
        let sending = Sending {
            consumer_id: request.consumer_id,
            partition: topic.name().partition().and_then(|index| i32::try_from(index).ok()).unwrap_or(-1),
            outbox: self.outbox.clone(),
            metrics: self.service.metrics.clone(),
            asked_to_end: Arc::clone(&asked_to_end),
            knows_active_notices: self.protocol >= ACTIVE_CONSUMER_CHANGE_SINCE,
        };
        let successor: Option<Successor> =
            is_silent.then(|| Box::pin(self.service.broker.created(&name)) as _);
        let told = CancellationToken::new();
        let delivering = tokio::spawn(sending.run(deliveries, successor, told.clone().drop_guard()));
        Ok(Consuming {
            consumer,
            topic: topic.name().clone(),
            subscription: request.subscription,
            is_reader,
            discards_below: before.and_then(|before| before.discards_below),
            delivering,
            told,
            asked_to_end,
        })
    }

    pub(super) fn flow(&self, request: &CommandFlow) -> Result<(), Ended> {
        if request.message_permits == 0 {
            return Err(Ended::Violation("FLOW has zero permits".into()));
        }
        // An unknown consumer was closed while this command was in flight.
        if let Some(consuming) = self.consumers.get(&request.consumer_id) {
            consuming.consumer.flow(request.message_permits);
        }
        Ok(())
    }

    pub(super) async fn unsubscribe(&mut self, request: CommandUnsubscribe) -> Result<(), Ended> {
        let Some(consuming) = self.consumers.remove(&request.consumer_id) else {
            return self.refuse(request.request_id, Refused::no_consumer()).await;
        };
        consuming.asked_to_end.store(true, Ordering::Relaxed);
        match consuming.consumer.unsubscribe(request.force()).await {
            // The subscription may have been deleted with its topic.
            Ok(()) | Err(BrokerError::SubscriptionNotFound(_)) => {
                consuming.close().await;
                Ok(self.answers.answer(frames::success(request.request_id)).await?)
            }
            Err(error) => {
                consuming.asked_to_end.store(false, Ordering::Relaxed);
                self.consumers.insert(request.consumer_id, consuming);
                self.refuse(request.request_id, error.into()).await
            }
        }
    }

    /// Handles CLOSE_CONSUMER. An unknown consumer is treated as already closed.
    pub(super) async fn close_consumer(&mut self, request: CommandCloseConsumer) -> Result<(), Ended> {
        if let Some(consuming) = self.consumers.remove(&request.consumer_id) {
            consuming.consumer.end();
            consuming.close().await;
        }
        Ok(self.answers.answer(frames::success(request.request_id)).await?)
    }
}

/// Returns the sticky hash ranges of a Key_Shared consumer, or `None` if the broker assigns the keys.
fn key_ranges(meta: &KeySharedMeta) -> Option<Result<KeyRanges, Refused>> {
    if meta.key_shared_mode() != KeySharedMode::Sticky {
        return None;
    }
    let range = |range: &IntRange| {
        let ends = KeyHash::try_from(range.start).ok().zip(KeyHash::try_from(range.end).ok());
        ends.filter(|(start, end)| start <= end).map(|(start, end)| start..=end).ok_or_else(|| {
            let text = format!(
                "invalid key hash range {}-{}: expected ascending bounds from 0 to 65535",
                range.start, range.end
            );
            Refused::new(ServerError::ConsumerAssignError, text)
        })
    };
    Some(meta.hash_ranges.iter().map(range).collect())
}

/// Returns the start position of a new subscription. For a reader's start message, the whole entry is
/// delivered and the client skips the earlier messages in it.
fn start(request: &CommandSubscribe) -> Start {
    match &request.start_message_id {
        _ if request.start_message_rollback_duration_sec() > 0 => {
            Start::Since(seconds_ago(request.start_message_rollback_duration_sec()))
        }
        Some(id) => match place(id) {
            Place::Earliest => Start::Earliest,
            Place::Latest => Start::Latest,
            Place::At(position) => Start::At(position),
        },
        None if request.initial_position() == InitialPosition::Earliest => Start::Earliest,
        None => Start::Latest,
    }
}

/// The position that a message ID denotes in SUBSCRIBE or SEEK.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Earliest,
    Latest,
    At(Position),
}

pub(super) fn place(id: &MessageIdData) -> Place {
    // On the wire, earliest is -1:-1, and latest has `i64::MAX` in both fields. Entry -1 precedes the first
    // entry of its ledger, and so do the other negative entry IDs, which are aliases.
    const LATEST: u64 = i64::MAX as u64;
    let id = id.first_chunk_message_id.as_deref().unwrap_or(id);
    match (id.ledger_id, id.entry_id) {
        (u64::MAX, _) => Place::Earliest,
        (LATEST, _) => Place::Latest,
        (ledger, entry) if entry > LATEST => Place::At(Position { ledger, entry: 0 }),
        (ledger, entry) => Place::At(Position { ledger, entry }),
    }
}

fn seconds_ago(seconds: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX).saturating_sub(seconds.saturating_mul(1000))
}

/// The task that sends one consumer's deliveries.
struct Sending {
    consumer_id: u64,
    partition: i32,
    outbox: Outbox,
    metrics: Metrics,
    asked_to_end: Arc<AtomicBool>,
    knows_active_notices: bool,
}

/// Completes when a consumer's deleted topic is created again. Used for clients that omit
/// `force_topic_creation`: the C++ client and its wrappers.
///
/// Such a client resubscribes immediately after CLOSE_CONSUMER, which in Pulsar recreates the deleted topic.
/// If weir rejected the request, the client would retry forever, and a pattern consumer would fail entirely
/// on finding the topic missing from a listing, because it can only unsubscribe while connected. weir
/// therefore delays CLOSE_CONSUMER until the topic exists again.
type Successor = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Sending {
    /// Sends deliveries until the consumer closes. `notified` is dropped once nothing more will be sent about
    /// the close.
    async fn run(self, mut deliveries: Deliveries, successor: Option<Successor>, told: DropGuard) {
        let mut active = deliveries.active();
        loop {
            let delivery = tokio::select! {
                biased;
                // The channel closes with the consumer, which `deliveries` then reports.
                Ok(()) = active.changed(), if self.knows_active_notices => {
                    let is_active = *active.borrow_and_update();
                    if self.tell_active(is_active).await.is_err() {
                        return;
                    }
                    continue;
                }
                delivery = deliveries.next() => delivery,
            };
            let Some(delivery) = delivery else { break };
            if self.send(delivery).await.is_err() {
                return;
            }
        }
        self.tell_closed(deliveries, successor, told).await;
    }

    /// Tells the client whether it is the active consumer of a Failover subscription.
    async fn tell_active(&self, is_active: Option<bool>) -> Result<(), Closed> {
        let change = CommandActiveConsumerChange { consumer_id: self.consumer_id, is_active };
        self.outbox.send(frames::simple(change)).await
    }

    async fn send(&self, delivery: Delivery) -> Result<(), Closed> {
        let left = delivery.left.iter().flat_map(|left| left.iter().copied());
        let command = CommandMessage {
            consumer_id: self.consumer_id,
            ack_set: ack_set::from_unacked(left),
            message_id: MessageIdData {
                ledger_id: delivery.position.ledger,
                entry_id: delivery.position.entry,
                partition: Some(self.partition),
                ..MessageIdData::default()
            },
            redelivery_count: (delivery.redelivery_count > 0).then_some(delivery.redelivery_count),
            consumer_epoch: delivery.consumer_epoch,
        };
        self.metrics.delivered_messages.inc_by(u64::from(delivery.messages));
        self.metrics.delivered_bytes.inc_by(delivery.entry.len() as u64);
        // Some clients interpret the first bytes of every entry as a checksum.
        let entry = deliverable(&delivery.entry).unwrap_or(delivery.entry);
        self.outbox.deliver(frames::message(command, entry), delivery.held).await
    }

    /// Notifies the client that the broker has closed the consumer.
    async fn tell_closed(self, deliveries: Deliveries, successor: Option<Successor>, told: DropGuard) {
        if self.asked_to_end.load(Ordering::Relaxed) {
            return;
        }
        if let Some(successor) = successor
            && deliveries.is_topic_deleted().await
        {
            drop(told);
            successor.await;
        }
        let closed = CommandCloseConsumer {
            consumer_id: self.consumer_id,
            request_id: NO_REQUEST,
            ..CommandCloseConsumer::default()
        };
        let _gone = self.outbox.send(frames::simple(closed)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_id_maps_to_start_position() {
        let id = |ledger_id, entry_id| MessageIdData { ledger_id, entry_id, ..MessageIdData::default() };
        assert_eq!(place(&id(u64::MAX, u64::MAX)), Place::Earliest);
        assert_eq!(place(&id(i64::MAX as u64, i64::MAX as u64)), Place::Latest);
        assert_eq!(place(&id(3, 7)), Place::At(Position { ledger: 3, entry: 7 }));
        assert_eq!(place(&id(3, u64::MAX)), Place::At(Position { ledger: 3, entry: 0 }));
    }
}
