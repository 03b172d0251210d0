//! Dispatch state: a subscription's consumers, and its entries between the mark-delete position and the last
//! entry read (the *frontier*). It has no I/O or tasks, and the caller passes in the time.
//!
//! The unit is the [`Part`]: the messages of an entry that share one message id. Most entries have one part.
//! A part that has been read and is not complete is *open*, and is in one of these states:
//!
//! - ready: it must be read again;
//! - busy: it is being read and evaluated;
//! - prepared: its bytes are in memory, but no consumer is available;
//! - dispatched: it is queued for a consumer, or sent;
//! - waiting: a filter rescheduled it or failed on it.
//!
//! Completed parts are not tracked. Each open part records the position of the preceding entry, which is all
//! that the cursor needs.
//!
//! **One id, one part.** A part is sent only when all its messages are accepted. Messages that must wait move
//! to a new part with an alias, and the cursor is persisted before the accepted ones are sent. A whole-entry
//! acknowledgement is therefore valid at any time and from any consumer.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `entry` | The state of one part |
//! | `reading`, `outcomes` | Planning reads, and applying evaluation results |
//! | `consumers` | Connection, permits and redelivery |
//! | `consumer_selection`, `key_shared` | Choosing the consumer for an entry |
//! | `chunks` | Chunked messages |
//! | `consumer_verdicts` | Verdicts that depend on the consumer |
//! | `acknowledging`, `batch_index` | Acknowledgements, and the meaning of their batch indexes |
//! | `aliases` | Parts that leave their batch's id |
//! | `recipients` | Deliveries that a client may have dropped |
//! | `ack_after_restart` | Deliveries made by the previous process |
//! | `non_persistent`, `pausing`, `quarantine` | Non-persistent topics, pauses and quarantine |
//! | `message_status` | The status of one message, for diagnosis |
//!
//! Memory: about 300 bytes per open entry, for at most 100,000 (`MAX_OPEN_ENTRIES`), and 4 bytes per message
//! of a partly acknowledged entry, for at most 4 million (`MAX_OPEN_MESSAGES`). Completed entries cost
//! nothing, so any number of rejected entries may follow an unacknowledged one.

pub(super) mod ack_after_restart;
mod acknowledging;
mod aliases;
mod batch_index;
mod chunks;
mod consumer_selection;
mod consumer_verdicts;
mod consumers;
mod entry;
mod key_shared;
pub(super) mod message_status;
mod non_persistent;
mod outcomes;
mod pausing;
mod quarantine;
mod reading;
mod recipients;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;
use weir_pipeline::{BatchExtent, FilterStats};
use weir_store::{AliasedPart, CursorFilterState, CursorState, MessagePosition, Position};

use self::ack_after_restart::{PreviousDeliveries, RewriteHorizon};
use self::chunks::ChunkTracker;
use self::entry::{OpenPart, PartState, PreparedPart, WaitingMessage};
use self::key_shared::KeyRouter;
use self::message_status::StartReason;
use self::pausing::DeliveryPause;
use self::recipients::Recipients;
use super::consumer_state::ConsumerState;
use super::part::Part;
use super::quarantine_state::QuarantineState;
use super::snapshot::CursorSnapshot;
use super::types::SubscriptionType;
use crate::metrics::SubscriptionMetrics;
use crate::rate_meter::OutgoingCounters;
use crate::stats::PausedStats;

/// The dispatcher's next action.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NextAction {
    /// Read entries again.
    Replay { from: Position, max_entries: usize },
    /// Read new entries.
    Read { from: Position, max_entries: usize },
    /// Wait for an event, or until the given time.
    Idle { until: Option<Instant> },
    /// Wait until a consumer is available.
    NoConsumer,
}

/// The configured limits of a subscription.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DispatchLimits {
    pub withhold_initial_backoff: Duration,
    pub withhold_max_backoff: Duration,
    pub max_withheld: usize,
    /// Attempts after which a message is quarantined. 0 disables quarantine.
    pub quarantine_after: u32,
    pub max_quarantined: usize,
    pub max_read_entries: usize,
    /// Whether the topic is non-persistent, so that a part is complete once it is sent.
    pub is_non_persistent: bool,
    /// The number of times that the store has been opened. It makes aliases unique.
    pub incarnation: u64,
}

/// The in-memory state of a subscription. See the module documentation.
pub(crate) struct DispatchState {
    pub(super) kind: Option<SubscriptionType>,
    limits: DispatchLimits,
    /// The last entry that was read.
    frontier: Option<Position>,
    open: BTreeMap<Part, OpenPart>,
    /// The open parts that have an alias, by their ids.
    aliases: HashMap<Position, Part>,
    ready: BTreeSet<Part>,
    prepared: BTreeMap<Part, PreparedPart>,
    timers: BTreeSet<(Instant, Part)>,
    /// Messages in the open entries.
    open_messages: u64,
    recipients: Recipients,
    previous_deliveries: PreviousDeliveries,
    rewrites: RewriteHorizon,
    /// Unread entries that clients have acknowledged after receiving them from the previous process.
    early_acks: BTreeSet<Position>,
    early_acks_up_to: Option<Position>,
    /// Entries after the frontier with a message released from quarantine. Early acknowledgements do not
    /// apply to it.
    released: BTreeSet<Position>,
    /// The loaded cursor's state for the entries after the frontier.
    snapshot: CursorSnapshot,
    pub(super) consumers: BTreeMap<u64, ConsumerState>,
    /// The consumers' priority levels, ascending.
    priority_levels: Vec<i32>,
    next_consumer_id: u64,
    /// The topic's partition index.
    partition: Option<u32>,
    /// The active consumer of a Failover subscription.
    active: Option<u64>,
    /// The key assignment of a Key_Shared subscription.
    keys: Option<Box<KeyRouter>>,
    /// On a Key_Shared subscription, the `ready` parts to read for consumers that are available.
    replay_requests: BTreeSet<Part>,
    chunks: ChunkTracker,
    last_served: u64,
    /// Incremented to invalidate reads in progress, for example by a seek.
    epoch: u64,
    /// Incremented by every change that the cursor must persist.
    version: u64,
    /// The cursor's filter state, except for the consumer names, which are in `recipients`.
    filtered: Option<CursorFilterState>,
    /// The cursor version that must be persisted before anything more is dispatched.
    required_version: u64,
    /// The highest position that this process or a previous one may have sent.
    sent_up_to: Option<Position>,
    withheld: usize,
    rescheduled: usize,
    /// Messages that are due for quarantine but could not be quarantined.
    overdue: usize,
    quarantine: QuarantineState,
    paused: Option<DeliveryPause>,
    /// The number of new entries to request in the next read.
    read_size: usize,
    /// Whether new entries are read before replays.
    prefers_new_entries: bool,
    /// Set if waiting messages prevent new entries from being read.
    read_block: Option<PausedStats>,
    filter: FilterStats,
    /// The position up to which this process has never read, and the reason.
    start: (Option<Position>, StartReason),
    /// The last entry with a deliverable message, and its extent. If there has been none, the position at
    /// which the cursor started.
    last_accepted: Option<(Position, BatchExtent)>,
    /// Counters for all consumers, including disconnected ones.
    pub(super) outgoing: OutgoingCounters,
    pub(super) redelivered: u64,
    /// Expired messages.
    pub(super) expired: u64,
}

/// The subscription statistics that come from the dispatch state.
#[derive(Clone, Debug, Default)]
pub(crate) struct DispatchStats {
    pub open_entries: u64,
    pub open_messages: u64,
    pub unacked_messages: u64,
    pub ready: u64,
    /// Messages whose delivery time has not been reached.
    pub delayed: u64,
    pub frontier: Option<Position>,
    pub mark_delete: Option<Position>,
    pub acked_ranges: u64,
    /// Acknowledged ranges after the frontier.
    pub unread_acked_ranges: Vec<(Position, Position)>,
    /// Partly acknowledged batches after the frontier, each with its number of unacknowledged messages.
    pub unread_partial: Vec<(Position, u64)>,
    pub filter: FilterStats,
    pub paused: Option<PausedStats>,
}

impl DispatchState {
    /// Restores the state from a cursor. `rows` are the positions of the quarantined messages.
    pub(crate) fn resume(
        cursor: CursorState,
        rows: Vec<MessagePosition>,
        previous_deliveries: PreviousDeliveries,
        limits: DispatchLimits,
    ) -> Self {
        let mark_delete = cursor.mark_delete;
        let mut filtered = cursor.filtered.clone();
        let names = filtered.as_mut().map(|filtered| std::mem::take(&mut filtered.consumers));
        let rewrites = RewriteHorizon::resume(cursor.rewritten_up_to.min(previous_deliveries.up_to));
        let snapshot = CursorSnapshot::of(cursor);
        let is_done = |location: &MessagePosition| {
            Some(location.position) <= mark_delete || snapshot.is_message_done(*location)
        };
        // If the cursor was moved back over a message, its row is stale and the message is delivered again.
        let (valid, stale): (Vec<_>, Vec<_>) = rows.into_iter().partition(is_done);
        let version = u64::from(!stale.is_empty());
        Self {
            kind: None,
            limits,
            frontier: mark_delete,
            open: BTreeMap::new(),
            aliases: HashMap::new(),
            ready: BTreeSet::new(),
            prepared: BTreeMap::new(),
            timers: BTreeSet::new(),
            open_messages: 0,
            recipients: Recipients::resume(names.unwrap_or_default(), previous_deliveries.up_to),
            previous_deliveries,
            rewrites,
            early_acks: BTreeSet::new(),
            early_acks_up_to: None,
            released: BTreeSet::new(),
            snapshot,
            consumers: BTreeMap::new(),
            priority_levels: Vec::new(),
            next_consumer_id: 1,
            partition: None,
            active: None,
            keys: None,
            replay_requests: BTreeSet::new(),
            chunks: ChunkTracker::default(),
            last_served: 0,
            epoch: 0,
            version,
            filtered,
            required_version: 0,
            sent_up_to: previous_deliveries.up_to,
            withheld: 0,
            rescheduled: 0,
            overdue: 0,
            quarantine: QuarantineState::resume(valid.len(), stale, version),
            paused: None,
            read_size: limits.max_read_entries,
            prefers_new_entries: false,
            read_block: None,
            filter: FilterStats::default(),
            start: (mark_delete, StartReason::Resumed),
            last_accepted: mark_delete.map(|position| (position, BatchExtent::default())),
            outgoing: OutgoingCounters::default(),
            redelivered: 0,
            expired: 0,
        }
    }

    /// Returns the cursor version, which increases with every change.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the last entry that was read.
    pub(crate) fn frontier(&self) -> Option<Position> {
        self.frontier
    }

    /// Returns the position up to which all entries are complete.
    pub(crate) fn mark_delete(&self) -> Option<Position> {
        self.open.first_key_value().map_or(self.frontier, |(_, open)| open.previous)
    }

    /// Builds the cursor to persist. Visits every open part.
    pub(crate) fn cursor(&self) -> CursorState {
        let mut cursor = self.cursor_at(self.mark_delete());
        let mut parts = self.open.iter().peekable();
        while let Some((&Part { position, alias, .. }, open)) = parts.next() {
            let run_end = parts.peek().map_or(self.frontier, |(_, after)| after.previous);
            if let Some(end) = run_end.filter(|end| *end > position) {
                cursor.acked_ranges.push((position, end));
            }
            let messages = open.messages;
            match alias.map(u64::from) {
                Some(alias) => {
                    cursor.aliased.push(AliasedPart { position, messages, alias, indexes: open.indexes() });
                }
                None if open.len() < u64::from(messages) => {
                    cursor.partly_acked.push((position, open.indexes()));
                }
                None => {}
            }
        }
        self.snapshot.append_to(&mut cursor, self.frontier);
        cursor
    }

    /// Builds a cursor with nothing acknowledged after `mark_delete`.
    pub(crate) fn cursor_at(&self, mark_delete: Option<Position>) -> CursorState {
        let (rewritten_up_to, filtered) = (self.rewrites.to_store(), self.filtered());
        CursorState { mark_delete, rewritten_up_to, filtered, ..CursorState::default() }
    }

    /// Returns the open parts of one entry.
    fn parts_of(&self, position: Position) -> impl Iterator<Item = (Part, &OpenPart)> {
        self.open.range(Part::of(position)..=Part::upper_bound(position)).map(|(part, open)| (*part, open))
    }

    /// Moves an open part to a new state, and updates the indexes of the old and new states.
    fn set_state(&mut self, part: Part, state: PartState) {
        self.leave_state(part);
        let Some(open) = self.open.get_mut(&part) else { return };
        open.state = state;
        match state {
            PartState::Ready => {
                self.ready.insert(part);
            }
            PartState::Waiting(until) => {
                self.timers.insert((until, part));
            }
            PartState::Busy | PartState::Prepared | PartState::Dispatched { .. } => {}
        }
        if let Some(keys) = &mut self.keys
            && matches!(state, PartState::Ready | PartState::Prepared)
        {
            keys.park(part);
        }
    }

    fn leave_state(&mut self, part: Part) {
        let Some(open) = self.open.get(&part) else { return };
        if let Some(keys) = &mut self.keys {
            match open.state {
                PartState::Ready | PartState::Prepared => keys.unpark(part),
                PartState::Dispatched { .. } => keys.requeue(part),
                PartState::Busy | PartState::Waiting(_) => {}
            }
        }
        match open.state {
            PartState::Ready => {
                self.ready.remove(&part);
                self.replay_requests.remove(&part);
            }
            PartState::Busy => {}
            PartState::Prepared => {
                self.prepared.remove(&part);
            }
            PartState::Dispatched { consumer_id: seat, queued } => {
                if let Some(consumer) = self.consumers.get_mut(&seat) {
                    consumer.release(part, open.unacked_count(), queued);
                }
            }
            PartState::Waiting(until) => {
                self.timers.remove(&(until, part));
            }
        }
    }

    fn count_waiting(&mut self, waiting: &[WaitingMessage], is_added: bool) {
        let withheld = waiting.iter().filter(|waiting| waiting.withheld_count > 0).count();
        let rescheduled = waiting.len() - withheld;
        let overdue = waiting.iter().filter(|waiting| self.limits.is_due_for_quarantine(waiting)).count();
        if is_added {
            self.withheld += withheld;
            self.rescheduled += rescheduled;
            self.overdue += overdue;
        } else {
            self.withheld -= withheld;
            self.rescheduled -= rescheduled;
            self.overdue -= overdue;
        }
    }

    /// Returns the filter statistics, or `None` if no message has been evaluated.
    pub(crate) fn filter_stats(&self) -> Option<FilterStats> {
        (!self.filter.is_empty()).then(|| self.filter.clone())
    }

    pub(crate) fn metrics(&self) -> SubscriptionMetrics {
        SubscriptionMetrics {
            paused: self.paused.is_some() || self.read_block.is_some(),
            consumers: self.consumers.len() as u64,
            unacked_messages: self.consumers.values().map(|consumer| consumer.unacked).sum(),
            withheld_messages: self.withheld as u64,
            rescheduled_messages: self.rescheduled as u64,
            quarantined_messages: self.quarantine.rows() as u64,
        }
    }

    pub(crate) fn stats(&self) -> DispatchStats {
        let mut filter = self.filter.clone();
        filter.withheld_now = self.withheld as u64;
        filter.rescheduled_now = self.rescheduled as u64;
        filter.quarantined_now = self.quarantine.rows() as u64;
        let mut entries: Vec<Position> = self.open.keys().map(|part| part.position).collect();
        entries.dedup();
        let waiting = self.open.values().flat_map(|open| &open.waiting);
        let now = Instant::now();
        DispatchStats {
            open_entries: entries.len() as u64,
            open_messages: self.open.values().map(OpenPart::len).sum(),
            delayed: waiting.filter(|waiting| waiting.is_delayed && waiting.until > now).count() as u64,
            unacked_messages: self.consumers.values().map(|consumer| consumer.unacked).sum(),
            ready: self.ready.len() as u64,
            frontier: self.frontier,
            mark_delete: self.mark_delete(),
            acked_ranges: self.cursor().acked_ranges.len() as u64,
            unread_acked_ranges: self.snapshot.done().to_vec(),
            unread_partial: self.snapshot.partial(),
            filter,
            paused: self.paused.as_ref().map(|pause| &pause.stats).or(self.read_block.as_ref()).cloned(),
        }
    }
}

/// Error: the consumer has been closed.
#[derive(Debug)]
pub(crate) struct ConsumerClosed;
