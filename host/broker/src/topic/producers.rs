//! A topic's producers: who may come, beside whom, and who has to wait.
//!
//! One that is alone on its topic has an epoch: a number that grows each time another one is alone there, and is written
//! down before anything is taken of it. So one that comes back after another has been there is known by its old number,
//! also after a restart, and what it still had under way is refused.
//!
//! Source of the rules: Pulsar PIP-68, `AbstractTopic.incrementTopicEpochIfNeeded`. One thing is other here: a producer
//! that comes back while its old connection is not known to be dead takes its own place, and is not fenced by itself.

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

/// How a producer shares its topic with others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessMode {
    /// With others that do.
    #[default]
    Shared,
    /// It is alone, or refused.
    Exclusive,
    /// It is alone, once all others have gone.
    WaitForExclusive,
    /// It is alone: others are thrown out.
    ExclusiveWithFencing,
}

impl AccessMode {
    /// As Pulsar's statistics name it.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "Shared",
            Self::Exclusive => "Exclusive",
            Self::WaitForExclusive => "WaitForExclusive",
            Self::ExclusiveWithFencing => "ExclusiveWithFencing",
        }
    }
}

/// How a producer comes.
#[derive(Clone, Debug, Default)]
pub struct ProducerOptions {
    /// Its name; without one it gets one that no producer of this store ever had.
    pub name: Option<String>,
    /// What the client says of itself.
    pub metadata: BTreeMap<String, String>,
    /// Its client, for statistics.
    pub origin: ClientOrigin,
    /// Whether it wants to be alone.
    pub access: AccessMode,
    /// The topic's epoch when it was there before.
    pub epoch: Option<u64>,
}

/// Producers that are there, and those that want to be alone.
#[derive(Default)]
pub(super) struct Producers {
    pub(super) there: BTreeMap<String, Arc<Badge>>,
    /// Who is alone.
    alone: Option<u64>,
    waiting: VecDeque<Waiting>,
    epoch: Option<u64>,
}

struct Waiting {
    badge: Arc<Badge>,
    /// The epoch that it came with.
    epoch: Option<u64>,
    turn: oneshot::Sender<Result<u64, BrokerError>>,
}

/// A producer that is not refused.
pub enum Admitted {
    /// It is there.
    Now(Producer),
    /// It waits until it is alone.
    Later(Queued),
}

/// A producer that waits until it is alone. Dropping this gives up its place.
pub struct Queued {
    producer: Producer,
    turn: oneshot::Receiver<Result<u64, BrokerError>>,
}

impl Queued {
    /// Its name: the one it came with, or one made for it.
    pub fn name(&self) -> &str {
        self.producer.name()
    }

    /// Resolves when it is alone.
    ///
    /// # Errors
    /// [`BrokerError::ProducerFenced`] when another one has thrown out all that waited; when the topic is closed, or the
    /// epoch cannot be written.
    pub async fn ready(self) -> Result<Producer, BrokerError> {
        let Self { mut producer, turn } = self;
        let epoch = turn.await.map_err(|_closed| {
            BrokerError::Closing(format!("producer {} waited for a topic that was closed", producer.name()))
        })??;
        producer.begin_epoch(epoch).await?;
        producer.resume().await;
        Ok(producer)
    }
}

impl Producers {
    /// As the store knows them.
    pub(super) fn load(records: &Records, topic: TopicId) -> Result<Self, BrokerError> {
        Ok(Self { epoch: records.get(EPOCHS, &key(topic))?, ..Self::default() })
    }

    fn is_free(&self) -> bool {
        self.there.is_empty() && self.waiting.is_empty()
    }

    /// How many wait.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    /// Somebody else was alone since it was there.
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

    /// Takes the place of one that is alone; gives back the epoch that begins with it.
    fn take(&mut self, badge: Arc<Badge>, epoch: Option<u64>) -> u64 {
        let epoch = epoch.unwrap_or_else(|| self.epoch.map_or(0, |epoch| epoch.saturating_add(1)));
        self.epoch = Some(epoch);
        self.alone = Some(badge.id);
        self.there.insert(badge.name.clone(), badge);
        epoch
    }

    /// Closes all that are there, and refuses all that wait.
    fn throw_out(&mut self) {
        for waiting in self.waiting.drain(..) {
            // Who waited may have gone.
            let _gone = waiting.turn.send(Err(BrokerError::ProducerFenced("Fenced out".to_owned())));
        }
        for badge in std::mem::take(&mut self.there).into_values() {
            badge.close();
        }
        self.alone = None;
    }

    /// All go, as the topic does.
    pub(super) fn close(&mut self) {
        self.waiting.clear();
        for badge in std::mem::take(&mut self.there).into_values() {
            badge.close();
        }
    }

    fn remove(&mut self, badge: &Badge) {
        self.waiting.retain(|waiting| waiting.badge.id != badge.id);
        // Its name may be another's by now.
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
                // It is being dropped, and will find itself gone.
                self.there.remove(&badge.name);
                self.alone = None;
            }
        }
    }
}

/// What has been written of a topic's producers is removed with it.
pub(crate) fn forget(records: &Records, topic: TopicId) -> Result<(), BrokerError> {
    records.delete_all(EPOCHS, &key(topic))?;
    deduplication::forget(records, topic)
}

fn key(topic: TopicId) -> String {
    format!("{:016x}", topic.0)
}

impl Topic {
    /// Adds a producer that shares the topic, as [`admit`](Self::admit) does.
    ///
    /// # Errors
    /// As there.
    pub fn add_producer(
        self: &Arc<Self>,
        name: Option<String>,
        metadata: BTreeMap<String, String>,
    ) -> Result<Producer, BrokerError> {
        match self.let_in(ProducerOptions { name, metadata, ..ProducerOptions::default() })? {
            (Admitted::Now(producer), _) => Ok(producer),
            (Admitted::Later(_), _) => unreachable!("who shares the topic does not wait"),
        }
    }

    /// Adds a producer, or has it wait for its turn.
    ///
    /// # Errors
    /// [`BrokerError::ProducerBusy`] when one of that name is connected, or another one is alone;
    /// [`BrokerError::ProducerFenced`] when it wants to be alone and is not, or another one was since it was there;
    /// [`BrokerError::Invalid`] when its name is longer than [`MAX_CLIENT_NAME_BYTES`](crate::subscription::MAX_CLIENT_NAME_BYTES) or
    /// its metadata too much; when there are too many; when the topic is being deleted; when its epoch cannot be written.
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

    /// With the epoch that begins with it, which is still to be written.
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
            let reason = format!("topic {} has {MAX_PRODUCERS} producers already", self.name());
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

    /// Writes down the epoch that begins with a producer.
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
