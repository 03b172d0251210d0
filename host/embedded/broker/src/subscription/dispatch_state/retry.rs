//! Waiting messages of a subscription: the in-memory back end of [`RetryPolicy`], and their counts.

use tokio::time::Instant;
use weir_filter::retry::{Attempts, Decision, MAX_RESCHEDULE_DELAY, RetryCause, RetryPolicy};
use weir_pipeline::WaitReason;

use super::open_part::WaitingMessage;
use crate::subscription::quarantine_state::QuarantineState;

/// Number of rescheduled messages at which no new entries are read.
const MAX_RESCHEDULED: usize = 100_000;

/// Returns the state of a message that must wait. `before` is its state from the previous attempt.
pub(super) fn wait(
    policy: &RetryPolicy<'_>,
    index: u32,
    reason: &WaitReason,
    before: Option<&WaitingMessage>,
    now: Instant,
    now_millis: u64,
) -> WaitingMessage {
    let fresh = WaitingMessage::new(index, now);
    let retried = before.filter(|before| before.since > 0);
    let history =
        retried.map(|before| Attempts { counted: before.attempts, backoffs: before.withheld_count });
    let since = retried.map_or(now_millis, |before| before.since);
    let evaluated = WaitingMessage { since, was_evaluated: true, ..fresh };
    let retry = |cause, was_withheld| {
        let Decision { delay, attempts, .. } = match (history, before.and_then(|before| before.interrupted)) {
            (Some(attempts), Some(due)) if now < due => policy.decide_early(attempts, cause, due - now),
            _ => policy.decide(history, cause),
        };
        let Attempts { counted: attempts, backoffs: withheld_count } = attempts;
        WaitingMessage { until: now + delay, attempts, withheld_count, was_withheld, ..evaluated }
    };
    match reason {
        WaitReason::NotEvaluated(delay) => {
            WaitingMessage { until: now + *delay, ..*before.unwrap_or(&fresh) }
        }
        WaitReason::Delayed(delay) => WaitingMessage::new(index, now + *delay.min(&MAX_RESCHEDULE_DELAY)),
        WaitReason::Blocked => evaluated,
        WaitReason::Reschedule(delay, _) => retry(RetryCause::Rescheduled(*delay), false),
        WaitReason::Withhold(cause) if cause.counts_as_attempt() => retry(RetryCause::Failed, true),
        WaitReason::Withhold(_) => retry(RetryCause::NotEvaluated, true),
        WaitReason::Quarantine(_) => WaitingMessage {
            until: now + policy.max_delay(),
            attempts: u32::MAX,
            ..retry(RetryCause::Failed, true)
        },
    }
}

#[derive(Default)]
pub(super) struct WaitingCounts {
    withheld: usize,
    /// Rescheduled, delayed and blocked messages.
    rescheduled: usize,
    /// Messages that are due for quarantine but could not be quarantined.
    overdue: usize,
}

impl WaitingCounts {
    pub(super) fn withheld(&self) -> usize {
        self.withheld
    }

    pub(super) fn rescheduled(&self) -> usize {
        self.rescheduled
    }

    pub(super) fn add(&mut self, messages: &[WaitingMessage], policy: &RetryPolicy<'_>) {
        for message in messages {
            *self.counter_of(message) += 1;
            self.overdue += usize::from(policy.is_exhausted(message.attempts));
        }
    }

    pub(super) fn remove(&mut self, messages: &[WaitingMessage], policy: &RetryPolicy<'_>) {
        for message in messages {
            *self.counter_of(message) -= 1;
            self.overdue -= usize::from(policy.is_exhausted(message.attempts));
        }
    }

    fn counter_of(&mut self, message: &WaitingMessage) -> &mut usize {
        if message.withheld_count > 0 { &mut self.withheld } else { &mut self.rescheduled }
    }

    /// Returns why no new entries may be read, if too many messages wait. `withheld` and `quarantined` are
    /// the configured limits.
    pub(super) fn read_block_reason(
        &self,
        withheld: usize,
        quarantined: usize,
        quarantine: &QuarantineState,
    ) -> Option<String> {
        if self.withheld >= withheld {
            return Some(format!(
                "the limit of {withheld} withheld messages is reached (broker.max-withheld): filters \
                     are failing on them"
            ));
        }
        if self.rescheduled >= MAX_RESCHEDULED {
            return Some(format!(
                "the limit of {MAX_RESCHEDULED} waiting messages is reached: they are rescheduled by \
                     filters, delayed by producers, or blocked by such messages"
            ));
        }
        match self.overdue {
            0 => None,
            _ if quarantine.rows() >= quarantined => Some(format!(
                "the quarantine is full with {quarantined} messages (broker.max-quarantined), and \
                     more are due for quarantine; release or drop some"
            )),
            _ => Some("messages are due for quarantine, but the quarantine cannot be written".to_owned()),
        }
    }
}
