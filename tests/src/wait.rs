//! Polling for a condition, used instead of fixed sleeps.

use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};

/// Timeout for anything that a test waits for. It allows for a busy machine and for the stock client's
/// one-minute topic discovery interval.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(150);

/// The interval between two checks grows to an eighth of the wait, because many start a process or ask a broker.
const MIN_INTERVAL: Duration = Duration::from_millis(20);
const MAX_INTERVAL: Duration = Duration::from_millis(250);

/// Polls `check` until it succeeds and returns its value.
///
/// # Panics
/// Panics with the last error if it does not succeed within [`TEST_TIMEOUT`].
#[track_caller]
pub fn until<T, E: Display>(description: &str, check: impl FnMut() -> Result<T, E>) -> T {
    match within(TEST_TIMEOUT, check) {
        Ok(value) => value,
        Err(last_error) => panic!("timed out after {TEST_TIMEOUT:?} waiting for {description}: {last_error}"),
    }
}

/// Polls `check` until it succeeds or the timeout expires.
///
/// # Errors
/// Returns the last error on a timeout.
pub fn within<T, E>(timeout: Duration, mut check: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let started = Instant::now();
    loop {
        match check() {
            Err(_not_yet) if started.elapsed() < timeout => {
                thread::park_timeout((started.elapsed() / 8).clamp(MIN_INTERVAL, MAX_INTERVAL));
            }
            result => return result,
        }
    }
}
