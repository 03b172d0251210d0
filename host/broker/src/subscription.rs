//! A subscription: its cursor, its consumers, and how entries get from one to the others.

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

/// How consumers share a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubscriptionType {
    /// One consumer; others are refused.
    Exclusive,
    /// One consumer gets everything; when it goes, the next.
    Failover,
    /// Entries go to the consumers in turn.
    Shared,
    /// Entries of one key go to one consumer, in order. The key is that of the entry: of a producer's batch whose
    /// messages have several, Pulsar's clients name none.
    KeyShared,
}

impl SubscriptionType {
    /// Whether consumers get entries side by side.
    pub(crate) fn is_shared(self) -> bool {
        matches!(self, Self::Shared | Self::KeyShared)
    }

    /// As Pulsar's statistics name it.
    fn as_str(self) -> &'static str {
        match self {
            Self::Exclusive => "Exclusive",
            Self::Failover => "Failover",
            Self::Shared => "Shared",
            Self::KeyShared => "Key_Shared",
        }
    }
}

/// Where a new subscription begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// With what is published from now on.
    Latest,
    /// With the first entry there is.
    Earliest,
    /// With this entry, or the next one there is. One beyond the last entry is as [`Latest`](Self::Latest).
    At(Position),
    /// With the first entry published at or after this time; see [`SeekTo::PublishTime`].
    Since(u64),
}

/// Where a subscription is set to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTo {
    /// Behind the last entry.
    Latest,
    /// To the first entry.
    Earliest,
    /// To this entry: it is the next to be delivered. One beyond the last entry is as
    /// [`Latest`](Self::Latest).
    Position(Position),
    /// To this message of a batch, counted as its producer did. An index beyond the batch means the next entry.
    Message(MessagePlace),
    /// To the first entry published at or after this time, in milliseconds since 1970. Found by halving, as
    /// Pulsar does: exact as long as the times do not go back from one entry to the next.
    PublishTime(u64),
}

/// How a consumer subscribes.
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    /// The subscription's name: not empty, at most [`MAX_SUBSCRIPTION_NAME_BYTES`].
    pub subscription: String,
    /// How it is shared.
    pub kind: SubscriptionType,
    /// Where it begins if it is new.
    pub start: Start,
    /// Whether the subscription outlives its consumers, and the process.
    pub durable: bool,
    /// Whether the subscription may be made if it is not there.
    pub create: bool,
    /// The consumer's name, for statistics: at most [`MAX_CLIENT_NAME_BYTES`].
    pub consumer_name: String,
    /// What the client says of itself: as much as a topic may have of properties.
    pub metadata: BTreeMap<String, String>,
    /// What is said of the subscription if it is new: as much again. Of one that is there it says nothing.
    pub subscription_properties: BTreeMap<String, String>,
    /// It takes messages of any schema, also of one that the topic gets later.
    pub any_schema: bool,
    /// The lower, the better: who gets everything on a failover subscription, and who is served first on a shared one.
    pub priority: i32,
    /// The hashes of keys that it wants on a key-shared subscription: at least one range, none of them another's.
    /// `None`: the broker shares the keys. On an exclusive subscription that is not durable, other keys are skipped.
    pub key_ranges: Option<KeyRanges>,
    /// See [`Delivery::consumer_epoch`]; `None` if its client counts none.
    pub consumer_epoch: Option<u64>,
    /// How it receives filtered batches.
    pub partial_batches: PartialBatches,
    /// It is a reader whose client never acknowledges masked batches: they count as done some time after they are sent.
    pub leaves_batches_open: bool,
    /// Its client, for statistics.
    pub origin: ClientOrigin,
    /// The share of its connection ([`Broker::share`](crate::Broker::share)).
    pub share: Share,
}

/// The first and the last entry of a topic, as a consumer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ends {
    /// Where the first one lies.
    pub first: Position,
    /// The last one of which it gets something; `None` if there is none since the subscription began.
    pub last: Option<Last>,
}

/// The last entry of a topic, as a consumer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Last {
    /// Where it lies.
    pub position: Position,
    /// One more than the batch index of the last message that the consumer gets of it.
    pub messages: u32,
    /// Its bytes, as stored.
    pub entry: Bytes,
}

/// The longest name of a subscription.
pub const MAX_SUBSCRIPTION_NAME_BYTES: usize = 4096;

/// The longest name of a producer or consumer.
pub const MAX_CLIENT_NAME_BYTES: usize = 4096;

/// One subscription of a loaded topic.
pub(crate) struct Subscription {
    pub(crate) topic: Arc<Core>,
    pub(crate) name: String,
    pub(crate) durable: bool,
    /// The [`Consumer`]s that are not dropped, closed ones included. Grows under the topic's lock only.
    handles: AtomicUsize,
    /// Held for moments only. The budget's lock is taken under it, and no other.
    pub(crate) window: Mutex<Window>,
    /// Held for moments.
    properties: Mutex<Arc<Properties>>,
    /// First entries of messages that have not come as a whole, and since when they are waited for. Held for moments.
    awaited: Mutex<BTreeMap<Position, std::time::Instant>>,
    /// What comes, if the topic is not persistent.
    inbox: Option<Arc<Inbox>>,
    /// Held for a look-up in the table of bindings.
    covering: Mutex<Covering>,
    /// What filters decided lately; made when the first one has.
    decided: OnceLock<Arc<Book>>,
    /// Tells the dispatching task that there may be something to do.
    wake: Arc<Notify>,
    /// Tells who waits for the end of what is judged that more has been, or that nobody takes more.
    judged: Notify,
    /// Tells the writing task that the cursor has changed.
    dirty: Notify,
    written: watch::Sender<Written>,
    /// Ends both tasks.
    stop: CancellationToken,
    /// Whether the cursor is gone. Held while the cursor is written or deleted, on a blocking thread; the
    /// window's lock is taken under it.
    deleted: Mutex<bool>,
}

impl Subscription {
    /// One that was there before, as its cursor says, with the places of what is set aside for it.
    pub(crate) fn resume(
        topic: &Arc<Core>,
        name: &str,
        mut cursor: CursorState,
        rows: Vec<MessagePlace>,
        properties: Properties,
    ) -> Arc<Self> {
        let last = *topic.last.borrow();
        if cursor.mark_delete >= last {
            // What they may have kept back is done; once they are gone, too, that is over.
            let filtered =
                cursor.filtered.filter(|_| topic.engine.bindings.chain(&topic.name, name).is_some());
            cursor.filtered =
                filtered.map(|filtered| Filtered { has_kept_back: false, deferred_up_to: None, ..filtered });
        }
        let before = SentBefore::of(&cursor, last);
        Self::start(topic, name, (true, properties), cursor, rows, before, Began::Before)
    }

    /// One that has just been made.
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

    /// Starts its tasks.
    fn start(
        topic: &Arc<Core>,
        name: &str,
        (durable, properties): (bool, Properties),
        cursor: CursorState,
        rows: Vec<MessagePlace>,
        before: SentBefore,
        began: Began,
    ) -> Arc<Self> {
        /// All rows of a subscription may be removed by one write, of which the store holds the keys.
        const MAX_ROW_KEY_BYTES: usize = 64 << 20;
        let options = &topic.engine.options;
        let limits = Limits {
            withhold_first_pause: options.withhold_first_pause,
            withhold_longest_pause: options.withhold_longest_pause,
            max_withheld: options.max_withheld,
            // One that goes with its consumers has nothing in which a row could be kept.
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

    /// Adds a consumer. To be called under the topic's lock.
    pub(crate) fn add_consumer(
        self: &Arc<Self>,
        topic: &Arc<Topic>,
        options: ConsumerOptions,
    ) -> Result<(Consumer, Deliveries), BrokerError> {
        /// Each costs some hundred bytes and its queue.
        const MAX_CONSUMERS: usize = 10_000;
        let mut window = self.window.lock();
        if self.durable != options.durable {
            let (is, other) =
                if self.durable { ("durable", "non-durable") } else { ("non-durable", "durable") };
            return Err(BrokerError::NotAllowed(format!(
                "a {is} subscription named {} already exists; give the {other} one another name",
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
                let reason = format!("subscription {} has {MAX_CONSUMERS} consumers already", self.name);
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
        // Another one may get everything now, and have permits.
        self.wake.notify_one();
        self.handles.fetch_add(1, Ordering::AcqRel);
        let consumer =
            Consumer { topic: Arc::clone(topic), subscription: Arc::clone(self), id, name, batches };
        Ok((consumer, Deliveries { subscription: Arc::clone(self), id, wake, active }))
    }

    /// Acknowledges in memory; gives back the cursor's version that holds it.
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

    /// It, as filters may know it.
    pub(crate) fn whose(&self) -> Whose {
        let (topic, subscription) = (Arc::clone(&self.topic), Some(self.name.as_str().into()));
        Whose { topic, subscription, properties: self.properties() }
    }

    /// Writes down what filters decided, for who asks.
    pub(crate) fn decided(&self, pages: Vec<Page>) {
        if !pages.is_empty() {
            let decisions = &self.topic.engine.decisions;
            decisions.traces.tell(&self.topic.name, &self.name, &pages);
            decisions.keep(self.decided.get_or_init(|| decisions.book()), pages);
        }
    }

    /// Moves the cursor, durably, and closes all consumers.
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

    /// Whether any [`Consumer`] of it is left.
    pub(crate) fn has_handles(&self) -> bool {
        self.handles.load(Ordering::Acquire) > 0
    }

    /// Who has it open, beside one.
    pub(crate) fn consumers_beside(&self, one: Option<u64>) -> usize {
        self.window.lock().seats.keys().filter(|id| Some(**id) != one).count()
    }

    /// Whether a consumer has come who takes what he knows alone.
    pub(crate) fn has_consumer_without_schema(&self) -> bool {
        self.window.lock().seats.values().any(|seat| !seat.any_schema)
    }

    /// Acknowledges everything up to here, whoever has it. Blocks on the disk.
    pub(crate) fn expire(&self, up_to: Position) -> Result<(), BrokerError> {
        let count = |after| self.topic.log.estimate_after(self.topic.id, after);
        let frontier = self.window.lock().stats().frontier;
        // What is read meanwhile is counted twice at worst: it is a statistic, for which no object store is waited for.
        let unread = match frontier < Some(up_to) {
            true => count(frontier)?.messages.saturating_sub(count(Some(up_to))?.messages),
            false => 0,
        };
        let expired = self.window.lock().expire(up_to, unread);
        if expired > 0 {
            tracing::debug!(topic = %self.topic.name, subscription = self.name, expired, "messages have expired");
            self.dirty.notify_one();
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Acknowledges the next entries that are open, so many or all there are, whoever has them. Blocks on the disk.
    pub(crate) fn skip(&self, entries: u64) -> Result<(), BrokerError> {
        let last = *self.topic.last.borrow();
        let nth = if entries == 0 { return Ok(()) } else { self.nth_open(entries)? };
        if let Some(up_to) = nth.map(|entry| entry.position).or(last) {
            self.finish_up_to(up_to);
        }
        Ok(())
    }

    /// Acknowledges everything up to here, whoever has it.
    pub(crate) fn finish_up_to(&self, up_to: Position) {
        // How many were not read yet is of interest to nobody.
        self.window.lock().finish_up_to(up_to, 0);
        self.dirty.notify_one();
        self.wake.notify_one();
    }

    /// Closes its consumers and ends its tasks; what the cursor knows is still written, if it is durable.
    pub(crate) fn stop(&self) {
        // Who writes the cursor for the last time finds them gone.
        let mut window = self.window.lock();
        self.stop.cancel();
        window.clear_seats();
    }

    /// Deletes its cursor. Blocks on the disk.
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

    /// Resolves when what its cursor knows by now has been written, or could not be.
    pub(crate) async fn until_written(self: &Arc<Self>) {
        if self.durable {
            let version = self.window.lock().version();
            self.dirty.notify_one();
            // A failure is told by who writes it.
            drop(cursor::written(Arc::clone(self), version).await);
        }
    }

    /// Waits until the cursor of a subscription that was stopped has been written for the last time, or could
    /// not be. To be called on a blocking thread of the runtime.
    pub(crate) fn wait_until_written(&self) {
        if self.durable {
            tokio::runtime::Handle::current().block_on(cursor::ended(self));
        }
    }

    /// No cursor is written any more. Blocks while one is.
    pub(crate) fn forget_cursor(&self) {
        *self.deleted.lock() = true;
    }

    /// Messages that were sent to its consumers, and their bytes.
    pub(crate) fn sent(&self) -> (u64, u64) {
        let window = self.window.lock();
        (window.outgoing.messages, window.outgoing.bytes)
    }

    /// What comes, if the topic is not persistent.
    pub(crate) fn inbox(&self) -> Option<&Inbox> {
        self.inbox.as_deref()
    }

    /// Entries from a position on, wherever the topic has them: [lent](EntryLog::lend). Blocks on the disk.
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

    /// What waits here at this moment.
    pub(crate) fn figures(&self) -> SubscriptionFigures {
        self.looked_at().figures()
    }

    /// What it tells of itself. Blocks on the disk.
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
