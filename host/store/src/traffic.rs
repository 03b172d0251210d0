//! I/O throttle that gives appends priority over background work such as offloading.
//!
//! Each durable append waits for a CPU, then the disk, then a CPU again. Background work that saturates them
//! raises the p99 append latency tenfold. It therefore runs in small steps, at no more than
//! [`THROTTLED_BYTES_PER_SECOND`]. It is not throttled when there are no appends, or when the append rate is
//! so high that it would fall behind.
//!
//! The `archive` benchmark measures this. Results are in `docs/performance.md`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// Rate of background work while appends are active, in bytes of entries per second. This uses about a tenth
/// of one CPU.
const BESIDE_BYTES: u64 = 24 << 20;

/// Background work is not throttled while it processes less than this multiple of the appended bytes. Each
/// byte is written, read back and later read once more, so this is a third more than is needed to keep up.
const KEEPS_UP: u64 = 4;

/// A slow step indicates contention, so the pause after a step is at least this multiple of its duration.
const REST: u32 = 9;
/// Upper limit on the pause, regardless of the size of the step.
const LONGEST_REST: Duration = Duration::from_millis(100);

/// If appends arrive at least this often, a step waits up to this long for an append to finish, and then runs
/// in the gap before the next one.
const LONGEST_WAIT: Duration = Duration::from_millis(5);

/// After a sync, the time for which the threads that waited for it need the CPUs.
const ANSWERING: Duration = Duration::from_micros(50);

/// Appends count as active if one occurred within this window.
const LATELY: Duration = Duration::from_secs(1);

/// Background work stays throttled until it lags by this many bytes. A smaller lag does not show that it is
/// falling behind.
const FIRST_BYTES: u64 = 1 << 20;

/// Size of one background read or write while appends are active, and while they are not.
const SMALL_PIECE_BYTES: usize = 16 << 10;
const LARGE_PIECE_BYTES: usize = 1 << 20;

/// Tracks durable appends. The writer updates it, and background work queries it.
#[derive(Default)]
pub(crate) struct Traffic {
    appended: Mutex<Appended>,
    /// Notified after each sync.
    synced: Condvar,
    /// Whether the most recent background step was throttled.
    comes_first: AtomicBool,
}

#[derive(Clone, Copy, Default)]
struct Appended {
    /// Total size of the appended entries.
    bytes: u64,
    /// Time of the last append.
    last: Option<Instant>,
}

impl Appended {
    fn is_lately(&self) -> bool {
        self.last.is_some_and(|last| last.elapsed() < LATELY)
    }
}

impl Traffic {
    /// Records that `bytes` bytes of entries were synced.
    pub(crate) fn appended(&self, bytes: usize) {
        let mut appended = self.appended.lock();
        *appended = Appended { bytes: appended.bytes + bytes as u64, last: Some(Instant::now()) };
        drop(appended);
        self.synced.notify_all();
    }

    /// Returns whether appends are active.
    pub(crate) fn is_there(&self) -> bool {
        self.so_far().is_lately()
    }

    /// Returns whether background work is currently being throttled in favour of appends.
    pub(crate) fn comes_first(&self) -> bool {
        self.comes_first.load(Ordering::Relaxed) && self.is_there()
    }

    /// Returns the number of bytes to read or write at a time. Large steps are faster, but an append must
    /// wait for a whole step.
    pub(crate) fn piece_bytes(&self) -> usize {
        if self.is_there() { SMALL_PIECE_BYTES } else { LARGE_PIECE_BYTES }
    }

    fn so_far(&self) -> Appended {
        *self.appended.lock()
    }

    /// Creates a pacer for one background job.
    pub(crate) fn turns(&self) -> Turns<'_> {
        Turns { traffic: self, did: 0, appended: self.so_far().bytes, begun: Instant::now() }
    }
}

/// Paces the steps of one background job.
pub(crate) struct Turns<'a> {
    pub(crate) traffic: &'a Traffic,
    /// Bytes of entries that the job has processed.
    did: u64,
    /// Total appended bytes when the job started.
    appended: u64,
    /// Start time of the current step.
    begun: Instant,
}

impl Turns<'_> {
    /// Returns whether the job must yield to appends.
    fn gives_way(&self) -> bool {
        self.traffic.is_there() && self.behind() <= FIRST_BYTES
    }

    /// Returns the number of bytes by which the job lags behind the appends.
    fn behind(&self) -> u64 {
        ((self.traffic.so_far().bytes - self.appended) * KEEPS_UP).saturating_sub(self.did)
    }

    /// Records a step that processed `bytes` bytes of entries, and blocks until the next step may start.
    pub(crate) fn did(&mut self, bytes: u64) {
        self.did += bytes;
        let gives_way = self.gives_way();
        self.traffic.comes_first.store(gives_way, Ordering::Relaxed);
        if gives_way {
            let time = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / BESIDE_BYTES);
            let took = self.begun.elapsed();
            // With a larger lag, skip the pause and run one step after each append. A pause would force
            // several steps in a row.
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
            // Let a waiting thread have this CPU now instead of at the end of the time slice.
            thread::yield_now();
        }
        self.begun = Instant::now();
    }
}

/// Blocks the thread for `duration`.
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
    fn background_work_is_throttled_at_a_low_append_rate() {
        let traffic = Traffic::default();
        let mut turns = traffic.turns();
        turns.did(PIECE);
        assert!(!traffic.comes_first(), "there are no appends yet");
        traffic.appended(1000);
        let begun = Instant::now();
        (0..16).for_each(|_| turns.did(PIECE));
        let least = Duration::from_secs(1) * 16 / u32::try_from(BESIDE_BYTES / PIECE).unwrap();
        assert!(traffic.comes_first() && begun.elapsed() >= least, "{:?}", begun.elapsed());
        assert_eq!(traffic.piece_bytes(), SMALL_PIECE_BYTES);
    }

    #[test]
    fn background_work_is_not_throttled_when_it_lags() {
        let traffic = Traffic::default();
        let mut turns = traffic.turns();
        traffic.appended(10 << 20);
        turns.did(PIECE);
        assert!(!traffic.comes_first());
        turns.did = KEEPS_UP * (10 << 20);
        assert!(turns.gives_way(), "the job has caught up");
    }
}
