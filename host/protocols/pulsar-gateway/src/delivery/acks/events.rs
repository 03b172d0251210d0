//! The one entry point for what happens to a consumer, apart from its deliveries.
//!
//! The gateway and the model test only report events and carry out the effects, so the model covers every rule.

use std::time::Instant;

use weir_pipeline::resend::{NO_INDEX_ACKS, timeout_warning};
use weir_state::Mark;
use weir_types::Position;
use weir_wire::pulsar::command::{Command, CommandAck};

use super::{Acks, Grouping};
use crate::delivery::advice;
use crate::delivery::batch_form::{Circumstances, Finding, Resend};
use crate::delivery::queue::{Delivery, Form};

/// Maximum number of ids in one acknowledgement or redelivery request.
pub(crate) const MAX_IDS: usize = 1000;

/// Something that has happened to a consumer since it [subscribed](Acks::subscribed).
pub(crate) enum Event<'a> {
    /// This was the topic's last entry at some time after the consumer had subscribed.
    TopicEnd(Position),
    /// It has acknowledged cumulatively into a batch, while it was unfiltered or not yet accepted.
    ///
    /// If a later filter rewrote that batch, the client would drop the lower indexes. It remembers the acknowledgement
    /// across reconnects, so the subscription's record gets its marks now.
    RelayedAckIntoBatch,
    /// The bindings have been consulted, and the consumer is filtered. From the first time on, it stays so.
    Filtered(Circumstances),
    /// Its filters may give other verdicts than before.
    FiltersChanged(Circumstances),
    Acknowledged(CommandAck, Circumstances),
    /// The client has asked for these entries again, or without any, for all.
    RedeliveryRequested(&'a [Position]),
    /// Another Failover consumer has become the active one.
    Deactivated,
    /// A mark is now in the subscription's record.
    Recorded(Mark),
    /// It has become known whether the broker applies index acknowledgements.
    IndexAckSupport(bool),
    /// Time has passed.
    Tick,
    /// The client has sent CLOSE_CONSUMER.
    Closed,
    /// The consumer is gone, for whatever reason.
    Dropped,
}

/// What the owner of a consumer has to do after an [`Event`].
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) to_broker: Vec<CommandAck>,
    pub(crate) to_client: Option<Command>,
    /// A delivery for the queue to repeat, and its form. Only a tick has one.
    pub(crate) resend: Option<(Delivery, Form)>,
    /// Requests to the broker for entries, which the queue must drop. An empty one means all. Only a tick has any.
    pub(crate) redeliveries: Vec<Vec<Position>>,
    /// Marks to record without waiting, even if the connection ends.
    pub(crate) detached_marks: Vec<Mark>,
    pub(crate) warning: Option<&'static str>,
    /// Like a warning, but nothing needs attention.
    pub(crate) advice: Option<&'static str>,
}

impl Acks {
    /// Reacts to an event.
    pub(crate) fn handle(&mut self, event: Event<'_>, now: Instant) -> Effects {
        let mut effects = Effects::default();
        match event {
            Event::TopicEnd(last) => self.earlier.end_at(last),
            Event::RelayedAckIntoBatch => {
                let requested = self.forms.unrecorded().len();
                self.forms.observe_relayed_ack();
                self.forms.review(Circumstances::default());
                effects.detached_marks = self.forms.unrecorded()[requested..].to_vec();
            }
            Event::Filtered(circumstances) => {
                if !self.forms.is_filtered() {
                    self.start_filtering(now);
                }
                self.forms.review(circumstances);
            }
            Event::FiltersChanged(circumstances) => {
                self.batches.values_mut().for_each(|batch| batch.has_new_filters = true);
                self.forms.review(circumstances);
            }
            Event::Acknowledged(ack, circumstances) => {
                if self.forms.observe(&ack, now) == Finding::NoIndexAcks {
                    self.returns_all = true;
                    effects.warning = Some(NO_INDEX_ACKS);
                }
                self.forms.review(circumstances);
                (effects.to_broker, effects.to_client) = self.translate(ack, now);
            }
            Event::RedeliveryRequested(positions) => {
                let completed = self.first_completed.filter(|_| self.forms.client().keeps_masked_timers);
                let is_shared = self.forms.shares_subscription();
                effects.warning =
                    completed.and_then(|completed| timeout_warning(&completed, positions, is_shared));
                self.forms.withdraw(positions, now);
                if let Some(memory) = &self.memory {
                    memory.note_redelivery();
                }
            }
            Event::Deactivated => self.forms.withdraw(&[], now),
            Event::Recorded(mark) => self.forms.recorded(mark),
            Event::IndexAckSupport(is_supported) => self.set_index_ack_support(is_supported),
            Event::Tick => {
                effects.redeliveries = self.take_redeliveries(now);
                match self.forms.start_resend(now) {
                    Some(Resend::Copy(delivery, form)) => effects.resend = Some((*delivery, form)),
                    Some(Resend::Redelivery(positions)) => {
                        self.returned = positions;
                        effects.redeliveries.extend(self.take_redeliveries(now));
                    }
                    None => {}
                }
            }
            // It has lived too briefly for a resend, and its successors may leave the same batches unacknowledged.
            Event::Closed if self.forms.is_silent() => effects.warning = Some(NO_INDEX_ACKS),
            Event::Closed => effects.advice = self.makes_no_progress().then_some(advice::DROPPED_INDEX_ACKS),
            // The client's last frame may have been its first index acknowledgement.
            Event::Dropped => {
                let is_evidence = |mark: &&Mark| matches!(mark, Mark::OptionalIndexAcks | Mark::IndexAcks);
                effects.detached_marks.extend(self.forms.unrecorded().iter().filter(is_evidence));
            }
        }
        effects
    }

    /// Returns when the next [`Event::Tick`] has something to do.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.forms.resend_due().into_iter().chain(self.grouping.next_timer()).min()
    }

    fn start_filtering(&mut self, now: Instant) {
        self.forms.start();
        if self.forms.client().merges_index_acks() {
            self.grouping = Grouping::after_subscribe(now);
        }
    }

    /// Returns the requests for what the client cannot acknowledge in the form that it has.
    fn take_redeliveries(&mut self, now: Instant) -> Vec<Vec<Position>> {
        self.returned.extend(self.grouping.tick(now));
        let returned = std::mem::take(&mut self.returned);
        let requests = match std::mem::take(&mut self.returns_all) {
            true => vec![Vec::new()],
            false => returned.chunks(MAX_IDS).map(<[Position]>::to_vec).collect(),
        };
        requests.iter().for_each(|positions| self.forms.withdraw(positions, now));
        requests
    }

    /// Returns whether the next consumer would get acknowledged messages again, and have its acknowledgements dropped too.
    fn makes_no_progress(&self) -> bool {
        !self.forms.stays_masked() && self.last_dropped.is_some_and(|at| self.batches.contains_key(&at))
    }
}
