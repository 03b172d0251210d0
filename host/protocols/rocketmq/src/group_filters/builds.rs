//! Builds of uploaded Java source. They run one at a time, and only a few may wait.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use tracing::info;
use weir_runtime::with_source_digest;
use weir_types::ClassName;

/// Maximum number of uploads that are being built or wait for that. Each occupies a blocking thread.
/// Further uploads are rejected, and their clients send them again.
const MAX_QUEUED_BUILDS: usize = 8;

/// Number of results that are kept, so that several groups with the same source need one build.
const MAX_CACHED_BUILDS: usize = 32;

/// Turns Java source into a component.
pub trait SourceCompiler: Send + Sync {
    /// Builds a component that declares `class`. Blocks.
    ///
    /// # Errors
    /// [`BuildError::Invalid`] or [`BuildError::Failed`].
    fn compile(&self, class: &ClassName, source: &str) -> Result<Vec<u8>, BuildError>;
}

/// Why uploaded source has no component.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// The source has a mistake, which the compiler describes.
    #[error("the Java source does not compile: {0}")]
    Invalid(String),
    /// The compiler could not run or exceeded a limit, so another attempt may succeed.
    #[error("the Java source could not be built: {0}")]
    Failed(String),
    /// The same upload is being built.
    #[error("the Java source is still being compiled; the next upload gets the result")]
    InProgress,
    /// Too many others are.
    #[error(
        "{MAX_QUEUED_BUILDS} other uploads of Java source are being compiled; the next upload tries again"
    )]
    QueueFull,
}

pub(super) struct Builds {
    compiler: Box<dyn SourceCompiler>,
    /// The latest results, by version. Held during a build.
    results: Mutex<VecDeque<(String, Result<Bytes, BuildError>)>>,
    /// The group and version of each upload that has a [`Ticket`].
    queue: Mutex<Vec<(String, String)>>,
}

/// A place in the queue, from the arrival of an upload until it is registered or rejected.
pub(super) struct Ticket<'a> {
    builds: &'a Builds,
    upload: (String, String),
}

impl Builds {
    pub(super) fn new(compiler: Box<dyn SourceCompiler>) -> Self {
        Self { compiler, results: Mutex::default(), queue: Mutex::default() }
    }

    pub(super) fn is_building(&self, group: &str) -> bool {
        self.queue.lock().iter().any(|(queued, _)| queued == group)
    }

    pub(super) fn enqueue(&self, group: &str, version: &str) -> Result<Ticket<'_>, BuildError> {
        let (mut queue, upload) = (self.queue.lock(), (group.to_owned(), version.to_owned()));
        match (queue.contains(&upload), queue.len()) {
            (true, _) => Err(BuildError::InProgress),
            (false, MAX_QUEUED_BUILDS..) => Err(BuildError::QueueFull),
            (false, _) => {
                queue.push(upload.clone());
                Ok(Ticket { builds: self, upload })
            }
        }
    }
}

impl Ticket<'_> {
    /// Returns the component for the source with this digest. Blocks.
    pub(super) fn build(&self, class: &ClassName, source: &str, digest: &str) -> Result<Bytes, BuildError> {
        let ((group, version), mut results) = (&self.upload, self.builds.results.lock());
        if let Some((_, result)) = results.iter().find(|(built, _)| built == version) {
            return result.clone();
        }
        let start = Instant::now();
        let result = self.builds.compiler.compile(class, source);
        let result = result.map(|component| Bytes::from(with_source_digest(&component, digest)));
        if result.is_ok() {
            info!(group, %class, took = ?start.elapsed(), "compiled Java source");
        }
        if !matches!(result, Err(BuildError::Failed(_))) {
            results.truncate(MAX_CACHED_BUILDS - 1);
            results.push_front((version.clone(), result.clone()));
        }
        result
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.builds.queue.lock().retain(|queued| *queued != self.upload);
    }
}
