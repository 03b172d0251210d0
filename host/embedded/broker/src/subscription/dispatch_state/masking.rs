//! Masked batches for a consumer that is only assumed to complete them, as Java from 4.1 does unless its application has
//! turned batch index acknowledgement off.
//!
//! Such a consumer gets masked batches from the start, because its client loses messages if a rewritten batch returns with other
//! indexes. If it stays silent about them, it gets the gateway's [resend](weir_pipeline::resend), and after an answer rewritten
//! batches. What the consumers have shown is only in memory, so a batch can return masked, but after a restart never rewritten.

use std::time::Duration;

use tokio::time::Instant;
use weir_pipeline::resend::{FLUSH_TIME, NO_INDEX_ACKS, Pace, Probe, timeout_warning};
use weir_pipeline::{BatchForms, PartialBatches};
use weir_types::Position;

use super::DispatchState;
use super::acknowledging::is_whole;
use super::batch_index::Numbering;
use super::open_part::{OpenPart, PartState};
use crate::subscription::consumer_state::ConsumerState;
use crate::subscription::part::Part;
use crate::subscription::types::{Ack, AckKind, Delivery, SubscriptionType};

/// Interval at which the probes are checked while one waits for an answer.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What the subscription's consumers have shown since it was loaded.
#[derive(Default)]
pub(super) struct MaskingState {
    has_index_acks: bool,
    was_silent: bool,
    /// When to check the probes next.
    check_at: Option<Instant>,
    /// A warning that has not been logged.
    unlogged: Option<&'static str>,
}

/// The form in which one of these consumers, with this id, holds a part or must get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Precedent {
    Masked(u64),
    /// It keeps that numbering while the consumer is connected.
    Rewritten(u64),
    /// The consumer holds it masked, and is about to get its aligned copy.
    AwaitsAligned(u64),
}

impl DispatchState {
    /// Chooses the first form for a new consumer.
    pub(super) fn start_masking(&self, consumer: &mut ConsumerState) {
        let MaskingState { has_index_acks, was_silent, .. } = self.masking;
        if !consumer.assumes_index_acks {
            return;
        }
        // A non-durable consumer resumes after the last index that it has read, which must not become a later message.
        if was_silent && !has_index_acks && self.limits.is_durable {
            consumer.batches = PartialBatches::Rewritten;
        } else {
            consumer.probe = Some(Box::new(Probe::new(has_index_acks && !was_silent)));
        }
    }

    /// Returns the time before which a new consumer must get nothing, because it may hold batches in another numbering.
    pub(crate) fn first_delivery_at(&self, consumer_id: u64) -> Option<Instant> {
        let is_at_risk = self.consumers.get(consumer_id)?.assumes_index_acks
            && self.history.has_rewritten_after(self.mark_delete());
        is_at_risk.then(|| Instant::now() + FLUSH_TIME)
    }

    /// Takes note of the form of a delivery that has been sent.
    pub(super) fn record_form(&mut self, consumer_id: u64, delivery: &Delivery) {
        let (part, is_filtered) = (delivery.part, self.history.is_filtered());
        let (Some(open), Some(consumer)) = (self.parts.get_mut(part), self.consumers.get_mut(consumer_id))
        else {
            return;
        };
        open.precedent = None;
        if delivery.is_aligned {
            open.numbering = Numbering::Mixed;
            consumer.probe.iter_mut().for_each(|probe| probe.ask(part));
        } else if !consumer.assumes_index_acks {
            return;
        } else if delivery.is_rewritten() {
            open.precedent = Some(Precedent::Rewritten(consumer_id));
        } else if let Some(probe) =
            consumer.probe.as_mut().filter(|_| is_filtered && delivery.ack_set.is_some())
        {
            let now = Instant::now();
            open.precedent = Some(Precedent::Masked(consumer_id));
            probe.add(part, now.into_std());
            self.masking.check_at.get_or_insert(now + CHECK_INTERVAL);
            return;
        }
        consumer.pace.add_unmasked();
    }

    /// Learns from acknowledgements, before they are applied. Returns whether they answer a resend.
    pub(super) fn observe_acks(&mut self, consumer_id: u64, kind: AckKind, acks: &[Ack]) -> bool {
        let Some(consumer) =
            self.consumers.get_mut(consumer_id).filter(|consumer| consumer.assumes_index_acks)
        else {
            return false;
        };
        consumer.pace = Pace::Acknowledging;
        if !acks.iter().all(is_whole) {
            self.masking.has_index_acks = true;
            consumer.probe = None;
            consumer.batches = consumer.index_acked_batches;
        }
        let Some(probe) = &mut consumer.probe else { return false };
        if kind == AckKind::Cumulative {
            probe.postpone(Instant::now().into_std());
        }
        acks.iter().filter_map(|ack| self.parts.find(ack.position)).any(|part| probe.is_answered_by(part))
    }

    /// Gives a consumer rewritten batches from now on, and an aligned copy of each masked one that it holds.
    pub(super) fn stop_masking(&mut self, consumer_id: u64) {
        let Some(consumer) = self.consumers.get_mut(consumer_id) else { return };
        consumer.probe = None;
        consumer.batches = PartialBatches::Rewritten;
        let pending = Vec::from_iter(consumer.pending.iter().copied());
        self.masking.was_silent = true;
        self.warn_of_batches(consumer_id, NO_INDEX_ACKS);
        for part in pending {
            match self.parts.get(part).map(|open| (open.state, open.precedent)) {
                Some((_, Some(Precedent::Masked(holder)))) if holder == consumer_id => {
                    self.send_aligned(consumer_id, part);
                }
                Some((PartState::Dispatched { queued: true, .. }, _)) => {
                    self.set_state(part, PartState::Ready);
                }
                _ => {}
            }
        }
    }

    /// Learns that a client has closed its consumer. One that lives too briefly for a resend would leave the same masked
    /// batches unacknowledged each time.
    pub(crate) fn observe_close(&mut self, consumer_id: u64) {
        let is_silent = |consumer: &ConsumerState| {
            consumer.pace != Pace::Slow && consumer.probe.as_ref().is_some_and(|probe| probe.is_waiting())
        };
        if self.consumers.get(consumer_id).is_some_and(is_silent) {
            self.masking.was_silent = true;
            self.warn_of_batches(consumer_id, NO_INDEX_ACKS);
        }
    }

    /// Warns if an acknowledgement timeout may have caused a request for these ids, or without any, for all.
    pub(super) fn observe_redelivery(&mut self, consumer_id: u64, ids: &[Position]) {
        let completed = self.consumers.get(consumer_id).and_then(|consumer| consumer.first_completed);
        if let Some(warning) = completed.and_then(|id| timeout_warning(&id, ids, self.consumers.is_shared()))
        {
            self.warn_of_batches(consumer_id, warning);
        }
    }

    /// Starts the resends that are due, and returns when to call this again.
    pub(crate) fn start_resends(&mut self, now: Instant) -> Option<Instant> {
        if self.masking.check_at.take_if(|at| *at <= now).is_none() {
            return self.masking.check_at;
        }
        for id in Vec::from_iter(self.consumers.ids()) {
            let Some(ConsumerState { probe: Some(probe), pace, .. }) = self.consumers.get_mut(id) else {
                continue;
            };
            if probe.is_waiting() {
                self.masking.check_at = Some(now + CHECK_INTERVAL);
            }
            if let Some(part) = probe.take_due(*pace, now.into_std()) {
                self.send_aligned(id, part);
            }
        }
        self.masking.check_at
    }

    fn send_aligned(&mut self, consumer_id: u64, part: Part) {
        if let Some(open) = self.parts.get_mut(part) {
            open.precedent = Some(Precedent::AwaitsAligned(consumer_id));
            self.set_state(part, PartState::Ready);
        }
    }

    /// Returns the consumer that alone may get a part, because it awaits the aligned copy. Only a Shared subscription has a
    /// choice.
    pub(super) fn awaits_aligned(&self, part: Part) -> Option<u64> {
        if self.consumers.kind() != Some(SubscriptionType::Shared) {
            return None;
        }
        match self.parts.get(part)?.precedent? {
            Precedent::AwaitsAligned(id) => self.consumers.get(id).map(|_| id),
            Precedent::Masked(_) | Precedent::Rewritten(_) => None,
        }
    }

    /// Returns the forms in which to prepare a part again. `usual` are those that a new one needs.
    pub(super) fn forms_for_replay(&self, open: &OpenPart, usual: BatchForms) -> BatchForms {
        let is_connected = |id| self.consumers.get(id).is_some();
        match open.precedent {
            Some(Precedent::AwaitsAligned(id)) if is_connected(id) => {
                let is_ordered = self.consumers.kind() != Some(SubscriptionType::Shared);
                let aligned = Some(if is_ordered { self.limits.max_rebuilt_bytes } else { 0 });
                BatchForms { rewritten: true, aligned, ..BatchForms::default() }
            }
            Some(Precedent::Rewritten(id)) if is_connected(id) => BatchForms { rewritten: true, ..usual },
            _ => usual,
        }
    }

    fn warn_of_batches(&mut self, consumer_id: u64, warning: &'static str) {
        if let Some(consumer) = self.consumers.get_mut(consumer_id)
            && consumer.batch_warning.replace(warning) != Some(warning)
        {
            self.masking.unlogged = Some(warning);
        }
    }

    /// Takes a new warning about a consumer's batches, for the log.
    pub(crate) fn take_batch_warning(&mut self) -> Option<&'static str> {
        self.masking.unlogged.take()
    }
}
