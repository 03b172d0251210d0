//! Rate meters for messages and bytes per second. Counters are sampled periodically, off the message path.
//!
//! Cost: 40 bytes per topic, subscription, producer and consumer. Sampling a million topics takes a few
//! tenths of a second.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use crate::topic::Topic;

/// Pulsar: `statsUpdateFrequencyInSecs`, 60 s.
const PERIOD: Duration = Duration::from_secs(10);

/// Measures the rates of `N` counters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace<const N: usize> {
    seen: [u64; N],
    /// Rates between the last two samples.
    per_second: [f64; N],
}

impl<const N: usize> Default for Pace<N> {
    fn default() -> Self {
        Self { seen: [0; N], per_second: [0.0; N] }
    }
}

impl<const N: usize> Pace<N> {
    /// Samples the counters. `elapsed` is the time since the previous sample.
    #[expect(clippy::cast_precision_loss, reason = "a statistic; exact up to 2^52")]
    pub(crate) fn look(&mut self, now: [u64; N], after: Duration) {
        let grown = |nth: usize| now[nth].saturating_sub(self.seen[nth]) as f64 / after.as_secs_f64();
        self.per_second = std::array::from_fn(grown);
        self.seen = now;
    }

    /// Returns each counter's increase per second.
    pub(crate) fn per_second(&self) -> [f64; N] {
        self.per_second
    }
}

/// Counters of deliveries and acknowledgements, for one consumer or a whole subscription.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    /// Redelivered messages.
    again: u64,
    pub(crate) acknowledged: u64,
    pace: Pace<4>,
}

/// Per-second rates of the [`OutgoingCounters`].
pub(crate) struct OutgoingRates {
    pub(crate) messages: f64,
    pub(crate) bytes: f64,
    pub(crate) again: f64,
    pub(crate) acknowledged: f64,
}

impl Outgoing {
    /// Counts one delivered entry.
    pub(crate) fn send(&mut self, messages: u32, bytes: usize, is_again: bool) {
        self.messages += u64::from(messages);
        self.bytes += bytes as u64;
        self.again += if is_again { u64::from(messages) } else { 0 };
    }

    /// Samples the counters. `elapsed` is the time since the previous sample.
    pub(crate) fn look(&mut self, after: Duration) {
        self.pace.look([self.messages, self.bytes, self.again, self.acknowledged], after);
    }

    pub(crate) fn rates(&self) -> OutgoingRates {
        let [messages, bytes, again, acknowledged] = self.pace.per_second();
        OutgoingRates { messages, bytes, again, acknowledged }
    }
}

/// Samples the rates of all loaded topics periodically, until `stop` is cancelled or the broker is dropped.
pub(crate) async fn look_after<T: Send + Sync + 'static>(
    of: Weak<T>,
    loaded: fn(&T) -> Vec<Arc<Topic>>,
    stop: CancellationToken,
) {
    let mut looked = Instant::now();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(PERIOD) => {}
        }
        let Some(of) = of.upgrade() else { return };
        let after = looked.elapsed();
        looked = Instant::now();
        let look = move || loaded(&of).iter().for_each(|topic| topic.look_at_pace(after));
        if tokio::task::spawn_blocking(look).await.is_err() {
            tracing::error!("rate sampling panicked; will retry");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_covers_the_time_since_the_previous_sample() {
        let mut pace = Pace::default();
        pace.look([50, 5000], Duration::from_secs(10));
        assert_eq!(pace.per_second(), [5.0, 500.0]);
        pace.look([53, 5300], Duration::from_secs(2));
        assert_eq!(pace.per_second(), [1.5, 150.0]);
        pace.look([53, 5300], Duration::from_secs(10));
        assert_eq!(pace.per_second(), [0.0, 0.0]);
    }
}
