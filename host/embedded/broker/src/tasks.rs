//! Helpers for blocking work and for periodic tasks.

use std::sync::Weak;
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use weir_tasks::essential;

use crate::error::BrokerError;

/// Runs `work` on a blocking thread. `operation` names it in the error if it panics.
pub(crate) async fn blocking<T: Send + 'static>(
    operation: &str,
    work: impl FnOnce() -> Result<T, BrokerError> + Send + 'static,
) -> Result<T, BrokerError> {
    tokio::task::spawn_blocking(work).await.map_err(|_panicked| BrokerError::aborted(operation))?
}

/// Sleeps for `duration`. Returns false as soon as `stop` is cancelled.
pub(crate) async fn sleep_unless_stopped(duration: Duration, stop: &CancellationToken) -> bool {
    stop.run_until_cancelled(tokio::time::sleep(duration)).await.is_some()
}

/// Runs `work` on a blocking thread after each `interval`, until `stop` is cancelled or `owner` is dropped.
/// `work` receives the time since its previous run began.
pub(crate) async fn run_periodically<T: Send + Sync + 'static>(
    task: &'static str,
    owner: Weak<T>,
    interval: Duration,
    stop: CancellationToken,
    work: fn(&T, Duration),
) {
    essential(task, async {
        let mut started = Instant::now();
        while sleep_unless_stopped(interval, &stop).await {
            let Some(owner) = owner.upgrade() else { return };
            let elapsed = std::mem::replace(&mut started, Instant::now()).elapsed();
            if tokio::task::spawn_blocking(move || work(&owner, elapsed)).await.is_err() {
                tracing::error!("{task} panicked; will retry");
            }
        }
    })
    .await;
}
