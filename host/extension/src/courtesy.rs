//! Who has much to do lets others have the processor in between.
//!
//! A message passes half a dozen threads on its way, and the system may let each of them wait behind a busy one, however nice that
//! is, until its next tick some milliseconds later. So whoever goes through a backlog, an artifact, a compilation or a long call of a component gives way by
//! itself, several times a millisecond; but not to those who are as busy as it is.

use std::cell::Cell;
use std::time::{Duration, Instant};
use std::{mem, thread};

/// What is read or opened between two offers, in bytes.
const BETWEEN_OFFERS: usize = 48 << 10;

/// Between two offers of work that is not counted in bytes. On a virtual machine the timer for each takes some 30 µs.
pub(crate) const BETWEEN_TIMED_OFFERS: Duration = Duration::from_micros(250);

/// Who keeps the processor for longer, twice in a row, has much to do himself …
const A_MOMENT: Duration = Duration::from_millis(1);
/// … and is not offered it for so many times as long: the system shares it fairly meanwhile.
const KEPT: u32 = 4;

thread_local! {
    /// Whether it was long away after its last offer. Once says little: the whole machine may have stood still.
    static WAS_LONG_AWAY: Cell<bool> = const { Cell::new(false) };
    static KEEPS_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// For one piece of work on one thread. A small one never gives way.
#[derive(Default)]
pub struct Courtesy {
    did: Cell<usize>,
}

impl Courtesy {
    /// So many bytes are done with.
    pub fn did(&self, bytes: usize) {
        self.did.update(|did| did.saturating_add(bytes));
        if self.did.get() >= BETWEEN_OFFERS {
            self.did.set(0);
            give_way();
        }
    }
}

/// Bytes piece by piece, giving way before each but the first.
pub(crate) fn in_pieces(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_first = true;
    bytes.chunks(BETWEEN_OFFERS).inspect(move |_| {
        if !mem::take(&mut is_first) {
            give_way();
        }
    })
}

/// Offers the processor to whoever waits for it. Neither allocates, locks nor fails: a signal handler calls it.
pub fn give_way() {
    offer(Instant::now(), || {
        thread::yield_now();
        Instant::now()
    });
}

/// `step_aside` says when the thread went on.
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
    fn it_is_not_offered_again_and_again_to_who_keeps_it() {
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
