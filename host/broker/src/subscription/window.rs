//! What a subscription knows of the entries between its mark-delete position and the last one it read,
//! and of the consumers that share them. No I/O, no tasks, no clock: the time is passed in.
//!
//! The unit is the [`Part`]: the messages of an entry that share one message id. Most entries have one part. A part that
//! was read and is not done is *open*, and in one place at a time: ready to be read once more, busy (being read and
//! evaluated), prepared (its bytes are here, no consumer can take it), out at a consumer, or waiting (a filter rescheduled
//! it or failed on it). Parts that are done are forgotten: each open one remembers which entry lay before it, and that is
//! all the cursor needs.
//!
//! **One id, one part.** A part is sent only when all its messages are accepted. Those that have to wait move to a new
//! part with an alias (`aliases`), and the cursor is stored before the accepted ones are sent. A whole-entry
//! acknowledgement is therefore valid at any time and from any consumer.
//!
//! `entry` has what is known of one part. What is done with it is in `reading`, `outcomes`, `consumers`, `sharing` (which
//! consumer gets what; by key: `keys`; messages in several entries: `pieces`; what filters say of one consumer:
//! `offering`), `acknowledging`, `passing`, `pausing` and `quarantine`; where it is, for people who ask, in `whereabouts`;
//! what a client means by an index, in `numbering`; what it may have dropped, in `recipients`; what clients have from the
//! process before, in `restarts`.
//!
//! Growth: some 300 bytes for each open entry, at most 100,000 (`MAX_OPEN_ENTRIES`), and 4 bytes for each
//! message of those acknowledged in part, at most 4 million (`MAX_OPEN_MESSAGES`); nothing for a done one, so
//! any number of rejected entries may lie behind one that is not acknowledged.

mod acknowledging;
mod aliases;
mod consumers;
mod entry;
mod keys;
mod numbering;
mod offering;
mod outcomes;
mod passing;
mod pausing;
mod pieces;
mod quarantine;
mod reading;
mod recipients;
mod restarts;
mod sharing;
mod whereabouts;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;
use weir_store::{AliasedPart, CursorState, Filtered, MessagePlace, Position};

use self::entry::{Deferred, Open, Place, Prepared, Waiting};
pub(crate) use self::entry::{Indexes, Judged, Offered, Task, Wait, Want};
use self::keys::Keys;
pub use self::keys::{KeyHash, KeyRanges};
use self::pausing::Pause;
use self::pieces::Pieces;
use self::recipients::{Recipient, Recipients};
use self::restarts::Rewrites;
pub(crate) use self::restarts::SentBefore;
pub(crate) use self::whereabouts::{Began, Whereabouts};
use super::SubscriptionType;
use super::aside::Aside;
use super::parcel::Extent;
use super::part::Part;
use super::seat::Seat;
use super::snapshot::Snapshot;
use crate::figures::SubscriptionFigures;
use crate::pace::Outgoing;
use crate::stats::{FilterStats, PausedStats};

/// What to do next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// Read entries that were read before.
    Replay { from: Position, max_entries: usize },
    /// Read new ones.
    Read { from: Position, max_entries: usize },
    /// Nothing, until something happens or the time comes.
    Idle { until: Option<Instant> },
    /// Nothing, until a consumer can take something.
    NoTaker,
}

/// What the options say.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub withhold_first_pause: Duration,
    pub withhold_longest_pause: Duration,
    pub max_withheld: usize,
    /// After so many tries a message is set aside; 0: never.
    pub quarantine_after: u32,
    pub max_quarantined: usize,
    pub max_read_entries: usize,
    /// The topic is not persistent: what is sent is done.
    pub is_passing: bool,
    /// How often the store has been opened; it keeps aliases unique.
    pub incarnation: u64,
}

/// See the file's head.
pub(crate) struct Window {
    pub(super) kind: Option<SubscriptionType>,
    limits: Limits,
    /// The last entry that was read.
    frontier: Option<Position>,
    open: BTreeMap<Part, Open>,
    /// The open parts that have an alias, by their ids.
    aliases: HashMap<Position, Part>,
    ready: BTreeSet<Part>,
    prepared: BTreeMap<Part, Prepared>,
    timers: BTreeSet<(Instant, Part)>,
    /// Messages in the open entries.
    open_messages: u64,
    recipients: Recipients,
    before: SentBefore,
    rewrites: Rewrites,
    /// Entries that were acknowledged and are not read yet: clients had them from the process before.
    early: BTreeSet<Position>,
    early_up_to: Option<Position>,
    /// Entries beyond the frontier of which a message was released: what was acknowledged early is not about it.
    released: BTreeSet<Position>,
    /// What the cursor knew beyond the frontier when it was loaded.
    resumed: Snapshot,
    pub(super) seats: BTreeMap<u64, Seat>,
    /// Their priority levels, ascending.
    levels: Vec<i32>,
    next_seat: u64,
    /// Which partition of its topic this is about.
    partition: Option<u32>,
    /// Who gets everything, on a failover subscription.
    active: Option<u64>,
    /// Who gets what, on a key-shared one …
    keys: Option<Box<Keys>>,
    /// … and which of the `ready` are to be read for somebody who can take them.
    wanted: BTreeSet<Part>,
    pieces: Pieces,
    last_served: u64,
    /// Grows with each seek: what was read before one is dropped.
    epoch: u64,
    /// Grows with each change of what the cursor has to remember.
    version: u64,
    /// What the cursor says of filters, but for the names of `recipients`.
    filtered: Option<Filtered>,
    /// Nothing is handed out before this version is written.
    needed: u64,
    /// No client has an entry behind this one, from us or from the process before.
    sent_up_to: Option<Position>,
    withheld: usize,
    rescheduled: usize,
    /// Messages that are withheld only because they could not be set aside.
    overdue: usize,
    aside: Aside,
    paused: Option<Pause>,
    /// How many new entries the next read takes.
    reach: usize,
    /// New entries are read before those that are ready once more.
    new_first: bool,
    /// Why nothing new is read, if it is because of withheld messages.
    held: Option<PausedStats>,
    filter: FilterStats,
    /// Up to where nothing was ever read here, and why not.
    began: (Option<Position>, Began),
    /// The last entry of which something may be delivered, and where that ends; where the cursor was set, if
    /// nothing since.
    accepted: Option<(Position, Extent)>,
    /// To all consumers, those that are gone included.
    pub(super) outgoing: Outgoing,
    pub(super) redelivered: u64,
    /// Messages that waited too long.
    pub(super) expired: u64,
}

/// What a window adds to a subscription's statistics.
#[derive(Clone, Debug, Default)]
pub(crate) struct WindowStats {
    pub open_entries: u64,
    pub open_messages: u64,
    pub unacked_messages: u64,
    pub ready: u64,
    /// Messages whose producer's delay has not passed.
    pub delayed: u64,
    pub frontier: Option<Position>,
    pub mark_delete: Option<Position>,
    pub runs: u64,
    /// Done runs beyond the frontier.
    pub resumed: Vec<(Position, Position)>,
    /// Batches beyond the frontier of which a part is done, with the number of messages that are left.
    pub resumed_partly: Vec<(Position, u64)>,
    pub filter: FilterStats,
    pub paused: Option<PausedStats>,
}

impl Window {
    /// As a cursor left it; `rows` are where messages lie that are set aside.
    pub(crate) fn resume(
        cursor: CursorState,
        rows: Vec<MessagePlace>,
        before: SentBefore,
        limits: Limits,
    ) -> Self {
        let mark_delete = cursor.mark_delete;
        let mut filtered = cursor.filtered.clone();
        let names = filtered.as_mut().map(|filtered| std::mem::take(&mut filtered.consumers));
        let rewrites = Rewrites::resume(cursor.rewritten_up_to.min(before.up_to));
        let resumed = Snapshot::of(cursor);
        let is_done =
            |place: &MessagePlace| Some(place.position) <= mark_delete || resumed.is_message_done(*place);
        // Where the cursor was moved back over a message, it comes again by itself.
        let (count, stale): (Vec<_>, Vec<_>) = rows.into_iter().partition(is_done);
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
            recipients: Recipients::resume(names.unwrap_or_default(), before.up_to),
            before,
            rewrites,
            early: BTreeSet::new(),
            early_up_to: None,
            released: BTreeSet::new(),
            resumed,
            seats: BTreeMap::new(),
            levels: Vec::new(),
            next_seat: 1,
            partition: None,
            active: None,
            keys: None,
            wanted: BTreeSet::new(),
            pieces: Pieces::default(),
            last_served: 0,
            epoch: 0,
            version,
            filtered,
            needed: 0,
            sent_up_to: before.up_to,
            withheld: 0,
            rescheduled: 0,
            overdue: 0,
            aside: Aside::resume(count.len(), stale, version),
            paused: None,
            reach: limits.max_read_entries,
            new_first: false,
            held: None,
            filter: FilterStats::default(),
            began: (mark_delete, Began::Before),
            accepted: mark_delete.map(|position| (position, Extent::default())),
            outgoing: Outgoing::default(),
            redelivered: 0,
            expired: 0,
        }
    }

    /// The number of the cursor's state: grows with each change.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The last entry that was read.
    pub(crate) fn frontier(&self) -> Option<Position> {
        self.frontier
    }

    /// Everything up to here is done.
    pub(crate) fn mark_delete(&self) -> Option<Position> {
        self.open.first_key_value().map_or(self.frontier, |(_, open)| open.previous)
    }

    /// What the cursor has to remember. Looks at every open part.
    pub(crate) fn cursor(&self) -> CursorState {
        let mut cursor = self.cursor_at(self.mark_delete());
        let mut parts = self.open.iter().peekable();
        while let Some((&Part { position, alias, .. }, open)) = parts.next() {
            let run_end = parts.peek().map_or(self.frontier, |(_, after)| after.previous);
            if let Some(end) = run_end.filter(|end| *end > position) {
                cursor.done.push((position, end));
            }
            let messages = open.messages;
            match alias.map(u64::from) {
                Some(alias) => {
                    cursor.aliased.push(AliasedPart { position, messages, alias, indexes: open.indexes() });
                }
                None if open.len() < u64::from(messages) => cursor.partly.push((position, open.indexes())),
                None => {}
            }
        }
        self.resumed.append_to(&mut cursor, self.frontier);
        cursor
    }

    /// The cursor with nothing acknowledged after `mark_delete`.
    pub(crate) fn cursor_at(&self, mark_delete: Option<Position>) -> CursorState {
        let (rewritten_up_to, filtered) = (self.rewrites.to_store(), self.filtered());
        CursorState { mark_delete, rewritten_up_to, filtered, ..CursorState::default() }
    }

    /// The open parts of one entry.
    fn parts_of(&self, position: Position) -> impl Iterator<Item = (Part, &Open)> {
        self.open.range(Part::of(position)..=Part::last_of(position)).map(|(part, open)| (*part, open))
    }

    /// Moves an open part; whatever its old place kept of it is taken out there.
    fn put(&mut self, part: Part, place: Place) {
        self.leave_place(part);
        let Some(open) = self.open.get_mut(&part) else { return };
        open.place = place;
        match place {
            Place::Ready => {
                self.ready.insert(part);
            }
            Place::Waiting(until) => {
                self.timers.insert((until, part));
            }
            Place::Busy | Place::Prepared | Place::Out { .. } => {}
        }
        if let Some(keys) = &mut self.keys
            && matches!(place, Place::Ready | Place::Prepared)
        {
            keys.park(part);
        }
    }

    fn leave_place(&mut self, part: Part) {
        let Some(open) = self.open.get(&part) else { return };
        if let Some(keys) = &mut self.keys {
            match open.place {
                Place::Ready | Place::Prepared => keys.unpark(part),
                Place::Out { .. } => keys.take_back(part),
                Place::Busy | Place::Waiting(_) => {}
            }
        }
        match open.place {
            Place::Ready => {
                self.ready.remove(&part);
                self.wanted.remove(&part);
            }
            Place::Busy => {}
            Place::Prepared => {
                self.prepared.remove(&part);
            }
            Place::Out { seat, queued } => {
                if let Some(seat) = self.seats.get_mut(&seat) {
                    seat.release(part, open.left(), queued);
                }
            }
            Place::Waiting(until) => {
                self.timers.remove(&(until, part));
            }
        }
    }

    fn count_waiting(&mut self, waiting: &[Waiting], more: bool) {
        let withheld = waiting.iter().filter(|waiting| waiting.broke > 0).count();
        let rescheduled = waiting.len() - withheld;
        let overdue = waiting.iter().filter(|waiting| self.limits.is_due(waiting)).count();
        if more {
            self.withheld += withheld;
            self.rescheduled += rescheduled;
            self.overdue += overdue;
        } else {
            self.withheld -= withheld;
            self.rescheduled -= rescheduled;
            self.overdue -= overdue;
        }
    }

    /// What filters have said; `None` if none has.
    pub(crate) fn judged(&self) -> Option<FilterStats> {
        (!self.filter.is_empty()).then(|| self.filter.clone())
    }

    pub(crate) fn figures(&self) -> SubscriptionFigures {
        SubscriptionFigures {
            paused: self.paused.is_some() || self.held.is_some(),
            consumers: self.seats.len() as u64,
            unacked_messages: self.seats.values().map(|seat| seat.unacked).sum(),
            withheld_messages: self.withheld as u64,
            rescheduled_messages: self.rescheduled as u64,
            quarantined_messages: self.aside.rows() as u64,
        }
    }

    pub(crate) fn stats(&self) -> WindowStats {
        let mut filter = self.filter.clone();
        filter.withheld_now = self.withheld as u64;
        filter.rescheduled_now = self.rescheduled as u64;
        filter.quarantined_now = self.aside.rows() as u64;
        let mut entries: Vec<Position> = self.open.keys().map(|part| part.position).collect();
        entries.dedup();
        let waiting = self.open.values().flat_map(|open| &open.waiting);
        let now = Instant::now();
        WindowStats {
            open_entries: entries.len() as u64,
            open_messages: self.open.values().map(Open::len).sum(),
            delayed: waiting.filter(|waiting| waiting.is_delayed && waiting.until > now).count() as u64,
            unacked_messages: self.seats.values().map(|seat| seat.unacked).sum(),
            ready: self.ready.len() as u64,
            frontier: self.frontier,
            mark_delete: self.mark_delete(),
            runs: self.cursor().done.len() as u64,
            resumed: self.resumed.done().to_vec(),
            resumed_partly: self.resumed.partly(),
            filter,
            paused: self.paused.as_ref().map(|pause| &pause.stats).or(self.held.as_ref()).cloned(),
        }
    }
}

/// The consumer has been closed.
#[derive(Debug)]
pub(crate) struct Closed;
