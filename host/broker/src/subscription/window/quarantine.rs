//! Quarantine in the dispatch state: releasing and dropping messages, and blocking reads when too many
//! messages wait.

use std::time::SystemTime;

use weir_store::{MessagePlace, RowChanges};

use super::super::aside::Aside;
use super::super::seat::millis;
use super::numbering::Numbering;
use super::{Part, Waiting, Window};
use crate::stats::PausedStats;

/// Number of rescheduled messages at which no new entries are read.
const MAX_RESCHEDULED: usize = 100_000;

impl super::Limits {
    /// Returns whether a message has had enough attempts to be quarantined.
    pub(super) fn is_due(&self, waiting: &Waiting) -> bool {
        self.quarantine_after > 0 && waiting.tries >= self.quarantine_after
    }
}

impl Window {
    /// Returns the row changes that the next cursor write must include.
    pub(crate) fn unwritten_rows(&self) -> RowChanges {
        self.aside.unwritten()
    }

    /// Records that the cursor and its row changes have been persisted at `version`.
    pub(crate) fn written(&mut self, version: u64) {
        self.aside.written(version);
    }

    /// Returns the quarantine state.
    pub(crate) fn aside(&self) -> &Aside {
        &self.aside
    }

    /// Releases quarantined messages for another evaluation. They are given in ascending order, each with its
    /// entry's message count.
    ///
    /// Messages of a batch get an alias, because clients may still acknowledge the batch's id for its other
    /// messages.
    pub(crate) fn release(&mut self, messages: &[(MessagePlace, u32)]) {
        // No client has these messages, so an acknowledgement after a restart must not cover them.
        self.note_filters();
        self.note_kept_back();
        self.need_written();
        let mut unread = Vec::new();
        for of_entry in messages.chunk_by(|(one, _), (other, _)| one.position == other.position) {
            of_entry.iter().for_each(|(place, _)| self.aside.remove(*place, self.version));
            let (MessagePlace { position, index }, size) = of_entry[0];
            let indexes: Vec<u32> = of_entry.iter().map(|(place, _)| place.index).collect();
            let part = match size {
                1 => Part::of(position),
                _ => Part::new_aliased(position, index, self.limits.incarnation),
            };
            self.note_deferred(position);
            if Some(position) > self.frontier {
                self.released.extend(part.alias.is_none().then_some(position));
                unread.push((part, size, indexes));
            } else if !self.open.contains_key(&part) {
                self.open_for_evaluation(part, size, &indexes, Numbering::Unsent);
            }
        }
        if !unread.is_empty() {
            self.resumed.reopen(unread);
            // A read in progress may have skipped them.
            self.epoch += 1;
        }
    }

    /// Permanently drops quarantined messages.
    pub(crate) fn drop_rows(&mut self, messages: &[(MessagePlace, u32)]) {
        self.version += 1;
        for (place, _) in messages {
            self.aside.remove(*place, self.version);
        }
    }

    /// Returns whether waiting messages prevent new reads, and reports that as a pause if there are unread
    /// entries.
    pub(super) fn hold(&mut self, is_behind: bool) -> bool {
        let reason = self.reason_to_hold();
        let holds = reason.is_some();
        self.held = reason.filter(|_| is_behind).map(|reason| match self.held.take() {
            Some(held) if held.reason == reason => held,
            _ => PausedStats { reason, since: millis(SystemTime::now()) },
        });
        holds
    }

    fn reason_to_hold(&self) -> Option<String> {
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
            _ if self.aside.rows() >= quarantined => Some(format!(
                "the quarantine is full with {quarantined} messages (broker.max-quarantined), and \
                     more are due for quarantine; release or drop some"
            )),
            _ => Some("messages are due for quarantine, but the quarantine cannot be written".to_owned()),
        }
    }
}
