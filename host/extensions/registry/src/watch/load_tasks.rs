//! File load tasks. Each runs on its own thread, so a slow file does not delay the others.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use tracing::error;

use crate::ClassRequests as _;
use crate::registry::Registry;
use crate::source::Source;

/// Maximum number of concurrent loads. Beyond this, the watcher waits for the oldest.
const MAX_CONCURRENT_LOADS: usize = 8;

/// The loads in progress, oldest first.
#[derive(Default)]
pub(super) struct LoadTasks(Vec<LoadTask>);

struct LoadTask {
    path: PathBuf,
    outcome: Receiver<LoadOutcome>,
    thread: JoinHandle<()>,
}

pub(super) type LoadResult = (PathBuf, LoadOutcome);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoadOutcome {
    Loaded,
    Rejected,
    TransientFailure,
    BeingWritten,
}

impl LoadTasks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        self.0.iter().any(|task| task.path == path)
    }

    /// Starts loading a file. If the limit is reached, waits for the oldest load and returns its result.
    pub(super) fn spawn(&mut self, registry: &Arc<Registry>, path: &Path) -> io::Result<Option<LoadResult>> {
        let (sender, outcome) = mpsc::channel();
        let (registry, source) = (Arc::clone(registry), Source::File(path.to_owned()));
        let work = move || {
            let outcome = match registry.register(source) {
                Ok(_) => LoadOutcome::Loaded,
                Err(error) if error.is_being_written() => LoadOutcome::BeingWritten,
                Err(error) if error.may_be_transient() => LoadOutcome::TransientFailure,
                Err(_) => LoadOutcome::Rejected,
            };
            // The watcher may have exited.
            let _ = sender.send(outcome);
        };
        let thread = thread::Builder::new().name("weir-drop-file".to_owned()).spawn(work)?;
        let oldest = (self.0.len() >= MAX_CONCURRENT_LOADS).then(|| self.0.remove(0).wait());
        self.0.push(LoadTask { path: path.to_owned(), outcome, thread });
        Ok(oldest)
    }

    /// Waits for all loads until `until`, and returns the results of those that finished.
    pub(super) fn wait_until(&mut self, until: Instant) -> Vec<LoadResult> {
        let mut results = Vec::new();
        // Start with the newest, because the older ones have already been waited for.
        for task in std::mem::take(&mut self.0).into_iter().rev() {
            match task.outcome.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Err(RecvTimeoutError::Timeout) => self.0.insert(0, task),
                Ok(outcome) => results.push(task.join(outcome)),
                Err(RecvTimeoutError::Disconnected) => results.push(task.join(LoadOutcome::Rejected)),
            }
        }
        results
    }

    /// Waits for all loads without a timeout.
    pub(super) fn wait_all(&mut self) -> Vec<LoadResult> {
        self.0.drain(..).map(LoadTask::wait).collect()
    }
}

impl LoadTask {
    fn wait(self) -> LoadResult {
        let outcome = self.outcome.recv().unwrap_or(LoadOutcome::Rejected);
        self.join(outcome)
    }

    fn join(self, outcome: LoadOutcome) -> LoadResult {
        if self.thread.join().is_err() {
            error!(path = %self.path.display(), "the thread that loaded the file panicked");
        }
        (self.path, outcome)
    }
}
