//! What clients acknowledge: of what they were delivered, and in the shape in which they were.

use std::collections::BTreeSet;
use std::sync::Arc;

use weir_store::Position;

use super::super::cursor::{before, next};
use super::super::{Ack, AckKind};
use super::copies::NameHash;
use super::{Closed, Indexes, Open, Place, Waiting, Window};

/// Acknowledgements of entries that were not read yet (a client kept them over a restart of ours) are
/// remembered up to this number; what is beyond is delivered again.
const MAX_EARLY_ACKS: usize = 10_000;

/// What is known of the entry that a cumulative acknowledgement names.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Named {
    /// We sent it; the number of that delivery.
    Sent(u64),
    /// The process before us did, and all that lies before it.
    SentBefore,
    /// It is done, or nobody knows who sent it. Clients name it for a part of the batch behind it: the number of that
    /// one's delivery, if it is out.
    Done(Option<u64>),
}

impl Window {
    /// Acknowledges for a consumer. One that has been closed says nothing any more: what it had is at others,
    /// or the cursor was moved under it.
    pub(crate) fn acknowledge(&mut self, seat: u64, kind: AckKind, acks: &[Ack]) -> Result<(), Closed> {
        let consumer = self.seats.get_mut(&seat).ok_or(Closed)?;
        let (by, unacked) = (consumer.name, consumer.unacked);
        consumer.is_by_index |= acks.iter().any(|ack| ack.unacked.is_some());
        match kind {
            AckKind::Individual => acks.iter().for_each(|ack| self.acknowledge_one(by, ack)),
            AckKind::Cumulative if self.is_shared() => {}
            AckKind::Cumulative => acks.iter().for_each(|ack| self.acknowledge_up_to(seat, by, ack)),
        }
        if let Some(consumer) = self.seats.get_mut(&seat) {
            let acknowledged = unacked.saturating_sub(consumer.unacked);
            consumer.outgoing.acknowledged += acknowledged;
            self.outgoing.acknowledged += acknowledged;
        }
        Ok(())
    }

    fn acknowledge_up_to(&mut self, seat: u64, by: NameHash, ack: &Ack) {
        let position = ack.position;
        let begins = (position.entry == u64::MAX).then(|| next(position));
        let behind = self.open.get(&next(position)).filter(|open| open.sent.is_some());
        let done = Named::Done(behind.map(|open| open.sent_at));
        // Of a batch that begins a ledger, and is done in part, clients name what lies before it.
        let named = match self.open.get(&begins.unwrap_or(position)) {
            Some(Open { sent: Some(_), sent_at, .. }) => Named::Sent(*sent_at),
            None if Some(position) <= self.frontier => done,
            // Whoever has it has it from the process before, and with it all that lies before it.
            _ if self.before.holds_whole(position) => Named::SentBefore,
            _ => done,
        };
        let covered: Vec<Position> = self.open.range(..position).map(|(position, _)| *position).collect();
        for covered in covered {
            self.acknowledge_delivered(by, covered, named);
        }
        // One that waits is only named for the batch behind it.
        if self.open.get(&position).is_none_or(|open| open.sent.is_some() || done == Named::Done(None)) {
            self.acknowledge_one(by, ack);
        }
        if let Some(seat) = self.seats.get(&seat) {
            match &mut self.cumulative {
                Some((name, up_to)) if *name == seat.who.name => *up_to = before_of(ack),
                other => *other = Some((seat.who.name.clone(), before_of(ack))),
            }
            // The cursor holds it then, also if nothing else has come of it.
            self.version += u64::from(self.filtered.as_ref().is_some_and(|filtered| filtered.has_kept_back));
        }
        if named == Named::SentBefore && Some(position) > self.frontier {
            self.early_up_to = self.early_up_to.max(Some(before_of(ack)));
        }
    }

    /// Everything up to here is done, whoever has it; gives back how many messages that were. `unread` is how many lie
    /// beyond what was read.
    pub(crate) fn expire(&mut self, up_to: Position, unread: u64) -> u64 {
        let expired = self.finish_up_to(up_to, unread);
        self.expired += expired;
        expired
    }

    /// As [`expire`](Self::expire), for somebody who wants it so: nothing has expired.
    pub(crate) fn finish_up_to(&mut self, up_to: Position, unread: u64) -> u64 {
        let open: Vec<Position> = self.open.range(..=up_to).map(|(position, _)| *position).collect();
        let mut finished = 0;
        for position in open {
            finished += self.open.get(&position).map_or(0, |open| open.left() + open.waiting.len() as u64);
            self.finish(position);
        }
        if Some(up_to) > self.frontier {
            finished += unread;
            self.pass_over(up_to);
        }
        finished
    }

    /// An entry that a cumulative acknowledgement covers: what was delivered of it is done. What the client never
    /// saw (a filter rescheduled it or broke on it) is not, nor is what was sent for the first time after the entry
    /// that it names: the client may pass over that.
    fn acknowledge_delivered(&mut self, by: NameHash, position: Position, named: Named) {
        let Some(open) = self.open.get_mut(&position) else { return };
        let came_later = match named {
            Named::Sent(at) => open.sent_at > at && (open.is_later_part || open.copies.count() == 1),
            Named::Done(Some(at)) => open.is_later_part || (open.sent_at > at && open.copies.count() == 1),
            Named::SentBefore | Named::Done(None) => open.is_later_part,
        };
        open.passed_over |= came_later;
        match &open.sent {
            _ if open.passed_over => {}
            Some(sent) => {
                let (left, shape) = (without(&open.left, open.messages, &sent.shape), sent.shape.clone());
                self.leave_only(Some(by), position, left);
                self.end_waiting(Some(by), position, |index| shape.contains(index));
            }
            None if named == Named::SentBefore => self.finish(position),
            None => {}
        }
    }

    fn acknowledge_one(&mut self, by: NameHash, ack: &Ack) {
        let unacked = ack.unacked.as_deref().unwrap_or_default();
        if self.is_in_doubt(by, ack) {
            // Only a whole one can be the last word on a copy.
            if unacked.is_empty() {
                self.doubt(by, ack.position);
            }
            return;
        }
        let Some(open) = self.open.get(&ack.position) else {
            let unread = Some(ack.position) > self.frontier && self.before.may_hold(ack.position);
            if unread && unacked.is_empty() && self.early.len() < MAX_EARLY_ACKS {
                self.early.insert(ack.position);
            }
            return;
        };
        let Some(sent) = &open.sent else {
            // A later part has been sent by nobody.
            let is_known = !open.is_later_part && self.is_whole_before(ack.position, open.messages);
            if unacked.is_empty() && is_known {
                self.finish(ack.position);
            }
            return;
        };
        if unacked.is_empty() {
            let (left, shape) = (without(&open.left, open.messages, &sent.shape), sent.shape.clone());
            self.leave_only(Some(by), ack.position, left);
            self.end_waiting(Some(by), ack.position, |index| shape.contains(index));
        } else if open.numbering.is_known_to(by) && ack.batch_size.is_none_or(|size| size == sent.messages) {
            let mut left: Vec<u32> = unacked.iter().filter_map(|nth| sent.shape.original(*nth)).collect();
            left.retain(|index| *index < open.messages && open.left.contains(*index));
            left.sort_unstable();
            left.dedup();
            let unacked: BTreeSet<u32> = unacked.iter().filter_map(|nth| sent.shape.original(*nth)).collect();
            let shape = sent.shape.clone();
            // It has its copy still, and may say more of it.
            self.leave_only(None, ack.position, Indexes::These(left.into()));
            self.end_waiting(None, ack.position, |index| shape.contains(index) && !unacked.contains(&index));
        }
    }

    /// Messages that a filter put off when they were asked for again are done, too: the client has had them before, and
    /// acknowledges them after all.
    fn end_waiting(
        &mut self,
        by: Option<NameHash>,
        position: Position,
        is_acknowledged: impl Fn(u32) -> bool,
    ) {
        let Some(open) = self.open.get_mut(&position) else { return };
        let ended: Vec<Waiting> = open.waiting.extract_if(.., |one| is_acknowledged(one.index)).collect();
        if ended.is_empty() {
            return;
        }
        let is_done = open.waiting.is_empty() && open.left.is_empty();
        if open.left.is_empty() {
            // One of the copies is the one that was acknowledged.
            by.into_iter().for_each(|name| open.copies.end_one(name));
            open.in_doubt.take(&mut open.copies);
            open.is_later_part = true;
        }
        self.count_waiting(&ended, false);
        self.version += 1;
        if is_done {
            self.finish(position);
        }
    }

    /// Whether a client that has this entry from the process before us has all of it. With one message in it there
    /// is no doubt which.
    fn is_whole_before(&self, position: Position, messages: u32) -> bool {
        self.before.holds_whole(position) || (messages == 1 && self.before.may_hold(position))
    }

    /// Whether an entry that has not been read yet, and holds so many messages, is acknowledged.
    pub(super) fn is_done_early(&self, position: Position, messages: u32) -> bool {
        let one = self.early.contains(&position) && self.is_whole_before(position, messages);
        (one || Some(position) <= self.early_up_to) && !self.released.contains(&position)
    }

    /// Whether it may be about a copy of an earlier part.
    fn is_in_doubt(&self, by: NameHash, ack: &Ack) -> bool {
        self.open.get(&ack.position).is_some_and(|open| open.in_doubt.of(by) > 0)
    }

    /// Counts one acknowledgement as that of a copy of an earlier part; what is out is sent once more, as it
    /// may be that which was meant.
    fn doubt(&mut self, by: NameHash, position: Position) {
        if let Some(open) = self.open.get_mut(&position) {
            open.in_doubt.end_one(by);
            if matches!(open.place, Place::Out { queued: false, .. }) {
                self.take_back(position, false);
            }
        }
    }

    /// Only these messages of what is out are still to be acknowledged.
    pub(super) fn leave_only(&mut self, by: Option<NameHash>, position: Position, left: Indexes) {
        let Some(open) = self.open.get_mut(&position) else { return };
        if open.left == left || open.left.is_empty() {
            return;
        }
        self.version += 1;
        let gone = open.left() - u64::from(left.count(open.messages));
        if !left.is_empty() {
            open.left = left;
            match open.place {
                Place::Out { seat, queued } => {
                    if let Some(seat) = self.seats.get_mut(&seat) {
                        seat.unacked = seat.unacked.saturating_sub(gone);
                    }
                    if queued {
                        // An earlier copy is acknowledged in part: what stands in the queue holds too much now.
                        self.put(position, Place::Ready);
                    }
                }
                // Its bytes hold too much now.
                Place::Prepared => self.put(position, Place::Ready),
                Place::Ready | Place::Busy | Place::Waiting(_) => {}
            }
            return;
        }
        match open.waiting.iter().map(|waiting| waiting.until).min() {
            None => self.finish(position),
            Some(until) => {
                self.put(position, Place::Waiting(until));
                if let Some(open) = self.open.get_mut(&position) {
                    open.left = left;
                    // One of the copies is the one that was acknowledged.
                    by.into_iter().for_each(|name| open.copies.end_one(name));
                    open.in_doubt.take(&mut open.copies);
                    open.is_later_part = true;
                }
            }
        }
    }

    /// The entry is done.
    pub(super) fn finish(&mut self, position: Position) {
        self.leave_place(position);
        if let Some(keys) = &mut self.keys {
            keys.finish(position);
        }
        self.pieces.finish(position);
        if let Some(open) = self.open.remove(&position) {
            self.count_waiting(&open.waiting, false);
            self.open_messages -= u64::from(open.messages);
            self.version += 1;
        }
    }
}

/// The position up to which a cumulative acknowledgement is whole.
fn before_of(ack: &Ack) -> Position {
    let part = ack.unacked.as_ref().is_some_and(|unacked| !unacked.is_empty());
    if part { before(ack.position).unwrap_or(ack.position) } else { ack.position }
}

/// `left` without what is in `gone`.
fn without(left: &Indexes, messages: u32, gone: &Indexes) -> Indexes {
    match gone {
        Indexes::All => Indexes::These(Arc::default()),
        Indexes::These(_) => {
            let all: Vec<u32> = match left {
                Indexes::All => (0..messages).collect(),
                Indexes::These(these) => these.to_vec(),
            };
            Indexes::These(all.into_iter().filter(|index| !gone.contains(*index)).collect())
        }
    }
}
