//! What the instance's [memory of acknowledgements](weir_filter::recovery::AckMemory) learns of a consumer.
//!
//! It gets each delivery, and each acknowledgement after its translation. So it sees only the stored numbering, and
//! neither what the gateway drops nor what the gateway acknowledges itself.

use std::sync::Arc;

use weir_filter::recovery::{ConsumerAcks, PartitionRecovery, ShownEntry};
use weir_pipeline::Indexes;
use weir_types::Position;
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::{AckType, CommandAck, MessageIdData};

use super::{Acks, position};
use crate::delivery::queue::Delivery;

/// Size of the largest batch whose index acknowledgements are remembered before it is complete. Each of them visits all
/// open messages, and nothing has verified the size that an entry declares.
const MAX_INDEXED_MESSAGES: u32 = 1 << 14;

fn listed(indexes: Indexes) -> Option<Arc<[u32]>> {
    match indexes {
        Indexes::All => None,
        Indexes::Only(indexes) => Some(indexes),
    }
}

impl Acks {
    /// Starts to remember the consumer's acknowledgements, unless it already does.
    pub(crate) fn follow(&mut self, start: impl FnOnce() -> ConsumerAcks) {
        self.memory.get_or_insert_with(start);
    }

    /// Notes a delivery that is being sent, and the recovery under which it was evaluated.
    pub(crate) fn show(&self, delivery: &Delivery, recovery: Option<&PartitionRecovery>) {
        let Some(memory) = &self.memory else { return };
        let (position, messages) = (delivery.entry.position(), delivery.entry.messages);
        let (shown, offered) = if self.forms.may_drop_unseen(position) {
            (Some(Arc::default()), Some(Arc::default()))
        } else {
            (listed(delivery.shown()), listed(delivery.entry.unacked()))
        };
        memory.show(ShownEntry { position, messages, shown, offered, is_view: delivery.is_view, recovery });
    }

    /// Remembers a translated acknowledgement that is about to be forwarded.
    pub(super) fn remember_acknowledgement(&self, ack: &CommandAck) {
        let Some(memory) = &self.memory else { return };
        // A transaction can abort, and with a validation error the client discards what it cannot read.
        if ack.txnid_most_bits.is_some() || ack.validation_error.is_some() {
            return;
        }
        if ack.ack_type() == AckType::Cumulative {
            // A broker ignores any other cumulative acknowledgement.
            let ([id], false) = (&ack.message_id[..], self.forms.shares_subscription()) else { return };
            memory.acknowledge_before(cumulative_end(id));
        }
        let whole = ack.message_id.iter().filter(|id| id.ack_set.is_empty());
        memory.acknowledge_entries(whole.map(position));
        for id in ack.message_id.iter().filter(|id| !id.ack_set.is_empty()) {
            if self.batches.get(&position(id)).is_some_and(|batch| batch.messages <= MAX_INDEXED_MESSAGES) {
                memory.acknowledge_messages(position(id), |index| !ack_set::is_unacked(&id.ack_set, index));
            }
        }
    }
}

/// Returns the position before which a cumulative acknowledgement completes all entries. Ids are signed, and Java names
/// the entry -1 for the one before a ledger's first.
fn cumulative_end(id: &MessageIdData) -> Position {
    let [ledger, entry] = [id.ledger_id, id.entry_id].map(u64::cast_signed);
    if ledger < 0 {
        return Position::MIN;
    }
    let end = entry.saturating_add(id.ack_set.is_empty().into());
    Position { ledger: id.ledger_id, entry: end.max(0).cast_unsigned() }
}
