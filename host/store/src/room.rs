//! Memory budget for pending appends. High-volume writers reserve from it first and wait in FIFO order, so
//! concurrent writers get backpressure instead of [`StoreError::Busy`](crate::StoreError::Busy).

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::writer::{MAX_HELD_BYTES, MAX_HELD_ENTRIES};

/// One sixteenth of the queue is left for low-volume writers that cannot wait.
const ENTRIES: usize = MAX_HELD_ENTRIES / 16 * 15;
const BYTES: usize = MAX_HELD_BYTES / 16 * 15;

/// Budget of entries and bytes that may be pending, shared by all writers that reserve from it.
pub struct Room {
    entries: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

/// A reservation from the [`WriteBudget`]. Drop it when its entries have been stored or rejected.
#[derive(Debug)]
pub struct Taken {
    _entries: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl Default for Room {
    fn default() -> Self {
        let [entries, bytes] = [ENTRIES, BYTES].map(|most| Arc::new(Semaphore::new(most)));
        Self { entries, bytes }
    }
}

impl Room {
    /// Waits until `entries` entries and `bytes` bytes are available, and reserves them. A request that
    /// exceeds the whole budget waits until no other reservation exists.
    pub async fn take(&self, entries: usize, bytes: usize) -> Taken {
        // Always acquire the entries first. The fixed order prevents deadlock.
        let entries = take(&self.entries, entries.min(ENTRIES)).await;
        Taken { _entries: entries, _bytes: take(&self.bytes, bytes.min(BYTES)).await }
    }
}

async fn take(of: &Arc<Semaphore>, n: usize) -> OwnedSemaphorePermit {
    let n = u32::try_from(n).expect("the budget fits in 32 bits");
    Arc::clone(of).acquire_many_owned(n).await.expect("the semaphore is never closed")
}
