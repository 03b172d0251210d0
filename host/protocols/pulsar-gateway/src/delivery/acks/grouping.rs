//! Precautions against the grouping of index acknowledgements in the Java and Go clients.
//!
//! Such a client collects them for 100 ms in one ack set for each entry, also across a reconnect and whatever their
//! numbering. While that set is pending, it drops arriving messages whose index is not in it, and merges new
//! acknowledgements into it. If the gateway cannot apply the result, nothing else would complete the batch.
//!
//! Source: Pulsar `PersistentAcknowledgmentsGroupingTracker`, and `timedAckGroupingTracker` in pulsar-client-go.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use weir_pipeline::resend::FLUSH_TIME;
use weir_types::Position;

/// Time after the last sign of a stuck batch in which the client may still complete it.
pub(super) const RETURN_DELAY: Duration = Duration::from_secs(5);

/// The timers of one consumer.
#[derive(Default)]
pub(super) struct Grouping {
    flushed_at: Option<Instant>,
    /// The batches that the client may be unable to complete, and when to deliver them again.
    stuck: BTreeMap<Position, Instant>,
    /// No later than the first of those times.
    return_at: Option<Instant>,
}

impl Grouping {
    /// Starts with a client that may have collected acknowledgements on an earlier connection.
    pub(super) fn after_subscribe(now: Instant) -> Self {
        Self { flushed_at: Some(now + FLUSH_TIME), ..Self::default() }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.flushed_at.into_iter().chain(self.return_at).min()
    }

    pub(super) fn may_be_pending(&self) -> bool {
        self.flushed_at.is_some()
    }

    pub(super) fn add_stuck(&mut self, position: Position, now: Instant) {
        self.stuck.insert(position, now + RETURN_DELAY);
        self.return_at.get_or_insert(now + RETURN_DELAY);
    }

    pub(super) fn remove_stuck(&mut self, position: Position) {
        self.stuck.remove(&position);
    }

    /// Advances the time, and returns the batches to deliver again.
    pub(super) fn tick(&mut self, now: Instant) -> BTreeSet<Position> {
        if self.flushed_at.as_ref().is_some_and(|at| *at <= now) {
            self.flushed_at = None;
        }
        if self.return_at.is_none_or(|at| now < at) {
            return BTreeSet::new();
        }
        let due = self.stuck.extract_if(.., |_, at| *at <= now).map(|(position, _)| position).collect();
        self.return_at = self.stuck.values().min().copied();
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_batches_do_not_postpone_the_return_of_a_stuck_one() {
        let (mut grouping, start) = (Grouping::default(), Instant::now());
        let at = |entry| Position { ledger: 1, entry };
        grouping.add_stuck(at(0), start);
        grouping.add_stuck(at(1), start + RETURN_DELAY / 2);
        for entry in [0, 1] {
            assert_eq!(grouping.tick(grouping.next_timer().unwrap()), [at(entry)].into());
        }
        assert_eq!(grouping.next_timer(), None);
    }
}
