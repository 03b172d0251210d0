//! The entries that a recovery awaits, and that compaction has removed.
//!
//! A broker never sends those to a consumer of the compacted topic, so nobody would acknowledge them again. Such a consumer
//! has its subscription to itself, and gets ascending positions. A redelivery or a failover starts them again at the first
//! unacknowledged entry. So an entry that lies before one that has arrived, and has never arrived itself, is either
//! acknowledged or removed.
//!
//! That holds only if the cursor has not been moved back meanwhile. The consumer must therefore have subscribed while the
//! recovery was already delivering: a broker closes only the active Failover consumer when it moves a cursor.

use std::collections::VecDeque;
use std::ops::Range;

use weir_filter::Spans;
use weir_types::Position;
use weir_types::position::next;

/// What the broker has passed over for one consumer, during one recovery. It does no I/O.
pub(crate) struct PassedOver {
    /// The id of the recovery.
    pub(crate) recovery: u64,
    /// The position after the highest entry that has arrived.
    end: Position,
    /// The gaps between arrivals that still have awaited entries, ascending.
    gaps: VecDeque<Range<Position>>,
    pub(crate) is_logged: bool,
}

impl PassedOver {
    /// Starts with a consumer that subscribes while this recovery is delivering.
    pub(crate) fn new(recovery: u64) -> Self {
        Self { recovery, end: Position::MIN, gaps: VecDeque::new(), is_logged: false }
    }

    /// Notes an entry from the broker, whatever becomes of it.
    pub(crate) fn arrive(&mut self, position: Position, awaited: &Spans) {
        if awaited.entries_from(self.end).next().is_some_and(|first| first < position) {
            self.gaps.push_back(self.end..position);
        }
        self.end = self.end.max(next(position));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.gaps.is_empty()
    }

    /// Removes and returns up to `limit` entries to acknowledge.
    pub(crate) fn take(&mut self, awaited: &Spans, limit: usize) -> Vec<Position> {
        let mut taken = Vec::new();
        while let Some(gap) = self.gaps.pop_front() {
            for position in awaited.entries_from(gap.start).take_while(|position| *position < gap.end) {
                if taken.len() == limit {
                    self.gaps.push_front(position..gap.end);
                    return taken;
                }
                taken.push(position);
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at((ledger, entry): (u64, u64)) -> Position {
        Position { ledger, entry }
    }

    #[test]
    fn only_awaited_entries_that_have_never_arrived_are_passed_over() {
        type Ids = &'static [(u64, u64)];
        let awaited = [(1, 2), (1, 3), (1, 4), (1, 6), (3, 0), (3, 1)];
        let awaited = Spans::of_messages(awaited.map(|id| (at(id), None)));
        let cases: [(&str, Ids, Ids); 5] = [
            ("nothing arrives", &[], &[]),
            ("nothing is removed", &[(1, 2), (1, 3), (1, 4), (1, 5), (1, 6), (3, 0)], &[]),
            ("gaps", &[(1, 3), (3, 1)], &[(1, 2), (1, 4), (1, 6), (3, 0)]),
            ("a redelivery", &[(1, 2), (1, 3), (1, 4), (1, 2), (1, 4), (1, 7)], &[(1, 6)]),
            ("a later entry", &[(1, 2), (4, 0)], &[(1, 3), (1, 4), (1, 6), (3, 0), (3, 1)]),
        ];
        for (name, arrivals, expected) in cases {
            let (mut passed, mut found) = (PassedOver::new(0), Vec::new());
            arrivals.iter().for_each(|id| passed.arrive(at(*id), &awaited));
            while !passed.is_empty() {
                let taken = passed.take(&awaited, 2);
                assert!((1..=2).contains(&taken.len()), "{name}");
                found.extend(taken);
            }
            assert_eq!(found, Vec::from_iter(expected.iter().copied().map(at)), "{name}");
        }
    }
}
