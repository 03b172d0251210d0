//! The one limit on a gateway's requests for subscription properties and cursors.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_pulsar_common::RequestError;

use super::requests::is_limited;

/// The number of requests that each [`Lane`] may have in progress.
const MAX_IN_PROGRESS: usize = 12;

/// The average time between requests, and how far a burst may run ahead of that.
const INTERVAL: Duration = Duration::from_millis(2);
const BURST: Duration = Duration::from_millis(64);

/// Time without requests after a 429, in which the broker's allowance refills.
const BREAK: Duration = Duration::from_secs(1);

/// The least interval after a 429. That is half of the rate that `httpRequestsMaxPerSecond` allows by default.
const LIMITED_INTERVAL: Duration = Duration::from_millis(20);

/// Time in which a raised interval halves again.
const HALF_LIFE: Duration = Duration::from_secs(15);

/// A queue of requests. The lanes take turns, so a long or stuck one does not hold up the others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// A new consumer or an operator waits.
    Admission,
    /// A rejection waits.
    Confirmation,
    /// The last answer is old.
    Refresh,
    /// The subscription's last request has failed, so its broker may not answer.
    Retry,
    /// A change, a rewind or a recovery reads or moves cursors.
    Cursors,
}

/// Decides when each request starts.
pub(crate) struct Budget {
    /// For each lane, the right to be its next request, and a permit for each one in progress.
    lanes: [(tokio::sync::Mutex<()>, Arc<Semaphore>); 5],
    turn: tokio::sync::Mutex<()>,
    pace: Mutex<Pace>,
}

struct Pace {
    next: Instant,
    /// When the cluster has last answered 429, and the interval that has followed.
    limited: Option<(Instant, Duration)>,
}

impl Pace {
    fn interval(&self, now: Instant) -> Duration {
        let raised =
            self.limited.map(|(at, it)| it.mul_f64((-(now - at).div_duration_f64(HALF_LIFE)).exp2()));
        raised.unwrap_or_default().max(INTERVAL)
    }

    /// Counts a request that starts now, or returns when one may.
    fn start(&mut self, now: Instant) -> Result<(), Instant> {
        if now < self.next {
            return Err(self.next);
        }
        self.next = self.next.max(now.checked_sub(BURST).unwrap_or(now)) + self.interval(now);
        Ok(())
    }

    /// Halves the rate, unless the refused request `began` at an earlier rate.
    fn slow_down(&mut self, began: Instant, now: Instant) {
        if self.limited.is_none_or(|(at, _)| at <= began) {
            self.limited = Some((now, (self.interval(now) * 2).clamp(LIMITED_INTERVAL, BREAK)));
            self.next = now + BREAK;
        }
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            lanes: std::array::from_fn(|_| (().into(), Arc::new(Semaphore::new(MAX_IN_PROGRESS)))),
            turn: ().into(),
            pace: Mutex::new(Pace { next: Instant::now(), limited: None }),
        }
    }
}

impl Budget {
    /// Waits until a request may start. The permit must be held until it ends.
    pub(super) async fn turn(&self, lane: Lane) -> OwnedSemaphorePermit {
        let (first, permits) = &self.lanes[lane as usize];
        let _first = first.lock().await;
        let permit = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
        let _turn = self.turn.lock().await;
        loop {
            let Err(next) = self.pace.lock().start(Instant::now()) else { return permit };
            tokio::time::sleep_until(next.into()).await;
        }
    }

    /// Makes a request about cursors when its turn has come.
    pub(crate) async fn spend<T>(
        &self,
        request: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<T, RequestError> {
        let _permit = self.turn(Lane::Cursors).await;
        let began = Instant::now();
        let answer = request.await;
        if answer.as_ref().is_err_and(is_limited) {
            self.slow_down(began);
        }
        answer
    }

    /// Notes that the cluster has answered 429 to a request.
    pub(super) fn slow_down(&self, began: Instant) {
        self.pace.lock().slow_down(began, Instant::now());
    }

    /// Returns whether requests are still slower because of that.
    pub(super) fn is_limited(&self) -> bool {
        self.pace.lock().interval(Instant::now()) > INTERVAL
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// Sends as many requests as the pace allows for two minutes, to a broker with Pulsar's token bucket. Returns the requests
    /// that it has served a second, and the share of the time in which it would have refused another client.
    fn saturate(limit: f64) -> (f64, f64) {
        let (start, steps) = (Instant::now(), 120_000);
        let mut pace = Pace { next: start, limited: None };
        let (mut tokens, mut served, mut exhausted) = (limit, 0, 0);
        for now in (0..steps).map(|step| start + Duration::from_millis(1) * step) {
            tokens = limit.min(tokens + limit / 1000.0);
            while pace.start(now).is_ok() {
                if tokens >= 1.0 {
                    (tokens, served) = (tokens - 1.0, served + 1);
                } else {
                    pace.slow_down(now, now);
                }
            }
            exhausted += u32::from(tokens < 1.0);
        }
        (f64::from(served) / 120.0, f64::from(exhausted) / f64::from(steps))
    }

    #[test]
    fn requests_leave_room_under_the_brokers_limit() {
        for limit in [10.0, 100.0] {
            let (rate, exhausted) = saturate(limit);
            assert!(rate > limit / 2.0 && exhausted < 0.1, "{limit}: {rate}, {exhausted}");
        }
        assert_eq!(saturate(10_000.0), (500.0, 0.0));
    }

    #[tokio::test]
    async fn unanswered_requests_hold_up_only_their_lane() {
        let (budget, mut permits) = (Budget::default(), Vec::new());
        for _ in 0..MAX_IN_PROGRESS {
            permits.push(budget.turn(Lane::Retry).await);
        }
        let mut further = std::pin::pin!(budget.turn(Lane::Retry));
        drop(budget.turn(Lane::Confirmation).await);
        budget.pace.lock().next = Instant::now();
        assert!(further.as_mut().now_or_never().is_none());
        permits.pop();
        drop(further.await);
    }
}
