//! The two places for what is outside the generations: the shared state, and the data directory.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::warn;
use weir_bucket::Bucket;

use crate::handle::SharedState;
use crate::replica::Replica;

pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Longer than a read, because other instances do not see a fact that goes to the outbox.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of concurrent operations. Each uses a thread.
const MAX_OPERATIONS: usize = 64;

/// Holds claims, such as broker ports, and boards. Clones are cheap.
#[derive(Clone)]
pub struct Stores {
    pub(crate) local: Arc<Bucket>,
    /// `None` if the data directory decides.
    pub(crate) replica: Option<Arc<Replica>>,
    pub(crate) operations: Arc<Semaphore>,
}

impl SharedState {
    /// Returns a handle that keeps objects in the shared state, with copies in the data directory.
    pub fn stores(&self) -> Stores {
        Stores::new(self.0.disk.bucket(), Some(Arc::clone(&self.0)))
    }
}

impl Stores {
    fn new(local: Bucket, replica: Option<Arc<Replica>>) -> Self {
        Self { local: Arc::new(local), replica, operations: Arc::new(Semaphore::new(MAX_OPERATIONS)) }
    }

    /// Keeps objects only in `directory`, for an embedded broker without shared state.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn local(directory: PathBuf) -> io::Result<Self> {
        std::fs::create_dir_all(&directory)?;
        Ok(Self::new(Bucket::directory(directory), None))
    }

    /// Returns a handle that uses only the data directory.
    #[must_use]
    pub fn unshared(&self) -> Self {
        Self { replica: None, ..self.clone() }
    }

    /// Makes a request to the one that decides. Returns `None` if that is the shared state, and it is down.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Bucket) -> io::Result<T> + Send + 'static,
    ) -> io::Result<Option<T>> {
        match &self.replica {
            Some(replica) => Ok(request(replica, WRITE_TIMEOUT, work).await),
            None => blocking(&self.local, work).await.map(Some),
        }
    }
}

pub(crate) fn store_is_down() -> io::Error {
    io::Error::other("the shared state does not answer")
}

/// Makes a request to the store, unless it is known to be down.
pub(crate) async fn request<T: Send + 'static>(
    replica: &Replica,
    limit: Duration,
    work: impl FnOnce(&Bucket) -> io::Result<T> + Send + 'static,
) -> Option<T> {
    if replica.outbox.is_store_down() || replica.status.borrow().failure.is_some() {
        return None;
    }
    let result = timeout(limit, blocking(&replica.bucket, work)).await.map_err(io::Error::from).flatten();
    if let Err(error) = &result
        && replica.outbox.set_store_down()
    {
        warn!(%error, "cannot use the subscriptions' records in the shared state; using the local copies");
    }
    result.ok()
}

/// Runs `work` on a blocking thread.
pub(crate) async fn blocking<S: Send + Sync + 'static, T: Send + 'static>(
    subject: &Arc<S>,
    work: impl FnOnce(&S) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let subject = Arc::clone(subject);
    spawn_blocking(move || work(&subject)).await?
}
