//! Limiter for concurrent artifact loads.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// A load that takes longer than this gives its permit to a waiting load. Most loads take a fraction of this.
const SLOW_LOAD_THRESHOLD: Duration = Duration::from_secs(5);

/// Maximum number of slow loads that continue without a permit. Each is a child process with up to 1 GiB of memory, and on a
/// busy machine every load is slow. With none, two hung loads would block all others.
const MAX_SLOW_LOADS: usize = 1;

/// Semaphore for concurrent loads. A slow load does not block others: it gives its permit to the next waiter
/// and continues without one.
pub(crate) struct LoadPermits {
    state: Mutex<PermitState>,
    /// Signalled when a permit is released or a slow load ends.
    changed: Condvar,
    slow_after: Duration,
}

struct PermitState {
    free: usize,
    /// Id and acquisition time of each permit holder, oldest first.
    holders: VecDeque<(u64, Instant)>,
    slow: usize,
    next_id: u64,
}

/// A permit, released on drop.
pub(crate) struct Permit<'a> {
    permits: &'a LoadPermits,
    id: u64,
}

impl LoadPermits {
    pub(crate) fn new(n: usize) -> Self {
        Self::with_slow_threshold(n, SLOW_LOAD_THRESHOLD)
    }

    fn with_slow_threshold(n: usize, slow_after: Duration) -> Self {
        let state = PermitState { free: n.max(1), holders: VecDeque::new(), slow: 0, next_id: 0 };
        Self { state: Mutex::new(state), changed: Condvar::new(), slow_after }
    }

    pub(crate) fn acquire(&self) -> Permit<'_> {
        let mut state = self.state.lock();
        while state.free == 0 {
            match state.holders.front().map(|(_, since)| *since + self.slow_after) {
                Some(until) if state.slow < MAX_SLOW_LOADS => {
                    if self.changed.wait_until(&mut state, until).timed_out() {
                        state.reclaim_slow_permit(self.slow_after);
                    }
                }
                _ => self.changed.wait(&mut state),
            }
        }
        let id = state.next_id;
        (state.next_id, state.free) = (id + 1, state.free - 1);
        state.holders.push_back((id, Instant::now()));
        Permit { permits: self, id }
    }
}

impl PermitState {
    /// Reclaims the oldest holder's permit if that load is slow and no permit is free.
    fn reclaim_slow_permit(&mut self, slow_after: Duration) {
        let is_slow = self.holders.front().is_some_and(|(_, since)| since.elapsed() >= slow_after);
        if self.free == 0 && self.slow < MAX_SLOW_LOADS && is_slow {
            self.holders.pop_front();
            (self.free, self.slow) = (1, self.slow + 1);
        }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.permits.state.lock();
        match state.holders.iter().position(|(id, _)| *id == self.id) {
            Some(index) => {
                state.holders.remove(index);
                state.free += 1;
            }
            None => state.slow -= 1,
        }
        self.permits.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Asserts that acquiring another permit blocks until `release` is called, and returns that permit.
    fn assert_waits(permits: &LoadPermits, release: impl FnOnce()) -> Permit<'_> {
        let (sender, acquired) = mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(move || sender.send(permits.acquire()).unwrap());
            // This returns whether a thread was waiting. That thread finds no permit, and waits again.
            while !permits.changed.notify_one() {
                assert!(acquired.try_recv().is_err(), "the permit was acquired too early");
                std::thread::yield_now();
            }
            release();
            acquired.recv().unwrap()
        })
    }

    #[test]
    fn waits_for_fast_loads() {
        let permits = LoadPermits::with_slow_threshold(2, Duration::from_secs(3600));
        let (one, _other) = (permits.acquire(), permits.acquire());
        assert_waits(&permits, || drop(one));
    }

    #[test]
    fn limited_number_of_slow_loads_give_up_their_permits() {
        let permits = LoadPermits::with_slow_threshold(2, Duration::ZERO);
        let mut slow: Vec<_> = (0..2 + MAX_SLOW_LOADS).map(|_| permits.acquire()).collect();
        // A waiter continues when a load with a permit ends, and also when a load without one ends.
        let first = assert_waits(&permits, || drop(slow.pop()));
        let second = assert_waits(&permits, || drop(slow.remove(0)));
        drop((slow, first, second));
        let state = permits.state.lock();
        assert_eq!((state.free, state.slow, state.holders.len()), (2, 0, 0));
    }
}
