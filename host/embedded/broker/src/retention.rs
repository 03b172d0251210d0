//! Ledger retention: decides which ledgers of a topic are still needed.
//!
//! A ledger is deleted when every subscription has acknowledged all its messages, none of them is
//! quarantined, and the retention policy does not retain it. The open ledger is never deleted.
//! `broker/maintenance.rs` checks the loaded topics periodically.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_store::LedgerInfo;
use weir_types::Position;

/// Retention settings for acknowledged messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// An acknowledged ledger is deleted if the topic has at least this many bytes without it. `None` sets no
    /// size limit. Default: 0. Pulsar: `defaultRetentionSizeInMB`.
    pub size: Option<u64>,
    /// An acknowledged ledger is deleted if it has been closed for longer than this. `None` sets no time
    /// limit. Default: zero. Pulsar: `defaultRetentionTimeInMinutes`.
    pub time: Option<Duration>,
    /// Interval between retention checks. Default: 120 s. Pulsar: `retentionCheckIntervalInSeconds`.
    pub check: Duration,
}

/// The retention policy of a namespace or topic. As in Pulsar's `RetentionPolicies`, −1 means unlimited, and
/// 0 for both fields retains nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct RetentionPolicy {
    /// Retention time in minutes.
    pub time: i32,
    /// Retention size in mebibytes.
    pub size: i64,
}

impl Default for Retention {
    /// Returns Pulsar's default, which retains no acknowledged messages.
    fn default() -> Self {
        Self { size: Some(0), time: Some(Duration::ZERO), check: Duration::from_secs(120) }
    }
}

impl Retention {
    /// Applies the policy of a namespace or topic.
    #[must_use]
    pub fn with_overrides(self, policy: Option<RetentionPolicy>) -> Self {
        let Some(RetentionPolicy { time, size }) = policy else { return self };
        Self {
            size: u64::try_from(size).ok().map(|size| size.saturating_mul(1024 * 1024)),
            time: u64::try_from(time).ok().map(|minutes| Duration::from_secs(60 * minutes)),
            ..self
        }
    }

    /// Returns the id of the first ledger to retain. `ledgers` are the topic's ledgers, oldest first and
    /// ending with the open one. `mark_deletes` are the subscriptions' mark-delete positions. `now` is in
    /// milliseconds since the Unix epoch.
    ///
    /// Exceeding either `size` or `time` deletes a ledger, so both must be set to retain anything.
    ///
    /// Source: Pulsar `ManagedLedgerImpl.internalTrimLedgers`. Unlike in Pulsar, connected readers also
    /// prevent deletion.
    pub(crate) fn first_retained(
        &self,
        ledgers: &[LedgerInfo],
        mark_deletes: &[Option<Position>],
        now: u64,
    ) -> u64 {
        let Some((open, closed)) = ledgers.split_last() else { return 0 };
        let mut remaining: u64 = ledgers.iter().map(|ledger| ledger.contents.bytes).sum();
        for ledger in closed {
            remaining -= ledger.contents.bytes;
            let needed = mark_deletes.iter().any(|mark_delete| !is_acknowledged(ledger, *mark_delete));
            let exceeds_size = self.size.is_some_and(|size| remaining >= size);
            let age = Duration::from_millis(now.saturating_sub(ledger.closed_at.unwrap_or(now)));
            let too_old = self.time.is_some_and(|time| age > time);
            if needed || !(exceeds_size || too_old) {
                return ledger.ledger;
            }
        }
        open.ledger
    }
}

/// Returns whether a mark-delete position is at or after a ledger's last entry.
fn is_acknowledged(ledger: &LedgerInfo, mark_delete: Option<Position>) -> bool {
    mark_delete.is_some_and(|mark_delete| {
        mark_delete.ledger > ledger.ledger
            || (mark_delete.ledger == ledger.ledger
                && mark_delete.entry.saturating_add(1) >= ledger.contents.entries)
    })
}

#[cfg(test)]
mod tests {
    use weir_store::Counts;

    use super::*;

    const KEEP_NOTHING: Retention =
        Retention { size: Some(0), time: Some(Duration::ZERO), check: Duration::ZERO };

    /// Returns ledgers with ids from 1, each with ten entries and 100 bytes. Ledger `n` was closed at `n *
    /// 1000`; the last is open.
    fn ledgers(count: u64) -> Vec<LedgerInfo> {
        let one = |ledger| LedgerInfo {
            ledger,
            created_at: 0,
            closed_at: (ledger < count).then_some(ledger * 1000),
            contents: Counts { entries: 10, messages: 10, bytes: 100 },
            offloaded: None,
        };
        (1..=count).map(one).collect()
    }

    fn at(ledger: u64, entry: u64) -> Option<Position> {
        Some(Position { ledger, entry })
    }

    #[test]
    fn slowest_subscription_retains_its_ledger() {
        let check = |mark_deletes: &[Option<Position>], first: u64| {
            assert_eq!(
                KEEP_NOTHING.first_retained(&ledgers(4), mark_deletes, 10_000),
                first,
                "{mark_deletes:?}"
            );
        };
        check(&[], 4);
        check(&[None], 1);
        check(&[at(1, 8)], 1);
        check(&[at(1, 9)], 2);
        check(&[at(1, u64::MAX)], 2);
        check(&[at(2, 0)], 2);
        check(&[at(4, 9)], 4);
        check(&[at(4, 9), at(2, 3)], 2);
        check(&[at(4, 9), None], 1);
        assert_eq!(KEEP_NOTHING.first_retained(&[], &[None], 0), 0);
        assert_eq!(KEEP_NOTHING.first_retained(&ledgers(1), &[], 10_000), 1, "the open ledger is retained");
    }

    #[test]
    fn policy_uses_minutes_and_mebibytes() {
        let check = |time, size, expected| {
            let Retention { time, size, .. } =
                KEEP_NOTHING.with_overrides(Some(RetentionPolicy { time, size }));
            assert_eq!((time.map(|time| time.as_secs()), size), expected);
        };
        check(0, 0, (Some(0), Some(0)));
        check(3, -1, (Some(180), None));
        check(-1, 2, (None, Some(2 << 20)));
        check(i32::MAX, i64::MAX, (Some(128_849_018_820), Some(u64::MAX)));
        assert_eq!(KEEP_NOTHING.with_overrides(None), KEEP_NOTHING);
    }

    #[test]
    fn acknowledged_ledgers_are_retained_by_size_and_time() {
        let check = |size, millis: Option<u64>, first: u64| {
            let time = millis.map(Duration::from_millis);
            let retention = Retention { size, time, ..KEEP_NOTHING };
            assert_eq!(retention.first_retained(&ledgers(4), &[], 3500), first, "{size:?} {time:?}");
        };
        check(None, None, 1);
        check(Some(0), None, 4);
        check(None, Some(0), 4);
        check(Some(100), None, 4);
        check(Some(101), None, 3);
        check(Some(300), None, 2);
        check(Some(301), None, 1);
        check(None, Some(2499), 2);
        check(None, Some(2500), 1);
        check(Some(1000), Some(1499), 3);
        check(Some(100), Some(1_000_000), 4);
    }
}
