//! Counts of a batch's verdicts for each filter.
//!
//! Accepted and rejected messages are counted by subtraction, so they add no cost per message.

use weir_model::VerdictCounts;

use crate::binding::MAX_FILTERS;
use crate::chain::{ChainCounts, Outcome, add_counts};

/// A result other than accept or reject.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Exception {
    Rescheduled,
    Failed,
    /// The filter failed, and the policy `deliver` passed the message on.
    Excused,
}

/// What each filter has done with a batch so far.
pub(super) struct Tally {
    /// The index of the filter that is running.
    pub(super) step: u8,
    /// The number of messages that each filter did not pass on. The step for copies and required bindings may
    /// precede those of a binding, and a consumer filter may follow.
    pub(super) stopped: [u32; 2 * MAX_FILTERS + 2],
    /// Each with its row and step.
    exceptions: Vec<(u32, u8, Exception)>,
}

impl Tally {
    pub(super) fn new() -> Self {
        Self { step: 0, stopped: [0; 2 * MAX_FILTERS + 2], exceptions: Vec::new() }
    }

    pub(super) fn record(&mut self, row: u32, exception: Exception) {
        self.exceptions.push((row, self.step, exception));
    }

    /// Forgets the rows from `end` onwards, which the next time slice evaluates again.
    pub(super) fn end_at(&mut self, end: u32, outcomes: &[Outcome], decided_by: &[u8]) {
        self.exceptions.retain(|(row, ..)| *row < end);
        for (row, outcome) in outcomes.iter().enumerate().skip(end as usize) {
            if !matches!(outcome, Outcome::Accept | Outcome::Deliver(_)) {
                self.stopped[usize::from(decided_by.get(row).copied().unwrap_or(0))] -= 1;
            }
        }
    }

    /// Adds a batch that has ended with `outcomes`, and whose steps have run in this order.
    pub(super) fn add_to(&self, counts: &mut ChainCounts, order: &[u8], outcomes: &[Outcome]) {
        let plain = |messages, accepted| VerdictCounts {
            messages,
            accepted,
            rejected: messages - accepted,
            ..VerdictCounts::default()
        };
        let mut remaining = outcomes.len() as u64;
        for step in order.iter().copied().map(usize::from) {
            let stopped = u64::from(self.stopped[step]);
            add_counts(&mut counts.steps[step], plain(remaining, remaining - stopped));
            remaining -= stopped;
        }
        add_counts(&mut counts.total, plain(outcomes.len() as u64, remaining));
        if self.exceptions.is_empty() {
            return;
        }
        for (_, step, exception) in &self.exceptions {
            exception.correct(&mut counts.steps[usize::from(*step)]);
        }
        for outcome in outcomes {
            let exception = match outcome {
                Outcome::Accept | Outcome::Reject => continue,
                Outcome::Reschedule(_) => Exception::Rescheduled,
                Outcome::Withhold(_) | Outcome::Discard(_) => Exception::Failed,
                Outcome::Deliver(_) => Exception::Excused,
            };
            exception.correct(&mut counts.total);
        }
    }
}

impl Exception {
    /// Moves a message that was counted as accepted or rejected.
    fn correct(self, counts: &mut VerdictCounts) {
        let (from, to) = match self {
            Self::Rescheduled => (&mut counts.rejected, &mut counts.rescheduled),
            Self::Failed => (&mut counts.rejected, &mut counts.failed),
            Self::Excused => (&mut counts.accepted, &mut counts.failed),
        };
        *from -= 1;
        *to += 1;
    }
}
