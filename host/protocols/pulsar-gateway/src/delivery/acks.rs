//! The batches that a filtered consumer has received, and the translation of its acknowledgements.
//!
//! An entry is delivered only when all its messages have a final outcome, so the acknowledgement of a whole
//! entry is valid, unless the client has merged it from two numberings (see [`grouping`]). A batch index
//! acknowledgement is applied if its numbering is provable, and dropped otherwise. A client whose acknowledgements
//! would be dropped is sent all accepted messages of the batch, so that it acknowledges the whole entry in the end.

mod batch;
mod events;
mod grouping;
mod remembering;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Instant;

use weir_filter::recovery::ConsumerAcks;
use weir_pipeline::Indexes;
use weir_types::Position;
use weir_wire::pulsar::command::{
    AckType, Command, CommandAck, CommandAckResponse, CommandMessage, MessageIdData,
};
use weir_wire::pulsar::{ServerError, ack_set};

use self::batch::Batch;
pub(crate) use self::events::{Effects, Event, MAX_IDS};
use self::grouping::Grouping;
use super::batch_form::{Circumstances, FormChooser, Subscriber};
use super::numbering::{EarlierDeliveries, Numberings};
use super::queue::{Delivery, Form, Layout, Received};

/// Maximum number of unacknowledged batches that are remembered for one consumer. A forgotten batch may have
/// to be delivered again before it can be acknowledged.
const MAX_REMEMBERED: usize = 16_384;

/// Number of rejected messages in a consumer's unacknowledged batches, beyond which they are acknowledged ahead of
/// their batch. They count towards the broker's limit of unacknowledged messages, which is 50,000 by default.
const MAX_HIDDEN: u64 = 5000;

/// More messages than fit in an entry that can be opened. An entry may still declare more.
pub(crate) const MAX_ACK_SET_BITS: u32 = 1 << 24;

/// The batches that one consumer has received and not yet acknowledged. Deliveries have their own methods, and everything
/// else is an [`Event`].
pub(crate) struct Acks {
    forms: FormChooser,
    earlier: EarlierDeliveries,
    grouping: Grouping,
    /// The first masked batch that individual index acknowledgements have completed. A request to redeliver it shows that the
    /// client's acknowledgement timer is still running.
    first_completed: Option<Position>,
    /// Whether the broker applies index acknowledgements, once that is known. On one that does not, acknowledging
    /// rejected messages ahead frees nothing, and keeps a transaction from completing their batch.
    broker_has_index_acks: Option<bool>,
    batches: BTreeMap<Position, Batch>,
    /// The sum of [`Batch::hidden`].
    hidden: u64,
    /// The number of `batches` that this connection has sent rewritten, and whether it has ever sent one.
    rewritten: usize,
    has_rewritten: bool,
    /// The latest number that could become a [`Batch::tag`].
    last_tag: i32,
    /// The batch of the latest index acknowledgement that was dropped.
    last_dropped: Option<Position>,
    /// Acknowledgements of rejected messages, to be sent before any others.
    rejections: Vec<MessageIdData>,
    /// Entries that the client needs again, in a numbering that it can acknowledge, and whether it needs all.
    returned: Vec<Position>,
    returns_all: bool,
    /// Present if its acknowledgements are remembered for a recovery.
    memory: Option<ConsumerAcks>,
}

impl Default for Acks {
    /// Returns the state of a consumer of which nothing is known, so that no numbering is provable.
    fn default() -> Self {
        Self::subscribed(Subscriber::default())
    }
}

impl Acks {
    /// Starts with a consumer that is not filtered.
    pub(crate) fn subscribed(subscriber: Subscriber) -> Self {
        Self {
            earlier: EarlierDeliveries::new(!subscriber.has_only_stored_numbering()),
            forms: FormChooser::new(subscriber),
            grouping: Grouping::default(),
            first_completed: None,
            broker_has_index_acks: None,
            batches: BTreeMap::new(),
            hidden: 0,
            rewritten: 0,
            has_rewritten: false,
            last_tag: 0,
            last_dropped: None,
            rejections: Vec::new(),
            returned: Vec::new(),
            returns_all: false,
            memory: None,
        }
    }

    pub(crate) fn forms(&self) -> &FormChooser {
        &self.forms
    }

    /// Records an entry that has passed unfiltered.
    pub(crate) fn relay(&mut self, position: Position) {
        self.earlier.add_stored(position);
    }

    /// Takes note of an entry that the broker has sent, and returns the form in which to prepare it.
    pub(crate) fn receive(&mut self, entry: &Received) -> Form {
        self.forms.receive(entry);
        let previous = self.batches.get(&entry.position()).and_then(Batch::precedent);
        self.forms.choose(entry, &self.numberings(entry.position()), previous)
    }

    /// Records a delivery. Returns its command and the permits that the client will return for it, or `None` if it
    /// must wait for the subscription's record or for the client's grouped acknowledgements.
    pub(crate) fn deliver(&mut self, delivery: &Delivery, now: Instant) -> Option<(CommandMessage, u32)> {
        let entry = &delivery.entry;
        let is_early = self.grouping.may_be_pending()
            && entry.messages > 1
            && self.numberings(entry.position()).may_be_rewritten();
        if is_early || !self.forms.admit(delivery, now) {
            return None;
        }
        self.has_rewritten |= delivery.layout == Layout::Rewritten;
        if entry.messages > 1 {
            self.remember(delivery);
        }
        let slots = delivery.slots();
        let shown = delivery.shown();
        let offered = entry.unacked();
        let hides = shown.count(entry.messages) < slots
            && (matches!(delivery.layout, Layout::Masked { .. })
                || self.forms.completes_by_index(&self.numberings(entry.position())));
        let ack_set = match (delivery.layout, &delivery.accepted) {
            _ if !hides => Vec::new(),
            (Layout::Rewritten, Indexes::Only(stored)) => ack_set::from_unacked(
                (0..).zip(stored.iter()).filter(|(_, index)| offered.contains(**index)).map(|(slot, _)| slot),
            ),
            _ => ack_set::from_unacked(shown.iter(entry.messages)),
        };
        let counts_slots = !hides || self.forms.client().counts_empty_slots;
        let permits = if counts_slots { slots } else { shown.count(entry.messages) };
        let mut command = CommandMessage { ack_set, ..entry.command.clone() };
        if self.forms.client().completes_oldest_copy {
            command.message_id.batch_size = self.batches.get(&entry.position()).and_then(|batch| batch.tag);
        }
        Some((command, permits))
    }

    /// Returns whether the form of a returning batch depends on whether the filters have changed.
    pub(crate) fn keeps_rewritten(&self) -> bool {
        self.rewritten > 0 && self.forms.keeps_rewritten()
    }

    /// Returns a warning if the consumer can lose messages of rewritten batches, or does not complete masked ones.
    pub(crate) fn risk(&self) -> Option<&'static str> {
        self.forms.risk(self.rewritten > 0).filter(|_| self.has_rewritten).or(self.forms.doubt())
    }

    /// Takes the acknowledgements of rejected messages that deliveries have caused.
    pub(crate) fn take_rejections(&mut self) -> Vec<MessageIdData> {
        std::mem::take(&mut self.rejections)
    }

    /// Returns whether rejected messages wait for [`Event::IndexAckSupport`].
    pub(crate) fn needs_index_ack_support(&self) -> bool {
        self.broker_has_index_acks.is_none() && self.has_too_many_hidden()
    }

    fn set_index_ack_support(&mut self, is_supported: bool) {
        self.broker_has_index_acks = Some(is_supported);
        for position in Vec::from_iter(self.batches.keys().rev().copied()) {
            self.limit_hidden(position);
        }
    }

    /// Returns the commands that replace an acknowledgement, for the broker and for the client.
    fn translate(&mut self, mut ack: CommandAck, now: Instant) -> (Vec<CommandAck>, Option<Command>) {
        let mut is_refused = false;
        let is_cumulative = ack.ack_type() == AckType::Cumulative;
        for id in std::mem::take(&mut ack.message_id) {
            let position = position(&id);
            if ack.txnid_most_bits.is_none() {
                ack.message_id.extend(self.plain(id, is_cumulative, now));
            } else if let Some(id) = self.transactional(id, is_cumulative) {
                ack.message_id.push(id);
            } else {
                is_refused = true;
                if let Some(batch) = self.batches.get_mut(&position).filter(|batch| !batch.is_returned) {
                    batch.is_returned = true;
                    self.returned.push(position);
                }
            }
        }
        let mut to_broker = Vec::new();
        if !self.rejections.is_empty() {
            to_broker.push(individual(ack.consumer_id, self.take_rejections()));
        }
        if is_refused || ack.message_id.is_empty() {
            return (to_broker, response(&ack, is_refused));
        }
        self.remember_acknowledgement(&ack);
        to_broker.push(ack);
        (to_broker, None)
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
        let position = delivery.entry.position();
        let previous = self.forget(position);
        self.last_tag = self.last_tag.checked_add(1).unwrap_or(1);
        let batch = Batch::new(delivery, previous, self.last_tag);
        if let Some(&oldest) = self.batches.keys().next().filter(|_| self.batches.len() >= MAX_REMEMBERED) {
            // The client's own acknowledgements can then complete it.
            if let Some(batch) = self.forget(oldest) {
                let has_hidden = batch.hidden > 0 || (batch.is_split && !batch.stand_ins.is_empty());
                self.rejections
                    .extend(has_hidden.then(|| only(oldest, batch.messages, |index| batch.is_hidden(index))));
                self.earlier.add(oldest, &batch.numberings);
            }
        }
        self.hidden += u64::from(batch.hidden);
        self.rewritten += usize::from(batch.numberings.is_rewritten_here());
        self.batches.insert(position, batch);
        self.limit_hidden(position);
    }

    fn has_too_many_hidden(&self) -> bool {
        self.hidden > MAX_HIDDEN && self.forms.shares_subscription()
    }

    fn limit_hidden(&mut self, position: Position) {
        if self.has_too_many_hidden() && self.broker_has_index_acks == Some(true) {
            self.reject_hidden(position);
        }
    }

    fn forget(&mut self, position: Position) -> Option<Batch> {
        self.grouping.remove_stuck(position);
        let batch = self.batches.remove(&position)?;
        self.hidden -= u64::from(batch.hidden);
        self.rewritten -= usize::from(batch.numberings.is_rewritten_here());
        Some(batch)
    }

    fn reject_hidden(&mut self, position: Position) {
        if let Some(batch) = self.batches.get_mut(&position).filter(|batch| batch.hidden > 0) {
            self.hidden -= u64::from(std::mem::take(&mut batch.hidden));
            batch.is_split = true;
            batch.has_plain_rejections = true;
            self.rejections.push(only(position, batch.messages, |index| {
                batch.is_hidden(index) && !batch.is_stand_in(index)
            }));
        }
    }

    /// Translates an acknowledgement outside a transaction, or returns `None` to drop it.
    fn plain(&mut self, mut id: MessageIdData, is_cumulative: bool, now: Instant) -> Option<MessageIdData> {
        let position = position(&id);
        // The client has completed an earlier copy, perhaps with the indexes of the latest.
        if self.forms.client().completes_oldest_copy
            && let tag = id.batch_size.take()
            && self.batches.get(&position).is_some_and(|batch| batch.tag != tag)
        {
            self.grouping.add_stuck(position, now);
            return None;
        }
        if !is_cumulative && self.may_be_stuck(&id) {
            self.grouping.add_stuck(position, now);
            if id.ack_set.is_empty() {
                return None;
            }
        }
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

    /// Returns whether the client may be unable to complete a batch unless this individual acknowledgement does. See
    /// [`Grouping`].
    fn may_be_stuck(&mut self, id: &MessageIdData) -> bool {
        let numberings = self.numberings(position(id));
        let merges = self.forms.client().merges_index_acks();
        let batch = self.batches.get_mut(&position(id));
        match batch.filter(|_| merges && numberings.may_be_rewritten()) {
            None => false,
            // Indexes of a masked batch may have emptied the set of a rewritten one. Later deliveries are trusted,
            // because a dead-letter policy acknowledges whole entries.
            Some(batch) if id.ack_set.is_empty() => batch.is_masked() && batch.is_first_delivery,
            Some(batch) if batch.is_masked() => numberings.of(id, false, batch.messages).is_none(),
            Some(batch) => batch.add_named(id),
        }
    }

    fn partial(&mut self, id: MessageIdData, is_cumulative: bool) -> Option<MessageIdData> {
        let (position, numberings) = (position(&id), self.numberings(position(&id)));
        let Some(batch) = self.batches.get_mut(&position) else {
            return self.is_stored(position).then_some(id);
        };
        let Some(slots) = numberings.of(&id, false, batch.messages) else {
            self.last_dropped = Some(position);
            return None;
        };
        let mut unacked = batch.unacked_by(&id, &slots);
        unacked.retain(|index| {
            let is_earlier = is_cumulative && !batch.offered.contains(*index);
            batch.unacked.contains(*index) && !batch.is_hidden(*index) && !is_earlier
        });
        // The rest could come back with lower indexes, which clients drop as duplicates.
        if is_cumulative && slots != Indexes::All && !unacked.is_empty() && !self.forms.stays_masked() {
            self.last_dropped = Some(position);
            return None;
        }
        if batch.is_masked() && unacked.is_empty() && !is_cumulative {
            self.first_completed.get_or_insert(position);
        }
        batch.stand_ins = Vec::new();
        batch.has_plain_rejections = true;
        batch.unacked = Indexes::Only(unacked.as_slice().into());
        Some(batch.id(position, unacked))
    }

    /// Translates an acknowledgement in a transaction, or returns `None` if its numbering is unknown.
    ///
    /// The result names the client's messages, each with the rejected ones that are assigned to it, so that it
    /// conflicts exactly when the original would.
    fn transactional(&mut self, id: MessageIdData, is_cumulative: bool) -> Option<MessageIdData> {
        let (position, numberings) = (position(&id), self.numberings(position(&id)));
        let Some(batch) = self.batches.get_mut(&position) else {
            return (id.ack_set.is_empty() || self.is_stored(position)).then_some(id);
        };
        let slots = match (&id.ack_set[..], id.batch_size.and_then(|size| u32::try_from(size).ok())) {
            ([], _) => batch.accepted.clone(),
            // A trimmed batch has the first of the stored slots.
            (_, Some(size)) if self.forms.trims() && size < batch.messages => {
                Indexes::Only((0..size.min(MAX_ACK_SET_BITS)).collect())
            }
            _ => numberings.of(&id, true, batch.messages)?,
        };
        let mut unacked = batch.unacked_by(&id, &slots);
        if is_cumulative {
            // It replaces the broker's ack set.
            unacked.retain(|index| batch.accepted.contains(*index));
            return Some(batch.id(position, unacked));
        }
        // The client means a repeated message, which another transaction could then commit too.
        if slots == Indexes::All && batch.names_only_hidden(&id) {
            return None;
        }
        batch.remove_stand_ins(&mut unacked);
        if !batch.has_plain_rejections && batch.remove_carried(&mut unacked) {
            self.hidden -= u64::from(std::mem::take(&mut batch.hidden));
        }
        batch.is_split |= !unacked.is_empty();
        // Without the size, Pulsar 3.0 and 4.0 subtract only one of a whole entry's unacknowledged messages.
        let batch_size = i32::try_from(batch.messages).ok();
        let translated = MessageIdData { batch_size, ..batch.id(position, unacked) };
        if batch.has_plain_rejections {
            self.reject_hidden(position);
        }
        Some(translated)
    }
}

/// Translates the acknowledgement of a consumer that has been closed, so that no numbering is known.
pub(crate) fn without_consumer(ack: CommandAck, now: Instant) -> Effects {
    Acks::default().handle(Event::Acknowledged(ack, Circumstances::default()), now)
}

/// Returns the position of the entry that an id refers to.
pub(crate) fn position(id: &MessageIdData) -> Position {
    Position { ledger: id.ledger_id, entry: id.entry_id }
}

/// Returns the id of a whole entry.
pub(crate) fn whole(position: Position) -> MessageIdData {
    MessageIdData { ledger_id: position.ledger, entry_id: position.entry, ..MessageIdData::default() }
}

/// Returns the id that acknowledges some messages of a batch.
pub(crate) fn only(position: Position, messages: u32, is_acked: impl Fn(u32) -> bool) -> MessageIdData {
    let ack_set =
        ack_set::from_unacked((0..messages.min(MAX_ACK_SET_BITS)).filter(|index| !is_acked(*index)));
    MessageIdData { ack_set, batch_size: i32::try_from(messages).ok(), ..whole(position) }
}

/// Returns an individual acknowledgement that needs no response.
pub(crate) fn individual(consumer_id: u64, message_id: Vec<MessageIdData>) -> CommandAck {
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
