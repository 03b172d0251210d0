//! What is set aside, let back in, or holds everything else up because it cannot be.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use tokio::time::Instant;
use weir_store::{MessagePlace, RowChanges};

use super::super::aside::Aside;
use super::super::cursor::before;
use super::super::seat::millis;
use super::copies::Copies;
use super::numbering::Numbering;
use super::{Indexes, Open, Place, Waiting, Window};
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

    /// Messages that are set aside, ascending, are to be judged again; with each, how many its entry holds.
    pub(crate) fn release(&mut self, messages: &[(MessagePlace, u32)], now: Instant) {
        // No client has them, whatever it acknowledges to those after us.
        self.note_filters();
        self.note_kept_back();
        self.version += 1;
        let mut unread = Vec::new();
        for (place, of) in messages {
            self.aside.remove(*place, self.version);
            if Some(place.position) > self.frontier {
                unread.push((*place, *of));
                self.released.insert(place.position);
            } else {
                self.reopen(*place, *of, now);
            }
        }
        if !unread.is_empty() {
            self.resumed.reopen(&unread);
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

    /// Opens a message of an entry that was read before.
    fn reopen(&mut self, place: MessagePlace, messages: u32, now: Instant) {
        let MessagePlace { position, index } = place;
        let waiting = Waiting { was_judged: true, ..Waiting::new(index, now) };
        if let Some(open) = self.open.get_mut(&position) {
            let known = open.waiting.iter().any(|waiting| waiting.index == index);
            if known || open.left.contains(index) {
                return;
            }
            open.waiting.push(waiting);
            let sleeps = matches!(open.place, Place::Waiting(_));
            self.count_waiting(&[waiting], true);
            if sleeps {
                self.put(position, Place::Ready);
            }
            return;
        }
        let open = Open {
            previous: before(position),
            messages,
            redeliveries: 0,
            place: Place::Busy,
            left: Indexes::These(Arc::default()),
            waiting: vec![waiting],
            sent: None,
            queued: None,
            numbering: Numbering::lost(),
            sent_at: 0,
            // The others of its entry are done.
            is_later_part: true,
            copies: Copies::default(),
            in_doubt: Copies::default(),
            passed_over: false,
            declined: BTreeSet::new(),
        };
        self.open.insert(position, open);
        self.open_messages += u64::from(messages);
        self.count_waiting(&[waiting], true);
        self.put(position, Place::Ready);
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
