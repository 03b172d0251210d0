//! Consumer lifecycle: connection, permits, delivery and redelivery.

use std::time::{Duration, SystemTime};

use weir_store::Position;

use super::super::Delivery;
use super::super::seat::Seat;
use super::{Closed, Open, Part, Place, Window};

/// Some readers never acknowledge masked batches. Above these numbers of open parts and messages, a reader's
/// oldest parts are completed.
const MAX_READER_PARTS: usize = 1000;
const MAX_READER_MESSAGES: u64 = 1_000_000;

impl Window {
    /// Adds a consumer and returns its id.
    pub(crate) fn sit(&mut self, seat: Seat) -> u64 {
        if !self.is_shared() {
            self.note_recipient(&seat.who.name);
        }
        let id = self.next_seat;
        self.next_seat += 1;
        if let Some(keys) = &mut self.keys {
            keys.sit(id, seat.ranges.as_ref());
        }
        if let Err(at) = self.levels.binary_search(&seat.priority) {
            self.levels.insert(at, seat.priority);
        }
        self.seats.insert(id, seat);
        self.choose_active();
        self.offer_to_new();
        id
    }

    /// Removes a consumer. Its unacknowledged parts become ready for redelivery.
    pub(crate) fn stand_up(&mut self, id: u64) {
        let Some(seat) = self.seats.get_mut(&id) else { return };
        let out = std::mem::take(&mut seat.out);
        seat.queue.clear();
        for part in out {
            self.take_back(part, false);
        }
        if let Some(seat) = self.seats.remove(&id) {
            seat.wake.notify_one();
            if self.seats.values().all(|other| other.priority != seat.priority) {
                self.levels.retain(|level| *level != seat.priority);
            }
        }
        if let Some(keys) = &mut self.keys {
            keys.stand_up(id);
        }
        self.choose_active();
        if self.seats.is_empty() {
            // The next consumer may take a long time to connect, so retain the verdicts but not the bytes.
            self.put_down();
        }
    }

    /// Drops the bytes of all prepared parts. They are read again when a consumer is available.
    pub(crate) fn put_down(&mut self) {
        for (part, _) in std::mem::take(&mut self.prepared) {
            self.put(part, Place::Ready);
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
            seat.last_flow = Some(SystemTime::now());
            if !std::mem::replace(&mut seat.has_asked, true) {
                // The Go client drops active-consumer notifications that arrive with its SUBSCRIBE response,
                // so send it again.
                seat.active.send_if_modified(|active| active.is_some());
            }
        }
    }

    /// Samples the dispatch rates. `elapsed` is the time since the previous sample.
    pub(crate) fn look_at_pace(&mut self, after: Duration) {
        self.outgoing.look(after);
        self.seats.values_mut().for_each(|seat| seat.outgoing.look(after));
    }

    /// Dequeues a consumer's next delivery, if there is one.
    pub(crate) fn take(&mut self, id: u64) -> Result<Option<Delivery>, Closed> {
        let seat = self.seats.get_mut(&id).ok_or(Closed)?;
        let Some(delivery) = seat.pop() else { return Ok(None) };
        let part = delivery.part;
        self.sent_up_to = self.sent_up_to.max(Some(part.position));
        let is_again = delivery.redelivery_count > 0;
        self.outgoing.send(delivery.messages, delivery.entry.len(), is_again);
        self.redelivered += u64::from(is_again);
        let recipient = self.recipients.reach(&seat.who.name, part.id());
        if let Some(open) = self.open.get_mut(&part) {
            open.place = Place::Out { seat: id, queued: false };
            open.numbering.send(delivery.counted.clone());
            if let Some(deferred) = &mut open.deferred {
                let in_order_at = recipient.filter(|recipient| !recipient.has_reached(part.id()));
                deferred.in_order_at = in_order_at.map(|recipient| recipient.number).or(deferred.in_order_at);
            }
            open.times_sent += 1;
        }
        if self.limits.is_passing {
            self.finish(part);
        } else if seat.leaves_batches_open {
            self.finish_oldest_of_reader(part);
        }
        Ok(Some(delivery))
    }

    /// Limits the parts that a reader leaves unacknowledged. `newest` has just been sent to it.
    fn finish_oldest_of_reader(&mut self, newest: Part) {
        while self.open.len() > MAX_READER_PARTS || self.open_messages > MAX_READER_MESSAGES {
            let is_sent = |open: &Open| matches!(open.place, Place::Out { queued: false, .. });
            let Some((&oldest, _)) = self.open.range(..newest).find(|(_, open)| is_sent(open)) else { break };
            self.finish(oldest);
        }
    }

    /// Schedules a consumer's parts for redelivery. Exclusive and Failover subscriptions always redeliver all
    /// of them, to preserve their order.
    pub(crate) fn redeliver(&mut self, seat: u64, ids: Option<&[Position]>) {
        let parts: Vec<Part> = match (ids, self.seats.get(&seat)) {
            (_, None) => return,
            (Some(ids), Some(seat)) if self.is_shared() => {
                ids.iter().filter_map(|id| self.find(*id)).filter(|part| seat.out.contains(part)).collect()
            }
            (_, Some(seat)) => seat.out.iter().copied().collect(),
        };
        for part in parts {
            self.take_back(part, true);
        }
    }

    /// Schedules all of a consumer's parts for redelivery, and tags further deliveries with `epoch`.
    pub(crate) fn begin_epoch(&mut self, id: u64, epoch: u64) {
        if let Some(seat) = self.seats.get_mut(&id) {
            seat.epoch = seat.epoch.max(Some(epoch));
        }
        self.redeliver(id, None);
    }

    pub(super) fn take_back(&mut self, part: Part, asked: bool) {
        let Some(open) = self.open.get_mut(&part) else { return };
        let Place::Out { queued, .. } = open.place else { return };
        if asked && !queued {
            open.redeliveries += 1;
        }
        self.put(part, Place::Ready);
    }
}
