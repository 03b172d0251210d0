//! A filtered consumer's part in the pauses and recoveries of its subscription.

use std::sync::Arc;

use tracing::info;
use weir_filter::Chain;
use weir_filter::recovery::PartitionRecovery;
use weir_types::Position;
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::{CommandRedeliverUnacknowledgedMessages, MessageIdData};

use super::Filtered;
use crate::delivery::acks::{Event, MAX_ACK_SET_BITS, MAX_IDS, individual, position, whole};
use crate::stream::Outbound;

/// Maximum number of entries that compaction has removed, and that are acknowledged at a time.
const MAX_REMOVED_ENTRIES: usize = 16 * MAX_IDS;

pub(super) fn recovery_of(chain: Option<&Arc<Chain>>) -> Option<&PartitionRecovery> {
    chain?.recovery()
}

impl Filtered {
    /// Replaces the chain. The verdicts that have had no effect yet are void if a pause or a recovery begins, so
    /// during a recovery every entry in the queue is evaluated under it.
    pub(crate) fn set_chain(&mut self, chain: Option<Arc<Chain>>) {
        let chain = chain.map(|chain| self.evaluator.subscription.share(chain));
        let hold = chain.as_ref().filter(|chain| chain.is_held()).and_then(|chain| chain.pause_reason());
        let was_held = self.chain.as_ref().is_some_and(|chain| chain.is_held());
        let [earlier, recovery] = [&self.chain, &chain].map(|chain| chain.as_ref()?.recovery_id());
        if (hold.is_some() && !was_held) || (recovery.is_some() && recovery != earlier) {
            self.evaluate_again();
        }
        self.queue.suspend(hold.map(|reason| reason.status()));
        self.passed_over.take_if(|passed| Some(passed.recovery) != recovery);
        self.chain = chain;
    }

    /// Returns whether a recovery awaits entries, and this consumer cannot tell which of them
    /// [compaction](crate::delivery::compaction) has removed.
    pub(crate) fn misses_removed_entries(&self) -> bool {
        self.passed_over.is_none() && recovery_of(self.chain.as_ref()).is_some_and(|it| it.awaited.is_some())
    }

    /// Tells the recovery of an entry from the broker. The queue may drop it, or decide it without an evaluation.
    pub(super) fn note_arrival(&mut self, position: Position) {
        let Some(recovery) = recovery_of(self.chain.as_ref()) else { return };
        recovery.note_arrival(position);
        if let (Some(passed), Some(awaited)) = (&mut self.passed_over, &recovery.awaited) {
            passed.arrive(position, awaited);
        }
    }

    /// Tells the recovery of the entries that the gateway acknowledges because none of their messages is delivered.
    pub(super) fn note_finished(&self, rejections: &[MessageIdData]) {
        let Some(recovery) = recovery_of(self.chain.as_ref()).filter(|it| !it.released.is_empty()) else {
            return;
        };
        for id in rejections.iter().filter(|id| recovery.released.has_whole(position(id)) != Some(false)) {
            let messages = id.batch_size.unwrap_or(0).cast_unsigned().min(MAX_ACK_SET_BITS);
            let offered =
                Vec::from_iter((0..messages).filter(|index| !ack_set::is_unacked(&id.ack_set, *index)));
            recovery.add_handled(position(id), (!id.ack_set.is_empty()).then_some(&offered));
        }
    }

    /// Acknowledges some of the awaited entries that the broker has passed over.
    pub(super) fn acknowledge_removed(&mut self, to_broker: &mut Outbound) {
        let Some(passed) = self.passed_over.as_mut().filter(|passed| !passed.is_empty()) else { return };
        let Some(awaited) = recovery_of(self.chain.as_ref()).and_then(|it| it.awaited.as_ref()) else {
            return;
        };
        if to_broker.is_backed_up() {
            return;
        }
        if !std::mem::replace(&mut passed.is_logged, true) {
            let subscription = &self.evaluator.subscription;
            info!(
                topic = %subscription.topic,
                subscription = &*subscription.name,
                "the recovery acknowledges the entries that the compacted topic no longer has; they do not return"
            );
        }
        for entries in passed.take(awaited, MAX_REMOVED_ENTRIES).chunks(MAX_IDS) {
            to_broker.send(individual(self.rules.consumer_id, entries.iter().copied().map(whole).collect()));
        }
    }

    /// Returns whether something is left for the next [`advance`](Self::advance), which no other event may cause.
    pub(super) fn has_deferred_commands(&self) -> bool {
        self.queue.has_due_redelivery() || self.passed_over.as_ref().is_some_and(|passed| !passed.is_empty())
    }

    /// Handles the client's redelivery request. Returns whether to forward it now.
    pub(crate) fn redeliver(&mut self, request: &CommandRedeliverUnacknowledgedMessages) -> bool {
        let positions = Vec::from_iter(request.message_ids.iter().map(position));
        self.epoch = self.epoch.max(request.consumer_epoch);
        if self.queue.postpone_redelivery(&positions) {
            return false;
        }
        self.prepare_redelivery(&positions);
        true
    }

    /// Forwards the client's redelivery requests that have waited for the end of a pause.
    pub(super) fn forward_postponed(&mut self, to_broker: &mut Outbound) {
        let Some(positions) = self.queue.take_postponed() else { return };
        self.prepare_redelivery(&positions);
        for positions in positions.chunks(MAX_IDS).chain(positions.is_empty().then_some(&[][..])) {
            let request = self.redelivery(positions);
            to_broker.send(CommandRedeliverUnacknowledgedMessages { consumer_epoch: self.epoch, ..request });
        }
    }

    fn prepare_redelivery(&mut self, positions: &[Position]) {
        self.queue.redeliver(positions);
        self.report(Event::RedeliveryRequested(positions));
    }
}
