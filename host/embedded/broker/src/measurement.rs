//! Shared measurements for metrics whose cost grows with the number of topics, and the choice of the items
//! that get their own series.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::error::BrokerError;

/// Maximum number of topics, of subscriptions and of groups that get their own series.
const MAX_SERIES: usize = 1000;

/// A result is reused for this multiple of the time that it took.
const REUSE_FACTOR: u32 = 10;

/// Upper bound of that time, because a measurement may have been slow only while the disk was unresponsive.
const MAX_REUSE: Duration = Duration::from_secs(300);

/// Time that a caller waits for a new result before it gets the previous one.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest result of a measurement.
pub struct Measured<T> {
    /// `None` until a measurement has succeeded.
    pub value: Option<Arc<T>>,
    /// Time since that measurement began, or else since start-up.
    pub age: Duration,
}

/// A measurement that runs on demand, once at a time, on a blocking thread.
pub(crate) struct Measurement<T> {
    /// The earliest start of the next run. Held during a run.
    next_run: Arc<tokio::sync::Mutex<Instant>>,
    latest: Arc<Mutex<(Option<Arc<T>>, Instant)>>,
}

impl<T: Send + Sync + 'static> Measurement<T> {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self { next_run: Arc::new(now.into()), latest: Arc::new(Mutex::new((None, now))) }
    }

    /// Runs `measure` if a run is due, and returns the latest result. A run continues after its caller has left.
    pub(crate) async fn get(
        &self,
        measure: impl FnOnce() -> Result<T, BrokerError> + Send + 'static,
    ) -> Measured<T> {
        let refresh = async {
            let mut next_run = Arc::clone(&self.next_run).lock_owned().await;
            if Instant::now() < *next_run {
                return Ok(());
            }
            let latest = Arc::clone(&self.latest);
            let run = move || {
                let started = Instant::now();
                match measure() {
                    Ok(value) => *latest.lock() = (Some(Arc::new(value)), started),
                    Err(BrokerError::Closing(_)) => {}
                    Err(error) => tracing::warn!(%error, "cannot measure backlog and storage for metrics"),
                }
                *next_run = Instant::now() + (started.elapsed() * REUSE_FACTOR).min(MAX_REUSE);
            };
            tokio::task::spawn_blocking(run).await
        };
        // The age shows that a run is late or has failed.
        let _outcome = tokio::time::timeout(WAIT_TIMEOUT, refresh).await;
        let (value, started) = self.latest.lock().clone();
        Measured { value, age: started.elapsed() }
    }
}

/// Retains the items that get their own series, and returns the number removed. The scores take turns to pick
/// their highest item, so the extremes of each are retained. Earlier items win ties.
pub fn retain_highest<T>(items: &mut Vec<T>, scores: &[fn(&T) -> u64]) -> u64 {
    let removed = items.len().saturating_sub(MAX_SERIES);
    if removed == 0 {
        return 0;
    }
    let mut ranked: Vec<(usize, T)> = items.drain(..).map(|item| (usize::MAX, item)).collect();
    for score in scores {
        let scored = ranked.iter().map(|(_, item)| Reverse(score(item))).zip(0_usize..);
        let mut order: Vec<_> = scored.filter(|(score, _)| score.0 > 0).collect();
        order.sort_unstable();
        for (rank, (_, index)) in order.into_iter().enumerate() {
            ranked[index].0 = ranked[index].0.min(rank);
        }
    }
    ranked.sort_by_cached_key(|(rank, _)| *rank);
    items.extend(ranked.into_iter().take(MAX_SERIES).map(|(_, item)| item));
    items.shrink_to_fit();
    removed as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extremes_of_each_score_are_retained() {
        let mut items: Vec<u64> = (0..3000).collect();
        assert_eq!(retain_highest(&mut items, &[|n| *n, |n| u64::from(*n == 7), |_| 0]), 2000);
        items.sort_unstable();
        assert_eq!(items, [7].into_iter().chain(2001..3000).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn slow_measurement_outlives_its_caller_and_is_reused() {
        let measurement = Measurement::new();
        let (finish, finished) = std::sync::mpsc::channel();
        assert_eq!(measurement.get(move || Ok(finished.recv().unwrap())).await.value, None);
        finish.send(1).unwrap();
        drop(measurement.next_run.lock().await);
        assert_eq!(measurement.get(|| Ok(2)).await.value, Some(Arc::new(1)));

        *measurement.next_run.lock().await = Instant::now();
        let failed = measurement.get(|| Err(BrokerError::aborted("measuring"))).await;
        assert_eq!(failed.value, Some(Arc::new(1)));
    }
}
