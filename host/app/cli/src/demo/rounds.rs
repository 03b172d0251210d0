//! The loop that keeps each of the demo's clients running.

use std::time::Duration;

use tokio::time::sleep;

use crate::output;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A client that works in rounds. A round must be able to follow one that has failed.
pub(super) trait Rounds: Send + 'static {
    fn run_round(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// Runs a round after each `interval`, until the runtime stops.
///
/// A round can fail because the user has rewound or deleted something, or has suspended the process. That ends neither
/// the client nor the demo, and only the first of consecutive failures is reported.
pub(super) fn repeat(name: &'static str, interval: Duration, mut client: impl Rounds) {
    tokio::spawn(async move {
        let mut was_failing = false;
        loop {
            sleep(interval).await;
            let Err(error) = client.run_round().await else {
                was_failing = false;
                continue;
            };
            // Rounds also fail while the runtime stops, but that cancels this task before it reports them.
            sleep(RETRY_DELAY).await;
            if !was_failing {
                output::note(&format!("the sample client of {name} has failed, and tries again: {error:#}"));
            }
            was_failing = true;
        }
    });
}
