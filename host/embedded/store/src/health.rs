//! Store health: whether writes are accepted and, if not, when the next retry is due.
//!
//! The readiness endpoint and producer creation query this state, so it never blocks on the disk.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The store is temporarily rejecting writes: a write failed, for example on a full disk, and the store has
/// not been reopened yet. Writes in the meantime are rejected immediately, and nothing of them is stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("storage is paused: {cause}; retrying in {} s", seconds(*retry_in))]
pub struct Paused {
    /// The most recent failure.
    pub cause: Arc<str>,
    /// Time until the next automatic retry. It is zero while a retry is in progress.
    pub retry_in: Duration,
}

/// The cause that is reported while the disk is full except for the reserve.
pub(crate) const DISK_FULL: &str = "the disk is full (acknowledge, delete or offload messages to free space)";

impl Paused {
    /// Returns whether cursor and record writes are rejected too, and not only appends.
    pub fn affects_all_writes(&self) -> bool {
        *self.cause != *DISK_FULL
    }
}

/// Rounds up to at least one second, because "0 s" would be out of date before it is read.
fn seconds(retry_in: Duration) -> u64 {
    retry_in.as_millis().div_ceil(1000).try_into().unwrap_or(u64::MAX).max(1)
}

#[derive(Default)]
pub(crate) struct Health {
    /// The cause of the failure and the time of the next retry. Held only briefly.
    failure: Mutex<Option<(Arc<str>, Instant)>>,
}

impl Health {
    pub(crate) fn paused(&self) -> Option<Paused> {
        let failure = self.failure.lock();
        failure.as_ref().map(|(cause, at)| Paused {
            cause: Arc::clone(cause),
            retry_in: at.saturating_duration_since(Instant::now()),
        })
    }

    pub(crate) fn retry_at(&self) -> Option<Instant> {
        self.failure.lock().as_ref().map(|(_, at)| *at)
    }

    pub(crate) fn set_failed(&self, cause: &str, retry_at: Instant) {
        *self.failure.lock() = Some((cause.into(), retry_at));
    }

    pub(crate) fn set_recovered(&self) {
        *self.failure.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_contains_cause_and_retry_delay() {
        for (millis, seconds) in [(0, 1), (400, 1), (1000, 1), (1001, 2), (9999, 10)] {
            let paused = Paused { cause: "no space".into(), retry_in: Duration::from_millis(millis) };
            let text = format!("storage is paused: no space; retrying in {seconds} s");
            assert_eq!(paused.to_string(), text);
        }
    }
}
