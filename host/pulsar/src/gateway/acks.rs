//! The batches that a filtered consumer has received, and the translation of its acknowledgements.
//!
//! An entry is delivered only when all its messages have a final outcome, so the acknowledgement of a whole
//! entry is always valid. A batch index acknowledgement is applied if its numbering is provable, and dropped
//! otherwise. A client whose acknowledgements would be dropped is sent all accepted messages of the batch, so
//! that it acknowledges the whole entry in the end.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Instant;

use weir_pipeline::Indexes;
use weir_store::Position;
use weir_wire::pulsar::command::{
    AckType, Command, CommandAck, CommandAckResponse, CommandMessage, MessageIdData,
};
use weir_wire::pulsar::{ServerError, ack_set};

use super::batch_form::FormChooser;
use super::numbering::{EarlierDeliveries, Numberings, bit_length};
use super::queue::{Delivery, Form, Layout, Received};

/// Maximum number of unacknowledged batches that are remembered for one consumer. A forgotten batch may have
/// to be delivered again before it can be acknowledged.
const MAX_REMEMBERED: usize = 16_384;

/// Number of rejected messages in a consumer's unacknowledged batches, beyond which they are acknowledged ahead of
/// their batch. They count towards the broker's limit of unacknowledged messages, which is 50,000 by default.
const MAX_HIDDEN: u64 = 5000;

/// More messages than fit in an entry that can be opened. An entry may still declare more.
const MAX_ACK_SET_BITS: u32 = 1 << 24;

/// The batches that one consumer has received and not yet acknowledged.
pub(super) struct Acks {
    pub(super) forms: FormChooser,
    pub(super) earlier: EarlierDeliveries,
    batches: BTreeMap<Position, Batch>,
    /// The sum of [`Batch::hidden`].
    hidden: u64,
    /// Acknowledgements of rejected messages, to be sent before any others.
    rejections: Vec<MessageIdData>,
}

/// The latest delivery of a batch. All indexes are the stored ones.
struct Batch {
    messages: u32,
    /// The other messages are acknowledged, but perhaps only in an open transaction.
    offered: Indexes,
    accepted: Indexes,
    /// The number of rejected messages that the broker has not been told of.
    hidden: u32,
    /// What remains after the client's index acknowledgements outside transactions.
    unacked: Indexes,
    numberings: Numberings,
    /// Whether the broker has been asked to deliver it again.
    is_returned: bool,
}

/// The commands that replace a client's acknowledgement.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Translated {
    pub(super) to_broker: Vec<CommandAck>,
    pub(super) to_client: Option<Command>,
    /// Entries that the client needs again, in a numbering that it can acknowledge.
    pub(super) returned: Vec<Position>,
}

impl Acks {
    pub(super) fn new(forms: FormChooser, earlier: EarlierDeliveries) -> Self {
        Self { forms, earlier, batches: BTreeMap::new(), hidden: 0, rejections: Vec::new() }
    }

    /// Returns the form in which to prepare an entry.
    pub(super) fn form(&self, entry: &Received) -> Form {
        self.forms.choose(entry, &self.numberings(entry.position()))
    }

    /// Records a delivery. Returns its command and the permits that the client will return for it, or `None` if it
    /// must wait until the subscription's record is written.
    pub(super) fn deliver(&mut self, delivery: &Delivery, now: Instant) -> Option<(CommandMessage, u32)> {
        if !self.forms.admit(delivery, now) {
            return None;
        }
        let (entry, stored) = (&delivery.entry, delivery.numbering());
        if entry.messages > 1 {
            self.remember(delivery);
        }
        let (slots, shown, offered) = (delivery.slots(), delivery.shown(), entry.unacked());
        let hides = shown.count(entry.messages) < slots
            && (matches!(delivery.layout, Layout::Masked { .. })
                || self.forms.completes_by_index(&self.numberings(entry.position())));
        let ack_set = match stored {
            _ if !hides => Vec::new(),
            Indexes::All => ack_set::from_unacked(shown.iter(entry.messages)),
            Indexes::Only(stored) => ack_set::from_unacked(
                (0..).zip(stored.iter()).filter(|(_, index)| offered.contains(**index)).map(|(slot, _)| slot),
            ),
        };
        let counts_slots = !hides || self.forms.client.counts_empty_slots;
        let permits = if counts_slots { slots } else { shown.count(entry.messages) };
        Some((CommandMessage { ack_set, ..entry.command.clone() }, permits))
    }

    /// Takes the acknowledgements of rejected messages that deliveries have caused.
    pub(super) fn take_rejections(&mut self) -> Vec<MessageIdData> {
        std::mem::take(&mut self.rejections)
    }

    /// Translates an acknowledgement.
    pub(super) fn translate(&mut self, mut ack: CommandAck, now: Instant) -> Translated {
        self.forms.observe(&ack, now);
        let (mut translated, mut is_refused) = (Translated::default(), false);
        let is_cumulative = ack.ack_type() == AckType::Cumulative;
        for id in std::mem::take(&mut ack.message_id) {
            let position = position(&id);
            if ack.txnid_most_bits.is_none() {
                ack.message_id.extend(self.plain(id, is_cumulative));
            } else if let Some(id) = self.transactional(id, is_cumulative) {
                ack.message_id.push(id);
            } else {
                is_refused = true;
                if let Some(batch) = self.batches.get_mut(&position).filter(|batch| !batch.is_returned) {
                    batch.is_returned = true;
                    translated.returned.push(position);
                }
            }
        }
        if !self.rejections.is_empty() {
            translated.to_broker.push(individual(ack.consumer_id, self.take_rejections()));
        }
        if is_refused || ack.message_id.is_empty() {
            translated.to_client = response(&ack, is_refused);
        } else {
            translated.to_broker.push(ack);
        }
        translated
    }

    fn numberings(&self, position: Position) -> Numberings {
        let known = self.batches.get(&position).map(|batch| batch.numberings.clone());
        self.earlier.extend(position, known.unwrap_or_default())
    }

    /// Returns whether an index acknowledgement of a batch that is not remembered has the stored numbering.
    fn is_stored(&self, position: Position) -> bool {
        let numberings = self.numberings(position);
        numberings.may_be_stored() && !numberings.may_be_rewritten()
    }

    fn remember(&mut self, delivery: &Delivery) {
        let (position, messages) = (delivery.entry.position(), delivery.entry.messages);
        let mut numberings = self.forget(position).map(|batch| batch.numberings).unwrap_or_default();
        numberings.add(delivery.numbering());
        if let Some(&oldest) = self.batches.keys().next().filter(|_| self.batches.len() >= MAX_REMEMBERED) {
            // The client's own acknowledgements can then complete it.
            self.reject_hidden(oldest);
            self.forget(oldest).inspect(|batch| self.earlier.add(oldest, &batch.numberings));
        }
        let offered = delivery.entry.unacked();
        let hidden = offered.count(messages).saturating_sub(delivery.shown().count(messages));
        let (accepted, unacked) = (delivery.accepted.clone(), Indexes::All);
        let batch = Batch { messages, offered, accepted, hidden, unacked, numberings, is_returned: false };
        self.batches.insert(position, batch);
        self.hidden += u64::from(hidden);
        if self.hidden > MAX_HIDDEN && self.forms.shares_subscription {
            self.reject_hidden(position);
        }
    }

    fn forget(&mut self, position: Position) -> Option<Batch> {
        self.batches.remove(&position).inspect(|batch| self.hidden -= u64::from(batch.hidden))
    }

    fn reject_hidden(&mut self, position: Position) {
        if let Some(batch) = self.batches.get_mut(&position).filter(|batch| batch.hidden > 0) {
            self.hidden -= u64::from(std::mem::take(&mut batch.hidden));
            self.rejections.push(only(position, batch.messages, |index| batch.is_hidden(index)));
        }
    }

    /// Translates an acknowledgement outside a transaction, or returns `None` to drop it.
    fn plain(&mut self, id: MessageIdData, is_cumulative: bool) -> Option<MessageIdData> {
        let position = position(&id);
        // Java acknowledges the entry before a batch, which can have the id -1.
        let has_earlier = is_cumulative && id.entry_id.cast_signed() >= 0;
        while let Some(&first) = self.batches.keys().next().filter(|first| has_earlier && **first < position)
        {
            self.forget(first);
        }
        let applied = if id.ack_set.is_empty() { Some(id) } else { self.partial(id, is_cumulative) };
        if applied.as_ref().is_some_and(|id| id.ack_set.is_empty()) {
            self.forget(position);
        }
        applied.or_else(|| {
            let entry = position.entry.checked_sub(1).filter(|_| is_cumulative)?;
            Some(whole(Position { entry, ..position }))
        })
    }

    fn partial(&mut self, id: MessageIdData, is_cumulative: bool) -> Option<MessageIdData> {
        let (position, numberings) = (position(&id), self.numberings(position(&id)));
        let Some(batch) = self.batches.get_mut(&position) else {
            return self.is_stored(position).then_some(id);
        };
        let slots = numberings.of(&id, false, batch.messages)?;
        let mut unacked = batch.unacked_by(&id, &slots);
        unacked.retain(|index| {
            let is_earlier = is_cumulative && !batch.offered.contains(*index);
            batch.unacked.contains(*index) && !batch.is_hidden(*index) && !is_earlier
        });
        // An instance of an earlier release would send the rest with lower indexes, which clients drop.
        if is_cumulative && slots != Indexes::All && !unacked.is_empty() {
            return None;
        }
        batch.unacked = Indexes::Only(unacked.as_slice().into());
        Some(batch.id(position, unacked))
    }

    /// Translates an acknowledgement in a transaction, or returns `None` if its numbering is unknown.
    ///
    /// The result names exactly the client's messages, so that it conflicts when the original would. The rejected
    /// messages are acknowledged first, outside the transaction.
    fn transactional(&mut self, id: MessageIdData, is_cumulative: bool) -> Option<MessageIdData> {
        let position = position(&id);
        let Some(batch) = self.batches.get(&position) else {
            return (id.ack_set.is_empty() || self.is_stored(position)).then_some(id);
        };
        let slots = if id.ack_set.is_empty() {
            // The broker refuses the whole entry once some of its indexes are acknowledged.
            let is_intact = batch.offered == Indexes::All && batch.hidden > 0;
            if is_cumulative || is_intact || batch.accepted == Indexes::All {
                return Some(id);
            }
            batch.accepted.clone()
        } else {
            self.numberings(position).of(&id, true, batch.messages)?
        };
        let mut unacked = batch.unacked_by(&id, &slots);
        // A cumulative acknowledgement replaces the broker's ack set.
        unacked.retain(|index| !is_cumulative || batch.accepted.contains(*index));
        let translated = batch.id(position, unacked);
        if !is_cumulative {
            self.reject_hidden(position);
        }
        Some(translated)
    }
}

impl Batch {
    fn is_hidden(&self, index: u32) -> bool {
        self.offered.contains(index) && !self.accepted.contains(index)
    }

    /// Returns the messages that an id does not acknowledge, if the client's batch had these `slots`.
    fn unacked_by(&self, id: &MessageIdData, slots: &Indexes) -> Vec<u32> {
        let Indexes::Only(slots) = slots else {
            // Nothing has verified the size of a batch that is delivered as stored.
            return ack_set::unacked(&id.ack_set, bit_length(&id.ack_set).min(self.messages.into()) as u32);
        };
        let is_acked = |slot| !ack_set::is_unacked(&id.ack_set, slot as u32);
        let all = 0..self.messages.min(MAX_ACK_SET_BITS);
        all.filter(|index| !slots.binary_search(index).is_ok_and(is_acked)).collect()
    }

    fn id(&self, position: Position, unacked: Vec<u32>) -> MessageIdData {
        let batch_size = i32::try_from(self.messages).ok().filter(|_| !unacked.is_empty());
        MessageIdData { ack_set: ack_set::from_unacked(unacked), batch_size, ..whole(position) }
    }
}

/// Translates the acknowledgement of a consumer that has been closed, so that no numbering is known.
pub(super) fn without_consumer(ack: CommandAck) -> Translated {
    Acks::new(FormChooser::default(), EarlierDeliveries::new(true)).translate(ack, Instant::now())
}

/// Returns the position of the entry that an id refers to.
pub(super) fn position(id: &MessageIdData) -> Position {
    Position { ledger: id.ledger_id, entry: id.entry_id }
}

/// Returns the id of a whole entry.
pub(super) fn whole(position: Position) -> MessageIdData {
    MessageIdData { ledger_id: position.ledger, entry_id: position.entry, ..MessageIdData::default() }
}

/// Returns the id that acknowledges some messages of a batch.
pub(super) fn only(position: Position, messages: u32, is_acked: impl Fn(u32) -> bool) -> MessageIdData {
    let ack_set =
        ack_set::from_unacked((0..messages.min(MAX_ACK_SET_BITS)).filter(|index| !is_acked(*index)));
    MessageIdData { ack_set, batch_size: i32::try_from(messages).ok(), ..whole(position) }
}

/// Returns an individual acknowledgement that needs no response.
pub(super) fn individual(consumer_id: u64, message_id: Vec<MessageIdData>) -> CommandAck {
    CommandAck { consumer_id, ack_type: AckType::Individual.into(), message_id, ..CommandAck::default() }
}

fn response(ack: &CommandAck, is_refused: bool) -> Option<Command> {
    let error =
        is_refused.then_some("the gateway does not know how this batch was numbered; abort the transaction");
    let response = CommandAckResponse {
        consumer_id: ack.consumer_id,
        txnid_least_bits: ack.txnid_least_bits,
        txnid_most_bits: ack.txnid_most_bits,
        error: error.map(|_| ServerError::TransactionConflict.into()),
        message: error.map(str::to_owned),
        request_id: Some(ack.request_id?),
    };
    Some(response.into())
}
