//! Judging messages for people who ask what a chain would say: nothing is delivered, acknowledged or counted, and no
//! filter is left alone for what it does here.

use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_extension::{Messages, aside};

use super::{Answer, Batch};
use crate::binding::OnFailure;
use crate::chain::{Called, Chain, Failure, Judgement, Paused, Pinned};
use crate::shadow::Rehearsal;
use crate::workers::Worker;

/// How long the messages of a batch that broke are judged one by one.
const ONE_BY_ONE: Duration = Duration::from_secs(2);

impl Chain {
    /// Whether a filter that broke on everything is at the end of its rest: the time to [hear a witness](Worker::hear_witness).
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
    /// Runs `work` with a worker that judges for people who ask, on instances of its own. For a thread of its own: it
    /// stands back where the processors are busy, and nothing ends a call of a native library.
    pub fn for_people<T>(work: impl FnOnce(&mut Self) -> T) -> T {
        Rehearsal::stand_back();
        aside(|| work(&mut Self::aside(ONE_BY_ONE)))
    }

    /// Asks the filters that have had to rest about the last of these messages, from elsewhere in the topic. One that gives
    /// a verdict works: it is the messages at the cursor that are bad, and they are withheld. Else a run of them would
    /// keep all that lies behind it waiting for ever.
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

    /// As [`judge`](Self::judge), for nobody: what the chain would make of these messages now. A version on trial is
    /// asked alone, and a filter that is left alone for a while is asked all the same.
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
