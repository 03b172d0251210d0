//! Polling for a condition, used instead of fixed sleeps.

use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};

/// Timeout for anything that a test waits for. It allows for a busy machine and for the stock client's
/// one-minute topic discovery interval.
pub const PATIENCE: Duration = Duration::from_secs(150);

const BETWEEN_LOOKS: Duration = Duration::from_millis(20);

/// Polls `check` until it succeeds and returns its value.
///
/// # Panics
/// Panics with the last error if it does not succeed within [`TEST_TIMEOUT`].
#[track_caller]
pub fn until<T, E: Display>(what: &str, look: impl FnMut() -> Result<T, E>) -> T {
    match within(PATIENCE, look) {
        Ok(value) => value,
        Err(not_yet) => panic!("timed out after {PATIENCE:?} waiting for {what}: {not_yet}"),
    }
}

/// Polls `check` until it succeeds or the timeout expires.
///
/// # Errors
/// Returns the last error on a timeout.
pub fn within<T, E>(time: Duration, mut look: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let deadline = Instant::now() + time;
    loop {
        match look() {
            Err(_not_yet) if Instant::now() < deadline => thread::park_timeout(BETWEEN_LOOKS),
            seen => return seen,
        }
    }
}
