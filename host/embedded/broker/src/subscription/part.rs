//! Parts: the messages of an entry that a subscription delivers under one message id.
//!
//! Clients finish a batch by acknowledging its whole entry, which does not identify the messages that they
//! received. An id therefore stands for one part, and a part never gains messages. Messages that cannot be
//! sent with the rest of their batch, or that are released from quarantine, form a new part whose id is an
//! *alias*.
//!
//! An alias is the batch's ledger id with a negative entry id. Clients compare ids as signed numbers and drop
//! any id that is not above their last cumulative acknowledgement, so an alias must not sort above entries
//! that are still to be delivered.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering};

use weir_types::Position;

const SIGN: u64 = 1 << 63;

/// The key of a part. Parts sort in the order in which their messages were published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Part {
    /// The position of the stored entry.
    pub position: Position,
    /// The lowest index in an aliased part when it was created.
    first: u32,
    /// `None` for the part that has the producer's id.
    pub alias: Option<NonZeroU64>,
}

impl Part {
    /// Returns the part that has the producer's id. It sorts before the other parts of its entry.
    pub(crate) const fn of(position: Position) -> Self {
        Self { position, first: 0, alias: None }
    }

    /// Returns an upper bound for all parts of an entry.
    pub(crate) const fn upper_bound(position: Position) -> Self {
        Self { position, first: u32::MAX, alias: Some(NonZeroU64::MAX) }
    }

    pub(crate) fn aliased(position: Position, first: u32, alias: u64) -> Self {
        Self { position, first, alias: NonZeroU64::new(alias) }
    }

    /// Creates a part with an alias that this store has never used. `incarnation` counts how often the store
    /// has been opened.
    pub(crate) fn new_aliased(position: Position, first: u32, incarnation: u64) -> Self {
        static CREATED: AtomicU64 = AtomicU64::new(0);
        let serial = (incarnation << 40) + CREATED.fetch_add(1, Ordering::Relaxed);
        // Use even numbers only: clients also acknowledge ids adjacent to one that they hold, and those must
        // not be other parts.
        Self::aliased(position, first, SIGN | serial << 1)
    }

    /// Returns the id that clients see.
    pub(crate) fn id(self) -> Position {
        self.alias.map_or(self.position, |alias| Position { entry: alias.get(), ..self.position })
    }
}

/// Returns whether an id is in the alias range. Entry −1, which clients use for "before the first entry", is
/// not.
pub fn is_alias(id: Position) -> bool {
    id.entry & SIGN != 0 && id.entry != u64::MAX
}

/// Returns a sort key that matches how clients compare ids.
pub(crate) fn client_order(id: Position) -> (u64, u64) {
    // Entry −1 reaches the broker as the end of the previous ledger.
    (id.ledger, if id.entry == u64::MAX { id.entry } else { id.entry ^ SIGN })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alias_is_unique_and_sorts_before_its_ledger() {
        let [before, first, at] = [(6, 9), (7, 0), (7, 5)].map(|(ledger, entry)| Position { ledger, entry });
        let [one, other, restarted] = [1, 1, 2].map(|incarnation| Part::new_aliased(at, 3, incarnation).id());
        assert!([before, one, other, restarted, first].map(client_order).is_sorted_by(|a, b| a < b));
        assert!(other.entry - one.entry >= 2 && is_alias(one) && !is_alias(at));
        assert!(!is_alias(Position { entry: u64::MAX, ..at }));
    }
}
