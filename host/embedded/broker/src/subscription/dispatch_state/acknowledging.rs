//! Acknowledgement handling.
//!
//! An acknowledgement completes only the messages that it was meant for, however late or often it arrives and
//! whichever consumer sends it. A cumulative one also completes earlier messages that were delivered. An
//! ambiguous acknowledgement is ignored, which can cause duplicates but never loss.

use std::sync::Arc;

use weir_pipeline::{Indexes, PartialBatches};
use weir_types::Position;
use weir_types::position::next;

use super::DispatchState;
use super::batch_index::Numbering;
use super::consumer_set::ConsumerClosed;
use super::open_part::{OpenPart, PartState, WaitingMessage};
use super::recipients::Recipient;
use crate::position::before;
use crate::subscription::consumer_state::ConsumerState;
use crate::subscription::part::{Part, is_alias};
use crate::subscription::types::{Ack, AckKind};

impl DispatchState {
    /// Applies a consumer's acknowledgements. Those of a closed consumer are rejected, because its messages
    /// have gone to other consumers or the cursor has been moved.
    pub(crate) fn acknowledge(
        &mut self,
        consumer_id: u64,
        kind: AckKind,
        acks: &[Ack],
    ) -> Result<(), ConsumerClosed> {
        let &ConsumerState { unacked, completes_oldest_copy, .. } =
            self.consumers.get(consumer_id).ok_or(ConsumerClosed)?;
        let is_outdated = |ack: &&Ack| completes_oldest_copy && !self.is_of_latest_copy(ack);
        let mut outdated = Vec::from_iter(acks.iter().filter(is_outdated).map(|ack| ack.position));
        outdated.sort_unstable();
        let acks = acks.iter().filter(|ack| outdated.binary_search(&ack.position).is_err());
        match kind {
            AckKind::Individual => acks.for_each(|ack| self.acknowledge_one(consumer_id, kind, ack)),
            AckKind::Cumulative if self.consumers.is_shared() => {}
            AckKind::Cumulative => acks.for_each(|ack| self.acknowledge_up_to(consumer_id, ack)),
        }
        self.flush_remembered(consumer_id);
        self.consumers.count_acknowledged(consumer_id, unacked);
        // The client has used up acknowledgements of the latest copy, and needs another to complete that.
        let is_sent = |id: &Position| self.open_with_id(*id).is_some_and(|open| open.times_sent > 0);
        if outdated.iter().any(is_sent) {
            self.redeliver(consumer_id, Some(&outdated));
        }
        Ok(())
    }

    /// Returns whether an acknowledgement has the [tag](crate::Delivery::tag) with which its part was last sent.
    fn is_of_latest_copy(&self, ack: &Ack) -> bool {
        match self.open_with_id(ack.position) {
            Some(open) => open.tag.map(i32::cast_unsigned) == ack.batch_size,
            None => ack.batch_size.is_none() || !self.read.is_unread(ack.position),
        }
    }

    fn open_with_id(&self, id: Position) -> Option<&OpenPart> {
        self.parts.get(self.parts.find(id)?)
    }

    fn acknowledge_one(&mut self, consumer_id: u64, kind: AckKind, ack: &Ack) {
        let id = ack.position;
        let is_whole = is_whole(ack);
        let Some(consumer) = self.consumers.get_mut(consumer_id) else { return };
        consumer.acks_by_index |= !is_whole;
        let Some((part, open)) = self.parts.find(id).and_then(|part| Some((part, self.parts.get(part)?)))
        else {
            if is_whole {
                self.acknowledge_unread(id);
            }
            return;
        };
        if open.times_sent == 0 && !self.history.may_hold(part.position) {
            return;
        }
        if is_whole {
            self.remember_part(consumer_id, part);
            self.finish(part);
        } else if let Some(remaining) = open.numbering.unacknowledged(ack, open.messages) {
            let is_masked = open.is_reduced && open.numbering == Numbering::Consistent(Indexes::All);
            if consumer.keeps_masked_timers
                && is_masked
                && kind == AckKind::Individual
                && !remaining.iter().any(|index| open.unacked.contains(*index))
            {
                consumer.first_completed.get_or_insert(id);
            }
            if consumer.batches == PartialBatches::Rewritten {
                self.history.record_index_acked(id, kind == AckKind::Cumulative || !open.is_reduced);
            }
            self.remember_messages(consumer_id, part, &remaining);
            self.retain_unacked(part, &remaining);
        }
    }

    /// Records the acknowledgement of a part that the previous process sent and this one has not read yet.
    fn acknowledge_unread(&mut self, id: Position) {
        if is_alias(id) {
            if self.unread.acknowledge_alias(id) {
                self.version.advance();
            }
        } else if self.read.is_unread(id) && self.history.may_hold(id) {
            self.unread.acknowledge(id);
        }
    }

    fn acknowledge_up_to(&mut self, consumer_id: u64, ack: &Ack) {
        let (id, Some(consumer)) = (ack.position, self.consumers.get_mut(consumer_id)) else { return };
        consumer.acks_cumulatively = true;
        let Some(recipient) = self.history.record_acked_up_to(&consumer.identity.name, id) else { return };
        let named = self.parts.find(id);
        if is_alias(id) {
            // An alias is not ordered among the producer's ids. Earlier parts that never waited were sent
            // before it.
            if let Some(part) = named {
                self.finish_before(consumer_id, part, |open| open.deferred.is_none() && open.times_sent > 0);
            }
            return self.acknowledge_one(consumer_id, AckKind::Cumulative, ack);
        }
        let received_all = self.history.holds_all_up_to(id);
        let applies_to_named = match named.and_then(|part| self.parts.get(part)) {
            Some(open) if open.times_sent > 0 => !self.may_refer_to_next_batch(recipient, id, open),
            _ => received_all,
        };
        self.finish_before(consumer_id, Part::of(id), |open| match open.deferred {
            None => open.times_sent > 0 || received_all,
            Some(deferred) => deferred.in_order_at == Some(recipient.number),
        });
        if applies_to_named {
            self.acknowledge_one(consumer_id, AckKind::Cumulative, ack);
        }
        if received_all && self.read.is_unread(id) {
            self.unread.acknowledge_up_to(if is_whole(ack) { Some(id) } else { before(id) });
        }
    }

    /// Returns whether a cumulative acknowledgement may name an entry that the consumer dropped. To
    /// acknowledge the first messages of a batch, clients without batch index acknowledgement name the
    /// preceding entry.
    fn may_refer_to_next_batch(&self, recipient: Recipient, position: Position, open: &OpenPart) -> bool {
        let is_sent_batch = |open: &OpenPart| open.messages > 1 && open.times_sent > 0;
        open.deferred.is_some_and(|deferred| deferred.in_order_at != Some(recipient.number))
            && self.parts.get(Part::of(next(position))).is_some_and(is_sent_batch)
    }

    /// Completes the parts before `end` that a cumulative acknowledgement covers.
    fn finish_before(&mut self, consumer_id: u64, end: Part, is_covered: impl Fn(&OpenPart) -> bool) {
        let covered = self.parts.range(..end).filter(|(_, open)| is_covered(open));
        for part in covered.map(|(part, _)| part).collect::<Vec<_>>() {
            self.remember_part(consumer_id, part);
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
        let open = self.parts.range(..=Part::upper_bound(up_to)).map(|(part, open)| (part, open.len()));
        let mut finished = 0;
        for (part, messages) in open.collect::<Vec<_>>() {
            finished += messages;
            self.finish(part);
        }
        if self.read.is_unread(up_to) {
            finished += unread;
            self.skip_to(up_to);
        }
        finished
    }

    /// Completes the messages of a part that are not in `unacked`, which must be ascending.
    fn retain_unacked(&mut self, part: Part, unacked: &[u32]) {
        let Some(open) = self.parts.get_mut(part) else { return };
        let is_unacked = |index: &u32| unacked.binary_search(index).is_ok();
        let remaining: Arc<[u32]> = open.unacked.iter(open.messages).filter(is_unacked).collect();
        let completed: Vec<WaitingMessage> =
            open.waiting.extract_if(.., |waiting| !is_unacked(&waiting.index)).collect();
        let acked_count = open.unacked_count() - remaining.len() as u64;
        let state = open.state;
        if acked_count == 0 && completed.is_empty() {
            return;
        }
        open.unacked = Indexes::Only(remaining);
        let is_done = open.len() == 0;
        self.waiting.remove(&completed, &self.limits.retry);
        self.version.advance();
        if let PartState::Dispatched { consumer_id, .. } = state
            && let Some(consumer) = self.consumers.get_mut(consumer_id)
        {
            consumer.unacked = consumer.unacked.saturating_sub(acked_count);
        }
        if is_done {
            self.finish(part);
        } else if matches!(state, PartState::Prepared | PartState::Dispatched { queued: true, .. }) {
            // The prepared bytes now include acknowledged messages.
            self.set_state(part, PartState::Ready);
        }
    }
}

fn is_whole(ack: &Ack) -> bool {
    ack.unacked.as_ref().is_none_or(Vec::is_empty)
}
