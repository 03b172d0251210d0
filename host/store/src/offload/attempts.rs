//! Which objects were written from this data folder.
//!
//! A copy of the folder, a backup say, has the same place for its objects, and knows nothing of those that the original has
//! written since: they may be all there is of their ledgers. So the number of an attempt says which process made it, and the
//! how manieth it was; that is written down before the object is begun, and only such objects are ever taken for orphans.
//!
//! Growth: one counter for each start after which something is offloaded.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::{ObjectId, random, rows};
use crate::disk::{Disk, Durability};
use crate::entries::TopicId;
use crate::store::StoreError;

/// The lower bits of an attempt count; the others are drawn at the start.
const COUNTING_BITS: u32 = 32;

/// The attempts of this process.
pub(super) struct Attempts {
    next: AtomicU64,
    /// The highest that is written down. Held while that is done, before the disk's own lock.
    noted: Mutex<u64>,
}

impl Attempts {
    pub(super) fn new() -> Result<Self, StoreError> {
        Ok(Self { next: AtomicU64::new(random()? << COUNTING_BITS), noted: Mutex::default() })
    }

    /// A name that no object has had.
    pub(super) fn next(&self, topic: TopicId, ledger: u64) -> ObjectId {
        ObjectId { topic, ledger, attempt: self.next.fetch_add(1, Ordering::Relaxed) }
    }

    /// Writes down that an object is ours, and that nothing needs it yet.
    pub(super) fn begin(&self, disk: &Disk, object: ObjectId) -> Result<(), StoreError> {
        let mut noted = self.noted.lock();
        *noted = object.attempt.max(*noted);
        disk.commit(Durability::Machine, |engine, batch| {
            batch.insert(&engine.counters, counter(object), noted.saturating_add(1).to_be_bytes());
            rows::disown(engine, batch, object, "");
            Ok(())
        })
    }
}

/// Whether an object was [begun](Attempts::begin) here.
pub(super) fn is_ours(disk: &Disk, object: ObjectId) -> Result<bool, StoreError> {
    Ok(object.attempt < disk.read(|engine| engine.counter(&counter(object)))?)
}

fn counter(object: ObjectId) -> String {
    format!("attempts-{:08x}", object.attempt >> COUNTING_BITS)
}
