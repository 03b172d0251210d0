//! Helpers for blocking work and for periodic tasks.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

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
