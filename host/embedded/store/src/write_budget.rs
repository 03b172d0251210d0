//! Memory budget for pending appends. High-volume writers reserve from it first and wait in FIFO order, so
//! concurrent writers get backpressure instead of [`StoreError::Busy`](crate::StoreError::Busy).

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::writer::{MAX_PENDING_BYTES, MAX_PENDING_ENTRIES};

/// One sixteenth of the queue is left for low-volume writers that cannot wait.
const MAX_ENTRIES: usize = MAX_PENDING_ENTRIES / 16 * 15;
/// Like [`MAX_ENTRIES`], in bytes. Producers wait at either limit.
const MAX_BYTES: usize = MAX_PENDING_BYTES / 16 * 15;

/// Budget of entries and bytes that may be pending, shared by all writers that reserve from it.
pub struct WriteBudget {
    entries: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

/// A reservation from the [`WriteBudget`]. Drop it when its entries have been stored or rejected.
#[derive(Debug)]
pub struct WritePermit {
    _entries: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl Default for WriteBudget {
    fn default() -> Self {
        let [entries, bytes] = [MAX_ENTRIES, MAX_BYTES].map(|limit| Arc::new(Semaphore::new(limit)));
        Self { entries, bytes }
    }
}

impl WriteBudget {
    /// Waits until `entries` entries and `bytes` bytes are available, and reserves them. A request that
    /// exceeds the whole budget waits until no other reservation exists.
    pub async fn reserve(&self, entries: usize, bytes: usize) -> WritePermit {
        // Always acquire the entries first. The fixed order prevents deadlock.
        let entries = reserve(&self.entries, entries.min(MAX_ENTRIES)).await;
        WritePermit { _entries: entries, _bytes: reserve(&self.bytes, bytes.min(MAX_BYTES)).await }
    }
}

async fn reserve(semaphore: &Arc<Semaphore>, n: usize) -> OwnedSemaphorePermit {
    let n = u32::try_from(n).expect("the budget fits in 32 bits");
    Arc::clone(semaphore).acquire_many_owned(n).await.expect("the semaphore is never closed")
}
