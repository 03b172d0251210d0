//! Histogram of per-message costs in nanoseconds, with the mean and estimated percentiles.

use std::time::Duration;

/// Upper bounds of the buckets, in nanoseconds. Higher costs go to an overflow bucket.
const BOUNDS: [u64; 28] = [
    5,
    10,
    20,
    50,
    100,
    200,
    500,
    1_000,
    2_000,
    5_000,
    10_000,
    20_000,
    50_000,
    100_000,
    200_000,
    500_000,
    1_000_000,
    2_000_000,
    5_000_000,
    10_000_000,
    20_000_000,
    50_000_000,
    100_000_000,
    200_000_000,
    500_000_000,
    1_000_000_000,
    2_000_000_000,
    5_000_000_000,
];

/// Cost histogram. Each message is counted at the mean cost of its batch.
#[derive(Clone, Debug, Default)]
pub(super) struct CostHistogram {
    messages: u64,
    nanos: u128,
    buckets: [u64; BOUNDS.len() + 1],
}

impl CostHistogram {
    /// Records the duration of a batch.
    pub(super) fn add(&mut self, messages: usize, time: Duration) {
        if messages == 0 {
            return;
        }
        let each = time.as_nanos() / messages as u128;
        let bucket = BOUNDS.partition_point(|bound| u128::from(*bound) < each);
        self.buckets[bucket] += messages as u64;
        self.messages += messages as u64;
        self.nanos += time.as_nanos();
    }

    /// Returns the mean, or zero if there are no messages.
    pub(super) fn mean(&self) -> u64 {
        let mean = self.nanos.checked_div(u128::from(self.messages)).unwrap_or(0);
        u64::try_from(mean).unwrap_or(u64::MAX)
    }

    /// Estimates a percentile by linear interpolation within its bucket.
    pub(super) fn percentile(&self, percent: u64) -> u64 {
        let rank = (self.messages * percent).div_ceil(100);
        let (mut below, mut from) = (0, 0);
        for (count, bound) in self.buckets.iter().zip(BOUNDS) {
            if rank > 0 && below + count >= rank {
                return from + (bound - from) * (rank - below) / count;
            }
            (below, from) = (below + count, bound);
        }
        if below < rank { from } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_are_weighted_by_message_count() {
        let mut costs = CostHistogram::default();
        assert_eq!((costs.mean(), costs.percentile(99)), (0, 0));
        costs.add(0, Duration::from_secs(1));
        costs.add(99, Duration::from_nanos(99 * 15));
        costs.add(1, Duration::from_micros(100));
        assert_eq!(costs.mean(), (99 * 15 + 100_000) / 100);
        assert_eq!(costs.percentile(99), 20);
        assert_eq!(costs.percentile(100), 100_000);
        costs.add(1000, Duration::from_secs(1_000_000));
        assert_eq!(costs.percentile(99), 5_000_000_000);
    }
}
