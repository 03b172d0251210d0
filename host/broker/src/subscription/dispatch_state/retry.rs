//! Retries of withheld and rescheduled messages: the backoff, the attempt limit, and the counts of waiting
//! messages.
//!
//! [`RetryRule::backoff`] and [`RetryRule::is_exhausted`] are the whole retry rule.

use std::time::Duration;

use tokio::time::Instant;
use weir_pipeline::WaitReason;

use super::open_part::WaitingMessage;
use crate::subscription::quarantine_state::QuarantineState;

/// Maximum delay by which a filter can reschedule a message.
const MAX_RESCHEDULE_DELAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Number of rescheduled messages at which no new entries are read.
const MAX_RESCHEDULED: usize = 100_000;

/// When a message is evaluated again, and when it is quarantined instead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryRule {
    pub initial_backoff: Duration,
    pub max_backoff: Duration,
    /// Attempts after which a message is quarantined. 0 disables quarantine.
    pub quarantine_after: u32,
}

impl RetryRule {
    /// Returns the backoff for a message that has already waited `times` times.
    fn backoff(&self, times: u32) -> Duration {
        self.initial_backoff.saturating_mul(1 << times.min(20)).min(self.max_backoff)
    }

    /// Returns whether a message has had enough attempts to be quarantined.
    pub(super) fn is_exhausted(&self, attempts: u32) -> bool {
        self.quarantine_after > 0 && attempts >= self.quarantine_after
    }

    /// Keeps the attempt count below the quarantine threshold. A message that was declined for one consumer
    /// is not at fault, and may wait for another indefinitely.
    pub(super) fn exempt_from_quarantine(&self, waiting: &mut WaitingMessage) {
        if self.quarantine_after > 0 {
            waiting.attempts = waiting.attempts.min(self.quarantine_after - 1);
        }
    }

    /// Returns the state of a message that must wait. `before` is its state from the previous attempt.
    pub(super) fn wait(
        &self,
        index: u32,
        wait: &WaitReason,
        before: Option<&WaitingMessage>,
        now: Instant,
        now_millis: u64,
    ) -> WaitingMessage {
        if let WaitReason::NotEvaluated(delay) = wait {
            return WaitingMessage {
                until: now + *delay,
                ..before.copied().unwrap_or(WaitingMessage::new(index, now))
            };
        }
        let before = before.filter(|before| before.since > 0);
        let (withheld_count, attempts, since) = before
            .map_or((0, 0, now_millis), |before| (before.withheld_count, before.attempts, before.since));
        let evaluated = WaitingMessage { since, was_evaluated: true, ..WaitingMessage::new(index, now) };
        match wait {
            WaitReason::Delayed(delay) | WaitReason::NotEvaluated(delay) => {
                WaitingMessage::new(index, now + *delay.min(&MAX_RESCHEDULE_DELAY))
            }
            WaitReason::Reschedule(delay, _) => {
                let attempts = attempts + u32::from(before.is_some());
                // Always apply a backoff. A message that is due immediately would take precedence over new
                // entries forever.
                let until = now + self.backoff(attempts).max(*delay.min(&MAX_RESCHEDULE_DELAY));
                WaitingMessage { until, attempts, ..evaluated }
            }
            WaitReason::Blocked => evaluated,
            WaitReason::Quarantine(_) => {
                let until = now + self.max_backoff;
                WaitingMessage {
                    until,
                    withheld_count: withheld_count + 1,
                    attempts: u32::MAX,
                    was_withheld: true,
                    ..evaluated
                }
            }
            WaitReason::Withhold(cause) => {
                let (until, attempts) =
                    (now + self.backoff(withheld_count), attempts + u32::from(cause.counts_as_attempt()));
                WaitingMessage {
                    until,
                    withheld_count: withheld_count + 1,
                    attempts,
                    was_withheld: true,
                    ..evaluated
                }
            }
        }
    }
}

/// The numbers of waiting messages in all open parts.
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

    pub(super) fn add(&mut self, messages: &[WaitingMessage], rule: &RetryRule) {
        for message in messages {
            *self.counter_of(message) += 1;
            self.overdue += usize::from(rule.is_exhausted(message.attempts));
        }
    }

    pub(super) fn remove(&mut self, messages: &[WaitingMessage], rule: &RetryRule) {
        for message in messages {
            *self.counter_of(message) -= 1;
            self.overdue -= usize::from(rule.is_exhausted(message.attempts));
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
