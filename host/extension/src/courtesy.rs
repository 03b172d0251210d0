//! Cooperative CPU yielding for long-running work.
//!
//! A message passes through about six threads. The scheduler can make each of them wait behind a busy thread,
//! whatever its niceness, until the next tick several milliseconds later. Code that processes a backlog, an
//! artifact, a compilation or a long component call therefore yields several times per millisecond. It stops
//! yielding to threads that are equally busy.

use std::cell::Cell;
use std::time::{Duration, Instant};
use std::{mem, thread};

/// Bytes to read or decode between two yields.
const BETWEEN_OFFERS: usize = 48 << 10;

/// Interval between yields for work that is not measured in bytes. On a virtual machine each timer event
/// costs about 30 µs.
pub(crate) const BETWEEN_TIMED_OFFERS: Duration = Duration::from_micros(250);

/// Two consecutive yields longer than this indicate that the other thread is busy too.
const A_MOMENT: Duration = Duration::from_millis(1);
/// Yielding is then suspended for this multiple of the last yield's duration, and the scheduler shares the
/// CPU fairly.
const KEPT: u32 = 4;

thread_local! {
    /// Whether the last yield was long. A single long yield is inconclusive, because the whole machine may
    /// have stalled.
    static WAS_LONG_AWAY: Cell<bool> = const { Cell::new(false) };
    static KEEPS_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Yields periodically during one job on one thread. A small job never yields.
#[derive(Default)]
pub struct Courtesy {
    pending_bytes: Cell<usize>,
}

impl Courtesy {
    /// Records `bytes` of completed work and yields if enough has accumulated.
    pub fn did(&self, bytes: usize) {
        self.pending_bytes.update(|pending| pending.saturating_add(bytes));
        if self.pending_bytes.get() >= BETWEEN_OFFERS {
            self.pending_bytes.set(0);
            give_way();
        }
    }
}

/// Splits `bytes` into chunks and yields before each chunk except the first.
pub(crate) fn in_pieces(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_first = true;
    bytes.chunks(BETWEEN_OFFERS).inspect(move |_| {
        if !mem::take(&mut is_first) {
            give_way();
        }
    })
}

/// Yields the CPU to any waiting thread. A signal handler calls this, so it must not allocate, lock or fail.
pub fn give_way() {
    offer(Instant::now(), || {
        thread::yield_now();
        Instant::now()
    });
}

/// Yields unless yielding is suspended. `do_yield` returns the time at which the thread resumed.
fn offer(now: Instant, step_aside: impl FnOnce() -> Instant) {
    if KEEPS_UNTIL.get() <= Some(now) {
        let back = step_aside();
        let away = back - now;
        let is_long = away > A_MOMENT;
        let is_again = WAS_LONG_AWAY.replace(is_long) && is_long;
        KEEPS_UNTIL.set(is_again.then(|| back + away * KEPT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yielding_is_suspended_after_two_long_yields() {
        let (begun, mut offered) = (Instant::now(), Vec::new());
        let at = |millis| begun + Duration::from_millis(millis);
        for (now, away) in [(0, 3), (3, 1), (4, 3), (7, 3), (10, 0), (21, 0), (22, 3), (25, 0)] {
            offer(at(now), || {
                offered.push(now);
                at(now + away)
            });
        }
        assert_eq!(offered, [0, 3, 4, 7, 22]);
    }
}
