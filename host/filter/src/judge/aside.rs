//! Dry-run evaluation, for diagnostics and probe messages. Nothing is delivered, acknowledged or counted, and
//! failures do not open a circuit breaker.

use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_extension::{Messages, aside};

use super::{Answer, Batch};
use crate::binding::OnFailure;
use crate::chain::{Called, Chain, Failure, Judgement, Paused, Pinned};
use crate::shadow::Rehearsal;
use crate::workers::Worker;

/// Time allowed for evaluating the messages of a failed batch individually.
const ONE_BY_ONE: Duration = Duration::from_secs(2);

impl Chain {
    /// Returns whether a circuit breaker's backoff has expired, so that a [probe
    /// message](Worker::evaluate_probe) is due.
    pub fn wants_witness(self: &Arc<Self>) -> bool {
        let Some(chain) = self.pin_if_known() else { return false };
        chain.filters().any(|(called, breaker)| {
            let Ok(Called { filter, .. }) = called else { return false };
            let Some(known) = breaker.failures(filter.id()) else { return false };
            known.has_rested(filter.id()) && known.resting(filter.id(), Instant::now()).is_none()
        })
    }
}

impl Worker {
    /// Runs `work` with a dry-run worker that has its own filter instances. Call this on a dedicated thread:
    /// it lowers the thread's priority, and a call into a native library cannot be interrupted.
    pub fn for_people<T>(work: impl FnOnce(&mut Self) -> T) -> T {
        Rehearsal::stand_back();
        aside(|| work(&mut Self::aside(ONE_BY_ONE)))
    }

    /// Evaluates the last of `messages`, taken from elsewhere in the topic, with each filter whose circuit
    /// breaker has opened. A verdict shows that the filter works and that the messages at the cursor are at
    /// fault, so those are withheld. Without the probe, a run of poison messages would block all later
    /// messages forever.
    pub fn hear_witness(&mut self, chain: &Pinned, messages: &Messages<'_>) {
        let Some(last) = (0..).take(messages.len()).last() else { return };
        chain.about().begin();
        for (called, breaker) in chain.filters() {
            let Ok(Called { filter, .. }) = called else { continue };
            let has_rested = breaker.failures(filter.id()).is_some_and(|known| known.has_rested(filter.id()));
            if has_rested
                && !chain.is_left_alone(filter)
                && self.ask_aside(filter, messages, &[last]).0.iter().any(Answer::is_verdict)
            {
                breaker.lock().worked_elsewhere(filter.id());
            }
        }
    }

    /// Like [`evaluate`](Self::evaluate), as a dry run: returns what the chain would decide now. A version on
    /// trial is called without its fallback, and an open circuit breaker is ignored.
    pub fn judge_aside(&mut self, chain: &Pinned, messages: &Messages<'_>) -> Judgement {
        chain.about().begin();
        let mut batch = Batch::new(messages.len(), chain.on_failure());
        for (nth, (filter, _breaker)) in (0..).zip(chain.filters()) {
            if batch.rows.is_empty() {
                break;
            }
            let filter = match filter {
                Ok(called) => &called.filter,
                Err(unavailable) => match batch.pass_over(unavailable.clone()) {
                    Some(paused) => return Judgement::Paused(paused),
                    None => continue,
                },
            };
            if chain.is_left_alone(filter) {
                if batch.policy != OnFailure::Deliver {
                    return Judgement::Paused(Paused::does_not_come_back(filter));
                }
                batch.deliver_all(Failure::Away { class: filter.class().clone() });
                continue;
            }
            let (answers, _took) = self.ask_aside(filter, messages, &batch.rows);
            batch.apply(filter, nth, batch.policy, answers);
        }
        self.note_decided_by(batch.decided_by);
        Judgement::Judged(batch.outcomes)
    }
}
