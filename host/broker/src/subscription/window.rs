//! What a subscription knows of the entries between its mark-delete position and the last one it read,
//! and of the consumers that share them. No I/O, no tasks, no clock: the time is passed in.
//!
//! An entry that was read and is not done is *open*, and in one place at a time: ready to be read once
//! more, busy (being read and judged), prepared (its bytes are here, no consumer can take it), out at a
//! consumer, or waiting (a filter rescheduled it or broke on it). Entries that are done are forgotten:
//! each open one remembers which entry lay before it, and that is all the cursor needs.
//!
//! The rule for a batch of which a part waits: what is accepted is delivered now, the rest is judged again
//! when its time has come *and* that first part is acknowledged. So at most one delivery of an entry is
//! out, what a client says of it has one meaning, nothing is lost and nothing delivered twice.
//!
//! But clients name an entry, not a delivery of it. When the first part was sent more than once (asked for
//! again, or a consumer came back), a client may acknowledge each copy, and the last of these may come when
//! the next part is out. So of the next part as many of its acknowledgements are in doubt as it has copies left over:
//! each of these makes us send it once more instead of forgetting it. (Copies that the process before us sent
//! are not known, nor is a client that acknowledges one copy twice.)
//!
//! `entry` has what is known of one entry. What is done with it is in `reading`, `consumers`, `sharing` (which
//! consumer gets what; by key: `keys`; messages in several entries: `pieces`; what filters say of one consumer:
//! `offering`), `acknowledging`, `passing`, `pausing` and
//! `quarantine`; where it is, for people who ask, in `whereabouts`; who was sent it how often, in `copies`;
//! what a client means by an index, in `numbering`; what clients have from the process before, in `restarts`.
//!
//! Growth: some 300 bytes for each open entry, at most 100,000 (`MAX_OPEN_ENTRIES`), and 4 bytes for each
//! message of those acknowledged in part, at most 4 million (`MAX_OPEN_MESSAGES`); nothing for a done one, so
//! any number of rejected entries may lie behind one that is not acknowledged.

mod acknowledging;
mod consumers;
mod copies;
mod entry;
mod keys;
mod numbering;
mod offering;
mod passing;
mod pausing;
mod pieces;
mod quarantine;
mod reading;
mod restarts;
mod sharing;
mod whereabouts;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use weir_store::{CursorState, Filtered, MessagePlace, Position};

pub(crate) use self::copies::NameHash;
pub(crate) use self::entry::{Indexes, Judged, Offered, Parcel, Task, Wait, Want};
use self::entry::{Open, Place, Prepared, Sent, Waiting};
use self::keys::Keys;
pub use self::keys::{KeyHash, KeyRanges};
use self::pausing::Pause;
use self::pieces::Pieces;
pub(crate) use self::restarts::SentBefore;
pub(crate) use self::whereabouts::{Began, Whereabouts};
use super::SubscriptionType;
use super::aside::Aside;
use super::cursor::Snapshot;
use super::seat::Seat;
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
}

/// See the file's head.
pub(crate) struct Window {
    pub(super) kind: Option<SubscriptionType>,
    limits: Limits,
    /// The last entry that was read.
    frontier: Option<Position>,
    open: BTreeMap<Position, Open>,
    ready: BTreeSet<Position>,
    prepared: BTreeMap<Position, Prepared>,
    timers: BTreeSet<(Instant, Position)>,
    /// Messages in the open entries.
    open_messages: u64,
    /// Who acknowledged cumulatively last, by its consumer's name, and up to where. Stock clients pass over what they
    /// are sent after that from before it, also when they have connected anew; so what they acknowledge next says
    /// nothing of that.
    cumulative: Option<(String, Position)>,
    before: SentBefore,
    /// Entries that were acknowledged and are not read yet: clients had them from the process before.
    early: BTreeSet<Position>,
    early_up_to: Option<Position>,
    /// Entries beyond the frontier of which a message was released: what was acknowledged early is not about it.
    released: BTreeSet<Position>,
    /// What the cursor knew beyond the frontier when it was loaded.
    resumed: Snapshot,
    pub(super) seats: BTreeMap<u64, Seat>,
    next_seat: u64,
    /// Which partition of its topic this is about.
    partition: Option<u32>,
    /// Who gets everything, on a failover subscription.
    active: Option<u64>,
    /// Who gets what, on a key-shared one …
    keys: Option<Box<Keys>>,
    /// … and which of the `ready` are to be read for somebody who can take them.
    wanted: BTreeSet<Position>,
    pieces: Pieces,
    last_served: u64,
    /// Grows with each seek: what was read before one is dropped.
    epoch: u64,
    /// Grows with each change of what the cursor has to remember.
    version: u64,
    /// What the cursor says of filters, but for `cumulative`.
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
    /// The last entry of which something may be delivered, and how many messages that are; where the cursor was set, if
    /// nothing since.
    accepted: Option<(Position, u32)>,
    /// Deliveries that were sent.
    deliveries: u64,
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
        let cumulative = filtered.as_mut().and_then(|filtered| filtered.cumulative.take());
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
            ready: BTreeSet::new(),
            prepared: BTreeMap::new(),
            timers: BTreeSet::new(),
            open_messages: 0,
            cumulative,
            before,
            early: BTreeSet::new(),
            early_up_to: None,
            released: BTreeSet::new(),
            resumed,
            seats: BTreeMap::new(),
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
            accepted: mark_delete.map(|position| (position, 0)),
            deliveries: 0,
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

    /// What the cursor has to remember. Looks at every open entry.
    pub(crate) fn cursor(&self) -> CursorState {
        let (mark_delete, filtered) = (self.mark_delete(), self.filtered());
        let mut cursor = CursorState { mark_delete, filtered, ..CursorState::default() };
        let mut entries = self.open.iter().peekable();
        while let Some((&position, open)) = entries.next() {
            let run_end = entries.peek().map_or(self.frontier, |(_, after)| after.previous);
            if let Some(end) = run_end.filter(|end| *end > position) {
                cursor.done.push((position, end));
            }
            let mut rest: Vec<u32> = match &open.left {
                Indexes::All => continue,
                Indexes::These(these) => these.to_vec(),
            };
            rest.extend(open.waiting.iter().map(|waiting| waiting.index));
            rest.sort_unstable();
            if rest.len() < open.messages as usize {
                cursor.partly.push((position, rest));
            }
        }
        self.resumed.append_to(&mut cursor, self.frontier);
        cursor
    }

    /// Moves an open entry; whatever its old place kept of it is taken out there.
    fn put(&mut self, position: Position, place: Place) {
        self.leave_place(position);
        let Some(open) = self.open.get_mut(&position) else { return };
        open.place = place;
        match place {
            Place::Ready => {
                self.ready.insert(position);
            }
            Place::Waiting(until) => {
                self.timers.insert((until, position));
            }
            Place::Busy | Place::Prepared | Place::Out { .. } => {}
        }
        if let Some(keys) = &mut self.keys
            && matches!(place, Place::Ready | Place::Prepared)
        {
            keys.park(position);
        }
    }

    fn leave_place(&mut self, position: Position) {
        let Some(open) = self.open.get(&position) else { return };
        if let Some(keys) = &mut self.keys {
            match open.place {
                Place::Ready | Place::Prepared => keys.unpark(position),
                Place::Out { .. } => keys.take_back(position),
                Place::Busy | Place::Waiting(_) => {}
            }
        }
        match open.place {
            Place::Ready => {
                self.ready.remove(&position);
                self.wanted.remove(&position);
            }
            Place::Busy => {}
            Place::Prepared => {
                self.prepared.remove(&position);
            }
            Place::Out { seat, queued } => {
                if let Some(seat) = self.seats.get_mut(&seat) {
                    seat.release(position, open.left(), queued);
                }
            }
            Place::Waiting(until) => {
                self.timers.remove(&(until, position));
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
        WindowStats {
            open_entries: self.open.len() as u64,
            open_messages: self.open.values().map(|open| open.left() + open.waiting.len() as u64).sum(),
            unacked_messages: self.seats.values().map(|seat| seat.unacked).sum(),
            ready: self.ready.len() as u64,
            frontier: self.frontier,
            mark_delete: self.mark_delete(),
            runs: self.cursor().done.len() as u64,
            resumed: self.resumed.done().to_vec(),
            resumed_partly: self.resumed.partly().collect(),
            filter,
            paused: self.paused.as_ref().map(|pause| &pause.stats).or(self.held.as_ref()).cloned(),
        }
    }
}

/// The consumer has been closed.
#[derive(Debug)]
pub(crate) struct Closed;
