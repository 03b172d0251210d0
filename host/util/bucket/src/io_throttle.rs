//! I/O throttle that gives appends priority over background work such as offloading.
//!
//! Each durable append waits for a CPU, then the disk, then a CPU again. Background work that saturates them
//! raises the p99 append latency tenfold. It therefore runs in small steps, at no more than
//! [`THROTTLED_BYTES_PER_SECOND`]. It is not throttled when there are no appends, or when the append rate is
//! so high that it would fall behind.
//!
//! The `archive` benchmark measures this.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// Rate of background work while appends are active, in bytes of entries per second. This uses about a tenth
/// of one CPU.
const THROTTLED_BYTES_PER_SECOND: u64 = 24 << 20;

/// Background work is not throttled while it processes less than this multiple of the appended bytes. Each
/// byte is written, read back and later read once more, so this is a third more than is needed to keep up.
const KEEP_UP_FACTOR: u64 = 4;

/// A slow step indicates contention, so the pause after a step is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 9;
/// Upper limit on the pause, regardless of the size of the step.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// If appends arrive at least this often, a step waits up to this long for an append to finish, and then runs
/// in the gap before the next one.
const MAX_SYNC_WAIT: Duration = Duration::from_millis(5);

/// After a sync, the time for which the threads that waited for it need the CPUs.
const ACK_GRACE_PERIOD: Duration = Duration::from_micros(50);

/// Appends count as active if one occurred within this window.
const ACTIVITY_WINDOW: Duration = Duration::from_secs(1);

/// Background work stays throttled until it lags by this many bytes. A smaller lag does not show that it is
/// falling behind.
const MAX_LAG_BYTES: u64 = 1 << 20;

/// Size of one background read or write while appends are active, and while they are not.
const SMALL_STEP_BYTES: usize = 16 << 10;
const LARGE_STEP_BYTES: usize = 1 << 20;

/// Tracks durable appends. The writer updates it, and background work queries it.
#[derive(Default)]
pub struct IoThrottle {
    appended: Mutex<AppendStats>,
    /// Notified after each sync.
    synced: Condvar,
    /// Whether the most recent background step was throttled.
    is_throttling: AtomicBool,
}

#[derive(Clone, Copy, Default)]
struct AppendStats {
    /// Total size of the appended entries.
    bytes: u64,
    last: Option<Instant>,
}

impl IoThrottle {
    /// Records that `bytes` bytes of entries were synced.
    pub fn appended(&self, bytes: usize) {
        let mut appended = self.appended.lock();
        *appended = AppendStats { bytes: appended.bytes + bytes as u64, last: Some(Instant::now()) };
        drop(appended);
        self.synced.notify_all();
    }

    /// Returns whether appends are active.
    pub fn has_recent_appends(&self) -> bool {
        self.stats().last.is_some_and(|last| last.elapsed() < ACTIVITY_WINDOW)
    }

    /// Returns whether background work is currently being throttled in favour of appends.
    pub fn is_throttling(&self) -> bool {
        self.is_throttling.load(Ordering::Relaxed) && self.has_recent_appends()
    }

    /// Returns the number of bytes to read or write at a time. Large steps are faster, but an append must
    /// wait for a whole step.
    pub fn step_bytes(&self) -> usize {
        if self.has_recent_appends() { SMALL_STEP_BYTES } else { LARGE_STEP_BYTES }
    }

    fn stats(&self) -> AppendStats {
        *self.appended.lock()
    }

    /// Starts a background job.
    pub fn pacer(&self) -> Pacer<'_> {
        Pacer {
            throttle: self,
            processed_bytes: 0,
            appended_at_start: self.stats().bytes,
            step_start: Instant::now(),
        }
    }
}

/// Paces the steps of one background job.
pub struct Pacer<'a> {
    /// The throttle that the job follows.
    pub throttle: &'a IoThrottle,
    /// Bytes of entries that the job has processed.
    processed_bytes: u64,
    /// Total appended bytes when the job started.
    appended_at_start: u64,
    step_start: Instant,
}

impl Pacer<'_> {
    fn should_yield(&self) -> bool {
        self.throttle.has_recent_appends() && self.lag_bytes() <= MAX_LAG_BYTES
    }

    /// Returns the number of bytes by which the job lags behind the appends.
    fn lag_bytes(&self) -> u64 {
        ((self.throttle.stats().bytes - self.appended_at_start) * KEEP_UP_FACTOR)
            .saturating_sub(self.processed_bytes)
    }

    /// Records a step that processed `bytes` bytes of entries, and blocks until the next step may start.
    pub fn finish_step(&mut self, bytes: u64) {
        self.processed_bytes += bytes;
        let should_yield = self.should_yield();
        self.throttle.is_throttling.store(should_yield, Ordering::Relaxed);
        if should_yield {
            let min_duration =
                Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / THROTTLED_BYTES_PER_SECOND);
            let elapsed = self.step_start.elapsed();
            // With a larger lag, skip the pause and run one step after each append. A pause would force
            // several steps in a row.
            if self.lag_bytes() <= MAX_LAG_BYTES / 4 {
                pause(min_duration.saturating_sub(elapsed).max(elapsed * PAUSE_FACTOR).min(MAX_PAUSE));
            }
            let mut stats = self.throttle.appended.lock();
            if stats.last.is_some_and(|last| last.elapsed() < MAX_SYNC_WAIT) {
                self.throttle.synced.wait_for(&mut stats, MAX_SYNC_WAIT);
                drop(stats);
                pause(ACK_GRACE_PERIOD);
            }
        } else {
            // Let a waiting thread have this CPU now instead of at the end of the time slice.
            thread::yield_now();
        }
        self.step_start = Instant::now();
    }
}

fn pause(duration: Duration) {
    let deadline = Instant::now() + duration;
    while let Some(remaining) =
        deadline.checked_duration_since(Instant::now()).filter(|remaining| !remaining.is_zero())
    {
        thread::park_timeout(remaining);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_BYTES: u64 = 64 << 10;

    #[test]
    fn background_work_is_throttled_at_a_low_append_rate() {
        let throttle = IoThrottle::default();
        let mut pacer = throttle.pacer();
        pacer.finish_step(STEP_BYTES);
        assert!(!throttle.is_throttling(), "there are no appends yet");
        throttle.appended(1000);
        let start = Instant::now();
        (0..16).for_each(|_| pacer.finish_step(STEP_BYTES));
        let min_duration =
            Duration::from_secs(1) * 16 / u32::try_from(THROTTLED_BYTES_PER_SECOND / STEP_BYTES).unwrap();
        assert!(throttle.is_throttling() && start.elapsed() >= min_duration, "{:?}", start.elapsed());
        assert_eq!(throttle.step_bytes(), SMALL_STEP_BYTES);
    }

    #[test]
    fn background_work_is_not_throttled_when_it_lags() {
        let throttle = IoThrottle::default();
        let mut pacer = throttle.pacer();
        throttle.appended(10 << 20);
        pacer.finish_step(STEP_BYTES);
        assert!(!throttle.is_throttling());
        pacer.processed_bytes = KEEP_UP_FACTOR * (10 << 20);
        assert!(pacer.should_yield(), "the job has caught up");
    }
}
