//! Dispatch for non-persistent topics: sent entries are complete, and entries without a consumer are dropped.

use weir_store::Position;

use super::{Place, Window};

impl Window {
    /// Returns whether any consumer has permits, however slow its connection is, or has not sent its first
    /// flow command yet.
    pub(crate) fn is_wanted(&self) -> bool {
        self.seats.values().any(|seat| seat.permits > 0 || !seat.has_asked)
    }

    /// Drops all entries up to `last`, except those that are dispatched or waiting for another evaluation.
    /// Returns the number of dropped messages that had been read, and the previous frontier.
    pub(crate) fn pass_by(&mut self, last: Option<Position>) -> (u64, Option<Position>) {
        let read_to = self.frontier;
        let (mut messages, mut passed) = (0, Vec::new());
        for (part, open) in &self.open {
            if matches!(open.place, Place::Ready | Place::Prepared) {
                messages += open.len();
                passed.push(*part);
            }
        }
        passed.into_iter().for_each(|part| self.finish(part));
        self.frontier = read_to.max(last);
        (messages, read_to)
    }
}
