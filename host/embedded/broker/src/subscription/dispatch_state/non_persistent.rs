//! Dispatch for non-persistent topics: sent entries are complete, and entries without a consumer are dropped.

use weir_types::Position;

use super::DispatchState;
use super::open_part::PartState;

impl DispatchState {
    /// Drops all entries up to `last`, except those that are dispatched or waiting for another evaluation.
    /// Returns the number of dropped messages that had been read, and the previous frontier.
    pub(crate) fn drop_undelivered(&mut self, last: Option<Position>) -> (u64, Option<Position>) {
        let read_to = self.read.frontier();
        let (mut messages, mut dropped) = (0, Vec::new());
        for (part, open) in self.parts.iter() {
            if matches!(open.state, PartState::Ready | PartState::Prepared) {
                messages += open.len();
                dropped.push(part);
            }
        }
        dropped.into_iter().for_each(|part| self.finish(part));
        self.read.advance_to(last);
        (messages, read_to)
    }
}
