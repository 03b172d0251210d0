//! Counting the part of a backlog that the dispatcher has not read.

use weir_store::{Counts, CursorState, StoreError};
use weir_types::Position;

use super::snapshot::CursorSnapshot;
use crate::position::before;

/// The parts of a cursor from which the unread backlog is counted in the store.
pub(crate) struct BacklogBounds {
    pub mark_delete: Option<Position>,
    pub frontier: Option<Position>,
    /// Acknowledged ranges after the frontier.
    pub acked_ranges: Vec<(Position, Position)>,
    /// Partly acknowledged batches after the frontier, each with its number of unacknowledged messages.
    pub partial: Vec<(Position, u64)>,
}

impl BacklogBounds {
    /// Returns the bounds of a stored cursor, whose whole backlog is unread.
    pub(crate) fn of(cursor: CursorState) -> Self {
        let (mark_delete, snapshot) = (cursor.mark_delete, CursorSnapshot::of(cursor));
        let (acked_ranges, partial) = (snapshot.done().to_vec(), snapshot.partial());
        Self { mark_delete, frontier: mark_delete, acked_ranges, partial }
    }

    /// Counts the unacknowledged entries and messages after the frontier. `count` counts all after a position.
    pub(crate) fn unread(
        &self,
        count: impl Fn(Option<Position>) -> Result<Counts, StoreError>,
    ) -> Result<Counts, StoreError> {
        let mut unread = count(self.frontier)?;
        for (after, up_to) in &self.acked_ranges {
            // The frontier may be inside the first range.
            let (from, to) = (count(self.frontier.max(Some(*after)))?, count(Some(*up_to))?);
            unread.entries = unread.entries.saturating_sub(from.entries.saturating_sub(to.entries));
            unread.messages = unread.messages.saturating_sub(from.messages.saturating_sub(to.messages));
        }
        for (position, remaining) in &self.partial {
            let (from, to) = (count(before(*position))?, count(Some(*position))?);
            let done = from.messages.saturating_sub(to.messages).saturating_sub(*remaining);
            unread.messages = unread.messages.saturating_sub(done);
        }
        Ok(unread)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledged_range_counts_only_after_the_frontier() {
        let at = |entry| Position { ledger: 1, entry };
        let acked_ranges = vec![(at(0), at(6))];
        let bounds =
            BacklogBounds { mark_delete: None, frontier: Some(at(3)), acked_ranges, partial: vec![] };
        let count =
            |after: Option<Position>| Ok(Counts { messages: 9 - after.unwrap().entry, ..Counts::default() });
        assert_eq!(bounds.unread(count).unwrap().messages, 3);
    }
}
