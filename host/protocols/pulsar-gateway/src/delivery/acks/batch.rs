//! What the gateway remembers of a batch until the client has acknowledged it.

use weir_pipeline::Indexes;
use weir_types::Position;
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::MessageIdData;

use super::{MAX_ACK_SET_BITS, whole};
use crate::delivery::numbering::{Numberings, bit_length};
use crate::delivery::queue::{Delivery, Layout};

/// The latest delivery of a batch. All indexes are the stored ones.
pub(super) struct Batch {
    pub(super) messages: u32,
    /// The other messages are acknowledged, but perhaps only in an open transaction.
    pub(super) offered: Indexes,
    pub(super) accepted: Indexes,
    /// The number of rejected messages that the broker has not been told of.
    pub(super) hidden: u32,
    /// What remains after the client's index acknowledgements outside transactions.
    pub(super) unacked: Indexes,
    pub(super) numberings: Numberings,
    /// Whether stand-ins may remain after the other rejected messages have been acknowledged.
    pub(super) is_split: bool,
    /// Accepted messages beyond the first word of an ack set, each with a rejected one in that word. A transaction
    /// acknowledges the two together.
    ///
    /// The broker sees no conflict in trailing words that are fully acknowledged, and rejected messages would make
    /// those common. The pairs are in order, so any instance finds the remaining ones at a redelivery.
    ///
    /// Source: Pulsar `PositionAckSetUtil.isAckSetOverlap`.
    pub(super) stand_ins: Vec<(u32, u32)>,
    /// The accepted message with which a transaction acknowledges the other rejected ones, and what the broker had
    /// offered then. A broker without index acknowledgements completes a batch only if one transaction names all of it.
    carrier: Option<(u32, Indexes)>,
    /// Whether rejected messages have been acknowledged outside transactions. Naming them in one would conflict.
    pub(super) has_plain_rejections: bool,
    /// Whether the broker has been asked to deliver it again.
    pub(super) is_returned: bool,
    layout: Layout,
    /// What a client that completes its oldest copy gets as the id's `batch_size`, and returns. It changes with the
    /// numbering. A batch that has only been sent as it is stored has none, like one that was relayed.
    pub(super) tag: Option<i32>,
    /// Whether the filters may have changed since this delivery.
    pub(super) has_new_filters: bool,
    /// Whether this connection has sent it only once.
    pub(super) is_first_delivery: bool,
    /// The intersection of the client's ack sets, in whichever numbering.
    unnamed: Option<Vec<i64>>,
}

impl Batch {
    /// `previous` is the delivery that this one replaces. No delivery has had `unused_tag`.
    pub(super) fn new(delivery: &Delivery, previous: Option<Self>, unused_tag: i32) -> Self {
        let tag = match &previous {
            Some(batch) if (batch.layout, &batch.accepted) == (delivery.layout, &delivery.accepted) => {
                batch.tag
            }
            None if delivery.layout == Layout::Stored => None,
            _ => Some(unused_tag),
        };
        let messages = delivery.entry.messages;
        let offered = delivery.entry.unacked();
        let shown = delivery.shown();
        let is_first_delivery = previous.is_none();
        // A broker that offers the whole batch again has ignored them.
        let has_plain_rejections =
            offered != Indexes::All && previous.as_ref().is_some_and(|batch| batch.has_plain_rejections);
        let (mut numberings, mut stand_ins, carrier) =
            previous.map(|batch| (batch.numberings, batch.stand_ins, batch.carrier)).unwrap_or_default();
        numberings.add(delivery);
        // The client may still acknowledge messages of the previous delivery.
        stand_ins.retain(|(message, stand_in)| !offered.contains(*message) && !offered.contains(*stand_in));
        if messages > u64::BITS {
            let hidden = (0..u64::BITS).filter(|index| offered.contains(*index) && !shown.contains(*index));
            stand_ins.extend(shown.iter(messages).filter(|index| *index >= u64::BITS).zip(hidden));
        }
        let hidden = offered.count(messages).saturating_sub(shown.count(messages));
        let carrier = match hidden {
            0 => carrier.filter(|(message, _)| !offered.contains(*message)),
            _ => shown.stored_index(0).map(|first| (first, offered.clone())),
        };
        let accepted = delivery.accepted.clone();
        let unacked = Indexes::All;
        Self {
            messages,
            offered,
            accepted,
            hidden,
            unacked,
            numberings,
            is_split: false,
            stand_ins,
            carrier,
            has_plain_rejections,
            is_returned: false,
            layout: delivery.layout,
            tag,
            has_new_filters: false,
            is_first_delivery,
            unnamed: None,
        }
    }

    /// Returns whether the client has received it masked. An aligned copy only follows a masked one.
    pub(super) fn is_masked(&self) -> bool {
        matches!(self.layout, Layout::Masked { .. } | Layout::Aligned { .. })
    }

    /// Returns the layout that the next delivery has to fit. Other verdicts would renumber a rewritten batch anyway.
    pub(super) fn precedent(&self) -> Option<Layout> {
        (self.is_masked() || !self.has_new_filters).then_some(self.layout)
    }

    /// Records an index acknowledgement. Returns whether the client has now named every index.
    pub(super) fn add_named(&mut self, id: &MessageIdData) -> bool {
        let words = id.ack_set.iter().copied().take(self.messages.div_ceil(u64::BITS) as usize);
        let rest = self.unnamed.get_or_insert_with(|| words.collect());
        rest.truncate(id.ack_set.len());
        rest.iter_mut().zip(&id.ack_set).for_each(|(rest, word)| *rest &= word);
        bit_length(rest) == 0
    }

    /// Removes the stand-ins of the messages that are not in this ascending list.
    pub(super) fn remove_stand_ins(&self, unacked: &mut Vec<u32>) {
        for (message, stand_in) in &self.stand_ins {
            if let (Err(_), Ok(at)) = (unacked.binary_search(message), unacked.binary_search(stand_in)) {
                unacked.remove(at);
            }
        }
    }

    /// Removes the rejected messages that are no stand-ins from this ascending list, if their carrier is not in it.
    /// Returns whether that is so.
    pub(super) fn remove_carried(&self, unacked: &mut Vec<u32>) -> bool {
        let named = self.carrier.as_ref().filter(|(message, _)| unacked.binary_search(message).is_err());
        let Some((_, offered)) = named else { return false };
        unacked.retain(|index| {
            !offered.contains(*index) || self.accepted.contains(*index) || self.is_stand_in(*index)
        });
        true
    }

    pub(super) fn is_stand_in(&self, index: u32) -> bool {
        index < u64::BITS && self.stand_ins.iter().any(|(_, stand_in)| *stand_in == index)
    }

    pub(super) fn is_hidden(&self, index: u32) -> bool {
        self.offered.contains(index) && !self.accepted.contains(index)
    }

    /// Returns whether an id in the stored numbering acknowledges only rejected messages. An aligned copy repeats
    /// others in their slots.
    pub(super) fn names_only_hidden(&self, id: &MessageIdData) -> bool {
        let is_named = |index: &u32| !ack_set::is_unacked(&id.ack_set, *index);
        (0..self.messages).filter(is_named).all(|index| self.is_hidden(index))
    }

    /// Returns the messages that an id does not acknowledge, if the client's batch had these `slots`.
    pub(super) fn unacked_by(&self, id: &MessageIdData, slots: &Indexes) -> Vec<u32> {
        let Indexes::Only(slots) = slots else {
            // Nothing has verified the size of a batch that is delivered as stored.
            return ack_set::unacked(&id.ack_set, bit_length(&id.ack_set).min(self.messages.into()) as u32);
        };
        let is_acked = |slot| !ack_set::is_unacked(&id.ack_set, slot as u32);
        let all = 0..self.messages.min(MAX_ACK_SET_BITS);
        all.filter(|index| !slots.binary_search(index).is_ok_and(is_acked)).collect()
    }

    pub(super) fn id(&self, position: Position, unacked: Vec<u32>) -> MessageIdData {
        let batch_size = i32::try_from(self.messages).ok().filter(|_| !unacked.is_empty());
        MessageIdData { ack_set: ack_set::from_unacked(unacked), batch_size, ..whole(position) }
    }
}
