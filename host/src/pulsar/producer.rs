//! Handlers for PRODUCER and CLOSE_PRODUCER.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use weir_broker::{
    AccessMode, Admitted, BrokerError, Domain, Producer, ProducerOptions, StoreError, TopicName,
};
use weir_wire::pulsar::command::{
    CommandCloseProducer, CommandProducer, CommandProducerSuccess, ProducerAccessMode,
};
use weir_wire::pulsar::{NO_REQUEST, ServerError};

use super::connection::{Connection, Ended};
use super::errors::Refused;
use super::frames;
use super::lane::Lane;
use super::outbox::{Outbox, Outgoing};

/// A producer of this connection, which may still be waiting for exclusive access.
pub(super) struct Producing {
    /// Set once the producer may send.
    producer: Arc<OnceLock<Producer>>,
    /// The data for its PRODUCER_SUCCESS response.
    welcome: Welcome,
    /// The task that waits for exclusive access and then for the broker to close the producer, and notifies
    /// the client of each.
    watch: JoinHandle<()>,
}

/// The data of a PRODUCER_SUCCESS response.
#[derive(Clone)]
struct Welcome {
    name: String,
    /// The version of the producer's schema.
    schema_version: Bytes,
}

impl Welcome {
    /// Encodes the response. `producer` is `None` while it waits for exclusive access.
    fn frame(&self, request_id: u64, producer: Option<&Producer>) -> Outgoing {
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

impl Producing {
    /// Creates the handle. `request_id` identifies the PRODUCER command, which gets a second response when a
    /// waiting producer becomes ready.
    fn new(
        admitted: Admitted,
        welcome: Welcome,
        (id, request_id): (u64, u64),
        answers: &Lane,
        outbox: Outbox,
    ) -> Self {
        let place = Arc::new(OnceLock::new());
        let queued = match admitted {
            Admitted::Now(producer) => {
                place.get_or_init(|| producer);
                None
            }
            Admitted::Later(queued) => Some((queued, answers.clone())),
        };
        let (watched, told) = (Arc::clone(&place), welcome.clone());
        let watch = tokio::spawn(async move {
            if let Some((queued, answers)) = queued {
                let answer = match queued.ready().await {
                    Ok(producer) => told.frame(request_id, Some(watched.get_or_init(|| producer))),
                    Err(error) => {
                        let refused = Refused::from(error);
                        frames::error(request_id, refused.code, refused.text)
                    }
                };
                if answers.answer(answer).await.is_err() {
                    return;
                }
            }
            let Some(producer) = watched.get() else { return };
            producer.closed().await;
            let closed = CommandCloseProducer {
                producer_id: id,
                request_id: NO_REQUEST,
                ..CommandCloseProducer::default()
            };
            let _gone = outbox.send(frames::simple(closed)).await;
        });
        Self { producer: place, welcome, watch }
    }

    /// Returns the broker's producer, or `None` while it waits for access and after the broker has closed it.
    pub(super) fn sender(&self) -> Option<&Producer> {
        self.producer.get().filter(|_| !self.watch.is_finished())
    }

    /// Returns whether the producer is still waiting for exclusive access.
    fn waits(&self) -> bool {
        self.producer.get().is_none() && !self.watch.is_finished()
    }

    /// Closes the producer in the broker. Its name is free again when this returns.
    pub(super) async fn close(self) {
        self.watch.abort();
        // The task holds the producer until it ends. The cancellation error is expected.
        let _aborted = self.watch.await;
    }
}

impl Connection<'_> {
    pub(super) async fn add_producer(&mut self, request: CommandProducer) -> Result<(), Ended> {
        let (id, request_id) = (request.producer_id, request.request_id);
        if let Some(known) = self.producers.get(&id) {
            if let Some(producer) = known.sender().filter(|producer| !producer.has_failed()) {
                return Ok(self.answers.answer(known.welcome.frame(request_id, Some(producer))).await?);
            }
            if known.waits() {
                let text = "Producer is already present on the connection";
                return self.refuse(request_id, Refused::new(ServerError::ServiceNotReady, text)).await;
            }
        }
        if let Some(of_no_use) = self.producers.remove(&id) {
            of_no_use.close().await;
        }
        match self.new_producer(request).await {
            Ok((admitted, schema_version)) => {
                let (name, now) = match &admitted {
                    Admitted::Now(producer) => (producer.name(), Some(producer)),
                    Admitted::Later(queued) => (queued.name(), None),
                };
                let welcome = Welcome { name: name.to_owned(), schema_version };
                self.answers.answer(welcome.frame(request_id, now)).await?;
                let ids = (id, request_id);
                let producing = Producing::new(admitted, welcome, ids, &self.answers, self.outbox.clone());
                self.producers.insert(id, producing);
                Ok(())
            }
            Err(refused) => self.refuse(request_id, refused).await,
        }
    }

    /// Creates a producer and returns it with its schema version.
    async fn new_producer(&self, request: CommandProducer) -> Result<(Admitted, Bytes), Refused> {
        let mode = request.producer_access_mode.unwrap_or_default();
        let access = match ProducerAccessMode::try_from(mode) {
            Ok(ProducerAccessMode::Shared) => AccessMode::Shared,
            Ok(ProducerAccessMode::Exclusive) => AccessMode::Exclusive,
            Ok(ProducerAccessMode::WaitForExclusive) => AccessMode::WaitForExclusive,
            Ok(ProducerAccessMode::ExclusiveWithFencing) => AccessMode::ExclusiveWithFencing,
            Err(_) => return Err(Refused::not_allowed(format!("unknown producer_access_mode {mode}"))),
        };
        if request.txn_enabled() {
            return Err(Refused::transactions());
        }
        if !self.has_room() {
            return Err(too_many(self.service.limits.handles_per_connection));
        }
        let topic = TopicName::new(&request.topic)?;
        // The first SEND would fail and make the client drop its connection, so have it retry later instead.
        if let Some(paused) = self.service.broker.paused()
            && topic.domain() == Domain::Persistent
        {
            return Err(BrokerError::Storage(StoreError::Paused(paused)).into());
        }
        let topic = self.service.broker.topic(&topic, true).await?;
        if let Some(subscription) = request.initial_subscription_name.filter(|name| !name.is_empty())
            && topic.is_persistent()
            && !topic.subscriptions().contains(&subscription)
        {
            match topic.create_subscription(&subscription, weir_broker::Start::Earliest).await {
                // Another producer created the same subscription first.
                Ok(()) | Err(BrokerError::AlreadyExists(_)) => {}
                Err(other) => return Err(other.into()),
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
        Ok((topic.admit(options).await?, schema_version))
    }

    /// Handles CLOSE_PRODUCER. Responds after the receipts for all earlier SENDs. An unknown producer is
    /// treated as already closed.
    pub(super) async fn close_producer(&mut self, request: CommandCloseProducer) -> Result<(), Ended> {
        if let Some(producing) = self.producers.remove(&request.producer_id) {
            producing.close().await;
            self.remember_closed(request.producer_id);
        }
        let (sent, is_sent) = oneshot::channel();
        self.receipts
            .push(async move {
                let _nobody_waits = sent.send(());
                None
            })
            .await?;
        let success = frames::success(request.request_id);
        let answer = async move {
            // The sender is dropped unused only when the connection closes.
            let _sent_or_gone = is_sent.await;
            Some(success)
        };
        Ok(self.answers.push(answer).await?)
    }
}

/// Returns the error for a connection that has reached its limit of producers and consumers.
pub(super) fn too_many(limit: usize) -> Refused {
    let text = format!(
        "too many producers and consumers on this connection; the limit is {limit} \
             (limits.handles-per-connection)"
    );
    Refused::new(ServerError::TooManyRequests, text)
}
