//! Latency histogram. Its fixed buckets allow percentiles to be estimated and histograms to be summed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Inclusive upper bucket bounds in nanoseconds: 5, 10, 20, 50 and so on up to 5 s. Longer times go into an
/// overflow bucket. The default deadline is 50 ms, and a batch gets at most 500 ms more.
const BOUNDS: [u64; 28] = {
    let (mut bounds, mut index) = ([5; 28], 1);
    while index < bounds.len() {
        bounds[index] = if index % 3 == 0 { bounds[index - 1] * 5 / 2 } else { bounds[index - 1] * 2 };
        index += 1;
    }
    bounds
};

/// Index of the 5 µs bucket. Call latencies are reported from there; the buckets below it resolve the cost
/// of single messages.
const FIRST_CALL_BUCKET: usize = 9;

/// A concurrent histogram of call latencies, made of relaxed atomics.
#[derive(Default)]
pub struct AtomicHistogram {
    buckets: [AtomicU64; BOUNDS.len() + 1 - FIRST_CALL_BUCKET],
    nanos: AtomicU64,
}

/// A histogram of durations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LatencyHistogram {
    /// Non-cumulative count for each bucket.
    buckets: [u64; BOUNDS.len() + 1],
    total: Duration,
}

impl AtomicHistogram {
    /// Records one call. Times of up to 5 µs share a bucket.
    #[inline]
    pub fn record(&self, time: Duration) {
        self.buckets[bucket(time.as_nanos()).saturating_sub(FIRST_CALL_BUCKET)]
            .fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns a snapshot.
    pub fn read(&self) -> LatencyHistogram {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let count =
            |index: usize| index.checked_sub(FIRST_CALL_BUCKET).map_or(0, |at| read(&self.buckets[at]));
        LatencyHistogram {
            buckets: std::array::from_fn(count),
            total: Duration::from_nanos(read(&self.nanos)),
        }
    }
}

/// Returns the index of the first bucket whose bound `nanos` does not exceed.
#[inline]
fn bucket(nanos: u128) -> usize {
    BOUNDS.partition_point(|bound| u128::from(*bound) < nanos)
}

impl LatencyHistogram {
    /// Records `samples` that together took `total`, each at their mean. Zero samples are ignored.
    pub fn record(&mut self, samples: usize, total: Duration) {
        let Some(each) = total.as_nanos().checked_div(samples as u128) else { return };
        self.buckets[bucket(each)] += samples as u64;
        self.total = self.total.saturating_add(total);
    }

    /// Adds the samples of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(bucket, more)| *bucket += more);
        self.total = self.total.saturating_add(other.total);
    }

    /// Returns the number of samples.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns the sum of all samples.
    pub fn total(&self) -> Duration {
        self.total
    }

    /// Returns the mean in nanoseconds, or zero if there are no samples.
    pub fn mean_nanos(&self) -> u64 {
        let mean = self.total.as_nanos().checked_div(self.count().into()).unwrap_or(0);
        u64::try_from(mean).unwrap_or(u64::MAX)
    }

    /// Returns the buckets from 5 µs up for export, each as its upper bound in seconds and its non-cumulative
    /// count. The last bound is infinity.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let finite = self.finite_buckets(FIRST_CALL_BUCKET);
        let finite = finite.map(|(bound, count)| (Duration::from_nanos(bound).as_secs_f64(), count));
        finite.chain([(f64::INFINITY, self.buckets[BOUNDS.len()])])
    }

    /// Estimates a percentile in nanoseconds by linear interpolation within its bucket. Returns zero if there
    /// are no samples, and the last finite bound for the overflow bucket.
    pub fn percentile_nanos(&self, percent: u64) -> u64 {
        self.percentile(percent, 0, 1)
    }

    /// Like [`percentile_nanos`](Self::percentile_nanos), in microseconds and from the exported
    /// [`buckets`](Self::buckets).
    pub fn percentile_micros(&self, percent: u64) -> u64 {
        self.percentile(percent, FIRST_CALL_BUCKET, 1000)
    }

    fn percentile(&self, percent: u64, first_bucket: usize, unit_nanos: u64) -> u64 {
        let rank = (self.count() * percent).div_ceil(100);
        let (mut below, mut from) = (0, 0);
        for (bound, count) in self.finite_buckets(first_bucket) {
            let bound = bound / unit_nanos;
            if rank > 0 && below + count >= rank {
                return from + (bound - from) * (rank - below) / count;
            }
            (below, from) = (below + count, bound);
        }
        if below < rank { from } else { 0 }
    }

    /// Returns the bound and count of each finite bucket from `first`, which includes all below it.
    fn finite_buckets(&self, first: usize) -> impl Iterator<Item = (u64, u64)> {
        let lowest = (BOUNDS[first], self.buckets[..=first].iter().sum());
        std::iter::once(lowest).chain(BOUNDS.into_iter().zip(self.buckets).skip(first + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(micros: impl IntoIterator<Item = u64>) -> LatencyHistogram {
        let histogram = AtomicHistogram::default();
        micros.into_iter().for_each(|micros| histogram.record(Duration::from_micros(micros)));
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
        assert_eq!(bucket(u128::MAX), BOUNDS.len());
        assert_eq!(bucket(5001), FIRST_CALL_BUCKET + 1);
    }

    #[test]
    fn samples_of_a_batch_are_recorded_at_their_mean() {
        let mut costs = LatencyHistogram::default();
        assert_eq!((costs.mean_nanos(), costs.percentile_nanos(99)), (0, 0));
        costs.record(0, Duration::from_secs(1));
        costs.record(99, Duration::from_nanos(99 * 15));
        costs.record(1, Duration::from_micros(100));
        assert_eq!(costs.mean_nanos(), (99 * 15 + 100_000) / 100);
        assert_eq!((costs.percentile_nanos(99), costs.percentile_nanos(100)), (20, 100_000));
        assert_eq!((costs.buckets().next(), costs.buckets().count()), (Some((5e-6, 99)), 20));
        costs.record(1000, Duration::from_secs(1_000_000));
        assert_eq!(costs.percentile_nanos(99), 5_000_000_000);
    }

    #[track_caller]
    fn check(times: &LatencyHistogram, p50: u64, p99: u64) {
        assert_eq!((times.percentile_micros(50), times.percentile_micros(99)), (p50, p99));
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
