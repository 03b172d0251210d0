//! Rate-limited logging of recurring failures: when they start, once a minute while they last, and when they
//! end.
//!
//! A full disk fails every write of every cursor, twice a second. An operator needs to know when that started
//! and whether it is over.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// One kind of recurring failure, which can affect many sources at once.
#[derive(Default)]
pub(crate) struct RecurringFailure(Mutex<FailureState>);

#[derive(Default)]
struct FailureState {
    failing_sources: usize,
    /// Failures since the first source started failing.
    failures: u64,
    reported_at: Option<Instant>,
}

/// One source of a [`RecurringFailure`]. Dropping it ends its failing state.
pub(crate) struct FailureSource {
    failure: Arc<RecurringFailure>,
    is_failing: bool,
}

/// The data for a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FailureReport {
    /// The number of sources that are failing, or were the last to fail.
    pub failing_sources: usize,
    /// Failures since the first source started failing.
    pub failures: u64,
}

impl FailureSource {
    pub(crate) fn new(failure: &Arc<RecurringFailure>) -> Self {
        Self { failure: Arc::clone(failure), is_failing: false }
    }

    /// Records a failure. Returns a report if one should be logged.
    pub(crate) fn record_failure(&mut self, now: Instant) -> Option<FailureReport> {
        let mut state = self.failure.0.lock();
        state.failing_sources += usize::from(!std::mem::replace(&mut self.is_failing, true));
        state.failures += 1;
        if state.reported_at.is_some_and(|report| now.saturating_duration_since(report) < REPORT_INTERVAL) {
            return None;
        }
        state.reported_at = Some(now);
        Some(FailureReport { failing_sources: state.failing_sources, failures: state.failures })
    }

    /// Records a success. Returns a report if this was the last failing source.
    pub(crate) fn record_success(&mut self) -> Option<FailureReport> {
        if !std::mem::replace(&mut self.is_failing, false) {
            return None;
        }
        let mut state = self.failure.0.lock();
        state.failing_sources -= 1;
        if state.failing_sources > 0 {
            return None;
        }
        let FailureState { failures, .. } = std::mem::take(&mut *state);
        Some(FailureReport { failing_sources: 1, failures })
    }
}

impl Drop for FailureSource {
    fn drop(&mut self) {
        // A dropped source has not recovered, so nothing is logged.
        let _report = self.record_success();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_start_once_a_minute_and_recovery_of_all_sources() {
        let (failure, start) = (Arc::new(RecurringFailure::default()), Instant::now());
        let (mut one, mut other) = (FailureSource::new(&failure), FailureSource::new(&failure));
        assert_eq!(one.record_success(), None, "nothing has failed");
        let report = |failing_sources, failures| Some(FailureReport { failing_sources, failures });
        assert_eq!(one.record_failure(start), report(1, 1));
        for n in 1..120 {
            assert_eq!(other.record_failure(start + REPORT_INTERVAL * n / 120), None);
        }
        assert_eq!(one.record_failure(start + REPORT_INTERVAL), report(2, 121));
        assert_eq!(one.record_failure(start + REPORT_INTERVAL), None);
        assert_eq!(one.record_success(), None, "the other source is still failing");
        assert_eq!(one.record_success(), None);
        assert_eq!(other.record_success(), report(1, 122));
        assert_eq!(
            other.record_failure(start + REPORT_INTERVAL),
            report(1, 1),
            "a new failure is reported again"
        );
        drop(other);
        assert_eq!(
            one.record_failure(start + REPORT_INTERVAL),
            report(1, 1),
            "a dropped source no longer counts"
        );
    }
}
