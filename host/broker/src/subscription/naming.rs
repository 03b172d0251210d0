//! Rate-limited logging of the messages on which a filter failed or that were quarantined.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::{debug, warn};
use weir_filter::{Failure, Outcome, TopicName};
use weir_store::{MessagePlace, Position, Row};

use super::window::{Indexes, Task};

/// Maximum number of messages logged per second, across all topics. A filter may fail on every message, and
/// again on each retry; the counters include all failures.
const NAMED_A_SECOND: u32 = 20;

static NAMED: Mutex<Limit> = Mutex::new(Limit { since: None, named: 0, untold: 0 });

/// A separate limit for quarantined messages.
static SET_ASIDE: Mutex<Limit> = Mutex::new(Limit { since: None, named: 0, untold: 0 });

/// Counts the log lines of the current second, and those suppressed.
struct Limit {
    since: Option<Instant>,
    named: u32,
    untold: u64,
}

impl Limit {
    /// Returns `None` if the limit is reached, or else the number of lines suppressed since the last one
    /// logged.
    fn take(&mut self, now: Instant) -> Option<u64> {
        let began = self.since.get_or_insert(now);
        if now.saturating_duration_since(*began) >= Duration::from_secs(1) {
            (*began, self.named) = (now, 0);
        }
        if self.named >= NAMED_A_SECOND {
            self.untold += 1;
            return None;
        }
        self.named += 1;
        Some(std::mem::take(&mut self.untold))
    }
}

/// Logs the messages of an entry on which a filter failed. Only a message's first failure is a warning.
pub(super) fn name(
    topic: &TopicName,
    subscription: &str,
    task: &Task,
    shape: &Indexes,
    outcomes: &[Outcome],
) {
    for (nth, outcome) in (0..).zip(outcomes) {
        let (policy, failure) = match outcome {
            Outcome::Accept | Outcome::Reject | Outcome::Reschedule(_) => continue,
            Outcome::Deliver(failure) => ("deliver", failure),
            Outcome::Withhold(failure) => ("withhold", failure),
            Outcome::Discard(failure) => ("discard", failure),
        };
        // In the other cases the filter was not called, so the message is not at fault.
        if !matches!(**failure, Failure::Broke { .. }) {
            continue;
        }
        let Position { ledger, entry } = task.entry.position;
        let index = shape.original(nth).unwrap_or(nth);
        if task.broke_before.binary_search(&index).is_ok() {
            debug!(%topic, subscription, ledger, entry, index, %failure, "filter failed on a message again");
            continue;
        }
        let Some(suppressed) = NAMED.lock().take(Instant::now()) else { continue };
        warn!(
            %topic, subscription, ledger, entry, index, policy, %failure, suppressed,
            "filter failed on a message"
        );
    }
}

/// Logs quarantined messages, after their rows have been persisted.
pub(super) fn set_aside<'a>(
    topic: &TopicName,
    subscription: &str,
    rows: impl Iterator<Item = (MessagePlace, &'a Row)>,
) {
    for (MessagePlace { position: at, index }, row) in rows {
        let Some(suppressed) = SET_ASIDE.lock().take(Instant::now()) else { continue };
        let Row { times, kind, class, reason, .. } = row;
        let (ledger, entry) = (at.ledger, at.entry);
        warn!(
            %topic, subscription, ledger, entry, index, times, class, kind, reason, suppressed,
            "quarantined a message"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_lines_per_second_and_counts_suppressed_ones() {
        let (mut limit, now) = (Limit { since: None, named: 0, untold: 0 }, Instant::now());
        for _ in 0..NAMED_A_SECOND {
            assert_eq!(limit.take(now), Some(0));
        }
        for _ in 0..7 {
            assert_eq!(limit.take(now + Duration::from_millis(999)), None);
        }
        assert_eq!(limit.take(now + Duration::from_secs(1)), Some(7));
        assert_eq!(limit.take(now + Duration::from_secs(1)), Some(0));
    }
}
