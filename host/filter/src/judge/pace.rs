//! Adaptive batch sizing: the number of messages in one filter call.
//!
//! A call has one deadline regardless of its size, so a correct but slow filter can miss it on a thousand
//! messages although each would pass individually. In addition, a worker yields the CPU between calls, which
//! is the only point at which a native library can. Calls of an expensive filter therefore restart at one
//! message and grow while they stay short.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use weir_extension::Configured;
use weir_extension::clock::Stopwatch;

/// A filter is expensive if two consecutive calls take longer than this. A single slow call may only have
/// waited for a CPU.
const LONG: Duration = Duration::from_millis(1);

/// Target duration of an expensive filter's calls. Half to twice this is accepted.
const BRIEF: Duration = Duration::from_micros(120);

/// The target is raised to this multiple of the fastest call, so that the fixed overhead of a call stays a
/// small fraction.
const QUICKEST_CALLS: u32 = 8;

/// Upper bound of the target. It is far below the 500 ms by which a call's deadline exceeds that of one
/// message.
pub(crate) const A_MOMENT: Duration = Duration::from_millis(100);

/// After this many full calls the size restarts at one message, because the cost of a call may have changed.
const ANEW_AFTER: u32 = 1024;

/// After this many fast calls, a size that failed earlier is tried again.
const QUICK_CALLS: u32 = 64;

/// At this batch size a filter no longer counts as slow, and its state is dropped.
const AS_MANY_AS_COME: usize = 1 << 14;

/// One thread's batch sizers for recently slow filters, by [`Configured::id`]. Usually empty.
#[derive(Default)]
pub(crate) struct Paces(HashMap<u64, (Weak<Configured>, Pace)>);

struct Pace {
    /// Maximum number of messages per call.
    most: usize,
    /// The size at which a call failed.
    too_much: usize,
    /// Number of fast calls since that failure.
    quick: u32,
    /// Duration of the fastest call, and number of full calls, since the size restarted at one.
    quickest: Duration,
    n_full: u32,
}

impl Paces {
    /// Returns the maximum number of messages in one call of this filter.
    pub(crate) fn most(&self, filter: &Configured) -> usize {
        if self.0.is_empty() {
            return usize::MAX;
        }
        self.0.get(&filter.id()).map_or(usize::MAX, |(_, pace)| pace.most)
    }

    /// Records a successful call.
    pub(crate) fn went(&mut self, filter: &Arc<Configured>, messages: usize, took: Duration) {
        if took <= LONG && self.0.is_empty() {
            return;
        }
        match self.0.get_mut(&filter.id()) {
            Some((_, pace)) => {
                pace.went(messages, took);
                if pace.most >= AS_MANY_AS_COME {
                    self.0.remove(&filter.id());
                }
            }
            None if took > 2 * A_MOMENT => self.of(filter).begin(),
            None if took > LONG => _ = self.of(filter),
            None => {}
        }
    }

    /// Records that a call of this size failed although each message evaluated individually afterwards
    /// passed.
    pub(crate) fn was_too_much(&mut self, filter: &Arc<Configured>, messages: usize) {
        if messages > 1 {
            let pace = self.of(filter);
            (pace.too_much, pace.quick) = (messages, 0);
            pace.begin();
        }
    }

    fn of(&mut self, filter: &Arc<Configured>) -> &mut Pace {
        self.0.retain(|_, (of, _)| of.strong_count() > 0);
        &mut self.0.entry(filter.id()).or_insert_with(|| (Arc::downgrade(filter), Pace::ONCE_LONG)).1
    }
}

impl Pace {
    /// The state after one slow call. The next call decides whether the filter is expensive.
    const ONCE_LONG: Self =
        Self { most: usize::MAX, too_much: usize::MAX, quick: 0, quickest: A_MOMENT, n_full: 0 };

    fn begin(&mut self) {
        (self.most, self.quickest, self.n_full) = (1, A_MOMENT, 0);
    }

    fn went(&mut self, messages: usize, took: Duration) {
        if self.most == Self::ONCE_LONG.most {
            if took > LONG {
                self.begin();
            }
            return;
        }
        let is_full = messages >= self.most;
        self.n_full += u32::from(is_full);
        self.quickest = self.quickest.min(took);
        let aim = (self.quickest * QUICKEST_CALLS).clamp(BRIEF, A_MOMENT);
        if self.n_full >= ANEW_AFTER || took > 2 * A_MOMENT {
            self.begin();
        } else if took > 2 * aim {
            self.most = (messages / 2).max(1);
        } else if took < aim / 2 && is_full {
            self.quick += 1;
            if self.most * 2 < self.too_much || self.quick >= QUICK_CALLS {
                (self.most, self.quick) = (self.most * 2, 0);
            }
        }
    }
}

/// A filter's time budget for one batch, in active time. Waiting for a CPU does not count.
pub(crate) struct Clock {
    began: Instant,
    stopwatch: Stopwatch,
    /// The sum of all laps.
    active: Duration,
    /// Time spent in failed calls, and its limit.
    lost: Duration,
    patience: Duration,
    /// Limit on the time spent in successful calls.
    turn: Option<Duration>,
}

impl Clock {
    pub(crate) fn new(filter: &Configured, patience: Duration, turn: Option<Duration>) -> Self {
        let stopwatch = Stopwatch::start(!filter.is_component());
        Self {
            began: stopwatch.last_lap(),
            stopwatch,
            active: Duration::ZERO,
            lost: Duration::ZERO,
            patience,
            turn,
        }
    }

    /// Returns the time since the previous lap, or since the start.
    pub(crate) fn lap(&mut self) -> Duration {
        let lap = self.stopwatch.lap();
        self.active += lap;
        lap
    }

    /// Excludes the time since the last call from the measurement.
    pub(crate) fn skip(&mut self) {
        let before = self.stopwatch.last_lap();
        self.stopwatch.lap();
        self.began += self.stopwatch.last_lap().duration_since(before);
    }

    /// Records time spent in a failed call.
    pub(crate) fn lose(&mut self, time: Duration) {
        self.lost += time;
    }

    /// Returns the wall-clock time from the start to the end of the last call, for the latency metrics.
    pub(crate) fn spent(&self) -> Duration {
        self.stopwatch.last_lap().duration_since(self.began)
    }

    /// Returns the active time from the start to the end of the last call.
    pub(crate) fn active(&self) -> Duration {
        self.active
    }

    /// Returns whether the budget is used up, so that the remaining messages must wait.
    pub(crate) fn is_up(&self) -> bool {
        let going = self.active.saturating_sub(self.lost);
        self.lost >= self.patience || self.turn.is_some_and(|turn| going >= turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the call size that a batch of 1,000 messages converges to, given the costs per call and per
    /// message in microseconds.
    fn settles_at(pace: &mut Pace, call: u64, message: u64) -> usize {
        for _ in 0..ANEW_AFTER + 20 {
            let messages = pace.most.min(1000);
            pace.went(messages, Duration::from_micros(call + message * messages as u64));
        }
        pace.most.min(1000)
    }

    #[test]
    fn call_size_converges_according_to_cost() {
        for (call, message, messages) in [(1, 10, 8), (1, 1000, 8), (1, 60_000, 1), (2000, 1, 1000)] {
            assert_eq!(settles_at(&mut { Pace::ONCE_LONG }, call, message), messages, "{call} {message}");
        }
    }

    #[test]
    fn call_size_adapts_when_costs_change() {
        let mut pace = Pace::ONCE_LONG;
        let costs = [(1, 2), (1, 50), (100, 0)];
        assert_eq!(costs.map(|(call, message)| settles_at(&mut pace, call, message)), [32, 8, 1000]);
    }
}
