//! The limits that all namespaces share: the rate of requests for properties, and memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Requests that were not made are saved up for this long, so that a few thousand new topics need not wait.
const BURST_SECONDS: f64 = 25.0;

/// This instance's share of `gateway.pulsar-properties-rate`, as a token bucket.
pub(super) struct Pace {
    total_rate: f64,
    bucket: Mutex<Bucket>,
    /// The queues of sweeping and of urgent requests. They are fair, so every namespace gets its part.
    turns: [tokio::sync::Mutex<()>; 2],
}

struct Bucket {
    rate: f64,
    tokens: f64,
    filled: Instant,
}

impl Pace {
    pub(super) fn new(rate: u32) -> Self {
        let rate = f64::from(rate);
        let bucket = Bucket { rate, tokens: rate * BURST_SECONDS, filled: Instant::now() };
        Self { total_rate: rate, bucket: bucket.into(), turns: Default::default() }
    }

    /// Divides the rate among the instances that fetch, and returns the share in requests a second.
    pub(super) fn share_with(&self, instances: usize) -> f64 {
        let rate = self.total_rate / instances.max(1) as f64;
        self.bucket.lock().rate = rate;
        rate
    }

    /// Returns the number of requests that may be made at once.
    pub(super) fn burst(&self) -> usize {
        (self.bucket.lock().rate * BURST_SECONDS) as usize
    }

    /// Waits for the right to make a request. Half of the burst is kept for urgent ones.
    pub(super) async fn take(&self, is_urgent: bool) {
        let _turn = self.turns[usize::from(is_urgent)].lock().await;
        while let Some(delay) = self.try_take(is_urgent, Instant::now()) {
            tokio::time::sleep(delay).await;
        }
    }

    /// Returns the time to wait, unless it has taken a token.
    fn try_take(&self, is_urgent: bool, now: Instant) -> Option<Duration> {
        let Bucket { rate, tokens, filled } = &mut *self.bucket.lock();
        let burst = (*rate * BURST_SECONDS).max(2.0);
        *tokens = burst.min(*tokens + (now - std::mem::replace(filled, now)).as_secs_f64() * *rate);
        let missing = if is_urgent { 1.0 } else { 1.0 + burst / 2.0 } - *tokens;
        if missing > 0.0 {
            return Some(Duration::from_secs_f64(missing / *rate));
        }
        *tokens -= 1.0;
        None
    }
}

/// A part of `gateway.pulsar-index-memory`. Dropping it frees that.
pub(super) struct Memory {
    own: usize,
    total: Arc<AtomicUsize>,
    limit: usize,
}

impl Memory {
    pub(super) fn new(limit: usize) -> Self {
        Self { own: 0, total: Arc::default(), limit }
    }

    /// Returns another part, which is empty.
    pub(super) fn another(&self) -> Self {
        Self { own: 0, total: Arc::clone(&self.total), limit: self.limit }
    }

    /// Exchanges `freed` bytes for `needed` ones, unless that exceeds the limit.
    pub(super) fn exchange(&mut self, freed: usize, needed: usize) -> Result<(), String> {
        let freed = freed.min(self.own);
        let change =
            |total: usize| Some(total - freed + needed).filter(|new| needed <= freed || *new <= self.limit);
        self.total.try_update(Ordering::Relaxed, Ordering::Relaxed, change).map_err(|_exceeded| {
            format!(
                "the listed topics need more than {} bytes; raise gateway.pulsar-index-memory",
                self.limit
            )
        })?;
        self.own = self.own - freed + needed;
        Ok(())
    }

    pub(super) fn free(&mut self, bytes: usize) {
        let _always_fits = self.exchange(bytes, 0);
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.free(self.own);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweeps_leave_half_of_the_burst_and_instances_divide_the_rate() {
        let (pace, start) = (Pace::new(4), Instant::now());
        let count = |is_urgent, seconds| {
            (0..)
                .take_while(|_| pace.try_take(is_urgent, start + Duration::from_secs(seconds)).is_none())
                .count()
        };
        assert_eq!([count(false, 0), count(true, 0), count(false, 2), count(true, 2)], [50, 50, 0, 8]);
        pace.share_with(2);
        assert_eq!(count(true, 4), 4);
    }
}
