//! A producer: a name on a topic, and what goes in by it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use weir_store::{Position, Series, StoreError, Taken};

use crate::decoder::Sequence;
use crate::error::BrokerError;
use crate::pace::Pace;
use crate::stats::{ClientOrigin, PublisherStats, average_size};
use crate::subscription::moment;
use crate::topic::{AccessMode, Topic};

/// Where an entry went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published {
    /// Its position; `None`: it was there already (deduplication), and is not stored again.
    pub position: Option<Position>,
}

/// A connected producer. Dropping it gives its name free.
pub struct Producer {
    topic: Arc<Topic>,
    badge: Arc<Badge>,
    series: Series,
    /// The topic's, if it is alone there.
    epoch: Option<u64>,
}

/// What a topic knows of a producer.
pub(crate) struct Badge {
    pub(crate) id: u64,
    pub(crate) name: String,
    metadata: BTreeMap<String, String>,
    origin: ClientOrigin,
    access: AccessMode,
    since: SystemTime,
    messages: AtomicU64,
    bytes: AtomicU64,
    /// Held for moments.
    pace: Mutex<Pace<2>>,
    /// Held while an entry is queued: none comes behind what follows its end.
    gate: Mutex<Gate>,
    /// The broker has closed it.
    closed: CancellationToken,
}

/// What is looked at before each entry.
struct Gate {
    /// Whether it may send.
    is_open: bool,
    /// The highest sequence id that was queued, where that is remembered.
    last: Option<u64>,
}

impl Badge {
    pub(crate) fn new(
        id: u64,
        name: String,
        metadata: BTreeMap<String, String>,
        origin: ClientOrigin,
        access: AccessMode,
    ) -> Self {
        Self {
            id,
            name,
            metadata,
            origin,
            access,
            since: SystemTime::now(),
            messages: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            pace: Mutex::default(),
            gate: Mutex::new(Gate { is_open: true, last: None }),
            closed: CancellationToken::new(),
        }
    }

    /// Takes nothing more of it, and has its client told.
    pub(crate) fn close(&self) {
        self.gate.lock().is_open = false;
        self.closed.cancel();
    }

    /// So long after the last look.
    pub(crate) fn look_at_pace(&self, after: Duration) {
        let (messages, bytes) = (self.messages.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed));
        self.pace.lock().look([messages, bytes], after);
    }

    pub(crate) fn stats(&self) -> PublisherStats {
        let [msg_rate_in, msg_throughput_in] = self.pace.lock().per_second();
        let messages = self.messages.load(Ordering::Relaxed);
        let bytes = self.bytes.load(Ordering::Relaxed);
        PublisherStats {
            msg_rate_in,
            msg_throughput_in,
            producer_id: self.id,
            producer_name: self.name.clone(),
            access_mode: self.access.as_str(),
            msg_in_counter: messages,
            bytes_in_counter: bytes,
            average_msg_size: average_size(bytes, messages),
            connected_since: moment(self.since),
            metadata: self.metadata.clone(),
            origin: self.origin.clone(),
        }
    }
}

impl Producer {
    pub(crate) fn new(topic: Arc<Topic>, badge: Arc<Badge>) -> Self {
        Self { topic, badge, series: Series::default(), epoch: None }
    }

    /// It is alone on its topic, from this epoch on.
    pub(crate) async fn begin_epoch(&mut self, epoch: u64) -> Result<(), BrokerError> {
        self.topic.write_epoch(epoch).await?;
        self.epoch = Some(epoch);
        Ok(())
    }

    /// Learns what was stored of it before, once nothing of that is under way.
    pub(crate) async fn resume(&self) {
        let last = self.topic.core().sequences.last_of(&self.badge.name).await;
        self.badge.gate.lock().last = last;
    }

    /// The highest sequence id that is stored, or queued, of a producer of its name; `None` if none is remembered.
    pub fn last_sequence_id(&self) -> Option<u64> {
        self.badge.gate.lock().last
    }

    /// The topic's epoch, if it is alone there: to be brought along when it comes back.
    pub fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    /// Its name: the one it came with, or one made for it.
    pub fn name(&self) -> &str {
        &self.badge.name
    }

    /// Appends an entry of `messages` messages, byte for byte. It is queued when this is called, and the
    /// future resolves once it is durable: calls made one after another are stored, and resolve, in that
    /// order. Dropping the future takes nothing back.
    ///
    /// The caller bounds how many it has under way; the store refuses what is too much
    /// ([`StoreError::Busy`]), unless it was waited for: see [`publish_in`](Self::publish_in).
    ///
    /// # Errors
    /// When it is too large, has no message, the producer has been closed, or the store cannot write. After
    /// the store could not, nothing more of this producer is stored: its client sends again by a new one.
    pub fn publish(
        &self,
        entry: Bytes,
        messages: u32,
    ) -> impl Future<Output = Result<Published, BrokerError>> + Send + use<> {
        self.publish_in(None, entry, messages)
    }

    /// Waits until the store has room for an entry of so many bytes. `None`: the topic stores nothing.
    pub async fn room(&self, bytes: usize) -> Option<Taken> {
        match self.topic.is_persistent() {
            true => Some(self.topic.core().engine.room.take(1, bytes).await),
            false => None,
        }
    }

    /// As [`publish`](Self::publish), with the [room](Self::room) that was taken for it.
    ///
    /// # Errors
    /// As there.
    pub fn publish_in(
        &self,
        room: Option<Taken>,
        entry: Bytes,
        messages: u32,
    ) -> impl Future<Output = Result<Published, BrokerError>> + Send + use<> {
        let size = entry.len();
        let queued = self.append(entry, messages, room);
        let (badge, series) = (Arc::clone(&self.badge), self.series.clone());
        async move {
            let Some(told) = queued? else {
                // What it repeats may be what could not be written.
                return match series.has_ended() {
                    true => Err(StoreError::AfterFailure.into()),
                    false => Ok(Published { position: None }),
                };
            };
            let position = told.await.map_err(|_dropped| BrokerError::lost("an append"))??;
            badge.messages.fetch_add(u64::from(messages), Ordering::Relaxed);
            badge.bytes.fetch_add(size as u64, Ordering::Relaxed);
            Ok(Published { position: Some(position) })
        }
    }

    /// `None`: it is there already.
    fn append(
        &self,
        entry: Bytes,
        messages: u32,
        room: Option<Taken>,
    ) -> Result<Option<oneshot::Receiver<Result<Position, StoreError>>>, BrokerError> {
        let core = self.topic.core();
        let max = core.engine.options.max_message_size;
        if entry.len() > max {
            return Err(BrokerError::TooLarge { size: entry.len(), max });
        }
        if messages == 0 {
            return Err(BrokerError::Invalid("an entry holds at least one message".to_owned()));
        }
        let mut gate = self.badge.gate.lock();
        if !gate.is_open {
            return Err(BrokerError::Closing(format!("producer {} has been closed", self.badge.name)));
        }
        if !core.sequences.is_on() {
            // When it is turned on again, it begins anew.
            gate.last = None;
            return Ok(Some(core.append(&self.series, entry, messages, None, room)));
        }
        let sequence = core.engine.decoder.sequence(&entry).map(|(_, sequence)| sequence);
        if let Some(Sequence { last, is_whole }) = sequence {
            if gate.last >= Some(last) {
                return Ok(None);
            }
            if is_whole {
                gate.last = Some(last);
            }
        }
        let sent = (Arc::clone(&self.badge), sequence);
        Ok(Some(core.append(&self.series, entry, messages, Some(sent), room)))
    }

    /// Whether the store could not write what it sent: it can send nothing more.
    pub fn has_failed(&self) -> bool {
        self.series.has_ended()
    }

    /// Resolves when the broker has closed the producer (topic deleted by force, drain): its client has
    /// to be told. Cancel-safe.
    pub async fn closed(&self) {
        self.badge.closed.cancelled().await;
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.topic.remove_producer(&self.badge);
    }
}
