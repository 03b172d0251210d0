//! Quarantine in the dispatch state: releasing and dropping messages, and blocking reads when too many
//! messages wait.

use std::time::SystemTime;

use weir_store::{MessagePosition, QuarantineChanges};

use super::DispatchState;
use super::batch_index::Numbering;
use super::entry::WaitingMessage;
use crate::clock::millis;
use crate::stats::PausedStats;
use crate::subscription::part::Part;
use crate::subscription::quarantine_state::QuarantineState;

/// Number of rescheduled messages at which no new entries are read.
const MAX_RESCHEDULED: usize = 100_000;

impl super::DispatchLimits {
    /// Returns whether a message has had enough attempts to be quarantined.
    pub(super) fn is_due_for_quarantine(&self, waiting: &WaitingMessage) -> bool {
        self.quarantine_after > 0 && waiting.attempts >= self.quarantine_after
    }
}

impl DispatchState {
    /// Returns the row changes that the next cursor write must include.
    pub(crate) fn unwritten_rows(&self) -> QuarantineChanges {
        self.quarantine.unwritten()
    }

    /// Records that the cursor and its row changes have been persisted at `version`.
    pub(crate) fn mark_persisted(&mut self, version: u64) {
        self.quarantine.mark_persisted(version);
    }

    /// Returns the quarantine state.
    pub(crate) fn quarantine(&self) -> &QuarantineState {
        &self.quarantine
    }

    /// Releases quarantined messages for another evaluation. They are given in ascending order, each with its
    /// entry's message count.
    ///
    /// Messages of a batch get an alias, because clients may still acknowledge the batch's id for its other
    /// messages.
    pub(crate) fn release(&mut self, messages: &[(MessagePosition, u32)]) {
        // No client has these messages, so an acknowledgement after a restart must not cover them.
        self.record_filtered();
        self.record_held_back();
        self.require_persist();
        let mut unread = Vec::new();
        for entry_messages in messages.chunk_by(|(one, _), (other, _)| one.position == other.position) {
            entry_messages.iter().for_each(|(location, _)| self.quarantine.remove(*location, self.version));
            let (MessagePosition { position, index }, size) = entry_messages[0];
            let indexes: Vec<u32> = entry_messages.iter().map(|(location, _)| location.index).collect();
            let part = match size {
                1 => Part::of(position),
                _ => Part::new_aliased(position, index, self.limits.incarnation),
            };
            self.record_deferred(position);
            if Some(position) > self.frontier {
                self.released.extend(part.alias.is_none().then_some(position));
                unread.push((part, size, indexes));
            } else if !self.open.contains_key(&part) {
                self.open_for_evaluation(part, size, &indexes, Numbering::Unsent);
            }
        }
        if !unread.is_empty() {
            self.snapshot.reopen(unread);
            // A read in progress may have skipped them.
            self.epoch += 1;
        }
    }

    /// Permanently drops quarantined messages.
    pub(crate) fn drop_rows(&mut self, messages: &[(MessagePosition, u32)]) {
        self.version += 1;
        for (location, _) in messages {
            self.quarantine.remove(*location, self.version);
        }
    }

    /// Returns whether waiting messages prevent new reads, and reports that as a pause if there are unread
    /// entries.
    pub(super) fn update_read_block(&mut self, has_unread: bool) -> bool {
        let reason = self.read_block_reason();
        let is_blocked = reason.is_some();
        self.read_block = reason.filter(|_| has_unread).map(|reason| match self.read_block.take() {
            Some(existing) if existing.reason == reason => existing,
            _ => PausedStats { reason, since: millis(SystemTime::now()) },
        });
        is_blocked
    }

    fn read_block_reason(&self) -> Option<String> {
        let (withheld, quarantined) = (self.limits.max_withheld, self.limits.max_quarantined);
        if self.withheld >= withheld {
            return Some(format!(
                "the limit of {withheld} withheld messages is reached (broker.max-withheld): filters \
                     are failing on them"
            ));
        }
        if self.rescheduled >= MAX_RESCHEDULED {
            return Some(format!(
                "the limit of {MAX_RESCHEDULED} waiting messages is reached: they are rescheduled by \
                     filters, delayed by producers, or blocked by such messages"
            ));
        }
        match self.overdue {
            0 => None,
            _ if self.quarantine.rows() >= quarantined => Some(format!(
                "the quarantine is full with {quarantined} messages (broker.max-quarantined), and \
                     more are due for quarantine; release or drop some"
            )),
            _ => Some("messages are due for quarantine, but the quarantine cannot be written".to_owned()),
        }
    }
}
