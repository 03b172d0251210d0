//! Rate meters for messages and bytes per second. Counters are sampled periodically, off the message path.
//!
//! Cost: 40 bytes per topic, subscription, producer and consumer. Sampling a million topics takes a few
//! tenths of a second.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

#[derive(Clone, Copy, Debug)]
struct RateMeter<const N: usize> {
    previous: [u64; N],
    /// Each counter's increase per second between the last two samples.
    per_second: [f64; N],
}

impl<const N: usize> Default for RateMeter<N> {
    fn default() -> Self {
        Self { previous: [0; N], per_second: [0.0; N] }
    }
}

impl<const N: usize> RateMeter<N> {
    /// Samples the counters. `elapsed` is the time since the previous sample.
    #[expect(clippy::cast_precision_loss, reason = "a statistic; exact up to 2^52")]
    fn sample(&mut self, counters: [u64; N], elapsed: Duration) {
        let rate = |i: usize| counters[i].saturating_sub(self.previous[i]) as f64 / elapsed.as_secs_f64();
        self.per_second = std::array::from_fn(rate);
        self.previous = counters;
    }
}

/// Counters of published messages and bytes, for one producer or a whole topic.
#[derive(Default)]
pub(crate) struct IncomingCounters {
    messages: AtomicU64,
    bytes: AtomicU64,
    /// Held briefly.
    meter: Mutex<RateMeter<2>>,
}

impl IncomingCounters {
    pub(crate) fn record_entry(&self, messages: u32, bytes: usize) {
        self.messages.fetch_add(u64::from(messages), Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Returns the numbers of messages and bytes.
    pub(crate) fn totals(&self) -> [u64; 2] {
        [&self.messages, &self.bytes].map(|counter| counter.load(Ordering::Relaxed))
    }

    pub(crate) fn sample(&self, elapsed: Duration) {
        self.meter.lock().sample(self.totals(), elapsed);
    }

    /// Returns the messages and bytes per second.
    pub(crate) fn rates(&self) -> [f64; 2] {
        self.meter.lock().per_second
    }
}

/// Counters of deliveries and acknowledgements, for one consumer or a whole subscription.
#[derive(Debug, Default)]
pub(crate) struct OutgoingCounters {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// Redelivered messages.
    redelivered: u64,
    pub(crate) acknowledged: u64,
    meter: RateMeter<4>,
}

impl OutgoingCounters {
    pub(crate) fn record_delivery(&mut self, messages: u32, bytes: usize, is_redelivery: bool) {
        self.messages += u64::from(messages);
        self.bytes += bytes as u64;
        self.redelivered += if is_redelivery { u64::from(messages) } else { 0 };
    }

    /// Samples the counters. `elapsed` is the time since the previous sample.
    pub(crate) fn sample(&mut self, elapsed: Duration) {
        self.meter.sample([self.messages, self.bytes, self.redelivered, self.acknowledged], elapsed);
    }

    /// Returns the messages, bytes, redelivered messages and acknowledged messages per second.
    pub(crate) fn rates(&self) -> [f64; 4] {
        self.meter.per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_covers_the_time_since_the_previous_sample() {
        let mut meter = RateMeter::default();
        meter.sample([50, 5000], Duration::from_secs(10));
        assert_eq!(meter.per_second, [5.0, 500.0]);
        meter.sample([53, 5300], Duration::from_secs(2));
        assert_eq!(meter.per_second, [1.5, 150.0]);
        meter.sample([53, 5300], Duration::from_secs(10));
        assert_eq!(meter.per_second, [0.0, 0.0]);
    }
}
