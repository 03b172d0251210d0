//! Quarantine in the dispatch state: releasing and dropping messages.

use weir_types::MessagePosition;

use super::DispatchState;
use super::batch_index::Numbering;
use crate::subscription::part::Part;

impl DispatchState {
    /// Releases quarantined messages for another evaluation. They are given in ascending order, each with its
    /// entry's message count.
    ///
    /// Messages of a batch get an alias, because clients may still acknowledge the batch's id for its other
    /// messages.
    pub(crate) fn release(&mut self, messages: &[(MessagePosition, u32)]) {
        // No client has these messages, so an acknowledgement after a restart must not cover them.
        self.history.record_filtered(&mut self.version);
        self.history.record_held_back(&mut self.version);
        self.version.require_persist();
        let mut unread = Vec::new();
        for entry_messages in messages.chunk_by(|(one, _), (other, _)| one.position == other.position) {
            for (location, _) in entry_messages {
                self.quarantine.remove(*location, self.version.current());
            }
            let (MessagePosition { position, index }, size) = entry_messages[0];
            let indexes: Vec<u32> = entry_messages.iter().map(|(location, _)| location.index).collect();
            let part = match size {
                1 => Part::of(position),
                _ => Part::new_aliased(position, index, self.limits.incarnation),
            };
            self.history.record_deferred(position, &mut self.version);
            if self.read.is_unread(position) {
                unread.push((part, size, indexes));
            } else if !self.parts.contains(part) {
                self.open_for_evaluation(part, size, &indexes, Numbering::Unsent);
            }
        }
        if !unread.is_empty() {
            self.unread.release(unread);
            // A read in progress may have skipped them.
            self.read.invalidate();
        }
    }

    pub(crate) fn drop_rows(&mut self, messages: &[(MessagePosition, u32)]) {
        self.version.advance();
        for (location, size) in messages {
            self.quarantine.remove(*location, self.version.current());
            self.remember_dropped(*location, *size);
        }
    }
}
