//! The server's own essential tasks, which must not return before it stops.

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use weir_tasks::{essential, report_failure};

/// Spawns essential work that returns when `stop` is cancelled. An earlier return is a failure, like a panic.
pub(super) fn spawn_until(
    stop: &CancellationToken,
    name: &'static str,
    work: impl Future + Send + 'static,
) -> JoinHandle<()> {
    let stop = stop.clone();
    tokio::spawn(async move {
        essential(name, work).await;
        if !stop.is_cancelled() {
            report_failure(name, "it returned while the server was running");
        }
    })
}
