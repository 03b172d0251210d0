//! Clients outlive a restart, and acknowledge to us what they had from the process before. What that may have been, the
//! cursor says; so it says it before any client has it.
//!
//! It does not follow each delivery. After a crash under consumers any entry may have been sent; if one of them
//! received rewritten batches, any batch may have been rewritten: see `numbering`.

use weir_store::{CursorState, Filtered, Position};

use super::numbering::Numbering;
use super::{Indexes, Window};

/// What the process before us has sent to clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SentBefore {
    /// It may have sent entries up to here.
    pub(super) up_to: Option<Position>,
    /// Filters may have kept messages for later.
    pub(super) has_kept_back: bool,
}

impl SentBefore {
    /// Of a subscription that was there before, whose topic ended with `last`.
    pub(crate) fn of(cursor: &CursorState, last: Option<Position>) -> Self {
        match &cursor.filtered {
            None => Self { up_to: last, ..Self::default() },
            Some(Filtered { has_kept_back, sent_up_to, .. }) => {
                Self { up_to: sent_up_to.or(last).min(last), has_kept_back: *has_kept_back }
            }
        }
    }

    /// Whether a client that names this entry may have it from there.
    pub(super) fn may_hold(&self, position: Position) -> bool {
        Some(position) <= self.up_to
    }

    /// Whether such a client has all of it that is not rejected, and of all that lies before.
    pub(super) fn holds_whole(&self, position: Position) -> bool {
        !self.has_kept_back && self.may_hold(position)
    }
}

/// Up to which position batches may have been sent rewritten.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rewrites {
    up_to: Option<Position>,
    /// The stored cursor says "up to the end of the topic", so that further rewrites need no write of their own.
    is_open_ended: bool,
}

impl Rewrites {
    pub(super) fn resume(up_to: Option<Position>) -> Self {
        Self { up_to, is_open_ended: false }
    }

    pub(super) fn to_store(self) -> Option<Position> {
        if self.is_open_ended { Some(Position { ledger: u64::MAX, entry: u64::MAX }) } else { self.up_to }
    }
}

impl Window {
    /// The indexes under which clients may hold an entry that is not open here.
    pub(super) fn numbering_of_new(&self, position: Position) -> Numbering {
        match Some(position) {
            at if at > self.sent_up_to => Numbering::Unsent,
            at if at > self.rewrites.up_to => Numbering::Only(Indexes::All),
            _ => Numbering::Mixed,
        }
    }

    /// Records that a batch may be sent rewritten.
    pub(super) fn note_rewritten(&mut self, position: Position) {
        if Some(position) > self.rewrites.up_to {
            self.rewrites.up_to = Some(position);
            if !std::mem::replace(&mut self.rewrites.is_open_ended, true) {
                self.need_written();
            }
        }
    }

    /// No filter is bound, so what is published from now on is not rewritten.
    pub(crate) fn note_no_filters(&mut self) {
        self.version += u64::from(std::mem::take(&mut self.rewrites.is_open_ended));
    }

    /// Records that a filter has removed messages from a batch that is still open.
    pub(super) fn note_reduced(&mut self, position: Position) {
        if let Some(filtered) = &mut self.filtered {
            filtered.reduced_up_to = filtered.reduced_up_to.max(Some(position));
        }
    }

    /// Whether a filter may have removed messages from a batch of which the cursor lists these.
    pub(super) fn may_be_reduced(&self, position: Position, left: &Indexes) -> bool {
        *left != Indexes::All && self.filtered.as_ref().is_some_and(|it| Some(position) <= it.reduced_up_to)
    }

    /// Records that later entries may be sent before this one.
    pub(super) fn note_deferred(&mut self, position: Position) {
        if !self.may_be_deferred(position)
            && let Some(filtered) = &mut self.filtered
        {
            filtered.deferred_up_to = Some(position);
            self.need_written();
        }
    }

    /// Whether later entries may have been sent before this one, by this process or an earlier one.
    pub(super) fn may_be_deferred(&self, position: Position) -> bool {
        self.filtered.as_ref().is_some_and(|filtered| Some(position) <= filtered.deferred_up_to)
    }

    /// Records a consumer that may acknowledge cumulatively.
    pub(super) fn note_recipient(&mut self, name: &str) {
        let connected: Vec<&str> = self.seats.values().map(|seat| seat.who.name.as_str()).collect();
        let is_new = self.recipients.add(name, &connected);
        if is_new && self.filtered.as_ref().is_some_and(|filtered| filtered.deferred_up_to.is_some()) {
            self.need_written();
        }
    }

    /// The version of the cursor that has to survive the end of the machine before anything more is sent.
    pub(crate) fn needed(&self) -> u64 {
        self.needed
    }

    /// Filters judge from now on.
    pub(crate) fn note_filters(&mut self) {
        if self.filtered.is_none() {
            self.filtered = Some(Filtered::default());
            self.need_written();
        }
    }

    /// A message waits while others go past it.
    pub(super) fn note_kept_back(&mut self) {
        let Some(filtered) = &mut self.filtered else { return };
        // What a client names it may have from us, then.
        self.before.has_kept_back = true;
        if !std::mem::replace(&mut filtered.has_kept_back, true) {
            self.need_written();
        }
    }

    /// Entries are about to be sent: gives back the version of the cursor that has to be written first.
    pub(crate) fn note_sending(&mut self) -> u64 {
        if self.filtered.as_mut().is_some_and(|filtered| filtered.sent_up_to.take().is_some()) {
            self.need_written();
        }
        self.needed
    }

    /// Whether no consumer is left, and the cursor does not say yet how far entries were sent.
    pub(crate) fn may_rest(&self) -> bool {
        self.seats.is_empty() && matches!(self.filtered, Some(Filtered { sent_up_to: None, .. }))
    }

    /// Has it say so, if it [may](Self::may_rest). For when nothing is being read: whatever is sent next is read first.
    pub(crate) fn note_rest(&mut self) {
        if self.may_rest()
            && let Some(filtered) = &mut self.filtered
        {
            filtered.sent_up_to = self.sent_up_to.or(Some(Position { ledger: 0, entry: 0 }));
            self.rewrites.is_open_ended = false;
            self.version += 1;
            self.put_down();
        }
    }

    /// A client has closed its consumer: the next one of that name is another one, unless it is there already.
    pub(crate) fn forget_recipient(&mut self, seat: u64, name: &str) {
        if self.seats.iter().all(|(id, other)| *id == seat || other.who.name != name) {
            self.recipients.remove(name);
            self.version += u64::from(self.is_filtered());
        }
    }

    /// Whether filters judge, or have judged what is not acknowledged.
    pub(crate) fn is_filtered(&self) -> bool {
        self.filtered.is_some()
    }

    /// What the cursor says of them.
    pub(crate) fn filtered(&self) -> Option<Filtered> {
        let filtered = self.filtered.as_ref()?;
        Some(Filtered { consumers: self.recipients.names(), ..*filtered })
    }

    pub(super) fn need_written(&mut self) {
        self.version += 1;
        self.needed = self.version;
    }
}
