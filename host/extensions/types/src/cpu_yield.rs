//! Cooperative CPU yielding for long-running work.
//!
//! A message passes through about six threads. The scheduler can make each of them wait behind a busy thread,
//! whatever its niceness, until the next tick several milliseconds later. Code that processes a backlog, an
//! artifact or a long component call therefore yields several times per millisecond. It stops
//! yielding to threads that are equally busy.

use std::cell::Cell;
use std::time::{Duration, Instant};
use std::{mem, thread};

/// Bytes to read or decode between two yields.
const YIELD_INTERVAL_BYTES: usize = 48 << 10;

/// Interval between yields for work that is not measured in bytes. On a virtual machine each timer event
/// costs about 30 µs.
pub const YIELD_INTERVAL: Duration = Duration::from_micros(250);

/// Two consecutive yields longer than this indicate that the other thread is busy too.
const LONG_YIELD: Duration = Duration::from_millis(1);
/// Yielding is then suspended for this multiple of the last yield's duration, and the scheduler shares the
/// CPU fairly.
const SUSPEND_FACTOR: u32 = 4;

thread_local! {
    /// Whether the last yield was long. A single long yield is inconclusive, because the whole machine may
    /// have stalled.
    static LAST_YIELD_WAS_LONG: Cell<bool> = const { Cell::new(false) };
    static SUSPENDED_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Yields periodically during one job on one thread. A small job never yields.
#[derive(Default)]
pub struct CpuYielder {
    pending_bytes: Cell<usize>,
}

impl CpuYielder {
    /// Records `bytes` of completed work and yields if enough has accumulated.
    pub fn record(&self, bytes: usize) {
        self.pending_bytes.update(|pending| pending.saturating_add(bytes));
        if self.pending_bytes.get() >= YIELD_INTERVAL_BYTES {
            self.pending_bytes.set(0);
            yield_cpu();
        }
    }
}

/// Splits `bytes` into chunks and yields before each chunk except the first.
pub fn yielding_chunks(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_first = true;
    bytes.chunks(YIELD_INTERVAL_BYTES).inspect(move |_| {
        if !mem::take(&mut is_first) {
            yield_cpu();
        }
    })
}

/// Yields the CPU to any waiting thread.
pub fn yield_cpu() {
    maybe_yield(Instant::now(), || {
        thread::yield_now();
        Instant::now()
    });
}

/// Yields unless yielding is suspended. `do_yield` returns the time at which the thread resumed.
fn maybe_yield(now: Instant, do_yield: impl FnOnce() -> Instant) {
    if SUSPENDED_UNTIL.get() <= Some(now) {
        let resumed_at = do_yield();
        let paused = resumed_at - now;
        let is_long = paused > LONG_YIELD;
        let is_again = LAST_YIELD_WAS_LONG.replace(is_long) && is_long;
        SUSPENDED_UNTIL.set(is_again.then(|| resumed_at + paused * SUSPEND_FACTOR));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yielding_is_suspended_after_two_long_yields() {
        let (start, mut yields) = (Instant::now(), Vec::new());
        let at = |millis| start + Duration::from_millis(millis);
        for (now, paused) in [(0, 3), (3, 1), (4, 3), (7, 3), (10, 0), (21, 0), (22, 3), (25, 0)] {
            maybe_yield(at(now), || {
                yields.push(now);
                at(now + paused)
            });
        }
        assert_eq!(yields, [0, 3, 4, 7, 22]);
    }
}
