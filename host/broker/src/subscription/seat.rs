//! A consumer as its subscription sees it: permits, a bounded queue, and what is out at it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::{Notify, watch};

use super::parcel::PartialBatches;
use super::part::Part;
use super::window::KeyRanges;
use super::{ConsumerOptions, Delivery};
use crate::budget::Share;
use crate::pace::{Outgoing, OutgoingRates};
use crate::stats::{ClientOrigin, ConsumerStats};

/// Deliveries that wait for a consumer's connection: a client may give any number of permits and then not
/// read, so permits alone bound nothing.
const MAX_QUEUED_ENTRIES: usize = 256;

/// Bytes that wait for a consumer's connection, after the first delivery.
const MAX_QUEUED_BYTES: usize = 4 * 1024 * 1024;

/// With so many messages out at one consumer of a shared subscription, it gets no more. Pulsar:
/// `maxUnackedMessagesPerConsumer`.
const MAX_UNACKED_MESSAGES: u64 = 50_000;

/// Who a consumer says it is.
#[derive(Debug)]
pub(crate) struct Who {
    pub name: String,
    pub metadata: BTreeMap<String, String>,
}

pub(crate) struct Seat {
    pub who: Arc<Who>,
    pub origin: ClientOrigin,
    pub batches: PartialBatches,
    /// See [`ConsumerOptions::leaves_batches_open`].
    pub leaves_batches_open: bool,
    /// When it last gave permits.
    pub last_flow: Option<SystemTime>,
    /// See [`Delivery::consumer_epoch`].
    pub epoch: Option<u64>,
    pub since: SystemTime,
    pub any_schema: bool,
    /// The lower, the better; on failover and shared subscriptions.
    pub priority: i32,
    /// The keys that it names for itself, on key-shared ones and as a reader.
    pub ranges: Option<KeyRanges>,
    /// Whether it is the one that gets everything; `None` where there is none.
    pub active: watch::Sender<Option<bool>>,
    /// Its connection's.
    pub share: Share,
    /// Messages that it may still be sent. Negative after a batch larger than what was left.
    pub permits: i64,
    /// It has given permits before.
    pub has_asked: bool,
    pub queue: VecDeque<Delivery>,
    queued_bytes: usize,
    /// Parts in the queue or sent, and not acknowledged.
    pub out: BTreeSet<Part>,
    /// Messages in them that are not acknowledged.
    pub unacked: u64,
    pub outgoing: Outgoing,
    /// Told of each delivery, and of the end.
    pub wake: Arc<Notify>,
}

impl Seat {
    pub(crate) fn new(options: ConsumerOptions, wake: Arc<Notify>) -> Self {
        Self {
            origin: options.origin,
            batches: options.partial_batches,
            leaves_batches_open: options.leaves_batches_open,
            last_flow: None,
            who: Arc::new(Who { name: options.consumer_name, metadata: options.metadata }),
            epoch: options.consumer_epoch,
            since: SystemTime::now(),
            any_schema: options.any_schema,
            priority: options.priority,
            ranges: options.key_ranges,
            active: watch::Sender::new(None),
            share: options.share,
            permits: 0,
            has_asked: false,
            queue: VecDeque::new(),
            queued_bytes: 0,
            out: BTreeSet::new(),
            unacked: 0,
            outgoing: Outgoing::default(),
            wake,
        }
    }

    pub(crate) fn can_take(&self, shared: bool) -> bool {
        self.permits > 0
            && self.queue.len() < MAX_QUEUED_ENTRIES
            && self.queued_bytes < MAX_QUEUED_BYTES
            && !(shared && self.unacked >= MAX_UNACKED_MESSAGES)
    }

    /// How many entries it can take now, at most.
    pub(crate) fn entries_wanted(&self) -> u64 {
        let free = MAX_QUEUED_ENTRIES.saturating_sub(self.queue.len());
        u64::try_from(self.permits).unwrap_or(0).min(free as u64)
    }

    pub(crate) fn push(&mut self, delivery: Delivery) {
        self.permits -= i64::from(delivery.permits);
        self.queued_bytes += delivery.entry.len();
        self.out.insert(delivery.part);
        self.queue.push_back(delivery);
        self.wake.notify_one();
    }

    pub(crate) fn pop(&mut self) -> Option<Delivery> {
        let delivery = self.queue.pop_front()?;
        self.queued_bytes -= delivery.entry.len();
        self.outgoing.send(delivery.messages, delivery.entry.len(), delivery.redelivery_count > 0);
        Some(delivery)
    }

    /// A part is out at this consumer no more: `left` of its messages were not acknowledged. One that
    /// was only queued gives its permits back.
    pub(crate) fn release(&mut self, part: Part, left: u64, queued: bool) {
        self.out.remove(&part);
        self.unacked = self.unacked.saturating_sub(left);
        if queued && let Some(at) = self.queue.iter().position(|delivery| delivery.part == part) {
            let delivery = self.queue.remove(at).expect("it was just found");
            self.queued_bytes -= delivery.entry.len();
            self.permits += i64::from(delivery.permits);
        }
    }

    pub(crate) fn stats(&self) -> ConsumerStats {
        let OutgoingRates { messages, bytes, again, acknowledged } = self.outgoing.rates();
        ConsumerStats {
            msg_rate_out: messages,
            msg_throughput_out: bytes,
            msg_rate_redeliver: again,
            message_ack_rate: acknowledged,
            consumer_name: self.who.name.clone(),
            available_permits: self.permits,
            unacked_messages: self.unacked,
            msg_out_counter: self.outgoing.messages,
            bytes_out_counter: self.outgoing.bytes,
            connected_since: moment(self.since),
            metadata: self.who.metadata.clone(),
            origin: self.origin.clone(),
            last_consumed_flow_timestamp: self.last_flow.map_or(0, millis),
        }
    }
}

/// Milliseconds since 1970.
pub(crate) fn millis(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// As Pulsar writes a moment.
pub(crate) fn moment(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time.max(UNIX_EPOCH)).to_string()
}
