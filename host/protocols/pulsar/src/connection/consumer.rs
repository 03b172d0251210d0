//! Handlers for SUBSCRIBE, FLOW, UNSUBSCRIBE and CLOSE_CONSUMER, and the task that sends a consumer's
//! deliveries.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};
use weir_broker::{
    BrokerError, Consumer, ConsumerOptions, Deliveries, Delivery, KeyRanges, LastSeek, SubscriptionStart,
    SubscriptionType, Topic,
};
use weir_filter::Applicant;
use weir_pipeline::KeyHash;
use weir_pulsar_common::{ClientKind, ConnectionError, Masking, RequestError, UnsubscribeGuard, frames};
use weir_schema::SchemaKind;
use weir_types::{Position, TopicName};
use weir_wire::pulsar::command::{
    CommandActiveConsumerChange, CommandCloseConsumer, CommandFlow, CommandMessage, CommandSubscribe,
    CommandUnsubscribe, InitialPosition, IntRange, KeySharedMeta, KeySharedMode, MessageIdData, SubType,
};
use weir_wire::pulsar::{NO_REQUEST, ServerError, ack_set};

use super::session::Lease;
use super::{Connection, schema};
use crate::errors::refusal;
use crate::outbox::{Closed, Outbox};
use weir_net::Metrics;

/// The consumer epoch that a client without epoch support may send: −1.
pub(super) const NO_EPOCH: u64 = u64::MAX;

/// The protocol version that introduced ACTIVE_CONSUMER_CHANGE.
const ACTIVE_CONSUMER_CHANGE_SINCE: i32 = 12;

/// A consumer of this connection.
pub(super) struct ConsumerHandle {
    pub(super) consumer: Consumer,
    pub(super) topic: TopicName,
    pub(super) subscription: String,
    is_reader: bool,
    /// Whether the handle must outlast the client's [echo](ClientKind::echoes_close) of a close. A non-durable subscription
    /// would otherwise end there, and forget a seek.
    outlasts_echo: bool,
    /// The client acknowledges messages below this position without passing them to the application. The Go
    /// client does this after a seek.
    pub(super) discards_below: Option<Position>,
    /// The task that sends deliveries. It ends when the broker closes the consumer.
    delivery_task: JoinHandle<()>,
    /// Cancelled once the delivery task has sent everything for the consumer, including CLOSE_CONSUMER.
    close_notified: CancellationToken,
    /// Set when the client itself requested the close, so that it gets no CLOSE_CONSUMER.
    closed_by_client: Arc<AtomicBool>,
    /// Set just before the response to SUBSCRIBE is sent. A reconnecting C++ client can send FLOW earlier, and then grants
    /// those permits again. Without a receiver queue, it would discard the second message.
    accepts_flow: Arc<AtomicBool>,
    /// Set just before CLOSE_CONSUMER is sent.
    is_close_sent: Arc<AtomicBool>,
    unsubscribe_guard: Option<UnsubscribeGuard>,
    _lease: Lease,
}

impl ConsumerHandle {
    /// Returns a future that completes once the client has been notified that its consumer was closed.
    pub(super) fn close_notified(&self) -> WaitForCancellationFutureOwned {
        self.close_notified.clone().cancelled_owned()
    }

    /// Closes the consumer in the broker. Unacknowledged messages will be redelivered.
    pub(super) async fn close(self) {
        self.delivery_task.abort();
        // The cancellation error is expected. Nothing is sent for the consumer after this.
        let _aborted = self.delivery_task.await;
    }
}

impl Connection<'_> {
    pub(super) async fn subscribe(
        &mut self,
        request: CommandSubscribe,
        lease: Lease,
    ) -> Result<(), ConnectionError> {
        let (id, request_id) = (request.consumer_id, request.request_id);
        if self.consumers.get(&id).is_some_and(|existing| !existing.consumer.is_closed()) {
            return Ok(self.responses.push_ready(frames::success(request_id)).await?);
        }
        // Keep the closed consumer until its replacement exists: a reader's subscription lives only as long
        // as its consumers, and the broker closes them on a seek.
        let closed = self.consumers.remove(&id);
        let role = self.client.role.clone();
        let applicant = TopicName::new(&request.topic)
            .map(|topic| Applicant::new(&topic, &request.subscription, role.as_deref()));
        let answered = CancellationToken::new();
        let answering = answered.clone().drop_guard();
        let created = self.new_consumer(request, closed.as_ref(), lease, answered).await;
        let refusals = self.service.broker.refusals();
        match (applicant, &created) {
            (Ok(applicant), Ok(_)) => refusals.admitted(&applicant),
            // A busy subscription or a missing topic is ordinary.
            (Ok(applicant), Err(error))
                if error.code == ServerError::NotAllowedError || error.is_temporary() =>
            {
                refusals.refused(applicant, &error.text);
            }
            _ => {}
        }
        let handle = match created {
            Ok(handle) => handle,
            Err(error) => {
                self.consumers.extend(closed.map(|closed| (id, closed)));
                return self.reject(request_id, error).await;
            }
        };
        if let Some(closed) = closed {
            closed.close().await;
        }
        let (accepts_flow, outbox) = (Arc::clone(&handle.accepts_flow), self.outbox.clone());
        self.consumers.insert(id, handle);
        let respond = async move {
            accepts_flow.store(true, Ordering::Release);
            let _closed = outbox.send(frames::success(request_id)).await;
            drop(answering);
            None
        };
        Ok(self.responses.push(respond).await?)
    }

    /// Creates a consumer. `previous` is the consumer with the same ID that the broker closed, if any. Nothing is sent
    /// for the new one until `answered` is cancelled.
    async fn new_consumer(
        &self,
        request: CommandSubscribe,
        previous: Option<&ConsumerHandle>,
        lease: Lease,
        answered: CancellationToken,
    ) -> Result<ConsumerHandle, RequestError> {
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
            return Err(RequestError::not_allowed(text));
        }
        if request.replicate_subscription_state() {
            let text = "geo-replication is not supported: subscribe without replicateSubscriptionState";
            return Err(RequestError::not_allowed(text));
        }
        if request.key_shared_meta.as_ref().is_some_and(KeySharedMeta::entry_bucket_dispatch) {
            let text = "entry-bucket dispatch is not supported: subscribe without entryBucketDispatch";
            return Err(RequestError::not_allowed(text));
        }
        self.check_handle_limit()?;
        let name = TopicName::new(&request.topic)?;
        let durable = request.durable();
        // After a seek, consumers other than readers also send a start message ID.
        let is_reader = previous.map_or_else(
            || self.kind.is_reader(&request),
            |previous| previous.is_reader && !durable && kind == SubscriptionType::Exclusive,
        );
        let start_point = self.kind.start_point(&request);
        let metadata = frames::properties(request.metadata.clone());
        let partial_batches = self.kind.partial_batches(&metadata, is_reader)?;
        // Like a reader, any client that honours an `ack_set` gets one.
        let index_acked_batches = self.kind.partial_batches(&metadata, true)?;
        let support = self.kind.batch_support(&metadata, is_reader)?;
        let priority = request.priority_level();
        let key_ranges = request.key_shared_meta.as_ref().and_then(key_ranges).transpose()?;
        // A reconnecting client that omits the flag has not asked to recreate the topic. See
        // `TopicRecreated`.
        let omits_creation_flag = request.force_topic_creation.is_none();
        let create = request.force_topic_creation() && !(omits_creation_flag && previous.is_some());
        let topic = self.service.broker.topic(&name, create).await.map_err(refusal)?;
        let schema = request.schema.as_ref().map(schema::read).transpose()?.flatten();
        let accepts_any_schema = schema.as_ref().is_some_and(|schema| schema.kind == SchemaKind::AutoConsume);
        if let Some(schema) = schema {
            topic.check_schema(schema).await.map_err(refusal)?;
        }
        let start = match previous {
            // The topic was recreated, so all its messages are newer than the consumer.
            Some(previous) if !previous.consumer.consumes(&topic) => SubscriptionStart::Earliest,
            _ => start(&request),
        };
        let subscription_properties = frames::properties(request.subscription_properties);
        let options = ConsumerOptions {
            subscription: request.subscription.clone(),
            kind,
            start,
            durable,
            create: true,
            consumer_name: request.consumer_name.unwrap_or_default(),
            metadata,
            subscription_properties: subscription_properties.clone(),
            accepts_any_schema,
            priority,
            key_ranges,
            consumer_epoch: request.consumer_epoch.filter(|epoch| *epoch != NO_EPOCH),
            partial_batches,
            index_acked_batches,
            assumes_index_acks: support.masking == Masking::ByDefault,
            keeps_masked_timers: support.keeps_masked_timers,
            completes_oldest_copy: support.completes_oldest_copy,
            start_point,
            last_seek: previous.map_or(LastSeek::Unknown, |previous| previous.consumer.last_seek()),
            is_reader,
            never_acks_masked: is_reader && matches!(self.kind, ClientKind::Cpp(_) | ClientKind::Go(_)),
            origin: self.origin.clone(),
            budget: self.share.clone(),
        };
        let is_new = topic.subscription_properties(&request.subscription).is_err();
        let (consumer, deliveries) = self.join(&topic, options).await?;
        self.service.listing.record_subscription(&self.client, subscription_properties);
        let unsubscribe_guard = match durable {
            true => self.unsubscribe_guard(&topic, &request.subscription, is_new).await?,
            false => None,
        };
        let closed_by_client = Arc::new(AtomicBool::new(false));
        let is_close_sent = Arc::new(AtomicBool::new(false));
        let task = DeliveryTask {
            consumer_id: request.consumer_id,
            partition: topic.name().partition().and_then(|index| i32::try_from(index).ok()).unwrap_or(-1),
            outbox: self.outbox.clone(),
            metrics: self.service.metrics.clone(),
            closed_by_client: Arc::clone(&closed_by_client),
            is_close_sent: Arc::clone(&is_close_sent),
            supports_active_change: self.protocol >= ACTIVE_CONSUMER_CHANGE_SINCE,
            answered,
        };
        let topic_recreated: Option<TopicRecreated> =
            omits_creation_flag.then(|| Box::pin(self.service.broker.wait_until_created(&name)) as _);
        let notified = CancellationToken::new();
        let task = task.run(deliveries, topic_recreated, notified.clone().drop_guard());
        let delivery_task = tokio::spawn(self.panics.watch("the deliveries of a consumer", task));
        Ok(ConsumerHandle {
            unsubscribe_guard,
            consumer,
            topic: topic.name().clone(),
            subscription: request.subscription,
            is_reader,
            outlasts_echo: !durable && self.kind.echoes_close(),
            discards_below: previous.and_then(|previous| previous.discards_below),
            delivery_task,
            close_notified: notified,
            closed_by_client,
            accepts_flow: Arc::default(),
            is_close_sent,
            _lease: lease,
        })
    }

    /// Returns the guard for a new consumer of a durable subscription. `is_new` if it has created that.
    async fn unsubscribe_guard(
        &self,
        topic: &Arc<Topic>,
        subscription: &str,
        is_new: bool,
    ) -> Result<Option<UnsubscribeGuard>, RequestError> {
        let (listing, kept) = (&self.service.listing, self.service.broker.kept_subscriptions());
        let guard =
            UnsubscribeGuard::new(listing, kept, (&self.client, self.kind), topic.name(), subscription);
        if let Some(visibility) = guard.as_ref().map(UnsubscribeGuard::visibility) {
            let is_hidden = async {
                listing.can_hide() && Box::pin(visibility.is_surely_hidden()).await.unwrap_or(false)
            };
            if topic.check_by_name(subscription, is_new, is_hidden).await.map_err(refusal)? {
                visibility.set_by_name();
            }
        }
        Ok(guard)
    }

    /// Adds a consumer to its subscription, in the place of any whose connection is dead.
    async fn join(
        &self,
        topic: &Arc<Topic>,
        options: ConsumerOptions,
    ) -> Result<(Consumer, Deliveries), RequestError> {
        let mut joined = topic.subscribe(options.clone()).await;
        if matches!(joined, Err(BrokerError::ConsumerBusy(_) | BrokerError::ConsumerAssign(_))) {
            self.peers.evict_dead(self.client.connection, topic.rival_connections(&options)).await?;
            joined = topic.subscribe(options).await;
        }
        joined.map_err(refusal)
    }

    pub(super) async fn flow(&self, request: &CommandFlow) -> Result<(), ConnectionError> {
        if request.message_permits == 0 {
            return Err(ConnectionError::Violation("FLOW has zero permits".into()));
        }
        // An unknown consumer was closed while this command was in flight.
        let Some(handle) = self.consumers.get(&request.consumer_id) else { return Ok(()) };
        if !handle.accepts_flow.load(Ordering::Acquire) {
            return Ok(());
        }
        handle.consumer.flow(request.message_permits);
        if self.kind.misses_early_close() && handle.is_close_sent.load(Ordering::Acquire) {
            self.outbox.send(frames::simple(close_notice(request.consumer_id))).await?;
        }
        Ok(())
    }

    pub(super) async fn unsubscribe(&mut self, request: CommandUnsubscribe) -> Result<(), ConnectionError> {
        if let Some(guard) =
            self.consumers.get(&request.consumer_id).and_then(|it| it.unsubscribe_guard.clone())
        {
            let is_hidden = Box::pin(async { Ok(guard.visibility().is_hidden().await?) });
            if let Some(close) =
                guard.replacement(&request, self.service.broker.kept_subscriptions(), is_hidden).await
            {
                return self.close_consumer(close).await;
            }
        }
        let Some(handle) = self.consumers.remove(&request.consumer_id) else {
            return self.reject(request.request_id, RequestError::no_consumer()).await;
        };
        handle.closed_by_client.store(true, Ordering::Relaxed);
        match handle.consumer.unsubscribe(request.force()).await {
            // The subscription may have been deleted with its topic.
            Ok(()) | Err(BrokerError::SubscriptionNotFound(_)) => {
                handle.close().await;
                Ok(self.responses.push_ready(frames::success(request.request_id)).await?)
            }
            Err(error) => {
                handle.closed_by_client.store(false, Ordering::Relaxed);
                self.consumers.insert(request.consumer_id, handle);
                self.reject(request.request_id, refusal(error)).await
            }
        }
    }

    /// Handles CLOSE_CONSUMER. An unknown consumer is treated as already closed.
    pub(super) async fn close_consumer(
        &mut self,
        request: CommandCloseConsumer,
    ) -> Result<(), ConnectionError> {
        let is_echo = self.consumers.get_mut(&request.consumer_id).is_some_and(|handle| {
            handle.is_close_sent.load(Ordering::Acquire) && std::mem::take(&mut handle.outlasts_echo)
        });
        if !is_echo && let Some(handle) = self.consumers.remove(&request.consumer_id) {
            handle.consumer.mark_closed_by_client();
            handle.close().await;
        }
        Ok(self.responses.push_ready(frames::success(request.request_id)).await?)
    }
}

/// Returns the sticky hash ranges of a Key_Shared consumer, or `None` if the broker assigns the keys.
fn key_ranges(meta: &KeySharedMeta) -> Option<Result<KeyRanges, RequestError>> {
    if meta.key_shared_mode() != KeySharedMode::Sticky {
        return None;
    }
    let range = |range: &IntRange| {
        let bounds = KeyHash::try_from(range.start).ok().zip(KeyHash::try_from(range.end).ok());
        bounds.filter(|(start, end)| start <= end).map(|(start, end)| start..=end).ok_or_else(|| {
            let text = format!(
                "invalid key hash range {}-{}: expected ascending bounds from 0 to 65535",
                range.start, range.end
            );
            RequestError::new(ServerError::ConsumerAssignError, text)
        })
    };
    Some(meta.hash_ranges.iter().map(range).collect())
}

/// Returns the start position of a new subscription. For a reader's start message, the whole entry is
/// delivered and the client skips the earlier messages in it.
fn start(request: &CommandSubscribe) -> SubscriptionStart {
    match &request.start_message_id {
        _ if request.start_message_rollback_duration_sec() > 0 => {
            SubscriptionStart::Since(seconds_ago(request.start_message_rollback_duration_sec()))
        }
        Some(id) => target_position(id),
        None if request.initial_position() == InitialPosition::Earliest => SubscriptionStart::Earliest,
        None => SubscriptionStart::Latest,
    }
}

/// Returns the position that a message ID denotes in SUBSCRIBE or SEEK.
pub(super) fn target_position(id: &MessageIdData) -> SubscriptionStart {
    // On the wire, earliest is -1:-1, and latest has `i64::MAX` in both fields. Entry -1 precedes the first
    // entry of its ledger, and so do the other negative entry IDs, which are aliases.
    const LATEST: u64 = i64::MAX as u64;
    let id = id.first_chunk_message_id.as_deref().unwrap_or(id);
    match (id.ledger_id, id.entry_id) {
        (u64::MAX, _) => SubscriptionStart::Earliest,
        (LATEST, _) => SubscriptionStart::Latest,
        (ledger, entry) if entry > LATEST => SubscriptionStart::At(Position { ledger, entry: 0 }),
        (ledger, entry) => SubscriptionStart::At(Position { ledger, entry }),
    }
}

fn seconds_ago(seconds: u64) -> u64 {
    weir_model::timestamp(SystemTime::now()).saturating_sub(seconds.saturating_mul(1000))
}

/// The task that sends one consumer's deliveries.
struct DeliveryTask {
    consumer_id: u64,
    partition: i32,
    outbox: Outbox,
    metrics: Metrics,
    closed_by_client: Arc<AtomicBool>,
    is_close_sent: Arc<AtomicBool>,
    supports_active_change: bool,
    /// Cancelled once the response to SUBSCRIBE is in the outbox. Clients disregard what precedes that response.
    answered: CancellationToken,
}

/// Completes when a consumer's deleted topic is created again. Used for clients that omit
/// `force_topic_creation`: the C++ client and its wrappers.
///
/// Such a client resubscribes immediately after CLOSE_CONSUMER, which in Pulsar recreates the deleted topic.
/// If weir rejected the request, the client would retry forever, and a pattern consumer would fail entirely
/// on finding the topic missing from a listing, because it can only unsubscribe while connected. weir
/// therefore delays CLOSE_CONSUMER until the topic exists again.
type TopicRecreated = Pin<Box<dyn Future<Output = ()> + Send>>;

impl DeliveryTask {
    /// Sends deliveries until the consumer closes. `notified` is dropped once nothing more will be sent about
    /// the close.
    async fn run(
        self,
        mut deliveries: Deliveries,
        topic_recreated: Option<TopicRecreated>,
        notified: DropGuard,
    ) {
        let mut active = deliveries.active();
        self.answered.cancelled().await;
        loop {
            let delivery = tokio::select! {
                biased;
                // The channel closes with the consumer, which `deliveries` then reports.
                Ok(()) = active.changed(), if self.supports_active_change => {
                    let is_active = *active.borrow_and_update();
                    let change = CommandActiveConsumerChange { consumer_id: self.consumer_id, is_active };
                    if self.outbox.send(frames::simple(change)).await.is_err() {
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
        self.notify_closed(deliveries, topic_recreated, notified).await;
    }

    async fn send(&self, delivery: Delivery) -> Result<(), Closed> {
        let unacked = delivery.ack_set.iter().flat_map(|unacked| unacked.iter().copied());
        let command = CommandMessage {
            consumer_id: self.consumer_id,
            ack_set: ack_set::from_unacked(unacked),
            message_id: MessageIdData {
                ledger_id: delivery.position.ledger,
                entry_id: delivery.position.entry,
                partition: Some(self.partition),
                batch_size: delivery.tag,
                ..MessageIdData::default()
            },
            redelivery_count: (delivery.redelivery_count > 0).then_some(delivery.redelivery_count),
            consumer_epoch: delivery.consumer_epoch,
        };
        self.metrics.delivered_messages.inc_by(u64::from(delivery.messages));
        self.metrics.delivered_bytes.inc_by(delivery.entry.len() as u64);
        self.outbox.deliver(frames::message(command, &delivery.entry), delivery.reservation).await
    }

    /// Notifies the client that the broker has closed the consumer.
    async fn notify_closed(
        self,
        deliveries: Deliveries,
        topic_recreated: Option<TopicRecreated>,
        notified: DropGuard,
    ) {
        if self.closed_by_client.load(Ordering::Relaxed) {
            return;
        }
        if let Some(topic_recreated) = topic_recreated
            && deliveries.is_topic_deleted().await
        {
            drop(notified);
            topic_recreated.await;
        }
        self.is_close_sent.store(true, Ordering::Release);
        let _closed = self.outbox.send(frames::simple(close_notice(self.consumer_id))).await;
    }
}

fn close_notice(consumer_id: u64) -> CommandCloseConsumer {
    CommandCloseConsumer { consumer_id, request_id: NO_REQUEST, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_id_maps_to_start_position() {
        let id = |ledger_id, entry_id| MessageIdData { ledger_id, entry_id, ..MessageIdData::default() };
        assert_eq!(target_position(&id(u64::MAX, u64::MAX)), SubscriptionStart::Earliest);
        assert_eq!(target_position(&id(i64::MAX as u64, i64::MAX as u64)), SubscriptionStart::Latest);
        assert_eq!(target_position(&id(3, 7)), SubscriptionStart::At(Position { ledger: 3, entry: 7 }));
        assert_eq!(
            target_position(&id(3, u64::MAX)),
            SubscriptionStart::At(Position { ledger: 3, entry: 0 })
        );
    }
}
