//! Who goes through a backlog lets others have the processor in between.
//!
//! A message passes half a dozen threads on its way, and the system lets each of them wait until a busy one has used up its
//! slice of some milliseconds. A lower priority would mend that, and leave filters nothing of a busy machine. So a scan
//! gives way by itself every few dozen KiB; but not to those who are as busy as it is.

use std::cell::Cell;
use std::thread;
use std::time::{Duration, Instant};

use crate::budget::cost;

/// What is read or opened between two offers, in bytes as [`cost`] counts them.
const BETWEEN_OFFERS: usize = 48 << 10;

/// Who keeps the processor for longer has much to do himself …
const A_MOMENT: Duration = Duration::from_millis(1);
/// … and is not offered it for so many times as long: the system shares it fairly meanwhile.
const KEPT: u32 = 4;

thread_local! {
    static KEEPS_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// For one piece of work on one thread. A small one never gives way.
#[derive(Default)]
pub(crate) struct Courtesy {
    did: Cell<usize>,
}

impl Courtesy {
    /// An entry of so many bytes is done with.
    pub(crate) fn did(&self, bytes: usize) {
        self.did.update(|did| did.saturating_add(cost(bytes)));
        if self.did.get() >= BETWEEN_OFFERS {
            self.did.set(0);
            offer(Instant::now(), || {
                thread::yield_now();
                Instant::now()
            });
        }
    }
}

/// `give_way` says when the thread went on.
fn offer(now: Instant, give_way: impl FnOnce() -> Instant) {
    if KEEPS_UNTIL.get() <= Some(now) {
        let back = give_way();
        let away = back - now;
        KEEPS_UNTIL.set((away > A_MOMENT).then(|| back + away * KEPT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_not_offered_again_and_again_to_who_keeps_it() {
        let (begun, mut offered) = (Instant::now(), Vec::new());
        let at = |millis| begun + Duration::from_millis(millis);
        for (now, away) in [(0, 0), (1, 1), (2, 3), (5, 0), (16, 0), (17, 0)] {
            offer(at(now), || {
                offered.push(now);
                at(now + away)
            });
        }
        assert_eq!(offered, [0, 1, 2, 17]);
    }
}
