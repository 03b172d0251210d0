//! Offload attempt IDs, which track the objects written from this data directory.
//!
//! A copy of the directory, such as a backup, uses the same object store location but does not know the
//! objects that the original has written since. Those may be the only copy of their ledgers. An attempt ID
//! therefore consists of a random per-process prefix and a sequence number. It is persisted before the upload
//! starts, and only objects with a persisted attempt ID are ever treated as orphans.
//!
//! Storage grows by two counters for each run of weir that offloads a ledger.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::ownership::Ownership;
use super::random;
use crate::disk::Disk;
use crate::engine::Durability;
use crate::entries::TopicId;
use crate::error::StoreError;
use crate::layout::ObjectId;

/// The low bits of an attempt ID are a sequence number. The high bits are chosen randomly at startup.
const SEQUENCE_BITS: u32 = 32;

/// Allocator of this process's attempt IDs.
pub(crate) struct Attempts {
    next: AtomicU64,
    /// The highest persisted attempt ID. Held while persisting, and locked before the disk's own lock.
    persisted: Mutex<u64>,
}

impl Attempts {
    pub(crate) fn new() -> Result<Self, StoreError> {
        Ok(Self { next: AtomicU64::new(random()? << SEQUENCE_BITS), persisted: Mutex::default() })
    }

    /// Returns an object ID that has never been used.
    pub(crate) fn next(&self, topic: TopicId, ledger: u64) -> ObjectId {
        ObjectId { topic, ledger, attempt: self.next.fetch_add(1, Ordering::Relaxed) }
    }

    /// Durably records that an object belongs to this store and that no ledger references it yet.
    pub(crate) fn begin(
        &self,
        disk: &Disk,
        ownership: &Ownership,
        object: ObjectId,
    ) -> Result<(), StoreError> {
        let mut persisted = self.persisted.lock();
        *persisted = object.attempt.max(*persisted);
        disk.commit(Durability::Machine, |engine, batch| {
            engine.put_counter(batch, &counter_name(object), persisted.saturating_add(1));
            ownership.note_upload(engine, batch, object);
            engine.queue_deletion(batch, object, "");
            Ok(())
        })
    }
}

/// Returns whether [`Attempts::begin`] was called for this object in this data directory.
pub(crate) fn is_ours(disk: &Disk, object: ObjectId) -> Result<bool, StoreError> {
    Ok(object.attempt < disk.read(|engine| engine.counter(&counter_name(object)))?)
}

fn counter_name(object: ObjectId) -> String {
    format!("attempts-{:08x}", run_of(object))
}

/// Returns what the attempt IDs of one run of weir have in common.
pub(super) fn run_of(object: ObjectId) -> u64 {
    object.attempt >> SEQUENCE_BITS
}
