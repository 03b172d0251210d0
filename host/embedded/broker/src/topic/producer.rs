//! Producers: the publish path from a connected producer to its topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use weir_pipeline::Sequence;
use weir_store::{AppendSequence, StoreError, WritePermit};
use weir_types::Position;

use super::Topic;
use crate::clock::format_time;
use crate::error::BrokerError;
use crate::rate_meter::IncomingCounters;
use crate::stats::{ClientOrigin, PublisherStats, average_size};
use crate::topic_core::TopicCore;

/// The result of publishing an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published {
    /// The entry's position, or `None` if deduplication dropped it as a duplicate.
    pub position: Option<Position>,
}

/// A connected producer. Dropping it releases its name.
pub struct Producer {
    topic: Arc<Topic>,
    info: Arc<ProducerInfo>,
    series: AppendSequence,
    /// The topic epoch, if this is an exclusive producer.
    epoch: Option<u64>,
}

/// The state of a producer that it shares with its topic.
pub(crate) struct ProducerInfo {
    pub(crate) id: u64,
    pub(crate) name: String,
    metadata: BTreeMap<String, String>,
    pub(super) origin: ClientOrigin,
    access: AccessMode,
    connected_at: SystemTime,
    pub(crate) incoming: IncomingCounters,
    /// Held while an entry is queued, so that no entry is queued after the producer has been closed.
    gate: Mutex<PublishGate>,
    /// Cancelled when the broker closes the producer.
    closed: CancellationToken,
}

struct PublishGate {
    is_open: bool,
    /// The highest queued sequence id, if deduplication is enabled.
    last_sequence_id: Option<u64>,
}

impl ProducerInfo {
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
            connected_at: SystemTime::now(),
            incoming: IncomingCounters::default(),
            gate: Mutex::new(PublishGate { is_open: true, last_sequence_id: None }),
            closed: CancellationToken::new(),
        }
    }

    /// Rejects further entries and signals that the client must be notified.
    pub(crate) fn close(&self) {
        self.gate.lock().is_open = false;
        self.closed.cancel();
    }

    pub(crate) fn stats(&self) -> PublisherStats {
        let [msg_rate_in, msg_throughput_in] = self.incoming.rates();
        let [messages, bytes] = self.incoming.totals();
        PublisherStats {
            msg_rate_in,
            msg_throughput_in,
            producer_id: self.id,
            producer_name: self.name.clone(),
            access_mode: self.access.as_str(),
            msg_in_counter: messages,
            bytes_in_counter: bytes,
            average_msg_size: average_size(bytes, messages),
            connected_since: format_time(self.connected_at),
            metadata: self.metadata.clone(),
            origin: self.origin.clone(),
        }
    }
}

impl Producer {
    pub(crate) fn new(topic: Arc<Topic>, info: Arc<ProducerInfo>) -> Self {
        Self { topic, info, series: AppendSequence::default(), epoch: None }
    }

    /// Persists the epoch, if the producer has gained exclusive access. Then loads the last stored sequence
    /// id for its name, after that name's in-flight appends have finished.
    pub(crate) async fn start(mut self, epoch: Option<u64>) -> Result<Self, BrokerError> {
        if let Some(epoch) = epoch {
            self.topic.write_epoch(epoch).await?;
        }
        self.epoch = epoch;
        let last = self.topic.core().deduplicator.last_sequence_id(&self.info.name).await;
        self.info.gate.lock().last_sequence_id = last;
        Ok(self)
    }

    /// Returns the highest sequence id stored or queued under this producer name, or `None` if none is
    /// tracked.
    pub fn last_sequence_id(&self) -> Option<u64> {
        self.info.gate.lock().last_sequence_id
    }

    /// Returns the topic epoch of an exclusive producer. The client presents it when it reconnects.
    pub fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    /// Returns the producer name, as given by the client or generated.
    pub fn name(&self) -> &str {
        &self.info.name
    }

    /// Waits for write capacity for an entry of `bytes` bytes and reserves it. Returns `None` for a
    /// non-persistent topic.
    pub async fn reserve(&self, bytes: usize) -> Option<WritePermit> {
        match self.topic.is_persistent() {
            true => Some(self.topic.core().context.write_budget.reserve(1, bytes).await),
            false => None,
        }
    }

    /// Appends an entry of `messages` messages, unmodified. The entry is queued by this call, and the future
    /// resolves once it is durable. Successive calls are stored, and resolve, in order. Dropping the future
    /// does not cancel the append.
    ///
    /// The caller must bound its in-flight appends. The store rejects the excess with [`StoreError::Busy`],
    /// unless there is a `reservation` from [`reserve`](Self::reserve).
    ///
    /// # Errors
    /// Fails if the entry is too large or empty, the producer is closed, or the store cannot write. After a
    /// write failure, nothing more from this producer is stored, and its client must resend through a new
    /// producer.
    pub fn publish_reserved(
        &self,
        reservation: Option<WritePermit>,
        entry: Bytes,
        messages: u32,
    ) -> impl Future<Output = Result<Published, BrokerError>> + Send + use<> {
        let size = entry.len();
        let queued = self.append(entry, messages, reservation);
        let (info, series) = (Arc::clone(&self.info), self.series.clone());
        async move {
            let Some(receiver) = queued? else {
                // The original of this duplicate may be the entry whose write failed.
                return match series.has_ended() {
                    true => Err(StoreError::AfterFailure.into()),
                    false => Ok(Published { position: None }),
                };
            };
            let position = receiver.await.map_err(|_dropped| BrokerError::aborted("an append"))??;
            info.incoming.record_entry(messages, size);
            Ok(Published { position: Some(position) })
        }
    }

    /// Queues an entry. Returns `None` if it is a duplicate.
    fn append(
        &self,
        entry: Bytes,
        messages: u32,
        reservation: Option<WritePermit>,
    ) -> Result<Option<oneshot::Receiver<Result<Position, StoreError>>>, BrokerError> {
        let core = self.topic.core();
        let max = core.context.options.max_message_size;
        if entry.len() > max {
            return Err(BrokerError::TooLarge { size: entry.len(), max });
        }
        if messages == 0 {
            return Err(BrokerError::Invalid("an entry must hold at least one message".to_owned()));
        }
        let mut gate = self.info.gate.lock();
        if !gate.is_open {
            return Err(BrokerError::Closing(format!("producer {} has been closed", self.info.name)));
        }
        if !core.deduplicator.is_enabled() {
            // Tracking starts from scratch when deduplication is enabled again.
            gate.last_sequence_id = None;
            return Ok(Some(core.append(&self.series, entry, messages, None, reservation)));
        }
        let sequence = core.context.decoder.sequence(&entry).map(|(_, sequence)| sequence);
        if let Some(Sequence { last, is_complete }) = sequence {
            if gate.last_sequence_id >= Some(last) {
                return Ok(None);
            }
            if is_complete {
                gate.last_sequence_id = Some(last);
            }
        }
        let dedup = (Arc::clone(&self.info), sequence);
        Ok(Some(core.append(&self.series, entry, messages, Some(dedup), reservation)))
    }

    /// Returns whether a write of this producer has failed, after which it cannot publish any more.
    pub fn has_failed(&self) -> bool {
        self.series.has_ended()
    }

    /// Resolves when the broker closes the producer, on a forced topic deletion or a drain. The caller must
    /// then notify the client. Cancel-safe.
    pub async fn closed(&self) {
        self.info.closed.cancelled().await;
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        self.topic.state.lock().producers.remove(&self.info);
    }
}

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

impl TopicCore {
    /// Queues an entry. The receiver yields its position once it is durable. `dedup` holds the producer and
    /// the sequence id if deduplication is enabled, and `reservation` the write capacity reserved for the
    /// entry.
    fn append(
        self: &Arc<Self>,
        series: &AppendSequence,
        entry: Bytes,
        messages: u32,
        dedup: Option<(Arc<ProducerInfo>, Option<Sequence>)>,
        reservation: Option<WritePermit>,
    ) -> oneshot::Receiver<Result<Position, StoreError>> {
        let (sender, receiver) = oneshot::channel();
        let core = Arc::clone(self);
        let size = entry.len();
        let in_flight = self.context.appends.token();
        if let Some((producer, _)) = &dedup {
            self.deduplicator.begin_append(&producer.name);
        }
        let done = Box::new(move |result: Result<Position, StoreError>| {
            // Release the capacity now, rather than when the client reads its receipt, because others are
            // waiting for it.
            drop(reservation);
            if let Ok(position) = result {
                core.entries_in.fetch_add(1, Ordering::Relaxed);
                core.incoming.record_entry(messages, size);
                core.schedule.record_traffic();
                core.schedule.record_end(position);
                let before = core.last.send_replace(Some(position));
                if before.is_some_and(|before| before.ledger != position.ledger) {
                    core.context.offloads.ledger_closed(&core.name);
                }
            }
            if let Some((producer, sequence)) = dedup {
                core.deduplicator.finish_append(&producer.name, sequence, result.as_ref().ok().copied());
            }
            // The producer may have disconnected.
            drop(sender.send(result));
            drop(in_flight);
        });
        self.log.append_in(series, self.id, entry, messages, done);
        receiver
    }
}
