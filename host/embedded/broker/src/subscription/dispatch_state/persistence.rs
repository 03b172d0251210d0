//! The cursor as a view of the dispatch state: building it, recording what must be persisted before a
//! delivery, and resetting it on a seek.

use std::collections::BTreeSet;

use weir_store::CursorState;
use weir_types::{MessagePosition, Position};

use super::DispatchState;
use super::chunks::ChunkTracker;
use super::key_shared::KeyRouter;
use super::open_parts::OpenParts;
use super::retry::WaitingCounts;
use super::unread::UnreadEntries;
use crate::position::SeekTarget;

impl DispatchState {
    /// Returns the cursor version, which increases with every change.
    pub(crate) fn version(&self) -> u64 {
        self.version.current()
    }

    /// Returns the cursor version that must be synced to disk before anything more is sent.
    pub(crate) fn required_version(&self) -> u64 {
        self.version.required()
    }

    /// Returns the position up to which all entries are complete.
    pub(crate) fn mark_delete(&self) -> Option<Position> {
        self.parts.iter().next().map_or(self.read.frontier(), |(_, open)| open.previous)
    }

    /// Builds the cursor to persist. Visits every open part.
    pub(crate) fn cursor(&self) -> CursorState {
        let mut cursor = self.cursor_at(self.mark_delete());
        self.parts.append_to(&mut cursor, self.read.frontier());
        self.unread.snapshot().append_to(&mut cursor, self.read.frontier());
        cursor
    }

    /// Builds a cursor with nothing acknowledged after `mark_delete`.
    pub(crate) fn cursor_at(&self, mark_delete: Option<Position>) -> CursorState {
        self.history.to_cursor(mark_delete)
    }

    /// Returns whether filters apply, or have evaluated messages that are still unacknowledged.
    pub(crate) fn is_filtered(&self) -> bool {
        self.history.is_filtered()
    }

    /// Records whether filters evaluate this subscription's messages from now on.
    pub(crate) fn record_filtering(&mut self, has_chain: bool) {
        match has_chain {
            true => self.history.record_filtered(&mut self.version),
            false => self.history.record_unfiltered(&mut self.version),
        }
    }

    /// Records that entries are about to be sent, and returns the cursor version that must be persisted
    /// first.
    pub(crate) fn record_sending(&mut self) -> u64 {
        self.history.record_sending(&mut self.version);
        self.version.required()
    }

    /// Returns whether no consumer is left and the cursor does not yet record how far entries were sent.
    pub(crate) fn needs_idle_checkpoint(&self) -> bool {
        self.consumers.is_empty() && self.history.lacks_checkpoint()
    }

    /// Records in the cursor how far entries were sent, if [that is needed](Self::needs_idle_checkpoint).
    /// Call this only while no read is in progress, so that the next delivery starts with a read.
    pub(crate) fn record_idle_checkpoint(&mut self) {
        if self.needs_idle_checkpoint() {
            self.history.record_checkpoint(&mut self.version);
            self.drop_prepared();
        }
    }

    /// Forces another cursor write, because the store may hold a different state.
    pub(crate) fn force_rewrite(&mut self) {
        self.version.advance();
    }

    /// Moves the cursor, closes all consumers and discards the open parts. Quarantined messages before the
    /// target stay quarantined; later ones are delivered again. `rows` lists the persisted quarantine rows.
    pub(crate) fn seek(&mut self, target: &SeekTarget, rows: BTreeSet<MessagePosition>) {
        self.remove_all_consumers();
        self.clear_open_parts();
        self.version.advance();
        self.quarantine.seek(target, rows, self.version.current());
        self.read.seek(target.mark_delete);
        self.history.seek();
        let partly_acked = target.partial_batch.iter().cloned().collect();
        self.unread = UnreadEntries::of(CursorState { partly_acked, ..CursorState::default() });
    }

    /// Discards the open parts without changing the cursor. They are read again, as after a restart.
    pub(super) fn reread_open_parts(&mut self) {
        if self.parts.is_empty() {
            return;
        }
        let cursor = self.cursor();
        self.history.restart(self.parts.iter().any(|(_, open)| open.deferred.is_some()));
        self.read.move_to(cursor.mark_delete);
        self.clear_open_parts();
        self.unread.reload(cursor);
    }

    fn clear_open_parts(&mut self) {
        self.parts = OpenParts::default();
        self.waiting = WaitingCounts::default();
        self.halt = None;
        self.forget_evidence();
        self.chunks = ChunkTracker::default();
        if let Some(keys) = &mut self.keys {
            **keys = KeyRouter::default();
        }
    }
}
