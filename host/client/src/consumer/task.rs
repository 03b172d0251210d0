//! The consumer task for one topic or partition.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use tracing::{info, warn};
use weir_wire::pulsar::Command;
use weir_wire::pulsar::codec::MAX_UNCOMPRESSED_SIZE;
use weir_wire::pulsar::command::{
    CommandCloseConsumer, CommandFlow, CommandSubscribe, MessageIdData, Schema, SchemaType,
};
use weir_wire::pulsar::entry::{Entry, verify_checksum};

use super::permits::PermitShare;
use super::{CloseReply, ConsumerOptions};
use crate::client::{Client, pairs, partition_of};
use crate::connection::{Connection, DeliveredEntry, IGNORED_REQUEST_ID};
use crate::error::Error;
use crate::message::{BatchAcks, MessageId, ReceivedMessage};

/// The parameters of one topic's subscription.
#[derive(Debug)]
pub(super) struct SubscribeSpec {
    pub(super) client: Client,
    pub(super) topic: Arc<str>,
    pub(super) subscription: String,
    pub(super) id: u64,
    /// The topic's source number within its consumer.
    pub(super) source: usize,
    pub(super) options: ConsumerOptions,
    pub(super) share: PermitShare,
}

/// The signals that stop a task.
#[derive(Debug)]
pub(super) struct ShutdownSignals {
    /// The close request, sent before the consumer stops receiving. The sender is dropped with the consumer.
    pub(super) close_rx: oneshot::Receiver<CloseReply>,
    /// Set while the consumer is closing, so that the task does not subscribe again.
    pub(super) closing: Arc<AtomicBool>,
}

#[derive(Debug)]
pub(super) struct Task {
    spec: SubscribeSpec,
    messages: mpsc::Sender<Result<ReceivedMessage, Error>>,
    subscribed: watch::Sender<Option<Connection>>,
    connection: Connection,
    deliveries: mpsc::Receiver<DeliveredEntry>,
    shutdown: ShutdownSignals,
    /// Permits that the server still holds. Negative if a batch was larger than the remaining permits.
    permits: i64,
    /// The highest entry id passed to the consumer.
    last: Option<MessageIdData>,
}

/// The first protocol version in which servers accept [`any_schema`].
const ANY_SCHEMA_VERSION: i32 = 21;

/// Initial backoff between attempts to subscribe. It doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

impl Task {
    /// Subscribes and grants the initial permits.
    pub(super) async fn start(
        spec: SubscribeSpec,
        messages: mpsc::Sender<Result<ReceivedMessage, Error>>,
        subscribed: watch::Sender<Option<Connection>>,
        shutdown: ShutdownSignals,
    ) -> Result<Self, Error> {
        let ActiveSubscription { connection, deliveries, permits } = spec.subscribe(None).await?;
        subscribed.send_replace(Some(connection.clone()));
        Ok(Self { spec, messages, subscribed, connection, deliveries, shutdown, permits, last: None })
    }

    /// Runs until the consumer is dropped or closed, or subscribing again fails permanently.
    pub(super) async fn run(mut self) {
        let close_reply = loop {
            tokio::select! {
                close_reply = &mut self.shutdown.close_rx => break close_reply.ok(),
                delivered = self.deliveries.recv() => match delivered {
                    Some(delivered) => if let Err(close_reply) = self.forward_entry(delivered).await { break close_reply },
                    // Do not subscribe again; wait for the close request.
                    None if self.shutdown.closing.load(Ordering::Relaxed) => {
                        break (&mut self.shutdown.close_rx).await.ok();
                    }
                    None => {
                        self.subscribed.send_replace(None);
                        if !self.subscribe_again().await {
                            return;
                        }
                    }
                },
            }
        };
        self.close(close_reply).await;
    }

    /// Passes an entry's messages to the consumer and returns their permits to the server. Returns `Err` with
    /// the close request if the consumer closes.
    async fn forward_entry(&mut self, delivered: DeliveredEntry) -> Result<(), Option<CloseReply>> {
        let (received, permits) =
            self.spec.messages(&delivered).unwrap_or_else(|error| (vec![Err(error)], 1));
        for message in received {
            // Handle a close request even while the channel is full.
            tokio::select! {
                sent = self.messages.send(message) => if sent.is_err() {
                    return Err((&mut self.shutdown.close_rx).await.ok());
                },
                close_reply = &mut self.shutdown.close_rx => return Err(close_reply.ok()),
            }
        }
        // A message that a filter withheld or rescheduled arrives late, and may have a negative entry id.
        let order = |id: &MessageIdData| (id.ledger_id, id.entry_id.cast_signed());
        self.last = self.last.take().into_iter().chain([delivered.message.message_id]).max_by_key(order);
        self.permits -= i64::from(permits);
        // The share may have shrunk below the permits that the server still holds.
        let share = i64::from(self.spec.share.messages());
        let used = share - self.permits;
        if used > share / 2 {
            self.connection.send(&flow(self.spec.id, used as u32));
            self.permits = share;
        }
        Ok(())
    }

    /// Retries subscribing until it succeeds. Returns false if the consumer is closed or the error is
    /// permanent.
    async fn subscribe_again(&mut self) -> bool {
        let mut backoff = INITIAL_BACKOFF;
        loop {
            if self.messages.is_closed() {
                return false;
            }
            match self.spec.subscribe(self.last.as_ref()).await {
                Ok(ActiveSubscription { connection, deliveries, permits }) => {
                    self.subscribed.send_replace(Some(connection.clone()));
                    (self.connection, self.deliveries, self.permits) = (connection, deliveries, permits);
                    return true;
                }
                Err(error) if error.is_permanent() => {
                    warn!(topic = %self.spec.topic, %error, "consumer stopped after a permanent error");
                    let topic = Arc::clone(&self.spec.topic);
                    let ended = Error::TopicEnded { topic, source: Arc::new(error) };
                    // The consumer may have been dropped.
                    drop(self.messages.send(Err(ended)).await);
                    return false;
                }
                Err(error) => {
                    info!(topic = %self.spec.topic, %error, ?backoff, "cannot reconnect the consumer; will retry");
                    tokio::select! {
                        () = sleep(backoff) => {}
                        close_reply = &mut self.shutdown.close_rx => {
                            // The consumer is not connected, so there is nothing to close.
                            if let Ok(closed) = close_reply {
                                drop(closed.send(Ok(())));
                            }
                            return false;
                        }
                    }
                    backoff = MAX_BACKOFF.min(backoff * 2);
                }
            }
        }
    }

    /// Closes the consumer on the server. Waits for the response after an explicit close, but not after a
    /// drop.
    async fn close(self, close_reply: Option<CloseReply>) {
        self.connection.remove_consumer(self.spec.id);
        let close = |request_id| close(self.spec.id, request_id);
        match close_reply {
            Some(closed) => {
                let outcome = self.connection.request(close).await;
                // A closed connection also closes the consumer, so it counts as success.
                let outcome = if self.connection.is_closed() { Ok(()) } else { outcome.map(|_| ()) };
                // The caller may have stopped waiting.
                drop(closed.send(outcome));
            }
            None => self.connection.send(&close(IGNORED_REQUEST_ID).into()),
        }
    }
}

/// A topic's subscription on one connection.
struct ActiveSubscription {
    connection: Connection,
    deliveries: mpsc::Receiver<DeliveredEntry>,
    permits: i64,
}

/// Guard for a pending SUBSCRIBE. If it is dropped before the response, it closes the consumer, which the
/// server may already have created.
struct SubscribeGuard<'s> {
    connection: &'s Connection,
    id: u64,
    is_answered: bool,
}

impl Drop for SubscribeGuard<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.connection.remove_consumer(self.id);
            self.connection.send(&close(self.id, IGNORED_REQUEST_ID).into());
        }
    }
}

impl SubscribeSpec {
    /// Subscribes and grants the initial permits. A non-durable subscription resumes after `last`, because
    /// the server does not remember its position.
    async fn subscribe(&self, last: Option<&MessageIdData>) -> Result<ActiveSubscription, Error> {
        let connection = self.client.connection_for(&self.topic).await?;
        // A server may exceed the permits by one batch, but that is a single entry, so the entries in flight
        // never outnumber the permits.
        let deliveries = connection.add_consumer(self.id, self.options.queue.max(1) as usize + 1)?;
        let next = last.filter(|_| !self.options.durable).map(|last| MessageIdData {
            ledger_id: last.ledger_id,
            entry_id: last.entry_id + 1,
            ..Default::default()
        });
        let mut guard = SubscribeGuard { connection: &connection, id: self.id, is_answered: false };
        let response = connection
            .request(|request_id| CommandSubscribe {
                topic: self.topic.to_string(),
                subscription: self.subscription.clone(),
                sub_type: self.options.sub_type.into(),
                consumer_id: self.id,
                request_id,
                consumer_name: self.options.name.clone(),
                durable: Some(self.options.durable),
                metadata: pairs(&self.options.properties),
                start_message_id: next,
                initial_position: Some(self.options.initial_position.into()),
                force_topic_creation: Some(self.options.create_topic),
                schema: (connection.server.protocol_version >= ANY_SCHEMA_VERSION).then(any_schema),
                ..Default::default()
            })
            .await;
        guard.is_answered = !matches!(response, Err(Error::Timeout { .. }));
        drop(guard);
        let subscribed = response.and_then(|response| match response {
            Command::Success(_) => Ok(()),
            other => Err(Error::Answer { request: "SUBSCRIBE", answer: other.name() }),
        });
        subscribed.inspect_err(|_| connection.remove_consumer(self.id))?;
        let permits = self.share.messages();
        connection.send(&flow(self.id, permits));
        Ok(ActiveSubscription { connection, deliveries, permits: permits.into() })
    }

    /// Returns the unacknowledged messages of an entry and the number of permits that the entry uses.
    fn messages(
        &self,
        delivered: &DeliveredEntry,
    ) -> Result<(Vec<Result<ReceivedMessage, Error>>, u32), Error> {
        let id = &delivered.message.message_id;
        let failed = |source| Error::Entry {
            topic: self.topic.clone(),
            ledger: id.ledger_id,
            entry: id.entry_id,
            source: Arc::new(source),
        };
        verify_checksum(&delivered.entry).map_err(failed)?;
        let entry = Entry::parse(&delivered.entry).map_err(failed)?;
        let permits = entry.messages();
        let open = entry.open(MAX_UNCOMPRESSED_SIZE).map_err(failed)?;
        let batch =
            open.is_batch().then(|| Arc::new(BatchAcks::new(open.len() as u32, &delivered.message.ack_set)));
        let partition =
            id.partition.filter(|partition| *partition >= 0).unwrap_or_else(|| partition_of(&self.topic));
        let mut received = Vec::with_capacity(open.len());
        for (index, message) in open.messages().enumerate() {
            let is_unacked = batch.as_ref().is_none_or(|batch| batch.is_unacked(index as u32));
            if !is_unacked || message.is_compacted_out() {
                continue;
            }
            let index = if batch.is_some() { index as i32 } else { -1 };
            let properties = message.properties().map(|(name, value)| (name.to_owned(), value.to_owned()));
            received.push(Ok(ReceivedMessage {
                topic: self.topic.clone(),
                id: MessageId::new(id, partition, index),
                redelivery_count: delivered.message.redelivery_count(),
                producer_name: message.producer_name().to_owned(),
                sequence_id: message.sequence_id(),
                publish_time: message.publish_time(),
                event_time: message.event_time(),
                key: message.key().map(str::to_owned),
                key_is_base64: message.key_is_base64(),
                properties: properties.collect(),
                payload: message.payload(),
                source: self.source,
                batch: batch.clone(),
            }));
        }
        Ok((received, permits))
    }
}

fn close(consumer_id: u64, request_id: u64) -> CommandCloseConsumer {
    CommandCloseConsumer { consumer_id, request_id, ..Default::default() }
}

/// Returns the `AutoConsume` schema, which declares that the consumer reads any schema. While a consumer
/// without a schema is connected, the server rejects clients that would add the topic's first schema.
fn any_schema() -> Schema {
    let (name, schema_data, properties) = Default::default();
    Schema { name, schema_data, schema_type: SchemaType::AutoConsume.into(), properties }
}

fn flow(consumer_id: u64, message_permits: u32) -> Command {
    CommandFlow { consumer_id, message_permits }.into()
}
