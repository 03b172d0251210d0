//! Acknowledgement state of the entries after the frontier: what the loaded cursor holds, and *early
//! acknowledgements*, which clients send after a restart for entries that this process has not read yet.

use std::collections::BTreeSet;

use weir_pipeline::Indexes;
use weir_store::{AliasedPart, CursorState};
use weir_types::position::next;
use weir_types::{MessagePosition, Position};

use crate::subscription::part::Part;
use crate::subscription::snapshot::CursorSnapshot;

/// Maximum number of retained acknowledgements for unread entries, which clients send after a broker restart.
/// Entries beyond the limit are redelivered.
const MAX_EARLY_ACKS: usize = 10_000;

/// What is known about the entries that have not been read.
#[derive(Default)]
pub(super) struct UnreadEntries {
    snapshot: CursorSnapshot,
    early_acks: BTreeSet<Position>,
    early_acks_up_to: Option<Position>,
    /// Entries with a message released from quarantine. Early acknowledgements do not apply to it.
    released: BTreeSet<Position>,
}

impl UnreadEntries {
    pub(super) fn of(cursor: CursorState) -> Self {
        Self { snapshot: CursorSnapshot::of(cursor), ..Self::default() }
    }

    /// Returns the state that the cursor stores, which excludes early acknowledgements.
    pub(super) fn snapshot(&self) -> &CursorSnapshot {
        &self.snapshot
    }

    /// Replaces the cursor's state, and retains the early acknowledgements.
    pub(super) fn reload(&mut self, cursor: CursorState) {
        self.snapshot = CursorSnapshot::of(cursor);
    }

    /// Returns an entry's unacknowledged messages that have the producer's id, or `None` if there are none.
    pub(super) fn unacknowledged(&self, position: Position) -> Option<Indexes> {
        self.snapshot.unaliased(position).filter(|_| !self.is_acked_early(position))
    }

    /// Returns whether the unaliased part of an unread entry has already been acknowledged.
    pub(super) fn is_acked_early(&self, position: Position) -> bool {
        (self.early_acks.contains(&position) || Some(position) <= self.early_acks_up_to)
            && !self.released.contains(&position)
    }

    pub(super) fn is_message_done(&self, location: MessagePosition) -> bool {
        self.snapshot.is_message_done(location)
            || (self.is_acked_early(location.position) && !self.snapshot.is_aliased(location))
    }

    pub(super) fn acknowledge(&mut self, position: Position) {
        if self.early_acks.len() < MAX_EARLY_ACKS {
            self.early_acks.insert(position);
        }
    }

    pub(super) fn acknowledge_up_to(&mut self, position: Option<Position>) {
        self.early_acks_up_to = self.early_acks_up_to.max(position);
    }

    /// Completes the part with this alias, and returns whether it existed.
    pub(super) fn acknowledge_alias(&mut self, alias: Position) -> bool {
        self.snapshot.complete_aliased(alias)
    }

    /// Reopens parts that are released from quarantine. See [`CursorSnapshot::reopen`].
    pub(super) fn release(&mut self, parts: Vec<(Part, u32, Vec<u32>)>) {
        self.released
            .extend(parts.iter().filter(|(part, ..)| part.alias.is_none()).map(|(part, ..)| part.position));
        self.snapshot.reopen(parts);
    }

    /// Drops the state of the entries up to `frontier`, and returns their aliased parts.
    pub(super) fn advance_to(&mut self, frontier: Position) -> Vec<AliasedPart> {
        let aliased = self.snapshot.take_aliased_up_to(frontier);
        self.snapshot.discard_up_to(frontier);
        self.early_acks = self.early_acks.split_off(&next(frontier));
        self.released = self.released.split_off(&next(frontier));
        aliased
    }
}
