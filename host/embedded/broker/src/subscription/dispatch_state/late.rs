//! Detection of late messages: those sent below the consumer's last cumulative acknowledgement.
//!
//! Clients drop them silently. They stay in the backlog, but no id would make this consumer see them: a higher
//! one, once acknowledged, would make it drop the entries that are still to come.

use super::DispatchState;
use super::open_part::{OpenPart, PartState};
use crate::subscription::consumer_state::ConsumerState;
use crate::subscription::delivery_state::LATE_REMEDY;
use crate::subscription::part::{Part, client_order};

impl DispatchState {
    /// Returns whether a part was sent to a consumer that has acknowledged a higher id cumulatively.
    pub(super) fn is_late(&self, part: Part, open: &OpenPart) -> bool {
        let PartState::Dispatched { consumer_id, queued: false } = open.state else { return false };
        let acked_up_to = || self.consumers.get(consumer_id)?.acked_up_to.map(client_order);
        open.deferred.is_some() && Some(client_order(part.id())) < acked_up_to()
    }

    /// Returns the warning for a consumer whose oldest unacknowledged part is late.
    pub(super) fn late_warning(&self, consumer: &ConsumerState) -> Option<String> {
        let part = *consumer.acked_up_to.and_then(|_| consumer.pending.first())?;
        self.is_late(part, self.parts.get(part)?).then(|| {
            let (name, at) = (&consumer.identity.name, part.position);
            format!("a message of {}:{} reached consumer {name:?} {LATE_REMEDY}", at.ledger, at.entry)
        })
    }

    /// Like [`late_warning`](Self::late_warning), once for each consumer.
    pub(crate) fn first_late_warning(&mut self, consumer_id: u64) -> Option<String> {
        let warning =
            self.late_warning(self.consumers.get(consumer_id).filter(|it| !it.has_late_warning)?)?;
        self.consumers.get_mut(consumer_id)?.has_late_warning = true;
        Some(warning)
    }
}
