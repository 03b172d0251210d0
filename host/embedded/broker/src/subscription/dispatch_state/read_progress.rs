//! Read progress: how far a subscription has read, and what it reads next.

use weir_pipeline::OutboundEntry;
use weir_types::Position;
use weir_types::position::next;

use crate::limits::MAX_READ_ENTRIES;
use crate::subscription::extent::Extent;

/// Maximum factor by which the read size grows if filters reject nearly everything. With small batches,
/// hand-offs between threads would take most of the time.
const MAX_READ_SIZE_FACTOR: usize = 4;

/// The reason why the entries before a subscription's start position were not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartReason {
    /// The cursor was loaded from the store: a previous process completed them.
    Resumed,
    Created,
    Seek,
}

pub(super) struct ReadProgress {
    frontier: Option<Position>,
    epoch: u64,
    /// The number of new entries to request in the next read.
    read_size: usize,
    /// The position up to which this process has never read, and the reason.
    start: (Option<Position>, StartReason),
    /// The furthest frontier before it last moved back or jumped.
    furthest: Option<Position>,
    /// The last seek has passed the entries after the first position and up to the second, which were never read.
    sought: (Option<Position>, Option<Position>),
    /// The last entry with a deliverable message, and its extent. If there has been none, the position at
    /// which the cursor started.
    last_accepted: Option<(Position, Extent)>,
}

impl ReadProgress {
    /// Starts reading after `mark_delete`.
    pub(super) fn new(mark_delete: Option<Position>, reason: StartReason) -> Self {
        Self {
            frontier: mark_delete,
            epoch: 0,
            read_size: MAX_READ_ENTRIES,
            start: (mark_delete, reason),
            furthest: mark_delete,
            sought: (None, None),
            last_accepted: mark_delete.map(|position| (position, Extent::default())),
        }
    }

    /// Returns the last entry that was read.
    pub(super) fn frontier(&self) -> Option<Position> {
        self.frontier
    }

    /// Returns whether an entry is after the frontier.
    pub(super) fn is_unread(&self, position: Position) -> bool {
        Some(position) > self.frontier
    }

    /// Returns a number that changes whenever reads in progress become invalid, for example by a seek.
    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    pub(super) fn invalidate(&mut self) {
        self.epoch += 1;
    }

    /// Advances the frontier, unless it is already further.
    pub(super) fn advance_to(&mut self, position: Option<Position>) {
        self.frontier = self.frontier.max(position);
    }

    /// Moves the frontier in either direction, and invalidates reads in progress.
    pub(super) fn move_to(&mut self, frontier: Option<Position>) {
        self.furthest = self.furthest.max(self.frontier);
        self.frontier = frontier;
        self.invalidate();
    }

    /// Starts again after `mark_delete`.
    pub(super) fn seek(&mut self, mark_delete: Option<Position>) {
        let furthest = self.furthest.max(self.frontier);
        *self = Self {
            epoch: self.epoch + 1,
            read_size: self.read_size,
            start: (self.start.0.min(mark_delete), self.start.1),
            furthest,
            sought: (furthest, mark_delete),
            ..Self::new(mark_delete, StartReason::Seek)
        };
    }

    /// Returns the start and the maximum number of entries of the next read.
    pub(super) fn next_read(&self) -> (Position, usize) {
        (self.frontier.map_or(Position { ledger: 0, entry: 0 }, next), self.read_size)
    }

    /// Adapts the read size after filters have rejected `rejected` of the `total` entries of a read.
    pub(super) fn adapt_read_size(&mut self, rejected: usize, total: usize) {
        self.read_size = match rejected * 4 > total * 3 {
            true => (self.read_size * 2).min(MAX_READ_ENTRIES * MAX_READ_SIZE_FACTOR),
            false => MAX_READ_ENTRIES,
        };
    }

    /// Returns why this process never read an entry, if it precedes the start position or the last seek has passed it.
    pub(super) fn skip_reason(&self, position: Position) -> Option<StartReason> {
        if self.sought.0 < Some(position) && Some(position) <= self.sought.1 {
            return Some(StartReason::Seek);
        }
        (Some(position) <= self.start.0).then_some(self.start.1)
    }

    /// Returns the last entry with a deliverable message and its extent, or else the start position.
    pub(super) fn last_accepted(&self) -> Option<(Position, Extent)> {
        self.last_accepted.clone()
    }

    /// Records that an entry has deliverable messages under the producer's id.
    pub(super) fn record_accepted(&mut self, position: Position, outbound: &OutboundEntry) {
        if self.last_accepted.as_ref().is_none_or(|(last, _)| *last <= position) {
            self.last_accepted = Some((position, Extent::of_outbound(outbound)));
        }
    }

    /// Caches the result of searching for the last deliverable entry up to `end`, the subscription's start
    /// position.
    pub(super) fn cache_last_deliverable(&mut self, end: Position, last: Option<(Position, Extent)>) {
        if self.last_accepted == Some((end, Extent::default())) {
            self.last_accepted = last;
        }
    }
}
