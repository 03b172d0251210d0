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
use weir_filter::TopicName;
use weir_store::{Records, TopicId};

use super::deduplication;
use super::{MAX_PRODUCERS, Topic, check_client};
use crate::error::BrokerError;
use crate::producer::{Badge, Producer};
use crate::stats::ClientOrigin;

const EPOCHS: &str = "topic-epochs";

/// A producer's access mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessMode {
    /// Shares the topic with other shared producers.
    #[default]
    Shared,
    /// Requires exclusive access, and is rejected if there are other producers.
    Exclusive,
    /// Waits for exclusive access until all other producers have disconnected.
    WaitForExclusive,
    /// Takes exclusive access by fencing the other producers.
    ExclusiveWithFencing,
}

impl AccessMode {
    /// Returns the name used in Pulsar's statistics.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "Shared",
            Self::Exclusive => "Exclusive",
            Self::WaitForExclusive => "WaitForExclusive",
            Self::ExclusiveWithFencing => "ExclusiveWithFencing",
        }
    }
}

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

/// The connected producers, and those waiting for exclusive access.
#[derive(Default)]
pub(super) struct Producers {
    pub(super) there: BTreeMap<String, Arc<Badge>>,
    /// Id of the exclusive producer.
    alone: Option<u64>,
    waiting: VecDeque<Waiting>,
    epoch: Option<u64>,
}

struct Waiting {
    badge: Arc<Badge>,
    /// The epoch that the producer presented.
    epoch: Option<u64>,
    turn: oneshot::Sender<Result<u64, BrokerError>>,
}

/// The result of admitting a producer.
pub enum Admitted {
    /// The producer is connected.
    Now(Producer),
    /// The producer is waiting for exclusive access.
    Later(Queued),
}

/// A producer that is waiting for exclusive access. Dropping it leaves the queue.
pub struct Queued {
    producer: Producer,
    turn: oneshot::Receiver<Result<u64, BrokerError>>,
}

impl Queued {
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
        let Self { mut producer, turn } = self;
        let epoch = turn.await.map_err(|_closed| {
            BrokerError::Closing(format!(
                "the topic was closed while producer {} was waiting for exclusive access",
                producer.name()
            ))
        })??;
        producer.begin_epoch(epoch).await?;
        producer.resume().await;
        Ok(producer)
    }
}

impl Producers {
    /// Loads the topic epoch from the store.
    pub(super) fn load(records: &Records, topic: TopicId) -> Result<Self, BrokerError> {
        Ok(Self { epoch: records.get(EPOCHS, &key(topic))?, ..Self::default() })
    }

    fn is_free(&self) -> bool {
        self.there.is_empty() && self.waiting.is_empty()
    }

    /// Returns the number of waiting producers.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    /// Fails if another producer has had exclusive access since `epoch`.
    fn check_epoch(&self, epoch: Option<u64>) -> Result<(), BrokerError> {
        match (epoch, self.epoch) {
            (Some(old), Some(now)) if old < now => Err(BrokerError::ProducerFenced(format!(
                "Topic epoch has already moved. Current epoch: {now}, Producer epoch: {old}"
            ))),
            _ => Ok(()),
        }
    }

    fn name_of_alone(&self) -> &str {
        self.there.values().find(|badge| Some(badge.id) == self.alone).map_or("", |badge| &badge.name)
    }

    /// Grants exclusive access to a producer, and returns its epoch.
    fn take(&mut self, badge: Arc<Badge>, epoch: Option<u64>) -> u64 {
        let epoch = epoch.unwrap_or_else(|| self.epoch.map_or(0, |epoch| epoch.saturating_add(1)));
        self.epoch = Some(epoch);
        self.alone = Some(badge.id);
        self.there.insert(badge.name.clone(), badge);
        epoch
    }

    /// Closes all connected producers and rejects all waiting ones.
    fn throw_out(&mut self) {
        for waiting in self.waiting.drain(..) {
            // The waiting producer may have disconnected.
            let _gone = waiting.turn.send(Err(BrokerError::ProducerFenced("Fenced out".to_owned())));
        }
        for badge in std::mem::take(&mut self.there).into_values() {
            badge.close();
        }
        self.alone = None;
    }

    /// Closes all producers because the topic is closing.
    pub(super) fn close(&mut self) {
        self.waiting.clear();
        for badge in std::mem::take(&mut self.there).into_values() {
            badge.close();
        }
    }

    fn remove(&mut self, badge: &Badge) {
        self.waiting.retain(|waiting| waiting.badge.id != badge.id);
        // Another producer may have taken the name in the meantime.
        if self.there.get(&badge.name).is_some_and(|known| known.id == badge.id) {
            self.there.remove(&badge.name);
        }
        self.alone = self.alone.filter(|id| *id != badge.id);
        while self.there.is_empty()
            && let Some(Waiting { badge, epoch, turn }) = self.waiting.pop_front()
        {
            if let Err(error) = self.check_epoch(epoch) {
                let _gone = turn.send(Err(error));
                continue;
            }
            let epoch = self.take(Arc::clone(&badge), epoch);
            if turn.send(Ok(epoch)).is_err() {
                // The producer is being dropped, and its own removal will do nothing.
                self.there.remove(&badge.name);
                self.alone = None;
            }
        }
    }
}

/// Deletes the stored epoch and deduplication snapshot of a deleted topic.
pub(crate) fn forget(records: &Records, topic: TopicId) -> Result<(), BrokerError> {
    records.delete_all(EPOCHS, &key(topic))?;
    deduplication::forget(records, topic)
}

fn key(topic: TopicId) -> String {
    format!("{:016x}", topic.0)
}

impl Topic {
    /// Adds a shared producer. See [`admit`](Self::admit).
    ///
    /// # Errors
    /// See [`admit`](Self::admit).
    pub fn add_producer(
        self: &Arc<Self>,
        name: Option<String>,
        metadata: BTreeMap<String, String>,
    ) -> Result<Producer, BrokerError> {
        match self.let_in(ProducerOptions { name, metadata, ..ProducerOptions::default() })? {
            (Admitted::Now(producer), _) => Ok(producer),
            (Admitted::Later(_), _) => unreachable!("a shared producer is never queued"),
        }
    }

    /// Adds a producer, or queues it for exclusive access.
    ///
    /// # Errors
    /// - [`BrokerError::ProducerBusy`] if a producer with this name is connected, or the topic has an
    ///   exclusive producer.
    /// - [`BrokerError::ProducerFenced`] if exclusive access is denied, or the producer's epoch is outdated.
    /// - [`BrokerError::Invalid`] if the name is longer than
    ///   [`MAX_CLIENT_NAME_BYTES`](crate::subscription::MAX_CLIENT_NAME_BYTES), or the metadata is too large.
    ///
    /// Also fails if the producer limit is reached, the topic is being deleted, or the epoch cannot be
    /// written.
    pub async fn admit(self: &Arc<Self>, options: ProducerOptions) -> Result<Admitted, BrokerError> {
        match self.let_in(options)? {
            (Admitted::Now(mut producer), begun) => {
                if let Some(epoch) = begun {
                    producer.begin_epoch(epoch).await?;
                }
                producer.resume().await;
                Ok(Admitted::Now(producer))
            }
            (later, _) => Ok(later),
        }
    }

    /// Registers a producer. Also returns the new epoch, if any, which the caller must persist.
    fn let_in(self: &Arc<Self>, options: ProducerOptions) -> Result<(Admitted, Option<u64>), BrokerError> {
        let ProducerOptions { name, metadata, origin, access, epoch } = options;
        check_client("producer", name.as_deref().unwrap_or_default(), &metadata)?;
        let engine = &self.core.engine;
        let id = engine.next_producer.fetch_add(1, Ordering::Relaxed);
        let name = name.unwrap_or_else(|| format!("{}-{}-{id}", engine.options.cluster, engine.opened));
        let badge = Arc::new(Badge::new(id, name, metadata, origin, access));
        let mut state = self.state.lock();
        state.check_open(self.name())?;
        let producers = &mut state.producers;
        if producers.there.len() + producers.waiting.len() >= MAX_PRODUCERS {
            let reason = format!("topic {} has reached the limit of {MAX_PRODUCERS} producers", self.name());
            return Err(BrokerError::TooMany(reason));
        }
        let begun = match access {
            AccessMode::Shared => {
                producers.check_shared(&badge, self.name())?;
                producers.there.insert(badge.name.clone(), Arc::clone(&badge));
                None
            }
            _ => {
                producers.check_epoch(epoch)?;
                let comes_back = epoch.is_some()
                    && epoch == producers.epoch
                    && producers.there.get(&badge.name).is_some_and(|old| Some(old.id) == producers.alone);
                match access {
                    _ if producers.is_free() => {}
                    _ if comes_back => {
                        producers.there.remove(&badge.name).inspect(|old| old.close());
                    }
                    AccessMode::ExclusiveWithFencing => producers.throw_out(),
                    AccessMode::WaitForExclusive => {
                        let (tell, turn) = oneshot::channel();
                        producers.waiting.push_back(Waiting { badge: Arc::clone(&badge), epoch, turn: tell });
                        drop(state);
                        let producer = Producer::new(Arc::clone(self), badge);
                        return Ok((Admitted::Later(Queued { producer, turn }), None));
                    }
                    _ => return Err(producers.refuse_alone()),
                }
                Some(producers.take(Arc::clone(&badge), epoch))
            }
        };
        drop(state);
        Ok((Admitted::Now(Producer::new(Arc::clone(self), badge)), begun))
    }

    pub(crate) fn remove_producer(&self, badge: &Badge) {
        self.state.lock().producers.remove(badge);
    }

    /// Persists the epoch of a new exclusive producer.
    pub(crate) async fn write_epoch(&self, epoch: u64) -> Result<(), BrokerError> {
        if !self.is_persistent() {
            return Ok(());
        }
        let write =
            move |core: &Arc<super::Core>| Ok(core.engine.records.put(EPOCHS, &key(core.id), &epoch)?);
        self.core.blocking("writing an epoch", write).await
    }
}

impl Producers {
    fn check_shared(&self, badge: &Badge, topic: &TopicName) -> Result<(), BrokerError> {
        if self.alone.is_some() || !self.waiting.is_empty() {
            let reason = format!("Topic has an existing exclusive producer: {}", self.name_of_alone());
            return Err(BrokerError::ProducerBusy(reason));
        }
        if self.there.contains_key(&badge.name) {
            let reason =
                format!("Producer with name '{}' is already connected to topic '{topic}'", badge.name);
            return Err(BrokerError::ProducerBusy(reason));
        }
        Ok(())
    }

    fn refuse_alone(&self) -> BrokerError {
        BrokerError::ProducerFenced(match self.alone.is_some() || !self.waiting.is_empty() {
            true => format!("Topic has an existing exclusive producer: {}", self.name_of_alone()),
            false => "Topic has existing shared producers".to_owned(),
        })
    }
}
