//! File load tasks. Each runs on its own thread, so a slow file does not delay the others.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use tracing::error;

use crate::extensions::{Extensions, Source};

/// Maximum number of concurrent loads. Beyond this, the watcher waits for the oldest.
const MOST: usize = 8;

/// The loads in progress, oldest first.
#[derive(Default)]
pub(super) struct AtDoor(Vec<One>);

struct One {
    path: PathBuf,
    said: Receiver<Said>,
    thread: JoinHandle<()>,
}

/// The result of loading a file.
pub(super) struct Answer {
    pub path: PathBuf,
    pub said: Said,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Said {
    Taken,
    Refused,
    /// The file was rejected for a cause that may be transient.
    NotNow,
}

impl AtDoor {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, path: &Path) -> bool {
        self.0.iter().any(|one| one.path == path)
    }

    /// Starts loading a file. If the limit is reached, waits for the oldest load and returns its result.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub(super) fn hand_in(
        &mut self,
        extensions: &Arc<Extensions>,
        path: &Path,
    ) -> std::io::Result<Option<Answer>> {
        let (tell, said) = mpsc::channel();
        let (extensions, source) = (Arc::clone(extensions), Source::File(path.to_owned()));
        let work = move || {
            let said = match extensions.register(source) {
                Ok(_) => Said::Taken,
                Err(error) if error.may_pass() => Said::NotNow,
                Err(_) => Said::Refused,
            };
            // The watcher may have exited.
            let _ = tell.send(said);
        };
        let thread = thread::Builder::new().name("weir-drop-file".to_owned()).spawn(work)?;
        let oldest = (self.0.len() >= MOST).then(|| self.0.remove(0).answer());
        self.0.push(One { path: path.to_owned(), said, thread });
        Ok(oldest)
    }

    /// Waits for all loads until `until`, and returns the results of those that finished.
    pub(super) fn answers(&mut self, until: Instant) -> Vec<Answer> {
        let mut results = Vec::new();
        // Start with the newest, because the older ones have already been waited for.
        for one in std::mem::take(&mut self.0).into_iter().rev() {
            match one.said.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Err(RecvTimeoutError::Timeout) => self.0.insert(0, one),
                Ok(said) => results.push(one.ended(said)),
                Err(RecvTimeoutError::Disconnected) => results.push(one.ended(Said::Refused)),
            }
        }
        results
    }

    /// Waits for all loads without a timeout.
    pub(super) fn all(&mut self) -> Vec<Answer> {
        self.0.drain(..).map(One::answer).collect()
    }
}

impl One {
    fn answer(self) -> Answer {
        let said = self.said.recv().unwrap_or(Said::Refused);
        self.ended(said)
    }

    fn ended(self, said: Said) -> Answer {
        if self.thread.join().is_err() {
            error!(path = %self.path.display(), "the thread that loaded the file panicked");
        }
        Answer { path: self.path, said }
    }
}
