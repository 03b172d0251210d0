//! The rule for final failures on Pulsar subscriptions, in the gateway and the embedded broker.
//!
//! A failure is *final* if the message's bytes determine it, so that retries are futile. A broken filter fails in the
//! same way, so the retries end only with [`Evidence`] that the filters work: a recent verdict, or a *witness*, which
//! is a later entry that has a verdict. A *probe* evaluates an entry ahead of its turn, to find a witness.
//!
//! A queue applies the rule to the messages that block others. In the gateway all do, because they hold back the
//! cluster's cursor, and each reconnect would restart their attempts.

use super::RetryPolicy;

/// Number of entries after the latest verdict for which that verdict is evidence.
const MAX_ENTRIES_SINCE_VERDICT: u64 = 8;

/// Decides when a subscription gives up on a message with a final failure.
#[derive(Clone, Copy, Debug)]
pub struct FinalFailureRule {
    /// The attempts that such a message gets. `None` leaves it to the retry policy.
    attempts: Option<u32>,
}

/// What is known about the filters that have failed on a message.
#[derive(Clone, Copy, Debug)]
pub struct Evidence {
    /// See [`Pinned::gives_verdicts`](crate::Pinned::gives_verdicts).
    pub gives_verdicts: bool,
    /// The latest verdict in the message's queue.
    pub latest: LatestVerdict,
}

/// The place of the current filters' latest verdict, relative to a failed message.
#[derive(Clone, Copy, Debug)]
pub enum LatestVerdict {
    /// There has been none.
    None,
    /// This many entries earlier.
    EntriesAgo(u64),
    /// Earlier, in a queue that does not number its entries. Only the chain's count of failures limits its age.
    Earlier,
    /// In the same entry or a later one.
    Witness,
}

/// What to do with a failed message, from the most patient choice to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disposition {
    /// Follow the retry policy.
    Retry,
    /// Follow the retry policy, and meanwhile look for a witness.
    AwaitWitness,
    /// Quarantine the message, or skip it if the subscription has no quarantine.
    GiveUp,
}

impl FinalFailureRule {
    /// Creates a subscription's rule. With `is_retried`, a final failure gets all the attempts of `policy`.
    pub fn new(policy: &RetryPolicy<'_>, is_retried: bool, has_quarantine: bool) -> Self {
        let attempts = match policy.max_attempts {
            0 => None,
            _ if !is_retried => Some(1),
            // The policy itself quarantines an exhausted message. Skipping one loses it, so that needs evidence.
            attempts => (!has_quarantine).then_some(attempts),
        };
        Self { attempts }
    }

    /// Returns whether the rule ever gives up on a message.
    pub fn is_enabled(self) -> bool {
        self.attempts.is_some()
    }

    /// Decides on a message that has a final failure after this many counted attempts.
    pub fn decide(self, attempts: u32, evidence: Evidence) -> Disposition {
        match self.attempts {
            Some(allowed) if attempts >= allowed => evidence.disposition(),
            _ => Disposition::Retry,
        }
    }
}

impl Evidence {
    /// Decides on a failed message that has no attempts left.
    pub fn disposition(self) -> Disposition {
        let filters_work = match self.latest {
            LatestVerdict::None => false,
            LatestVerdict::EntriesAgo(entries) => self.gives_verdicts && entries <= MAX_ENTRIES_SINCE_VERDICT,
            LatestVerdict::Earlier => self.gives_verdicts,
            LatestVerdict::Witness => true,
        };
        if filters_work { Disposition::GiveUp } else { Disposition::AwaitWitness }
    }
}

#[cfg(test)]
mod tests {
    use super::Disposition::{AwaitWitness, GiveUp, Retry};
    use super::LatestVerdict::{Earlier, EntriesAgo, Witness};
    use super::*;
    use crate::retry::Backoff;

    #[test]
    fn retries_end_only_with_evidence_that_the_filters_work() {
        let rule = |max_attempts, is_retried, has_quarantine| {
            FinalFailureRule::new(
                &RetryPolicy::new(max_attempts, Backoff::Levels(&[])),
                is_retried,
                has_quarantine,
            )
        };
        let (durable, reader) = (rule(10, false, true), rule(10, false, false));
        let (retrying_durable, retrying_reader) = (rule(10, true, true), rule(10, true, false));
        let (unlimited_durable, unlimited_reader) = (rule(0, false, true), rule(0, true, false));
        for (rule, attempts, latest, gives_verdicts, expected) in [
            (durable, 1, LatestVerdict::None, true, AwaitWitness),
            (durable, 1, EntriesAgo(8), true, GiveUp),
            (durable, 1, EntriesAgo(9), true, AwaitWitness),
            (durable, 1, EntriesAgo(1), false, AwaitWitness),
            (durable, 1, Earlier, true, GiveUp),
            (durable, 1, Earlier, false, AwaitWitness),
            (durable, 1, Witness, false, GiveUp),
            (reader, 1, Witness, false, GiveUp),
            (reader, 99, Earlier, false, AwaitWitness),
            (retrying_durable, 10, Witness, true, Retry),
            (retrying_reader, 9, Witness, true, Retry),
            (retrying_reader, 10, Witness, true, GiveUp),
            (retrying_reader, 10, Earlier, false, AwaitWitness),
            (unlimited_durable, 99, Witness, true, Retry),
            (unlimited_reader, 99, Witness, true, Retry),
        ] {
            let evidence = Evidence { gives_verdicts, latest };
            assert_eq!(
                rule.decide(attempts, evidence),
                expected,
                "{rule:?}, attempt {attempts}, {evidence:?}"
            );
        }
    }
}
