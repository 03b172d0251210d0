//! Subscriptions: a cursor, its consumers, and the dispatch of entries to them.

mod ahead;
mod analysis;
mod aside;
mod consumer;
mod cursor;
mod dispatch;
mod ends;
mod holding;
mod joining;
mod judging;
mod naming;
mod parcel;
mod part;
mod properties;
mod quarantine;
mod seat;
mod snapshot;
mod standing;
mod steps;
mod why;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use weir_filter::Courtesy;
use weir_store::{CursorState, Filtered, MessagePlace, Position, Search, StoredEntry, row_key_bytes};

pub use self::analysis::BacklogAnalysis;
pub use self::consumer::{Ack, AckKind, Consumer, Deliveries, Delivery};
use self::cursor::{Target, Written};
pub(crate) use self::cursor::{before, next};
pub(crate) use self::dispatch::{MAX_READ_BYTES, MAX_READ_ENTRIES};
pub(crate) use self::joining::{Rest, Rests, look_for_rest};
pub(crate) use self::judging::kept;
pub(crate) use self::judging::{For, judge};
pub use self::parcel::PartialBatches;
pub use self::part::is_alias;
pub(crate) use self::properties::{
    Properties, forget as forget_properties, read as read_properties, write as write_properties,
};
pub(crate) use self::quarantine::written as rows_written;
pub use self::quarantine::{Quarantined, WhichQuarantined};
use self::seat::Seat;
pub(crate) use self::seat::{millis, moment};
use self::standing::Covering;
#[cfg(test)]
pub(crate) use self::steps::Step;
pub(crate) use self::steps::Steps;
pub use self::why::{State, Why};
use self::window::{Began, Limits, SentBefore, Window};
pub(crate) use self::window::{Indexes, Offered, Task};
pub use self::window::{KeyHash, KeyRanges};
use crate::budget::{Share, cost};
use crate::decisions::{Book, Page};
use crate::error::BrokerError;
use crate::figures::SubscriptionFigures;
use crate::internal::spell;
use crate::pace::OutgoingRates;
use crate::passing::{Inbox, Passing};
use crate::stats::{ClientOrigin, SubscriptionStats};
use crate::topic::{Core, Topic};
use crate::viewing::Whose;

/// The Pulsar subscription type, which determines how consumers share messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriptionType {
    /// A single consumer. Others are rejected.
    Exclusive,
    /// One active consumer receives all messages. When it disconnects, another takes over.
    Failover,
    /// Entries are distributed round-robin.
    Shared,
    /// Entries with the same key go to one consumer, in order. The key is that of the entry; Pulsar clients
    /// set none on a batch whose messages have different keys.
    KeyShared,
}

impl SubscriptionType {
    /// Returns whether several consumers receive entries concurrently.
    pub(crate) fn is_shared(self) -> bool {
        matches!(self, Self::Shared | Self::KeyShared)
    }

    /// Returns the name used in Pulsar's statistics.
    fn as_str(self) -> &'static str {
        match self {
            Self::Exclusive => "Exclusive",
            Self::Failover => "Failover",
            Self::Shared => "Shared",
            Self::KeyShared => "Key_Shared",
        }
    }
}

/// The initial position of a new subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// After the last entry.
    Latest,
    /// At the oldest stored entry.
    Earliest,
    /// At this entry, or the next existing one. A position after the last entry is treated as
    /// [`Latest`](Self::Latest).
    At(Position),
    /// At the first entry published at or after this time. See [`SeekTo::PublishTime`].
    Since(u64),
}

/// The target of a seek.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTo {
    /// After the last entry.
    Latest,
    /// The oldest stored entry.
    Earliest,
    /// This entry, which is delivered next. A position after the last entry is treated as
    /// [`Latest`](Self::Latest).
    Position(Position),
    /// This message of a batch, by the producer's batch index. An index past the end of the batch means the
    /// next entry.
    Message(MessagePlace),
    /// The first entry published at or after this time, in milliseconds since the Unix epoch. As in Pulsar,
    /// it is found by binary search, which is exact if publish times never decrease.
    PublishTime(u64),
}

/// The parameters of a subscribe request.
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// The subscription name. It must have 1 to [`MAX_SUBSCRIPTION_NAME_BYTES`] bytes.
    pub subscription: String,
    /// The subscription type.
    pub kind: SubscriptionType,
    /// The initial position, if the subscription is new.
    pub start: Start,
    /// Whether the subscription survives its consumers and a restart.
    pub durable: bool,
    /// Whether to create the subscription if it does not exist.
    pub create: bool,
    /// The consumer name, of at most [`MAX_CLIENT_NAME_BYTES`] bytes.
    pub consumer_name: String,
    /// Metadata supplied by the client, with the same limits as topic properties.
    pub metadata: BTreeMap<String, String>,
    /// Properties for a new subscription, with the same limits as topic properties. Ignored if the
    /// subscription exists.
    pub subscription_properties: BTreeMap<String, String>,
    /// Whether the consumer accepts any schema, including schemas registered later.
    pub any_schema: bool,
    /// The priority level; lower values take precedence. It selects the active consumer of a Failover
    /// subscription, and the consumers served first on a Shared one.
    pub priority: i32,
    /// The key hash ranges that the consumer claims on a Key_Shared subscription. There must be at least one,
    /// and none may overlap another consumer's. With `None`, the broker assigns keys. On a non-durable
    /// Exclusive subscription, entries with other keys are skipped.
    pub key_ranges: Option<KeyRanges>,
    /// See [`Delivery::consumer_epoch`]. `None` if the client does not use epochs.
    pub consumer_epoch: Option<u64>,
    /// The form in which the consumer receives filtered batches.
    pub partial_batches: PartialBatches,
    /// Whether this is a reader whose client never acknowledges masked batches. Such batches are completed
    /// some time after they are sent.
    pub leaves_batches_open: bool,
    /// The client's address and version, for statistics.
    pub origin: ClientOrigin,
    /// The delivery budget of the consumer's connection
    /// ([`Broker::connection_budget`](crate::Broker::connection_budget)).
    pub share: Share,
}

/// The first and last entries of a topic, as seen by a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ends {
    /// Position of the first entry.
    pub first: Position,
    /// The last entry from which the consumer receives a message, or `None` if there has been none since the
    /// subscription began.
    pub last: Option<Last>,
}

/// The last entry of a topic, as seen by a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Last {
    /// The entry's position.
    pub position: Position,
    /// One more than the batch index of the last message that the consumer receives from the entry.
    pub messages: u32,
    /// The entry's stored bytes.
    pub entry: Bytes,
}

/// Maximum length of a subscription name.
pub const MAX_SUBSCRIPTION_NAME_BYTES: usize = 4096;

/// Maximum length of a producer or consumer name.
pub const MAX_CLIENT_NAME_BYTES: usize = 4096;

/// One subscription of a loaded topic.
pub(crate) struct Subscription {
    pub(crate) topic: Arc<Core>,
    pub(crate) name: String,
    pub(crate) durable: bool,
    /// Number of live [`Consumer`] handles, including closed ones. Incremented only under the topic's lock.
    handles: AtomicUsize,
    /// Held briefly. Only the delivery budget's lock may be taken under it.
    pub(crate) window: Mutex<Window>,
    /// Held briefly.
    properties: Mutex<Arc<Properties>>,
    /// First chunks of incomplete messages, each with the time at which the wait began. Held briefly.
    awaited: Mutex<BTreeMap<Position, std::time::Instant>>,
    /// The queued entries, if the topic is non-persistent.
    inbox: Option<Arc<Inbox>>,
    /// Held during a lookup in the binding table.
    covering: Mutex<Covering>,
    /// Recent filter decisions. Created at the first evaluation.
    decided: OnceLock<Arc<Book>>,
    /// Wakes the dispatcher task.
    wake: Arc<Notify>,
    /// Notified when evaluation has advanced or no consumer can accept more.
    judged: Notify,
    /// Wakes the cursor writer task.
    dirty: Notify,
    written: watch::Sender<Written>,
    /// Stops the dispatcher and the cursor writer.
    stop: CancellationToken,
    /// Whether the cursor has been deleted. Held on a blocking thread while the cursor is written or deleted.
    /// The `state` lock is taken under it.
    deleted: Mutex<bool>,
}

impl Subscription {
    /// Restores a subscription from its stored cursor. `rows` are the positions of its quarantined messages.
    pub(crate) fn resume(
        topic: &Arc<Core>,
        name: &str,
        mut cursor: CursorState,
        rows: Vec<MessagePlace>,
        properties: Properties,
    ) -> Arc<Self> {
        let last = *topic.last.borrow();
        if cursor.mark_delete >= last {
            // Without a backlog, no message is held back any more. If the binding is gone too, drop the
            // filter state entirely.
            let filtered =
                cursor.filtered.filter(|_| topic.engine.bindings.chain(&topic.name, name).is_some());
            cursor.filtered =
                filtered.map(|filtered| Filtered { has_kept_back: false, deferred_up_to: None, ..filtered });
        }
        let before = SentBefore::of(&cursor, last);
        Self::start(topic, name, (true, properties), cursor, rows, before, Began::Before)
    }

    /// Starts a newly created subscription.
    pub(crate) fn begin(
        topic: &Arc<Core>,
        name: &str,
        durable: bool,
        cursor: CursorState,
        properties: Properties,
    ) -> Arc<Self> {
        let (rows, before) = (Vec::new(), SentBefore::default());
        Self::start(topic, name, (durable, properties), cursor, rows, before, Began::Here)
    }

    /// Builds the subscription and spawns its tasks.
    fn start(
        topic: &Arc<Core>,
        name: &str,
        (durable, properties): (bool, Properties),
        cursor: CursorState,
        rows: Vec<MessagePlace>,
        before: SentBefore,
        began: Began,
    ) -> Arc<Self> {
        /// Limit for the keys of a subscription's quarantine rows. One write may delete all rows, and the
        /// store holds its keys in memory.
        const MAX_ROW_KEY_BYTES: usize = 64 << 20;
        let options = &topic.engine.options;
        let limits = Limits {
            withhold_first_pause: options.withhold_first_pause,
            withhold_longest_pause: options.withhold_longest_pause,
            max_withheld: options.max_withheld,
            // A non-durable subscription cannot persist quarantine rows.
            quarantine_after: if durable { options.quarantine_after } else { 0 },
            max_quarantined: options.max_quarantined.min(MAX_ROW_KEY_BYTES / row_key_bytes(name)),
            max_read_entries: MAX_READ_ENTRIES,
            is_passing: topic.passing.is_some(),
            incarnation: topic.engine.opened,
        };
        let window = Window::resume(cursor, rows, before, limits).that_began(began);
        let is_as_written = window.version() == 0;
        let subscription = Arc::new(Self {
            topic: Arc::clone(topic),
            name: name.to_owned(),
            durable,
            handles: AtomicUsize::new(0),
            window: Mutex::new(window),
            properties: Mutex::new(Arc::new(properties)),
            awaited: Mutex::default(),
            inbox: topic.passing.as_deref().map(Passing::inbox),
            covering: Mutex::default(),
            decided: OnceLock::new(),
            wake: Arc::default(),
            judged: Notify::new(),
            dirty: Notify::new(),
            written: watch::Sender::new(Written::default()),
            stop: topic.engine.stop.child_token(),
            deleted: Mutex::new(false),
        });
        if !is_as_written {
            subscription.dirty.notify_one();
        }
        topic.engine.tasks.spawn(dispatch::dispatch(Arc::clone(&subscription)));
        if durable {
            topic.engine.tasks.spawn(cursor::keep_written(Arc::clone(&subscription)));
        }
        subscription
    }

    /// Adds a consumer. The caller must hold the topic's lock.
    pub(crate) fn add_consumer(
        self: &Arc<Self>,
        topic: &Arc<Topic>,
        options: ConsumerOptions,
    ) -> Result<(Consumer, Deliveries), BrokerError> {
        /// Each consumer costs a few hundred bytes plus its queue.
        const MAX_CONSUMERS: usize = 10_000;
        let mut window = self.window.lock();
        if self.durable != options.durable {
            let (is, other) =
                if self.durable { ("durable", "non-durable") } else { ("non-durable", "durable") };
            return Err(BrokerError::NotAllowed(format!(
                "a {is} subscription named {} already exists; use a different name for the {other} \
                     one",
                self.name
            )));
        }
        let reads_some_keys = options.kind == SubscriptionType::Exclusive && !self.durable;
        if options.key_ranges.is_some() && options.kind != SubscriptionType::KeyShared && !reads_some_keys {
            let reason = "key hash ranges apply only to Key_Shared subscriptions and to readers";
            return Err(BrokerError::NotAllowed(reason.to_owned()));
        }
        match window.kind.filter(|_| !window.seats.is_empty()) {
            Some(SubscriptionType::Exclusive) => {
                return Err(BrokerError::ConsumerBusy("Exclusive consumer is already connected".to_owned()));
            }
            Some(kind) if kind != options.kind => {
                return Err(BrokerError::ConsumerBusy("Subscription is of different type".to_owned()));
            }
            _ if window.seats.len() >= MAX_CONSUMERS => {
                let reason =
                    format!("subscription {} has reached the limit of {MAX_CONSUMERS} consumers", self.name);
                return Err(BrokerError::TooMany(reason));
            }
            Some(_) => {}
            None => window.share_as(options.kind, self.topic.name.partition()),
        }
        window.check_ranges(options.key_ranges.as_ref()).map_err(BrokerError::ConsumerAssign)?;
        let wake = Arc::new(Notify::new());
        let (name, batches) = (options.consumer_name.clone(), options.partial_batches);
        let seat = Seat::new(options, Arc::clone(&wake));
        let active = seat.active.subscribe();
        let id = window.sit(seat);
        drop(window);
        // The active consumer may have changed to one that already has permits.
        self.wake.notify_one();
        self.handles.fetch_add(1, Ordering::AcqRel);
        let consumer =
            Consumer { topic: Arc::clone(topic), subscription: Arc::clone(self), id, name, batches };
        Ok((consumer, Deliveries { subscription: Arc::clone(self), id, wake, active }))
    }

    /// Applies acknowledgements in memory and returns the cursor version that includes them.
    fn acknowledge(&self, seat: u64, kind: AckKind, acks: &[Ack]) -> Result<u64, BrokerError> {
        let mut window = self.window.lock();
        window.acknowledge(seat, kind, acks).map_err(|window::Closed| {
            BrokerError::Closing(format!("the consumer of subscription {} is closed", self.name))
        })?;
        let version = window.version();
        drop(window);
        self.dirty.notify_one();
        self.wake.notify_one();
        Ok(version)
    }

    /// Returns the context of this subscription that is visible to filters.
    pub(crate) fn whose(&self) -> Whose {
        let (topic, subscription) = (Arc::clone(&self.topic), Some(self.name.as_str().into()));
        Whose { topic, subscription, properties: self.properties() }
    }

    /// Records filter decisions in the decision log and sends them to open traces.
    pub(crate) fn decided(&self, pages: Vec<Page>) {
        if !pages.is_empty() {
            let decisions = &self.topic.engine.decisions;
            decisions.traces.tell(&self.topic.name, &self.name, &pages);
            decisions.keep(self.decided.get_or_init(|| decisions.book()), pages);
        }
    }

    /// Moves the cursor durably and closes all consumers.
    pub(crate) async fn seek(self: &Arc<Self>, to: SeekTo) -> Result<(), BrokerError> {
        let target = self.target(to).await?;
        if self.durable {
            return cursor::move_to(Arc::clone(self), target).await;
        }
        self.window.lock().seek(&target, BTreeSet::new());
        self.wake.notify_one();
        Ok(())
    }

    async fn target(&self, to: SeekTo) -> Result<Target, BrokerError> {
        let whole = Target { mark_delete: self.topic.find(to).await?, within: None };
        let SeekTo::Message(MessagePlace { position, index: index @ 1.. }) = to else { return Ok(whole) };
        let read = move |core: &Arc<Core>| Ok(core.log.read(core.id, position, 1, 0)?.pop());
        Ok(match self.topic.blocking("seeking", read).await?.filter(|entry| entry.position == position) {
            None => whole,
            Some(entry) if index >= entry.messages => Target { mark_delete: Some(position), within: None },
            Some(entry) => Target { within: Some((position, (index..entry.messages).collect())), ..whole },
        })
    }

    /// Returns whether any [`Consumer`] handle is still alive.
    pub(crate) fn has_handles(&self) -> bool {
        self.handles.load(Ordering::Acquire) > 0
    }

    /// Returns the number of connected consumers other than `excluded`.
    pub(crate) fn consumers_beside(&self, one: Option<u64>) -> usize {
        self.window.lock().seats.keys().filter(|id| Some(**id) != one).count()
    }

    /// Returns whether a connected consumer does not accept arbitrary schemas.
    pub(crate) fn has_consumer_without_schema(&self) -> bool {
        self.window.lock().seats.values().any(|seat| !seat.any_schema)
    }

    /// Expires all messages up to and including `up_to`, even if they are dispatched. Blocks on disk I/O.
    pub(crate) fn expire(&self, up_to: Position) -> Result<(), BrokerError> {
        let count = |after| self.topic.log.estimate_after(self.topic.id, after);
        let frontier = self.window.lock().stats().frontier;
        // An estimate avoids waiting for the object store. At worst, entries that are read concurrently count
        // twice in this statistic.
        let unread = match frontier < Some(up_to) {
            true => count(frontier)?.messages.saturating_sub(count(Some(up_to))?.messages),
            false => 0,
        };
        let expired = self.window.lock().expire(up_to, unread);
        if expired > 0 {
            tracing::debug!(topic = %self.topic.name, subscription = self.name, expired, "expired messages");
            self.dirty.notify_one();
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Acknowledges up to `entries` of the oldest unacknowledged entries, even if they are dispatched. Blocks
    /// on disk I/O.
    pub(crate) fn skip(&self, entries: u64) -> Result<(), BrokerError> {
        let last = *self.topic.last.borrow();
        let nth = if entries == 0 { return Ok(()) } else { self.nth_open(entries)? };
        if let Some(up_to) = nth.map(|entry| entry.position).or(last) {
            self.finish_up_to(up_to);
        }
        Ok(())
    }

    /// Acknowledges all messages up to and including `up_to`, even if they are dispatched.
    pub(crate) fn finish_up_to(&self, up_to: Position) {
        // The unread count only affects the return value, which is not used.
        self.window.lock().finish_up_to(up_to, 0);
        self.dirty.notify_one();
        self.wake.notify_one();
    }

    /// Closes the consumers and stops the tasks. A durable cursor is written once more.
    pub(crate) fn stop(&self) {
        // Cancel under the lock, so that the final cursor write sees no consumers.
        let mut window = self.window.lock();
        self.stop.cancel();
        window.clear_seats();
    }

    /// Deletes the cursor and the properties. Blocks on disk I/O.
    pub(crate) fn delete_cursor(&self) -> Result<(), BrokerError> {
        let mut deleted = self.deleted.lock();
        if self.durable && !*deleted {
            let records = &self.topic.engine.records;
            records.delete_cursor(self.topic.id, &self.name)?;
            write_properties(records, self.topic.id, &self.name, &Properties::default())?;
        }
        *deleted = true;
        Ok(())
    }

    /// Resolves when the cursor's current state has been written, or the write has failed.
    pub(crate) async fn until_written(self: &Arc<Self>) {
        if self.durable {
            let version = self.window.lock().version();
            self.dirty.notify_one();
            // The writer task logs failures.
            drop(cursor::written(Arc::clone(self), version).await);
        }
    }

    /// Blocks until the final cursor write of a stopped subscription has finished or failed. Must be called
    /// on a blocking thread of the runtime.
    pub(crate) fn wait_until_written(&self) {
        if self.durable {
            tokio::runtime::Handle::current().block_on(cursor::ended(self));
        }
    }

    /// Prevents further cursor writes. Blocks while one is in progress.
    pub(crate) fn forget_cursor(&self) {
        *self.deleted.lock() = true;
    }

    /// Returns the numbers of messages and bytes dispatched.
    pub(crate) fn sent(&self) -> (u64, u64) {
        let window = self.window.lock();
        (window.outgoing.messages, window.outgoing.bytes)
    }

    /// Returns the inbox, if the topic is non-persistent.
    pub(crate) fn inbox(&self) -> Option<&Inbox> {
        self.inbox.as_deref()
    }

    /// Reads entries starting at `from`, from the inbox or the store. Their bytes are
    /// [borrowed](EntryLog::lend). Blocks on disk I/O.
    fn read(&self, from: Position, entries: usize, bytes: usize) -> Result<Vec<StoredEntry>, BrokerError> {
        if let Some(inbox) = self.inbox() {
            return Ok(inbox.read(from, entries, bytes));
        }
        let courtesy = Courtesy::default();
        let all = |entry: &[u8]| {
            courtesy.did(cost(entry.len()));
            true
        };
        let search = Search { max_entries: entries, max_bytes: bytes, wanted: &all, ..Search::default() };
        Ok(self.topic.log.search(self.topic.id, from, search)?.entries)
    }

    /// Returns the subscription's current totals.
    pub(crate) fn figures(&self) -> SubscriptionFigures {
        self.looked_at().figures()
    }

    /// Returns the subscription's statistics. Blocks on disk I/O.
    pub(crate) fn stats(&self) -> Result<SubscriptionStats, BrokerError> {
        let (window, mut stats) = {
            let window = self.looked_at();
            let OutgoingRates { messages, bytes, again, acknowledged } = window.outgoing.rates();
            let stats = SubscriptionStats {
                msg_rate_out: messages,
                msg_throughput_out: bytes,
                msg_rate_redeliver: again,
                message_ack_rate: acknowledged,
                durable: self.durable,
                subscription_properties: Properties::clone(&self.properties()),
                kind: window.kind.map_or("", SubscriptionType::as_str),
                active_consumer_name: window.active_name().map(str::to_owned),
                consumers: window.seats.values().map(Seat::stats).collect(),
                msg_out_counter: window.outgoing.messages,
                bytes_out_counter: window.outgoing.bytes,
                redelivered_counter: window.redelivered,
                total_msg_expired: window.expired,
                msg_drop_counter: self.inbox().map(Inbox::lost),
                ..SubscriptionStats::default()
            };
            (window.stats(), stats)
        };
        let count = |after| self.topic.log.count_after(self.topic.id, after);
        let mut unread = count(window.frontier)?;
        for (after, up_to) in &window.resumed {
            let (from, to) = (count(Some(*after))?, count(Some(*up_to))?);
            unread.entries = unread.entries.saturating_sub(from.entries.saturating_sub(to.entries));
            unread.messages = unread.messages.saturating_sub(from.messages.saturating_sub(to.messages));
            unread.bytes = unread.bytes.saturating_sub(from.bytes.saturating_sub(to.bytes));
        }
        for (position, left) in window.resumed_partly {
            let (from, to) = (count(before(position))?, count(Some(position))?);
            let done = from.messages.saturating_sub(to.messages).saturating_sub(left);
            unread.messages = unread.messages.saturating_sub(done);
        }
        stats.msg_backlog = unread.messages + window.open_messages;
        stats.msg_delayed = window.delayed;
        stats.msg_backlog_no_delayed = stats.msg_backlog.saturating_sub(window.delayed);
        stats.backlog_entries = unread.entries + window.open_entries;
        stats.backlog_size = self.topic.log.estimate_after(self.topic.id, window.mark_delete)?.bytes;
        stats.unacked_messages = window.unacked_messages;
        stats.msg_in_replay = window.ready;
        stats.mark_delete_position = spell(window.mark_delete);
        stats.read_position = spell(window.frontier.map(next));
        stats.non_contiguous_deleted_messages_ranges = window.runs;
        stats.filter = window.filter;
        stats.paused = window.paused;
        Ok(stats)
    }
}
