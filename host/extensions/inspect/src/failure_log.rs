//! Rate-limited logging of the messages on which a filter failed or that were quarantined.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::{debug, warn};
use weir_filter::{Failure, OnFailure, Outcome, Pinned};
use weir_pipeline::Indexes;
use weir_runtime::log_failed_message;
use weir_types::{MessagePosition, Position, QuarantineRow, TopicName};

/// What the logs need to know about the entry of a task.
pub trait StoredTag {
    /// Returns the entry's position.
    fn position(&self) -> Position;

    /// Returns the messages on which a filter has failed before, ascending. They have already been logged.
    fn failed_before(&self) -> &[u32];
}

/// Maximum number of messages logged per second, across all topics. A filter may fail on every message, and
/// again on each retry; the counters include all failures.
const MAX_LINES_PER_SECOND: u32 = 20;

static FAILURE_LIMIT: Mutex<LogRateLimit> =
    Mutex::new(LogRateLimit { window_start: None, logged: 0, suppressed: 0 });

static QUARANTINE_LIMIT: Mutex<LogRateLimit> =
    Mutex::new(LogRateLimit { window_start: None, logged: 0, suppressed: 0 });

/// Counts the log lines of the current second, and those suppressed.
struct LogRateLimit {
    window_start: Option<Instant>,
    logged: u32,
    suppressed: u64,
}

impl LogRateLimit {
    /// Returns `None` if the limit is reached, or else the number of lines suppressed since the last one
    /// logged.
    fn take(&mut self, now: Instant) -> Option<u64> {
        let started = self.window_start.get_or_insert(now);
        if now.saturating_duration_since(*started) >= Duration::from_secs(1) {
            (*started, self.logged) = (now, 0);
        }
        if self.logged >= MAX_LINES_PER_SECOND {
            self.suppressed += 1;
            return None;
        }
        self.logged += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

/// Logs the messages of an entry on which a filter failed. Only a message's first failure is a warning.
pub(crate) fn log_failures(
    topic: &TopicName,
    chain: &Pinned,
    tag: &impl StoredTag,
    indexes: &Indexes,
    outcomes: &[Outcome],
) {
    let subscription = chain.subscription();
    for (i, outcome) in (0..).zip(outcomes) {
        let (policy, failure) = match outcome {
            Outcome::Accept | Outcome::Reject | Outcome::Reschedule(_) => continue,
            Outcome::Deliver(failure) => ("deliver", failure),
            Outcome::Withhold(failure) if chain.on_failure() == OnFailure::Pause => ("pause", failure),
            Outcome::Withhold(failure) => ("withhold", failure),
            Outcome::Discard(failure) => ("discard", failure),
        };
        // In the other cases the filter was not called, so the message is not at fault.
        let Failure::Failed { class, identity, cause } = &**failure else { continue };
        let position @ Position { ledger, entry } = tag.position();
        let index = indexes.stored_index(i).unwrap_or(i);
        if tag.failed_before().binary_search(&index).is_ok() {
            debug!(%topic, subscription, ledger, entry, index, %failure, "filter failed on a message again");
            continue;
        }
        // The log of a class has its own limit.
        let id = position.message_id(topic, Some(index));
        chain.log_context().enter();
        log_failed_message(class.as_str(), &identity.version, &identity.sha256, &id, cause.cause());
        let Some(suppressed) = FAILURE_LIMIT.lock().take(Instant::now()) else { continue };
        warn!(
            %topic, subscription, %id, ledger, entry, index, policy, %failure, suppressed,
            "filter failed on a message"
        );
    }
}

/// Logs quarantined messages, after their rows have been persisted.
pub fn log_quarantined<'a>(
    topic: &TopicName,
    subscription: &str,
    rows: impl Iterator<Item = (MessagePosition, &'a QuarantineRow)>,
) {
    for (MessagePosition { position, index }, row) in rows {
        let Some(suppressed) = QUARANTINE_LIMIT.lock().take(Instant::now()) else { continue };
        let QuarantineRow { attempts, kind, class, reason, .. } = row;
        let (id, Position { ledger, entry }) = (position.message_id(topic, Some(index)), position);
        warn!(
            %topic, subscription, %id, ledger, entry, index, attempts, class, kind, reason, suppressed,
            "quarantined a message"
        );
    }
}

/// Logs the final failures that a subscription without a quarantine has skipped.
pub fn log_skipped(topic: &TopicName, subscription: &str, rows: &[(MessagePosition, QuarantineRow)]) {
    for (MessagePosition { position, index }, row) in rows {
        let Some(suppressed) = QUARANTINE_LIMIT.lock().take(Instant::now()) else { continue };
        let (id, Position { ledger, entry }) = (position.message_id(topic, Some(*index)), position);
        warn!(
            %topic, subscription, %id, ledger, entry, index, class = row.class, reason = row.reason, suppressed,
            "skipped a message that cannot be evaluated, because a non-durable subscription has no quarantine"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_lines_per_second_and_counts_suppressed_ones() {
        let (mut limit, now) =
            (LogRateLimit { window_start: None, logged: 0, suppressed: 0 }, Instant::now());
        for _ in 0..MAX_LINES_PER_SECOND {
            assert_eq!(limit.take(now), Some(0));
        }
        for _ in 0..7 {
            assert_eq!(limit.take(now + Duration::from_millis(999)), None);
        }
        assert_eq!(limit.take(now + Duration::from_secs(1)), Some(7));
        assert_eq!(limit.take(now + Duration::from_secs(1)), Some(0));
    }
}
