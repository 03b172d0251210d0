//! Call latency histogram. Its fixed buckets allow percentiles to be estimated and histograms to be summed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Upper bucket bounds in microseconds. Longer calls go into an overflow bucket. The default deadline is 50
/// ms, and a batch gets at most 500 ms more.
const BUCKET_BOUNDS_MICROS: [u64; 19] = [
    5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000,
    1_000_000, 2_000_000, 5_000_000,
];

/// A concurrent histogram of relaxed atomics, updated once per batch.
#[derive(Default)]
pub(crate) struct AtomicHistogram {
    buckets: [AtomicU64; BUCKET_BOUNDS_MICROS.len() + 1],
}

/// A snapshot of a latency histogram.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LatencyHistogram {
    /// Non-cumulative count for each bucket.
    buckets: [u64; BUCKET_BOUNDS_MICROS.len() + 1],
}

impl AtomicHistogram {
    pub(crate) fn add(&self, time: Duration) {
        self.buckets[bucket(time)].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> LatencyHistogram {
        LatencyHistogram { buckets: std::array::from_fn(|index| self.buckets[index].load(Ordering::Relaxed)) }
    }
}

/// Returns the index of the first bucket whose bound `time` does not exceed.
fn bucket(time: Duration) -> usize {
    let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    BUCKET_BOUNDS_MICROS.partition_point(|bound| bound * 1000 < nanos)
}

impl LatencyHistogram {
    pub(crate) fn add(&mut self, other: &Self) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(bucket, more)| *bucket += more);
    }

    /// Returns the number of samples.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns each bucket's upper bound in seconds and its non-cumulative count. The last bound is infinity.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = BUCKET_BOUNDS_MICROS.iter().map(|micros| Duration::from_micros(*micros).as_secs_f64());
        bounds.chain([f64::INFINITY]).zip(self.buckets)
    }

    /// Estimates a percentile in microseconds by linear interpolation within its bucket. Returns zero if
    /// there are no samples, and the last finite bound for the overflow bucket.
    pub fn percentile(&self, percent: u64) -> u64 {
        let rank = (self.count() * percent).div_ceil(100);
        let (mut below, mut from) = (0, 0);
        for (count, bound) in self.buckets.iter().zip(BUCKET_BOUNDS_MICROS) {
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

    fn times(micros: impl IntoIterator<Item = u64>) -> LatencyHistogram {
        let histogram = AtomicHistogram::default();
        micros.into_iter().for_each(|micros| histogram.add(Duration::from_micros(micros)));
        histogram.read()
    }

    #[test]
    fn bucket_bounds_are_inclusive() {
        let counted = |micros| times([micros]).buckets().find(|(_, n)| *n == 1).map(|(bound, _)| bound);
        assert_eq!(counted(0), Some(5e-6));
        assert_eq!(counted(5), Some(5e-6));
        assert_eq!(counted(6), Some(1e-5));
        assert_eq!(counted(5_000_000), Some(5.0));
        assert_eq!(counted(5_000_001), Some(f64::INFINITY));
        assert_eq!(bucket(Duration::MAX), BUCKET_BOUNDS_MICROS.len());
        assert_eq!(bucket(Duration::from_nanos(5001)), 1);
    }

    #[track_caller]
    fn check(times: &LatencyHistogram, p50: u64, p99: u64) {
        assert_eq!((times.percentile(50), times.percentile(99)), (p50, p99));
    }

    #[test]
    fn percentiles_are_interpolated_within_a_bucket() {
        check(&LatencyHistogram::default(), 0, 0);
        check(&times([7]), 10, 10);
        check(&times(vec![15; 100]), 15, 19);
        // The estimates are exact for a uniform distribution from 1 µs to 10 ms.
        check(&times(1..=10_000), 5000, 9900);
        check(&times([60_000_000]), 5_000_000, 5_000_000);
        check(&times([vec![3; 98], vec![150_000; 2]].concat()), 2, 150_000);
    }
}
