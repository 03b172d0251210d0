//! The fault point of a test build, which ends essential work in a running server.
//!
//! With `ESSENTIAL_WORK_FAILS=NAME:FILE`, the thread or task with that name panics once the file exists.

use std::future::poll_fn;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

const VARIABLE: &str = "ESSENTIAL_WORK_FAILS";

const POLL_INTERVAL: Duration = Duration::from_millis(20);

fn trigger(name: &str) -> Option<PathBuf> {
    Some(std::env::var(VARIABLE).ok()?.strip_prefix(name)?.strip_prefix(':')?.into())
}

/// The named thread waits for the file instead of doing its work.
pub(crate) fn in_thread(name: &str) {
    let Some(file) = trigger(name) else { return };
    loop {
        assert!(!file.exists(), "the fault point was reached");
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

/// The named task works as usual, and looks for the file whenever it is woken.
pub(crate) async fn in_task<F: Future>(name: &str, work: F) -> F::Output {
    let file = trigger(name);
    let mut work = pin!(work);
    poll_fn(|context| {
        assert!(!file.as_ref().is_some_and(|file| file.exists()), "the fault point was reached");
        work.as_mut().poll(context)
    })
    .await
}
