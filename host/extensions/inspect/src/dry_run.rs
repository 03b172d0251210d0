//! Threads for dry runs, which evaluate messages for operators without delivering or counting anything.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use weir_filter::Worker;

use crate::error::ToolError;

/// Maximum number of concurrent dry runs, each on its own thread. Further requests wait.
const MAX_DRY_RUNS: usize = 2;

/// Time that a caller waits for a dry run. A call into a native library cannot be interrupted.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(50);

/// A limit on concurrent dry runs. Clones share it.
#[derive(Clone)]
pub struct DryRuns(Arc<Semaphore>);

impl Default for DryRuns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_DRY_RUNS)))
    }
}

impl DryRuns {
    /// Runs `work` on a dedicated low-priority thread.
    pub async fn run<T: Send + 'static, E: From<ToolError> + Send + 'static>(
        &self,
        work: impl FnOnce(&mut Worker) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let done = async {
            let permit = Arc::clone(&self.0).acquire_owned().await;
            let permit = permit.expect("the semaphore is never closed");
            let (sender, receiver) = oneshot::channel();
            let thread = std::thread::Builder::new().name("weir-inspect".to_owned());
            let started = thread.spawn(move || {
                let _permit = permit;
                // The caller may have stopped waiting.
                drop(sender.send(weir_tasks::contain("a dry run", || Worker::with_dry_run(work))));
            });
            started.map_err(|error| {
                ToolError::TooMany(format!("cannot start a thread for the dry run: {error}"))
            })?;
            let result = receiver
                .await
                .map_err(|_dropped| ToolError::Aborted("the dry run was aborted".to_owned()))?;
            result.map_err(|panic| ToolError::Aborted(panic.to_string()))?
        };
        tokio::time::timeout(DRY_RUN_TIMEOUT, done).await.unwrap_or_else(|_elapsed| {
            let reason = format!(
                "dry run timed out after {} s: a filter is very slow or hangs, or other dry runs are \
                     in progress",
                DRY_RUN_TIMEOUT.as_secs()
            );
            Err(ToolError::TooSlow(reason).into())
        })
    }
}
