//! Producer admission: access modes, fencing, and the queue for exclusive access.
//!
//! An exclusive producer has a topic epoch. The epoch increases with each new exclusive producer, and is
//! persisted before that producer can publish. A producer that reconnects after another has held the topic is
//! recognized by its old epoch, even after a restart, and its pending messages are rejected.
//!
//! Source: Pulsar PIP-68, `AbstractTopic.incrementTopicEpochIfNeeded`. Unlike in Pulsar, a producer that
//! reconnects before its old connection is known to be dead replaces itself instead of being fenced.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;
use weir_store::{Records, TopicId};
use weir_types::TopicName;

use super::producer::{AccessMode, Producer, ProducerInfo};
use super::{MAX_PRODUCERS, Topic};
use crate::error::BrokerError;
use crate::limits::check_client;
use crate::stats::ClientOrigin;
use crate::topic_core::deduplication::delete_snapshot;
use crate::topic_core::{TopicCore, topic_key};

const EPOCHS: &str = "topic-epochs";

/// The parameters of a new producer.
#[derive(Clone, Debug, Default)]
pub struct ProducerOptions {
    /// The producer name. If it is `None`, the broker generates a name that is unique for this store.
    pub name: Option<String>,
    /// Metadata supplied by the client.
    pub metadata: BTreeMap<String, String>,
    /// The client's address and version, for statistics.
    pub origin: ClientOrigin,
    /// The access mode.
    pub access: AccessMode,
    /// The topic epoch from the producer's previous connection.
    pub epoch: Option<u64>,
}

#[derive(Default)]
pub(super) struct TopicProducers {
    pub(super) connected: BTreeMap<String, Arc<ProducerInfo>>,
    exclusive: Option<u64>,
    pub(super) waiting: VecDeque<WaitingProducer>,
    pub(super) epoch: Option<u64>,
}

pub(super) struct WaitingProducer {
    info: Arc<ProducerInfo>,
    /// The epoch that the producer presented.
    epoch: Option<u64>,
    grant: oneshot::Sender<Result<u64, BrokerError>>,
}

/// The result of admitting a producer.
pub enum Admission {
    /// The producer is connected.
    Connected(Producer),
    /// The producer is waiting for exclusive access.
    Queued(QueuedProducer),
}

/// A producer that is waiting for exclusive access. Dropping it leaves the queue.
pub struct QueuedProducer {
    producer: Producer,
    grant: oneshot::Receiver<Result<u64, BrokerError>>,
}

impl QueuedProducer {
    /// Returns the producer name, as given by the client or generated.
    pub fn name(&self) -> &str {
        self.producer.name()
    }

    /// Resolves when the producer gains exclusive access.
    ///
    /// # Errors
    /// Returns [`BrokerError::ProducerFenced`] if another producer fences the waiting ones. Also fails if the
    /// topic is closed or the epoch cannot be written.
    pub async fn ready(self) -> Result<Producer, BrokerError> {
        let Self { producer, grant } = self;
        let epoch = grant.await.map_err(|_closed| {
            BrokerError::Closing(format!(
                "the topic was closed while producer {} was waiting for exclusive access",
                producer.name()
            ))
        })??;
        producer.start(Some(epoch)).await
    }
}

impl TopicProducers {
    pub(super) fn load(records: &Records, topic: TopicId) -> Result<Self, BrokerError> {
        Ok(Self { epoch: records.get(EPOCHS, &topic_key(topic))?, ..Self::default() })
    }

    fn is_free(&self) -> bool {
        self.connected.is_empty() && self.waiting.is_empty()
    }

    /// Fails if another producer has had exclusive access since `epoch`.
    fn check_epoch(&self, epoch: Option<u64>) -> Result<(), BrokerError> {
        match (epoch, self.epoch) {
            (Some(old), Some(current)) if old < current => Err(BrokerError::ProducerFenced(format!(
                "Topic epoch has already moved. Current epoch: {current}, Producer epoch: {old}"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the reason to reject others, if a producer has exclusive access or waits for it.
    fn exclusive_conflict(&self) -> Option<String> {
        (self.exclusive.is_some() || !self.waiting.is_empty()).then(|| {
            let holder = self.connected.values().find(|info| Some(info.id) == self.exclusive);
            format!("Topic has an existing exclusive producer: {}", holder.map_or("", |info| &info.name))
        })
    }

    fn check_shared(&self, info: &ProducerInfo, topic: &TopicName) -> Result<(), BrokerError> {
        if let Some(reason) = self.exclusive_conflict() {
            return Err(BrokerError::ProducerBusy(reason));
        }
        if self.connected.contains_key(&info.name) {
            let reason =
                format!("Producer with name '{}' is already connected to topic '{topic}'", info.name);
            return Err(BrokerError::ProducerBusy(reason));
        }
        Ok(())
    }

    fn grant_exclusive(&mut self, info: Arc<ProducerInfo>, epoch: Option<u64>) -> u64 {
        let epoch = epoch.unwrap_or_else(|| self.epoch.map_or(0, |epoch| epoch.saturating_add(1)));
        self.epoch = Some(epoch);
        self.exclusive = Some(info.id);
        self.connected.insert(info.name.clone(), info);
        epoch
    }

    fn fence_all(&mut self) {
        for waiting in self.waiting.drain(..) {
            // The waiting producer may have disconnected.
            let _gone = waiting.grant.send(Err(BrokerError::ProducerFenced("Fenced out".to_owned())));
        }
        self.close();
        self.exclusive = None;
    }

    /// Closes all producers, including the waiting ones.
    pub(super) fn close(&mut self) {
        self.waiting.clear();
        for info in std::mem::take(&mut self.connected).into_values() {
            info.close();
        }
    }

    pub(super) fn remove(&mut self, info: &ProducerInfo) {
        self.waiting.retain(|waiting| waiting.info.id != info.id);
        // Another producer may have taken the name in the meantime.
        if self.connected.get(&info.name).is_some_and(|connected| connected.id == info.id) {
            self.connected.remove(&info.name);
        }
        self.exclusive = self.exclusive.filter(|id| *id != info.id);
        while self.connected.is_empty()
            && let Some(WaitingProducer { info, epoch, grant }) = self.waiting.pop_front()
        {
            if let Err(error) = self.check_epoch(epoch) {
                let _gone = grant.send(Err(error));
                continue;
            }
            let epoch = self.grant_exclusive(Arc::clone(&info), epoch);
            if grant.send(Ok(epoch)).is_err() {
                // The producer is being dropped, and its own removal will do nothing.
                self.connected.remove(&info.name);
                self.exclusive = None;
            }
        }
    }
}

/// Deletes the stored epoch and deduplication snapshot of a deleted topic.
pub(crate) fn delete_producer_state(records: &Records, topic: TopicId) -> Result<(), BrokerError> {
    records.delete_all(EPOCHS, &topic_key(topic))?;
    delete_snapshot(records, topic)
}

impl Topic {
    /// Adds a producer, or queues it for exclusive access.
    ///
    /// # Errors
    /// - [`BrokerError::ProducerBusy`] if a producer with this name is connected, or the topic has an
    ///   exclusive producer.
    /// - [`BrokerError::ProducerFenced`] if exclusive access is denied, or the producer's epoch is outdated.
    /// - [`BrokerError::Invalid`] if the name is longer than
    ///   [`MAX_CLIENT_NAME_BYTES`](crate::limits::MAX_CLIENT_NAME_BYTES), or the metadata is too large.
    ///
    /// Also fails if the producer limit is reached, the topic is being deleted, or the epoch cannot be
    /// written.
    pub async fn admit(self: &Arc<Self>, options: ProducerOptions) -> Result<Admission, BrokerError> {
        match self.register_producer(options)? {
            (Admission::Connected(producer), epoch) => producer.start(epoch).await.map(Admission::Connected),
            (queued, _) => Ok(queued),
        }
    }

    /// Returns the connection of the producer with this name.
    pub fn producer_connection(&self, name: &str) -> Option<u64> {
        self.state.lock().producers.connected.get(name).map(|info| info.origin.connection)
    }

    /// Registers a producer. Also returns the new epoch, if any, which the caller must persist.
    fn register_producer(
        self: &Arc<Self>,
        options: ProducerOptions,
    ) -> Result<(Admission, Option<u64>), BrokerError> {
        let ProducerOptions { name, metadata, origin, access, epoch } = options;
        check_client("producer", name.as_deref().unwrap_or_default(), &metadata)?;
        let context = &self.core.context;
        let id = context.next_producer.fetch_add(1, Ordering::Relaxed);
        let name =
            name.unwrap_or_else(|| format!("{}-{}-{id}", context.options.cluster, context.incarnation));
        let info = Arc::new(ProducerInfo::new(id, name, metadata, origin, access));
        let mut state = self.state.lock();
        state.check_open(self.name())?;
        let producers = &mut state.producers;
        if producers.connected.len() + producers.waiting.len() >= MAX_PRODUCERS {
            let reason = format!("topic {} has reached the limit of {MAX_PRODUCERS} producers", self.name());
            return Err(BrokerError::TooMany(reason));
        }
        let new_epoch = match access {
            AccessMode::Shared => {
                producers.check_shared(&info, self.name())?;
                producers.connected.insert(info.name.clone(), Arc::clone(&info));
                None
            }
            _ => {
                producers.check_epoch(epoch)?;
                let old =
                    producers.connected.get(&info.name).filter(|old| Some(old.id) == producers.exclusive);
                let is_reconnect = old.is_some() && epoch.is_some() && epoch == producers.epoch;
                match access {
                    _ if producers.is_free() => {}
                    _ if is_reconnect => {
                        producers.connected.remove(&info.name).inspect(|old| old.close());
                    }
                    AccessMode::ExclusiveWithFencing => producers.fence_all(),
                    AccessMode::WaitForExclusive => {
                        let (grant, receiver) = oneshot::channel();
                        producers.waiting.push_back(WaitingProducer {
                            info: Arc::clone(&info),
                            epoch,
                            grant,
                        });
                        drop(state);
                        let producer = Producer::new(Arc::clone(self), info);
                        return Ok((Admission::Queued(QueuedProducer { producer, grant: receiver }), None));
                    }
                    _ => {
                        let shared = || "Topic has existing shared producers".to_owned();
                        return Err(BrokerError::ProducerFenced(
                            producers.exclusive_conflict().unwrap_or_else(shared),
                        ));
                    }
                }
                Some(producers.grant_exclusive(Arc::clone(&info), epoch))
            }
        };
        drop(state);
        Ok((Admission::Connected(Producer::new(Arc::clone(self), info)), new_epoch))
    }

    pub(crate) async fn write_epoch(&self, epoch: u64) -> Result<(), BrokerError> {
        if !self.is_persistent() {
            return Ok(());
        }
        let write =
            move |core: &Arc<TopicCore>| Ok(core.context.records.put(EPOCHS, &topic_key(core.id), &epoch)?);
        self.core.blocking("writing an epoch", write).await
    }
}
