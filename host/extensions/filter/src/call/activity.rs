//! The current call of a worker thread, as the watchdog sees it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Which filter a thread is calling, and since when. Only that thread writes it.
// Written on every call. The alignment avoids false sharing between threads.
#[repr(align(128))]
pub(crate) struct CallActivity {
    start: Instant,
    /// Start of the current call, in milliseconds since `start`, plus one. 0 while the thread is idle.
    busy_since: AtomicU64,
    filter: AtomicU64,
}

impl Default for CallActivity {
    fn default() -> Self {
        Self { start: Instant::now(), busy_since: AtomicU64::new(0), filter: AtomicU64::new(0) }
    }
}

impl CallActivity {
    /// Records the start of a call to this filter, or of other work if `filter` is 0.
    pub(crate) fn begin(&self, filter: u64) {
        self.filter.store(filter, Ordering::Relaxed);
        self.busy_since.store(self.now(), Ordering::Relaxed);
    }

    pub(crate) fn finish(&self) {
        self.busy_since.store(0, Ordering::Relaxed);
    }

    /// Returns the ID of the filter being called, or 0 outside a filter call.
    pub(crate) fn filter(&self) -> u64 {
        self.filter.load(Ordering::Relaxed)
    }

    /// Returns a number that identifies the current call by its start, or 0 if the thread is idle.
    pub(crate) fn call_id(&self) -> u64 {
        self.busy_since.load(Ordering::Relaxed)
    }

    /// Returns the wall-clock time since the current call began.
    pub(crate) fn duration(&self) -> Duration {
        match self.call_id() {
            0 => Duration::ZERO,
            since => Duration::from_millis(self.now().saturating_sub(since)),
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis() + 1).unwrap_or(u64::MAX)
    }
}
