//! Appends come first on a machine that others have much to do on.
//!
//! Each durable append waits for a processor, for the disk, and for a processor again; whoever keeps those busy makes the
//! slowest hundredth take ten times as long. So whoever has much to do does it in small pieces, and no faster than
//! [`BESIDE_BYTES`] a second. With nobody there he does not wait; nor where much is appended, or he would fall behind.
//!
//! The bench `archive` measures it; figures are in `docs/performance.md`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// What is done in a second beside appends, in bytes of entries: a tenth of what a processor does.
const BESIDE_BYTES: u64 = 24 << 20;

/// Whoever does less than so many times what is appended does not wait. Each byte is written, read back, and later read once
/// more: so he does a third more than comes.
const KEEPS_UP: u64 = 4;

/// Where a piece takes long, others want the machine, too: it is left to them for so many times as long …
const REST: u32 = 9;
/// … and no longer than that, however large a piece was.
const LONGEST_REST: Duration = Duration::from_millis(100);

/// A piece waits for the end of an append, behind which the next one may be a while; where they come so often.
const LONGEST_WAIT: Duration = Duration::from_millis(5);

/// Behind a sync, those who have waited for it want the processors for so long.
const ANSWERING: Duration = Duration::from_micros(50);

/// Somebody appends if he did within this time.
const LATELY: Duration = Duration::from_secs(1);

/// The first so many bytes give way whatever is appended meanwhile: too few to tell who falls behind.
const FIRST_BYTES: u64 = 1 << 20;

/// What is read or written at a time while somebody appends, and while nobody does.
const SMALL_PIECE_BYTES: usize = 16 << 10;
const LARGE_PIECE_BYTES: usize = 1 << 20;

/// What is appended durably; said by the writer, asked by whoever else has much to do.
#[derive(Default)]
pub(crate) struct Traffic {
    appended: Mutex<Appended>,
    /// Told after each sync.
    synced: Condvar,
    /// Whether whoever was asked last gives way to it.
    comes_first: AtomicBool,
}

#[derive(Clone, Copy, Default)]
struct Appended {
    /// Bytes of entries so far.
    bytes: u64,
    /// When the last ones came.
    last: Option<Instant>,
}

impl Appended {
    fn is_lately(&self) -> bool {
        self.last.is_some_and(|last| last.elapsed() < LATELY)
    }
}

impl Traffic {
    /// So many bytes of entries were synced.
    pub(crate) fn appended(&self, bytes: usize) {
        let mut appended = self.appended.lock();
        *appended = Appended { bytes: appended.bytes + bytes as u64, last: Some(Instant::now()) };
        drop(appended);
        self.synced.notify_all();
    }

    /// Whether somebody appends.
    pub(crate) fn is_there(&self) -> bool {
        self.so_far().is_lately()
    }

    /// Whether those who have much to do wait, rather than fall behind.
    pub(crate) fn comes_first(&self) -> bool {
        self.comes_first.load(Ordering::Relaxed) && self.is_there()
    }

    /// How many bytes to read or write at a time: many are faster, and whoever appends waits for all of them.
    pub(crate) fn piece_bytes(&self) -> usize {
        if self.is_there() { SMALL_PIECE_BYTES } else { LARGE_PIECE_BYTES }
    }

    fn so_far(&self) -> Appended {
        *self.appended.lock()
    }

    /// For one piece of work that goes on beside.
    pub(crate) fn turns(&self) -> Turns<'_> {
        Turns { traffic: self, did: 0, appended: self.so_far().bytes, begun: Instant::now() }
    }
}

/// The pieces in which work is done.
pub(crate) struct Turns<'a> {
    pub(crate) traffic: &'a Traffic,
    /// Bytes of entries so far.
    did: u64,
    /// What had been appended when it was begun.
    appended: u64,
    /// When the piece of the moment was.
    begun: Instant,
}

impl Turns<'_> {
    /// Whether appends come first.
    fn gives_way(&self) -> bool {
        self.traffic.is_there() && self.behind() <= FIRST_BYTES
    }

    /// How many bytes more he should have done to keep up.
    fn behind(&self) -> u64 {
        ((self.traffic.so_far().bytes - self.appended) * KEEPS_UP).saturating_sub(self.did)
    }

    /// Behind each piece, of so many bytes of entries: waits until it is time for the next one.
    pub(crate) fn did(&mut self, bytes: u64) {
        self.did += bytes;
        let gives_way = self.gives_way();
        self.traffic.comes_first.store(gives_way, Ordering::Relaxed);
        if gives_way {
            let time = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / BESIDE_BYTES);
            let took = self.begun.elapsed();
            // Else a piece follows each append: after a rest, several would have to be done at once.
            if self.behind() <= FIRST_BYTES / 4 {
                rest(time.saturating_sub(took).max(took * REST).min(LONGEST_REST));
            }
            let mut appended = self.traffic.appended.lock();
            if appended.last.is_some_and(|last| last.elapsed() < LONGEST_WAIT) {
                self.traffic.synced.wait_for(&mut appended, LONGEST_WAIT);
                drop(appended);
                rest(ANSWERING);
            }
        } else {
            // Whoever waits for this processor gets it now, and not in a slice of time.
            thread::yield_now();
        }
        self.begun = Instant::now();
    }
}

/// Leaves everything alone for so long.
fn rest(time: Duration) {
    let until = Instant::now() + time;
    while let Some(left) = until.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
        thread::park_timeout(left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: u64 = 64 << 10;

    #[test]
    fn work_goes_slowly_beside_few_appends() {
        let traffic = Traffic::default();
        let mut turns = traffic.turns();
        turns.did(PIECE);
        assert!(!traffic.comes_first(), "nobody is there");
        traffic.appended(1000);
        let begun = Instant::now();
        (0..16).for_each(|_| turns.did(PIECE));
        let least = Duration::from_secs(1) * 16 / u32::try_from(BESIDE_BYTES / PIECE).unwrap();
        assert!(traffic.comes_first() && begun.elapsed() >= least, "{:?}", begun.elapsed());
        assert_eq!(traffic.piece_bytes(), SMALL_PIECE_BYTES);
    }

    #[test]
    fn whoever_would_fall_behind_does_not_wait() {
        let traffic = Traffic::default();
        let mut turns = traffic.turns();
        traffic.appended(10 << 20);
        turns.did(PIECE);
        assert!(!traffic.comes_first());
        turns.did = KEEPS_UP * (10 << 20);
        assert!(turns.gives_way(), "he has caught up");
    }
}
