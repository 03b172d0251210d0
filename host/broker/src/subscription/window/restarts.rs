//! Clients outlive a restart, and acknowledge to us what they had from the process before. What that may have been, the
//! cursor says; so it says it before any client has it.
//!
//! It does not follow each delivery. After a crash under consumers any entry may have been sent, cut by filters to a shape
//! that nobody knows: see `numbering`.

use weir_store::{CursorState, Filtered, Position};

use super::Window;

/// What the process before us has sent to clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SentBefore {
    /// It may have sent entries up to here.
    pub(super) up_to: Option<Position>,
    /// Filters may have cut batches …
    is_cut: bool,
    /// … and have kept messages for later.
    has_kept_back: bool,
}

impl SentBefore {
    /// Of a subscription that was there before, whose topic ended with `last`.
    pub(crate) fn of(cursor: &CursorState, last: Option<Position>) -> Self {
        match &cursor.filtered {
            None => Self { up_to: last, ..Self::default() },
            Some(Filtered { has_kept_back, sent_up_to, .. }) => {
                Self { up_to: sent_up_to.or(last).min(last), is_cut: true, has_kept_back: *has_kept_back }
            }
        }
    }

    /// Whether a client that names this entry may have it from there.
    pub(super) fn may_hold(&self, position: Position) -> bool {
        Some(position) <= self.up_to
    }

    /// Whether such a client may count in it otherwise than we do.
    pub(super) fn may_hold_cut(&self, position: Position) -> bool {
        self.is_cut && self.may_hold(position)
    }

    /// Whether such a client has all of it that is not rejected, and of all that lies before.
    pub(super) fn holds_whole(&self, position: Position) -> bool {
        !self.has_kept_back && self.may_hold(position)
    }
}

impl Window {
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
            self.version += 1;
            self.put_down();
        }
    }

    /// A client has closed its consumer: the next one of that name passes over nothing, unless it is there already.
    pub(crate) fn forget_cumulative(&mut self, seat: u64, name: &str) {
        if self.seats.iter().any(|(id, other)| *id != seat && other.who.name == name) {
            return;
        }
        let had_one = self.cumulative.take_if(|(of, _)| of == name).is_some();
        self.version += u64::from(had_one && self.is_filtered());
    }

    /// Whether filters judge, or have judged what is not acknowledged.
    pub(crate) fn is_filtered(&self) -> bool {
        self.filtered.is_some()
    }

    /// What the cursor says of them.
    pub(crate) fn filtered(&self) -> Option<Filtered> {
        let filtered = self.filtered.as_ref()?;
        Some(Filtered { cumulative: self.cumulative.clone().filter(|_| filtered.has_kept_back), ..*filtered })
    }

    fn need_written(&mut self) {
        self.version += 1;
        self.needed = self.version;
    }
}
