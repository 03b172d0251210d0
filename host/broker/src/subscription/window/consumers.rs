//! Consumers come and go, take what is prepared, and ask for it again.

use std::sync::Arc;
use std::time::Duration;

use weir_store::Position;

use super::super::Delivery;
use super::super::seat::Seat;
use super::numbering::Numbering;
use super::{Closed, Indexes, Place, Window};

impl Window {
    /// Adds a consumer; gives back its number.
    pub(crate) fn sit(&mut self, seat: Seat) -> u64 {
        let id = self.next_seat;
        self.next_seat += 1;
        if let Some(keys) = &mut self.keys {
            keys.sit(id, seat.ranges.as_ref());
        }
        self.seats.insert(id, seat);
        self.choose_active();
        self.offer_to_new();
        id
    }

    /// Takes a consumer away. What it had goes to the next.
    pub(crate) fn stand_up(&mut self, id: u64) {
        let Some(seat) = self.seats.get_mut(&id) else { return };
        let out = std::mem::take(&mut seat.out);
        seat.queue.clear();
        for position in out {
            self.take_back(position, false);
        }
        if let Some(seat) = self.seats.remove(&id) {
            seat.wake.notify_one();
        }
        if let Some(keys) = &mut self.keys {
            keys.stand_up(id);
        }
        self.choose_active();
        if self.seats.is_empty() {
            // Nobody may come for a long time: only the verdicts are kept, not the bytes.
            self.put_down();
        }
    }

    /// Lets go of the bytes that no consumer has taken: they are read again when one can.
    pub(crate) fn put_down(&mut self) {
        for (position, _) in std::mem::take(&mut self.prepared) {
            self.put(position, Place::Ready);
        }
    }

    /// Closes all consumers.
    pub(crate) fn clear_seats(&mut self) {
        for id in self.seats.keys().copied().collect::<Vec<_>>() {
            self.stand_up(id);
        }
    }

    pub(crate) fn flow(&mut self, seat: u64, permits: u32) {
        if let Some(seat) = self.seats.get_mut(&seat) {
            seat.permits = seat.permits.saturating_add(i64::from(permits));
            seat.has_asked = true;
        }
    }

    /// How much goes out, so long after the last look.
    pub(crate) fn look_at_pace(&mut self, after: Duration) {
        self.outgoing.look(after);
        self.seats.values_mut().for_each(|seat| seat.outgoing.look(after));
    }

    /// The next delivery of a consumer, if there is one.
    pub(crate) fn take(&mut self, id: u64) -> Result<Option<Delivery>, Closed> {
        let seat = self.seats.get_mut(&id).ok_or(Closed)?;
        let Some(delivery) = seat.pop() else { return Ok(None) };
        self.sent_up_to = self.sent_up_to.max(Some(delivery.position));
        let is_again = delivery.redelivery_count > 0;
        self.outgoing.send(delivery.messages, delivery.entry.len(), is_again);
        self.redelivered += u64::from(is_again);
        let passes_over =
            |(name, up_to): &(String, Position)| *name == seat.who.name && delivery.position <= *up_to;
        let name = seat.name;
        let passed_over = self.cumulative.as_ref().is_some_and(passes_over);
        if let Some(open) = self.open.get_mut(&delivery.position) {
            open.passed_over = passed_over;
            open.place = Place::Out { seat: id, queued: false };
            // Not before: what a client says until then is said of what it had.
            let before = std::mem::replace(&mut open.sent, open.queued.take());
            let is_other_shape =
                before.is_some_and(|before| open.sent.as_ref().is_none_or(|sent| sent.shape != before.shape));
            open.numbering.send(name, open.copies.of(name) + open.in_doubt.of(name) > 0, is_other_shape);
            open.copies.add(name, 1);
            self.deliveries += 1;
            open.sent_at = self.deliveries;
            if self.limits.is_passing {
                self.leave_only(Some(name), delivery.position, Indexes::These(Arc::default()));
            }
        }
        Ok(Some(delivery))
    }

    /// An entry was sent in another shape than was meant.
    pub(crate) fn lose_numbering(&mut self, position: Position) {
        if let Some(open) = self.open.get_mut(&position) {
            open.numbering = Numbering::lost();
        }
    }

    /// Takes back what is out at a consumer; always everything where one gets it all, so that its order is kept.
    pub(crate) fn redeliver(&mut self, seat: u64, positions: Option<&[Position]>) {
        let shared = self.is_shared();
        let positions: Vec<Position> = match (positions, self.seats.get(&seat)) {
            (_, None) => return,
            (Some(these), Some(seat)) if shared => {
                these.iter().filter(|position| seat.out.contains(position)).copied().collect()
            }
            (_, Some(seat)) => seat.out.iter().copied().collect(),
        };
        for position in positions {
            self.take_back(position, true);
        }
    }

    /// Takes back all that is out at a consumer; what goes to it from now on is of this epoch.
    pub(crate) fn begin_epoch(&mut self, id: u64, epoch: u64) {
        if let Some(seat) = self.seats.get_mut(&id) {
            seat.epoch = seat.epoch.max(Some(epoch));
        }
        self.redeliver(id, None);
    }

    pub(super) fn take_back(&mut self, position: Position, asked: bool) {
        let Some(open) = self.open.get_mut(&position) else { return };
        let Place::Out { queued, .. } = open.place else { return };
        if asked && !queued {
            open.redeliveries += 1;
        }
        self.put(position, Place::Ready);
    }
}
