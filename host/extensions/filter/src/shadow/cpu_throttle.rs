//! CPU throttle: a thread that exceeds its share of one CPU waits or skips work until its budget recovers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Period over which unused budget accumulates, so that a burst can still be evaluated.
const BURST_WINDOW: Duration = Duration::from_secs(2);

/// One whole CPU, in millionths.
const FULL_CPU_PPM: u32 = 1_000_000;

/// The CPU budget of one thread. Any thread may read it, but only one spends it.
pub(crate) struct CpuThrottle {
    /// The share of one CPU, in millionths.
    cpu_ppm: u32,
    start: Instant,
    /// The time until which the budget is spent, in nanoseconds after `start`.
    spent_until: AtomicU64,
}

impl CpuThrottle {
    pub(crate) fn new(cpu_ppm: u32) -> Self {
        Self { cpu_ppm, start: Instant::now(), spent_until: AtomicU64::new(0) }
    }

    /// Returns the time until budget is available again.
    pub(crate) fn delay(&self) -> Duration {
        self.delay_at(self.start.elapsed())
    }

    /// Charges CPU time to the budget, which is divided equally among `sharers` threads.
    pub(crate) fn spend(&self, time: Duration, sharers: usize) {
        self.spend_at(self.start.elapsed(), time, sharers);
    }

    fn delay_at(&self, now: Duration) -> Duration {
        match self.cpu_ppm {
            0 => Duration::MAX,
            // A single thread cannot exceed a whole CPU.
            FULL_CPU_PPM.. => Duration::ZERO,
            _ => Duration::from_nanos(self.spent_until.load(Ordering::Relaxed)).saturating_sub(now),
        }
    }

    fn spend_at(&self, now: Duration, time: Duration, sharers: usize) {
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let parts = u128::from(FULL_CPU_PPM) * sharers.max(1) as u128;
        let costs = time.as_nanos().saturating_mul(parts) / u128::from(self.cpu_ppm.max(1));
        let costs = u64::try_from(costs).unwrap_or(u64::MAX);
        let from = self.spent_until.load(Ordering::Relaxed).max(nanos(now.saturating_sub(BURST_WINDOW)));
        self.spent_until.store(from.saturating_add(costs), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn long_run_usage_matches_share() {
        let throttle = CpuThrottle::new(100_000);
        let (mut now, mut spent) = (Duration::ZERO, Duration::ZERO);
        while now < ms(100_000) {
            if throttle.delay_at(now).is_zero() {
                throttle.spend_at(now + ms(3), ms(3), 1);
                spent += ms(3);
                now += ms(3);
            } else {
                now += ms(1);
            }
        }
        assert!(spent >= ms(9_990) && spent <= ms(10_010), "{spent:?}");
    }

    #[test]
    fn accumulated_budget_allows_burst() {
        let throttle = CpuThrottle::new(100_000);
        let mut now = ms(60_000);
        for _ in 0..20 {
            assert_eq!(throttle.delay_at(now), Duration::ZERO, "10 % of two seconds is 200 ms");
            now += ms(10);
            throttle.spend_at(now, ms(10), 1);
        }
        for _ in 0..3 {
            now += ms(10);
            throttle.spend_at(now, ms(10), 1);
        }
        assert!(throttle.delay_at(now) > Duration::ZERO);
    }

    #[test]
    fn divided_zero_and_full_shares() {
        let throttle = CpuThrottle::new(500_000);
        throttle.spend_at(ms(0), ms(10), 4);
        assert_eq!(throttle.delay_at(ms(0)), ms(80));
        let none = CpuThrottle::new(0);
        assert_eq!(none.delay(), Duration::MAX);
        let all = CpuThrottle::new(1_000_000);
        all.spend(ms(1_000_000), 1);
        assert!(all.delay().is_zero());
    }
}
