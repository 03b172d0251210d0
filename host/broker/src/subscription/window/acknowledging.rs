//! Acknowledgement handling.
//!
//! An acknowledgement completes only the messages that it was meant for, however late or often it arrives and
//! whichever consumer sends it. A cumulative one also completes earlier messages that were delivered. An
//! ambiguous acknowledgement is ignored, which can cause duplicates but never loss.

use std::sync::Arc;

use weir_store::Position;

use super::super::cursor::{before, next};
use super::super::part::is_alias;
use super::super::{Ack, AckKind};
use super::{Closed, Indexes, Open, Part, Place, Recipient, Waiting, Window};

/// Maximum number of retained acknowledgements for unread entries, which clients send after a broker restart.
/// Entries beyond the limit are redelivered.
const MAX_EARLY_ACKS: usize = 10_000;

impl Window {
    /// Applies a consumer's acknowledgements. Those of a closed consumer are rejected, because its messages
    /// have gone to other consumers or the cursor has been moved.
    pub(crate) fn acknowledge(&mut self, seat: u64, kind: AckKind, acks: &[Ack]) -> Result<(), Closed> {
        let unacked = self.seats.get(&seat).ok_or(Closed)?.unacked;
        match kind {
            AckKind::Individual => acks.iter().for_each(|ack| self.acknowledge_one(ack)),
            AckKind::Cumulative if self.is_shared() => {}
            AckKind::Cumulative => acks.iter().for_each(|ack| self.acknowledge_up_to(seat, ack)),
        }
        if let Some(consumer) = self.seats.get_mut(&seat) {
            let acknowledged = unacked.saturating_sub(consumer.unacked);
            consumer.outgoing.acknowledged += acknowledged;
            self.outgoing.acknowledged += acknowledged;
        }
        Ok(())
    }

    fn acknowledge_one(&mut self, ack: &Ack) {
        let (id, is_whole) = (ack.position, is_whole(ack));
        let Some((part, open)) = self.find(id).and_then(|part| Some((part, self.open.get(&part)?))) else {
            if is_whole {
                self.acknowledge_unread(id);
            }
            return;
        };
        if open.times_sent == 0 && !self.before.may_hold(part.position) {
            return;
        }
        if is_whole {
            self.finish(part);
        } else if let Some(left) = open.numbering.unacknowledged(ack, open.messages) {
            self.leave_only(part, &left);
        }
    }

    /// Records the acknowledgement of a part that the previous process sent and this one has not read yet.
    fn acknowledge_unread(&mut self, id: Position) {
        if is_alias(id) {
            self.version += u64::from(self.resumed.forget_aliased(id));
        } else if Some(id) > self.frontier && self.before.may_hold(id) && self.early.len() < MAX_EARLY_ACKS {
            self.early.insert(id);
        }
    }

    fn acknowledge_up_to(&mut self, seat: u64, ack: &Ack) {
        let (id, Some(seat)) = (ack.position, self.seats.get(&seat)) else { return };
        let Some(recipient) = self.recipients.reach(&seat.who.name, id) else { return };
        let named = self.find(id);
        if is_alias(id) {
            // An alias is not ordered among the producer's ids. Earlier parts that never waited were sent
            // before it.
            if let Some(part) = named {
                self.finish_before(part, |open| open.deferred.is_none() && open.times_sent > 0);
            }
            return self.acknowledge_one(ack);
        }
        let had_all = self.before.holds_whole(id);
        let is_meant = match named.and_then(|part| self.open.get(&part)) {
            Some(open) if open.times_sent > 0 => !self.may_stand_for_next(recipient, id, open),
            _ => had_all,
        };
        self.finish_before(Part::of(id), |open| match open.deferred {
            None => open.times_sent > 0 || had_all,
            Some(deferred) => recipient.has_reached(id) && deferred.in_order_at == Some(recipient.number),
        });
        if is_meant {
            self.acknowledge_one(ack);
        }
        if had_all && Some(id) > self.frontier {
            self.early_up_to = self.early_up_to.max(if is_whole(ack) { Some(id) } else { before(id) });
        }
    }

    /// Returns whether a cumulative acknowledgement may name an entry that the consumer dropped. To
    /// acknowledge the first messages of a batch, clients without batch index acknowledgement name the
    /// preceding entry.
    fn may_stand_for_next(&self, recipient: Recipient, position: Position, open: &Open) -> bool {
        let is_sent_batch = |open: &Open| open.messages > 1 && open.times_sent > 0;
        open.deferred.is_some_and(|deferred| deferred.in_order_at != Some(recipient.number))
            && self.open.get(&Part::of(next(position))).is_some_and(is_sent_batch)
    }

    /// Completes the parts before `end` that a cumulative acknowledgement covers.
    fn finish_before(&mut self, end: Part, is_covered: impl Fn(&Open) -> bool) {
        let covered = self.open.range(..end).filter(|(_, open)| is_covered(open));
        for part in covered.map(|(part, _)| *part).collect::<Vec<_>>() {
            self.finish(part);
        }
    }

    /// Expires all messages up to and including `up_to`, even if they are dispatched, and returns their
    /// number. `unread` is the number of those after the frontier.
    pub(crate) fn expire(&mut self, up_to: Position, unread: u64) -> u64 {
        let expired = self.finish_up_to(up_to, unread);
        self.expired += expired;
        expired
    }

    /// Like [`expire`](Self::expire), but for an explicit skip, which does not count as expiry.
    pub(crate) fn finish_up_to(&mut self, up_to: Position, unread: u64) -> u64 {
        let open = self.open.range(..=Part::last_of(up_to)).map(|(part, open)| (*part, open.len()));
        let mut finished = 0;
        for (part, messages) in open.collect::<Vec<_>>() {
            finished += messages;
            self.finish(part);
        }
        if Some(up_to) > self.frontier {
            finished += unread;
            self.pass_over(up_to);
        }
        finished
    }

    /// Returns whether the unaliased part of an unread entry has already been acknowledged.
    pub(super) fn is_done_early(&self, position: Position) -> bool {
        (self.early.contains(&position) || Some(position) <= self.early_up_to)
            && !self.released.contains(&position)
    }

    /// Completes the messages of a part that are not in `unacked`, which must be ascending.
    fn leave_only(&mut self, part: Part, unacked: &[u32]) {
        let Some(open) = self.open.get_mut(&part) else { return };
        let is_unacked = |index: &u32| unacked.binary_search(index).is_ok();
        let left: Arc<[u32]> = open.left.iter(open.messages).filter(is_unacked).collect();
        let ended: Vec<Waiting> = open.waiting.extract_if(.., |one| !is_unacked(&one.index)).collect();
        let (gone, place) = (open.left() - left.len() as u64, open.place);
        if gone == 0 && ended.is_empty() {
            return;
        }
        open.left = Indexes::These(left);
        let is_done = open.len() == 0;
        self.count_waiting(&ended, false);
        self.version += 1;
        if let Place::Out { seat, .. } = place
            && let Some(seat) = self.seats.get_mut(&seat)
        {
            seat.unacked = seat.unacked.saturating_sub(gone);
        }
        if is_done {
            self.finish(part);
        } else if matches!(place, Place::Prepared | Place::Out { queued: true, .. }) {
            // The prepared bytes now include acknowledged messages.
            self.put(part, Place::Ready);
        }
    }

    /// Completes a part.
    pub(super) fn finish(&mut self, part: Part) {
        self.leave_place(part);
        if let Some(keys) = &mut self.keys {
            keys.finish(part);
        }
        self.pieces.finish(part.position);
        if part.alias.is_some() {
            self.aliases.remove(&part.id());
        }
        if let Some(open) = self.open.remove(&part) {
            self.count_waiting(&open.waiting, false);
            self.open_messages -= u64::from(open.messages);
            self.version += 1;
        }
    }
}

fn is_whole(ack: &Ack) -> bool {
    ack.unacked.as_ref().is_none_or(Vec::is_empty)
}
