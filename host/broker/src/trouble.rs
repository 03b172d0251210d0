//! Rate-limited logging of recurring failures: when they start, once a minute while they last, and when they
//! end.
//!
//! A full disk fails every write of every cursor, twice a second. An operator needs to know when that started
//! and whether it is over.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Interval between reports of an ongoing failure.
const BETWEEN: Duration = Duration::from_secs(60);

/// One kind of recurring failure, which can affect many sources at once.
#[derive(Default)]
pub(crate) struct Trouble(Mutex<State>);

#[derive(Default)]
struct State {
    /// The number of sources that are currently failing.
    troubled: usize,
    /// Failures since the first source started failing.
    failures: u64,
    told: Option<Instant>,
}

/// One source of a [`RecurringFailure`]. Dropping it ends its failing state.
pub(crate) struct Troubled {
    trouble: Arc<Trouble>,
    now: bool,
}

/// The data for a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The number of sources that are failing, or were the last to fail.
    pub troubled: usize,
    /// Failures since the first source started failing.
    pub failures: u64,
}

impl Troubled {
    /// Creates a source that is not failing.
    pub(crate) fn new(trouble: &Arc<Trouble>) -> Self {
        Self { trouble: Arc::clone(trouble), now: false }
    }

    /// Records a failure. Returns a report if one should be logged.
    pub(crate) fn failed(&mut self, now: Instant) -> Option<Standing> {
        let mut state = self.trouble.0.lock();
        state.troubled += usize::from(!std::mem::replace(&mut self.now, true));
        state.failures += 1;
        if state.told.is_some_and(|told| now.saturating_duration_since(told) < BETWEEN) {
            return None;
        }
        state.told = Some(now);
        Some(Standing { troubled: state.troubled, failures: state.failures })
    }

    /// Records a success. Returns a report if this was the last failing source.
    pub(crate) fn worked(&mut self) -> Option<Standing> {
        if !std::mem::replace(&mut self.now, false) {
            return None;
        }
        let mut state = self.trouble.0.lock();
        state.troubled -= 1;
        if state.troubled > 0 {
            return None;
        }
        let State { failures, .. } = std::mem::take(&mut *state);
        Some(Standing { troubled: 1, failures })
    }
}

impl Drop for Troubled {
    fn drop(&mut self) {
        // A dropped source has not recovered, so nothing is logged.
        let _untold = self.worked();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_start_once_a_minute_and_recovery_of_all_sources() {
        let (trouble, began) = (Arc::new(Trouble::default()), Instant::now());
        let (mut one, mut other) = (Troubled::new(&trouble), Troubled::new(&trouble));
        assert_eq!(one.worked(), None, "nothing has failed");
        let told = |troubled, failures| Some(Standing { troubled, failures });
        assert_eq!(one.failed(began), told(1, 1));
        for n in 1..120 {
            assert_eq!(other.failed(began + BETWEEN * n / 120), None);
        }
        assert_eq!(one.failed(began + BETWEEN), told(2, 121));
        assert_eq!(one.failed(began + BETWEEN), None);
        assert_eq!(one.worked(), None, "the other source is still failing");
        assert_eq!(one.worked(), None);
        assert_eq!(other.worked(), told(1, 122));
        assert_eq!(other.failed(began + BETWEEN), told(1, 1), "a new failure is reported again");
        drop(other);
        assert_eq!(one.failed(began + BETWEEN), told(1, 1), "a dropped source no longer counts");
    }
}
