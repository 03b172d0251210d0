//! The retry and quarantine policy: what happens to a message that got no final verdict.
//!
//! The policy does no I/O. Each back end keeps a message's [`Attempts`] and carries out the [`Decision`].
//! Pulsar subscriptions keep waiting messages in memory and use [`Backoff::Exponential`]. RocketMQ groups
//! store them in delay queues, in the embedded broker or through the gateway, and use [`Backoff::Levels`].
//!
//! | Cause | Exponential backoff | Delay levels |
//! | --- | --- | --- |
//! | failed | counts; the backoff doubles | counts; the next level |
//! | unreadable | like a failure | quarantined at once |
//! | not evaluated | the backoff doubles | the next level, up to ten minutes |
//! | rescheduled | counts from the second time; the requested delay or a longer backoff | the requested delay, rounded up |
//!
//! A message is quarantined when the attempts that count reach the limit. RocketMQ's quarantine is the group's
//! dead-letter queue. On a Pulsar subscription, the [`FinalFailureRule`] can end the retries sooner.

mod final_failure;

use std::time::Duration;

use weir_types::{CallFailure, CallFailureKind};

pub use final_failure::{Disposition, Evidence, FinalFailureRule, LatestVerdict};

/// Maximum delay by which a filter can reschedule a message under exponential backoff.
pub const MAX_RESCHEDULE_DELAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A message that could not be evaluated rises no further than the first delay level that is this long.
const MAX_NOT_EVALUATED_DELAY: Duration = Duration::from_secs(10 * 60);

/// Exponential backoff stops growing after this many doublings.
const MAX_DOUBLINGS: u32 = 20;

/// Decides when a message is evaluated again, and when it is quarantined instead.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy<'a> {
    max_attempts: u32,
    backoff: Backoff<'a>,
}

/// A schedule of growing delays. Its steps are numbered from 1.
#[derive(Clone, Copy, Debug)]
pub enum Backoff<'a> {
    /// Each step is twice as long as the one before.
    Exponential {
        /// The first delay.
        initial: Duration,
        /// The longest delay.
        max: Duration,
    },
    /// RocketMQ's delay levels. Steps beyond the last level have its delay.
    Levels(&'a [Duration]),
}

/// The reason that a message got no final verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryCause {
    /// A filter failed on the message.
    Failed,
    /// A filter asked to evaluate the message again after this delay.
    Rescheduled(Duration),
    /// The message could not be evaluated, through no fault of its own.
    NotEvaluated,
    /// The message cannot be decoded.
    Unreadable,
}

/// The retry history of one message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attempts {
    /// Attempts that count towards quarantine.
    pub counted: u32,
    /// Retries that have lengthened the backoff. With delay levels, only those without an evaluation.
    pub backoffs: u32,
}

/// What to do with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Whether to quarantine the message instead of retrying it. If the quarantine is full, the delay applies.
    pub quarantine: bool,
    /// The delay before the next evaluation.
    pub delay: Duration,
    /// The step of the backoff schedule. With delay levels, this is the level.
    pub step: u32,
    /// The history to keep with the message.
    pub attempts: Attempts,
}

impl<'a> RetryPolicy<'a> {
    /// Creates a policy that quarantines a message after `max_attempts`. With 0, there is no limit.
    pub fn new(max_attempts: u32, backoff: Backoff<'a>) -> Self {
        Self { max_attempts, backoff }
    }

    /// Decides on a message. `previous` is `None` if it has not been retried before.
    pub fn decide(&self, previous: Option<Attempts>, cause: RetryCause) -> Decision {
        use Backoff::{Exponential, Levels};
        use RetryCause::{Failed, NotEvaluated, Rescheduled, Unreadable};

        let before = previous.unwrap_or_default();
        let counted = before.counted.saturating_add(1);
        let backoffs = before.backoffs.saturating_add(1);
        let (attempts, step) = match (self.backoff, cause) {
            (Exponential { .. }, Failed | Unreadable) => (Attempts { counted, backoffs }, backoffs),
            (Exponential { .. }, NotEvaluated) => (Attempts { backoffs, ..before }, backoffs),
            // Always apply a backoff. A message that is due immediately would take precedence over new entries
            // forever.
            (Exponential { .. }, Rescheduled(_)) => {
                let counted = if previous.is_some() { counted } else { 0 };
                (Attempts { counted, backoffs: 0 }, counted.saturating_add(1))
            }
            (Levels(_), Failed | Unreadable) => (Attempts { counted, ..before }, counted),
            (Levels(levels), NotEvaluated) => {
                (Attempts { backoffs, ..before }, backoffs.min(level_for(levels, MAX_NOT_EVALUATED_DELAY)))
            }
            (Levels(levels), Rescheduled(delay)) => (before, level_for(levels, delay)),
        };
        let quarantine = match (self.backoff, cause) {
            (Levels(_), Unreadable) => true,
            (Levels(_), NotEvaluated | Rescheduled(_)) => false,
            (Levels(_), Failed) | (Exponential { .. }, _) => self.is_exhausted(attempts.counted),
        };
        let delay = match (self.backoff, cause) {
            (Exponential { .. }, Rescheduled(delay)) => self.delay(step).max(delay.min(MAX_RESCHEDULE_DELAY)),
            _ => self.delay(step),
        };
        Decision { quarantine, delay, step, attempts }
    }

    /// Decides on a message that a change of its filters has had evaluated, `remaining` before its retry. That uses up no
    /// attempt. Nor does it postpone the retry, or frequent changes would keep the message waiting forever.
    pub fn decide_early(&self, attempts: Attempts, cause: RetryCause, remaining: Duration) -> Decision {
        let Decision { delay, step, .. } = self.decide(Some(attempts), cause);
        Decision {
            quarantine: self.is_exhausted(attempts.counted),
            delay: delay.min(remaining),
            step,
            attempts,
        }
    }

    /// Returns whether this many counted attempts put a message in quarantine.
    pub fn is_exhausted(&self, counted: u32) -> bool {
        self.max_attempts > 0 && counted >= self.max_attempts
    }

    /// Caps a count of attempts just below the limit, for a message that may wait indefinitely.
    pub fn below_limit(&self, counted: u32) -> u32 {
        self.max_attempts.checked_sub(1).map_or(counted, |max| counted.min(max))
    }

    /// Returns the longest delay of the backoff schedule.
    pub fn max_delay(&self) -> Duration {
        match self.backoff {
            Backoff::Exponential { max, .. } => max,
            Backoff::Levels(levels) => levels.last().copied().unwrap_or_default(),
        }
    }

    fn delay(&self, step: u32) -> Duration {
        let index = step.saturating_sub(1);
        match self.backoff {
            Backoff::Exponential { initial, max } => {
                initial.saturating_mul(1 << index.min(MAX_DOUBLINGS)).min(max)
            }
            Backoff::Levels(levels) => levels.get(index as usize).copied().unwrap_or(self.max_delay()),
        }
    }
}

/// Returns whether the message alone determines a failure. Time and memory also depend on the load.
pub(crate) fn is_final(failure: &CallFailure) -> bool {
    use CallFailureKind::{Deadline, Error, InvalidResponse, Memory, Panic, Temporary, Trap};
    match failure.kind {
        Error | Trap | Panic | InvalidResponse => true,
        Deadline | Memory | Temporary => false,
    }
}

/// Returns the first delay level (from 1) that is at least `delay`, or the last level if none is.
fn level_for(levels: &[Duration], delay: Duration) -> u32 {
    let level = levels.iter().position(|level| *level >= delay).map_or(levels.len(), |index| index + 1);
    u32::try_from(level).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::RetryCause::{Failed, NotEvaluated, Rescheduled, Unreadable};
    use super::*;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    const EXPONENTIAL: Backoff<'_> = Backoff::Exponential { initial: secs(1), max: secs(10) };
    const LEVELS: Backoff<'_> = Backoff::Levels(&[secs(1), secs(5), secs(60), secs(600), secs(7_200)]);

    /// Returns the delay in seconds after each cause in turn, or `Q` for quarantine.
    fn history(max_attempts: u32, backoff: Backoff<'_>, causes: &[RetryCause]) -> String {
        let (policy, mut attempts) = (RetryPolicy::new(max_attempts, backoff), None);
        let decisions = causes.iter().map(|cause| {
            let decision = policy.decide(attempts, *cause);
            attempts = Some(decision.attempts);
            if decision.quarantine { "Q".to_owned() } else { decision.delay.as_secs().to_string() }
        });
        decisions.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn exponential_backoff_doubles_until_quarantine() {
        let now = Rescheduled(Duration::ZERO);
        for (max_attempts, causes, expected) in [
            (0, &[Failed; 6][..], "1 2 4 8 10 10"),
            (3, &[Failed, Unreadable, Failed], "1 2 Q"),
            (2, &[NotEvaluated, NotEvaluated, Failed, Failed], "1 2 4 Q"),
            (3, &[now; 4], "1 2 4 Q"),
            (0, &[Failed, Failed, now, Failed], "1 2 8 1"),
            (0, &[Rescheduled(secs(30)), Rescheduled(Duration::MAX)], "30 86400"),
        ] {
            assert_eq!(history(max_attempts, EXPONENTIAL, causes), expected, "{causes:?}");
        }
    }

    #[test]
    fn delay_levels_rise_until_quarantine() {
        for (max_attempts, causes, expected) in [
            (0, &[Failed; 6][..], "1 5 60 600 7200 7200"),
            (3, &[Failed, NotEvaluated, Failed, Failed], "1 1 5 Q"),
            (1, &[NotEvaluated; 5], "1 5 60 600 600"),
            (1, &[Rescheduled(Duration::ZERO); 3], "1 1 1"),
            (0, &[Unreadable], "Q"),
        ] {
            assert_eq!(history(max_attempts, LEVELS, causes), expected, "{causes:?}");
        }
    }

    #[test]
    fn delay_rounds_up_to_next_level() {
        let levels = [1, 5, 10].map(secs);
        let policy = RetryPolicy::new(0, Backoff::Levels(&levels));
        for (millis, level) in [(0, 1), (1_000, 1), (1_001, 2), (10_000, 3), (60_000, 3)] {
            assert_eq!(
                policy.decide(None, Rescheduled(Duration::from_millis(millis))).step,
                level,
                "{millis}"
            );
        }
    }

    #[test]
    fn counts_saturate_and_can_be_kept_below_the_limit() {
        let most = Attempts { counted: u32::MAX, backoffs: u32::MAX };
        for backoff in [EXPONENTIAL, LEVELS] {
            let policy = RetryPolicy::new(3, backoff);
            let decision = policy.decide(Some(most), Failed);
            assert_eq!(
                (decision.quarantine, decision.delay, decision.attempts),
                (true, policy.max_delay(), most)
            );
            assert_eq!([1, 2, 3].map(|counted| policy.below_limit(counted)), [1, 2, 2]);
            assert_eq!(RetryPolicy::new(0, backoff).below_limit(7), 7);
        }
    }
}
