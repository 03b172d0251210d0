//! Adaptive batch sizing: the number of messages in one filter call.
//!
//! A call has one deadline regardless of its size, so a correct but slow filter can miss it on a thousand
//! messages although each would pass individually. In addition, a worker yields the CPU between calls, which
//! is the only point at which a native library can. Calls of an expensive filter therefore restart at one
//! message and grow while they stay short.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use weir_registry::ConfiguredExtension;
use weir_types::clock::Stopwatch;

/// A filter is expensive if two consecutive calls take longer than this. A single slow call may only have
/// waited for a CPU.
const SLOW_CALL_THRESHOLD: Duration = Duration::from_millis(1);

/// Target duration of an expensive filter's calls. Half to twice this is accepted.
const TARGET_CALL_DURATION: Duration = Duration::from_micros(120);

/// The target is raised to this multiple of the fastest call, so that the fixed overhead of a call stays a
/// small fraction.
const FASTEST_CALL_FACTOR: u32 = 8;

/// Upper bound of the target. It is far below the 500 ms by which a call's deadline exceeds that of one
/// message.
pub(super) const MAX_CALL_DURATION: Duration = Duration::from_millis(100);

/// After this many full calls the size restarts at one message, because the cost of a call may have changed.
const RESET_AFTER_CALLS: u32 = 1024;

/// After this many fast calls, a size that failed earlier is tried again.
const FAST_CALLS_BEFORE_RETRY: u32 = 64;

/// At this batch size a filter no longer counts as slow, and its state is dropped.
const UNLIMITED_BATCH_SIZE: usize = 1 << 14;

/// One thread's batch sizers for recently slow filters, by [`ConfiguredExtension::id`]. Usually empty.
#[derive(Default)]
pub(super) struct BatchSizers(HashMap<u64, (Weak<ConfiguredExtension>, BatchSizer)>);

struct BatchSizer {
    /// Maximum number of messages per call.
    max_messages: usize,
    /// The size at which a call failed.
    failed_size: usize,
    /// Number of fast calls since that failure.
    fast_calls: u32,
    /// Duration of the fastest call, and number of full calls, since the size restarted at one.
    fastest: Duration,
    full_calls: u32,
}

impl BatchSizers {
    pub(super) fn max_messages(&self, filter: &ConfiguredExtension) -> usize {
        if self.0.is_empty() {
            return usize::MAX;
        }
        self.0.get(&filter.id()).map_or(usize::MAX, |(_, sizer)| sizer.max_messages)
    }

    /// Records a successful call.
    pub(super) fn record_call(&mut self, filter: &Arc<ConfiguredExtension>, messages: usize, took: Duration) {
        if took <= SLOW_CALL_THRESHOLD && self.0.is_empty() {
            return;
        }
        match self.0.get_mut(&filter.id()) {
            Some((_, sizer)) => {
                sizer.record_call(messages, took);
                if sizer.max_messages >= UNLIMITED_BATCH_SIZE {
                    self.0.remove(&filter.id());
                }
            }
            None if took > 2 * MAX_CALL_DURATION => self.entry(filter).restart(),
            None if took > SLOW_CALL_THRESHOLD => _ = self.entry(filter),
            None => {}
        }
    }

    /// Records that a call of this size failed although each message evaluated individually afterwards
    /// passed.
    pub(super) fn record_oversized_call(&mut self, filter: &Arc<ConfiguredExtension>, messages: usize) {
        if messages > 1 {
            let sizer = self.entry(filter);
            (sizer.failed_size, sizer.fast_calls) = (messages, 0);
            sizer.restart();
        }
    }

    fn entry(&mut self, filter: &Arc<ConfiguredExtension>) -> &mut BatchSizer {
        self.0.retain(|_, (entry, _)| entry.strong_count() > 0);
        let new = || (Arc::downgrade(filter), BatchSizer::AFTER_SLOW_CALL);
        &mut self.0.entry(filter.id()).or_insert_with(new).1
    }
}

impl BatchSizer {
    /// The state after one slow call. The next call decides whether the filter is expensive.
    const AFTER_SLOW_CALL: Self = Self {
        max_messages: usize::MAX,
        failed_size: usize::MAX,
        fast_calls: 0,
        fastest: MAX_CALL_DURATION,
        full_calls: 0,
    };

    fn restart(&mut self) {
        (self.max_messages, self.fastest, self.full_calls) = (1, MAX_CALL_DURATION, 0);
    }

    fn record_call(&mut self, messages: usize, took: Duration) {
        if self.max_messages == Self::AFTER_SLOW_CALL.max_messages {
            if took > SLOW_CALL_THRESHOLD {
                self.restart();
            }
            return;
        }
        let is_full = messages >= self.max_messages;
        self.full_calls += u32::from(is_full);
        self.fastest = self.fastest.min(took);
        let target = (self.fastest * FASTEST_CALL_FACTOR).clamp(TARGET_CALL_DURATION, MAX_CALL_DURATION);
        if self.full_calls >= RESET_AFTER_CALLS || took > 2 * MAX_CALL_DURATION {
            self.restart();
        } else if took > 2 * target {
            self.max_messages = (messages / 2).max(1);
        } else if took < target / 2 && is_full {
            self.fast_calls += 1;
            if self.max_messages * 2 < self.failed_size || self.fast_calls >= FAST_CALLS_BEFORE_RETRY {
                (self.max_messages, self.fast_calls) = (self.max_messages * 2, 0);
            }
        }
    }
}

/// A filter's time budget for one batch, in active time. Waiting for a CPU does not count.
pub(super) struct TimeBudget {
    start: Instant,
    stopwatch: Stopwatch,
    /// The sum of all laps.
    pub(super) active: Duration,
    /// Time spent in failed calls, and its limit.
    pub(super) failed_time: Duration,
    isolation_budget: Duration,
    /// Limit on the time spent in successful calls.
    time_slice: Option<Duration>,
}

impl TimeBudget {
    pub(super) fn new(
        filter: &ConfiguredExtension,
        isolation_budget: Duration,
        time_slice: Option<Duration>,
    ) -> Self {
        let stopwatch = Stopwatch::start(!filter.is_component());
        Self {
            start: stopwatch.last_lap(),
            stopwatch,
            active: Duration::ZERO,
            failed_time: Duration::ZERO,
            isolation_budget,
            time_slice,
        }
    }

    /// Returns the time since the previous lap, or since the start.
    pub(super) fn lap(&mut self) -> Duration {
        let lap = self.stopwatch.lap();
        self.active += lap;
        lap
    }

    /// Excludes the time since the last call from the measurement.
    pub(super) fn skip(&mut self) {
        let before = self.stopwatch.last_lap();
        self.stopwatch.lap();
        self.start += self.stopwatch.last_lap().duration_since(before);
    }

    /// Returns the wall-clock time from the start to the end of the last call, for the latency metrics.
    pub(super) fn spent(&self) -> Duration {
        self.stopwatch.last_lap().duration_since(self.start)
    }

    /// Returns the time spent in successful calls.
    pub(super) fn success_time(&self) -> Duration {
        self.active.saturating_sub(self.failed_time)
    }

    /// Returns whether the budget is used up, so that the remaining messages must wait.
    pub(super) fn is_exhausted(&self) -> bool {
        self.failed_time >= self.isolation_budget
            || self.time_slice.is_some_and(|time_slice| self.success_time() >= time_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the call size that a batch of 1,000 messages converges to, given the costs per call and per
    /// message in microseconds.
    fn settles_at(sizer: &mut BatchSizer, call: u64, message: u64) -> usize {
        for _ in 0..RESET_AFTER_CALLS + 20 {
            let messages = sizer.max_messages.min(1000);
            sizer.record_call(messages, Duration::from_micros(call + message * messages as u64));
        }
        sizer.max_messages.min(1000)
    }

    #[test]
    fn call_size_converges_according_to_cost() {
        for (call, message, messages) in [(1, 10, 8), (1, 1000, 8), (1, 60_000, 1), (2000, 1, 1000)] {
            assert_eq!(
                settles_at(&mut { BatchSizer::AFTER_SLOW_CALL }, call, message),
                messages,
                "{call} {message}"
            );
        }
    }

    #[test]
    fn call_size_adapts_when_costs_change() {
        let mut sizer = BatchSizer::AFTER_SLOW_CALL;
        let costs = [(1, 2), (1, 50), (100, 0)];
        assert_eq!(costs.map(|(call, message)| settles_at(&mut sizer, call, message)), [32, 8, 1000]);
    }
}
