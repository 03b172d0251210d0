//! Handlers for PRODUCER and CLOSE_PRODUCER.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use weir_broker::{AccessMode, Admission, BrokerError, Producer, ProducerOptions};
use weir_pulsar_common::{ConnectionError, RequestError, frames};
use weir_store::StoreError;
use weir_types::{Domain, TopicName};
use weir_wire::pulsar::NO_REQUEST;
use weir_wire::pulsar::command::{
    CommandCloseProducer, CommandProducer, CommandProducerSuccess, ProducerAccessMode,
};

use super::Connection;
use super::session::Lease;
use crate::errors::refusal;
use crate::outbox::OutboundFrame;

/// A producer of this connection, which may still be waiting for exclusive access.
pub(super) struct ProducerHandle {
    /// Set once the producer may send.
    producer: Arc<OnceLock<Producer>>,
    response: ProducerResponse,
    /// The task that waits for exclusive access and then for the broker to close the producer, and notifies
    /// the client of each.
    watch_task: JoinHandle<()>,
    _lease: Lease,
}

/// The data of a PRODUCER_SUCCESS response.
#[derive(Clone)]
struct ProducerResponse {
    name: String,
    schema_version: Bytes,
}

impl ProducerResponse {
    /// Encodes the response. `producer` is `None` while it waits for exclusive access.
    fn frame(&self, request_id: u64, producer: Option<&Producer>) -> OutboundFrame {
        frames::simple(CommandProducerSuccess {
            request_id,
            producer_name: self.name.clone(),
            last_sequence_id: Some(
                producer.and_then(Producer::last_sequence_id).map_or(-1, u64::cast_signed),
            ),
            schema_version: Some(self.schema_version.clone()),
            topic_epoch: producer.and_then(Producer::epoch),
            producer_ready: Some(producer.is_some()),
        })
    }
}

impl ProducerHandle {
    /// Creates the handle. `request_id` identifies the PRODUCER command, which gets a second response when a
    /// waiting producer becomes ready.
    fn new(
        admitted: Admission,
        response: ProducerResponse,
        (id, request_id): (u64, u64),
        connection: &Connection<'_>,
        lease: Lease,
    ) -> Self {
        let (responses, outbox) = (connection.responses.clone(), connection.outbox.clone());
        let slot = Arc::new(OnceLock::new());
        let queued = match admitted {
            Admission::Connected(producer) => {
                slot.get_or_init(|| producer);
                None
            }
            Admission::Queued(queued) => Some(queued),
        };
        let (task_slot, task_response) = (Arc::clone(&slot), response.clone());
        let watch = async move {
            if let Some(queued) = queued {
                let frame = match queued.ready().await {
                    Ok(producer) => task_response.frame(request_id, Some(task_slot.get_or_init(|| producer))),
                    Err(error) => {
                        let rejection = refusal(error);
                        frames::error(request_id, rejection.code, rejection.text)
                    }
                };
                if responses.push_ready(frame).await.is_err() {
                    return;
                }
            }
            let Some(producer) = task_slot.get() else { return };
            // A client that got CLOSE_PRODUCER before PRODUCER_SUCCESS would consider the producer open.
            let answered = CancellationToken::new();
            let _closed = responses.cancel_when_sent(answered.clone()).await;
            answered.cancelled().await;
            producer.closed().await;
            let closed =
                CommandCloseProducer { producer_id: id, request_id: NO_REQUEST, ..Default::default() };
            let _closed = outbox.send(frames::simple(closed)).await;
        };
        let watch_task = tokio::spawn(connection.panics.watch("the task of a producer", watch));
        Self { producer: slot, response, watch_task, _lease: lease }
    }

    /// Returns the broker's producer, or `None` while it waits for access and once its close has been sent.
    pub(super) fn sender(&self) -> Option<&Producer> {
        self.producer.get().filter(|_| !self.watch_task.is_finished())
    }

    /// Returns whether the producer is still waiting for exclusive access.
    fn is_waiting(&self) -> bool {
        self.producer.get().is_none() && !self.watch_task.is_finished()
    }

    /// Closes the producer in the broker. Its name is free again when this returns.
    pub(super) async fn close(self) {
        self.watch_task.abort();
        // The task holds the producer until it ends. The cancellation error is expected.
        let _aborted = self.watch_task.await;
    }
}

impl Connection<'_> {
    pub(super) async fn add_producer(
        &mut self,
        request: CommandProducer,
        lease: Lease,
    ) -> Result<(), ConnectionError> {
        let (id, request_id) = (request.producer_id, request.request_id);
        if let Some(existing) = self.producers.get(&id) {
            if let Some(producer) = existing.sender().filter(|producer| !producer.has_failed()) {
                let frame = existing.response.frame(request_id, Some(producer));
                return Ok(self.responses.push_ready(frame).await?);
            }
            if existing.is_waiting() {
                let text = "Producer is already present on the connection";
                return self.reject(request_id, RequestError::temporary(text)).await;
            }
        }
        if let Some(stale) = self.producers.remove(&id) {
            stale.close().await;
        }
        let (admitted, schema_version) = match self.new_producer(request).await {
            Ok(created) => created,
            Err(rejection) => return self.reject(request_id, rejection).await,
        };
        let (name, ready) = match &admitted {
            Admission::Connected(producer) => (producer.name(), Some(producer)),
            Admission::Queued(queued) => (queued.name(), None),
        };
        let response = ProducerResponse { name: name.to_owned(), schema_version };
        self.responses.push_ready(response.frame(request_id, ready)).await?;
        let handle = ProducerHandle::new(admitted, response, (id, request_id), self, lease);
        self.producers.insert(id, handle);
        Ok(())
    }

    /// Creates a producer and returns it with its schema version.
    async fn new_producer(&self, request: CommandProducer) -> Result<(Admission, Bytes), RequestError> {
        let mode = request.producer_access_mode.unwrap_or_default();
        let access = match ProducerAccessMode::try_from(mode) {
            Ok(ProducerAccessMode::Shared) => AccessMode::Shared,
            Ok(ProducerAccessMode::Exclusive) => AccessMode::Exclusive,
            Ok(ProducerAccessMode::WaitForExclusive) => AccessMode::WaitForExclusive,
            Ok(ProducerAccessMode::ExclusiveWithFencing) => AccessMode::ExclusiveWithFencing,
            Err(_) => return Err(RequestError::not_allowed(format!("unknown producer_access_mode {mode}"))),
        };
        if request.txn_enabled() {
            return Err(RequestError::transactions());
        }
        self.check_handle_limit()?;
        let topic = TopicName::new(&request.topic)?;
        // The first SEND would fail and make the client drop its connection, so have it retry later instead.
        if let Some(paused) = self.service.broker.paused()
            && topic.domain() == Domain::Persistent
        {
            return Err(refusal(StoreError::Paused(paused).into()));
        }
        let topic = self.service.broker.topic(&topic, true).await.map_err(refusal)?;
        if let Some(subscription) = request.initial_subscription_name.filter(|name| !name.is_empty())
            && topic.is_persistent()
            && !topic.subscriptions().contains(&subscription)
        {
            match topic.create_subscription(&subscription, weir_broker::SubscriptionStart::Earliest).await {
                // Another producer created the same subscription first.
                Ok(()) | Err(BrokerError::AlreadyExists(_)) => {}
                Err(other) => return Err(refusal(other)),
            }
        }
        let schema_version = self.add_schema(&topic, request.schema).await?;
        let options = ProducerOptions {
            name: request.producer_name.filter(|name| !name.is_empty()),
            metadata: frames::properties(request.metadata),
            origin: self.origin.clone(),
            access,
            epoch: request.topic_epoch,
        };
        let mut admitted = topic.admit(options.clone()).await;
        if let (Err(BrokerError::ProducerBusy(_)), Some(name)) = (&admitted, &options.name) {
            self.peers.evict_dead(self.client.connection, topic.producer_connection(name)).await?;
            admitted = topic.admit(options).await;
        }
        Ok((admitted.map_err(refusal)?, schema_version))
    }

    /// Handles CLOSE_PRODUCER. Responds after the receipts for all earlier SENDs. An unknown producer is
    /// treated as already closed.
    pub(super) async fn close_producer(
        &mut self,
        request: CommandCloseProducer,
    ) -> Result<(), ConnectionError> {
        if let Some(handle) = self.producers.remove(&request.producer_id) {
            handle.close().await;
            self.remember_closed(request.producer_id);
        }
        let receipts_sent = CancellationToken::new();
        self.receipts.cancel_when_sent(receipts_sent.clone()).await?;
        let success = frames::success(request.request_id);
        let respond = async move {
            receipts_sent.cancelled().await;
            Some(success)
        };
        Ok(self.responses.push(respond).await?)
    }
}
