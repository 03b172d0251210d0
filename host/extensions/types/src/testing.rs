//! Test support for this crate and, with the `testing` feature, for the crates above it.

use std::time::Duration;

use crate::filter::{CallFailure, MessageFilter, Verdict};
use crate::message::Messages;

/// Polls until `condition` is true. Panics after a minute.
#[track_caller]
pub fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let start = std::time::Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(60), "timed out waiting for {what}");
        std::thread::park_timeout(Duration::from_millis(2));
    }
}

/// Evaluates every message of a batch.
pub fn evaluate(
    filter: &mut dyn MessageFilter,
    messages: &Messages<'_>,
) -> Result<Vec<Verdict>, CallFailure> {
    let mut verdicts = Vec::new();
    let rows: Vec<u32> = (0..).take(messages.len()).collect();
    filter.evaluate(messages, &rows, &mut verdicts).map(|()| verdicts)
}
