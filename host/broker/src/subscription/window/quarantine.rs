//! What is set aside, let back in, or holds everything else up because it cannot be.

use std::time::SystemTime;

use weir_store::{MessagePlace, RowChanges};

use super::super::aside::Aside;
use super::super::seat::millis;
use super::numbering::Numbering;
use super::{Part, Waiting, Window};
use crate::stats::PausedStats;

/// With so many messages waiting to be judged again, nothing new is read.
const MAX_RESCHEDULED: usize = 100_000;

impl super::Limits {
    /// Whether it has been tried often enough.
    pub(super) fn is_due(&self, waiting: &Waiting) -> bool {
        self.quarantine_after > 0 && waiting.tries >= self.quarantine_after
    }
}

impl Window {
    /// What the next write of the cursor has to bring along.
    pub(crate) fn unwritten_rows(&self) -> RowChanges {
        self.aside.unwritten()
    }

    /// The cursor is written as of this version, with all that it had to bring along.
    pub(crate) fn written(&mut self, version: u64) {
        self.aside.written(version);
    }

    /// What is set aside.
    pub(crate) fn aside(&self) -> &Aside {
        &self.aside
    }

    /// Releases quarantined messages, given in ascending order with the size of their entries, for another evaluation.
    ///
    /// Messages of a batch get an alias, because clients may still acknowledge the batch's id for its other messages.
    pub(crate) fn release(&mut self, messages: &[(MessagePlace, u32)]) {
        // No client has them, whatever it acknowledges to those after us.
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
            // What is being read at this moment may have passed over them.
            self.epoch += 1;
        }
    }

    /// Messages that are set aside are done for good.
    pub(crate) fn drop_rows(&mut self, messages: &[(MessagePlace, u32)]) {
        self.version += 1;
        for (place, _) in messages {
            self.aside.remove(*place, self.version);
        }
    }

    /// Notes whether withheld messages keep what is new from being read; gives back whether they do.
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
                "at least {withheld} messages are withheld, as many as may be (broker.max-withheld): filters break on them"
            ));
        }
        if self.rescheduled >= MAX_RESCHEDULED {
            return Some(format!(
                "{MAX_RESCHEDULED} messages are put off by filters or producers, or wait behind such a one: as many as may be"
            ));
        }
        match self.overdue {
            0 => None,
            _ if self.aside.rows() >= quarantined => Some(format!(
                "the quarantine is full with {quarantined} messages (broker.max-quarantined), and more are to be \
                 set aside: release some, or drop them"
            )),
            _ => Some("messages are to be set aside, and cannot be written".to_owned()),
        }
    }
}
