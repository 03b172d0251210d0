//! What is otherwise for a non-persistent topic: what is sent is done, and what nobody wants passes by.

use weir_store::Position;

use super::{Place, Window};

impl Window {
    /// Whether a consumer may be sent more, however slow its connection is, or has not said yet how much.
    pub(crate) fn is_wanted(&self) -> bool {
        self.seats.values().any(|seat| seat.permits > 0 || !seat.has_asked)
    }

    /// Gives up what has come, but for what is out or is to be judged again later. Gives back how many messages of
    /// what was read that are, and up to where that was.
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
