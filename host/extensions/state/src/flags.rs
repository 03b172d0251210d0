//! Flags: facts about a deployment that stay true. Each is an object in the store and in the data directory, so it
//! outlasts its evidence, and no release drops it.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use weir_bucket::Bucket;

/// Batches may have been rewritten without a mark in this store. A generation without `has-gaps` and a report without
/// details come from an instance that recorded nothing.
pub(crate) const GAPS: &str = "flags/records-have-gaps";

/// A required binding has exempted a role, whose copies are originals.
pub(crate) const EXEMPTIONS: &str = "flags/roles-were-exempt";

pub(crate) struct Flag {
    object: &'static str,
    local: Bucket,
    exist: AtomicBool,
    is_shared: AtomicBool,
}

impl Flag {
    pub(crate) fn open(local: Bucket, object: &'static str) -> io::Result<Self> {
        Ok(Self { object, exist: local.read(object, 0)?.is_some().into(), is_shared: false.into(), local })
    }

    pub(crate) fn exist(&self) -> bool {
        self.exist.load(Ordering::Acquire)
    }

    /// Sets it permanently. Blocks.
    pub(crate) fn note(&self) -> io::Result<()> {
        if self.exist.swap(true, Ordering::AcqRel) { Ok(()) } else { self.local.put(self.object, b"") }
    }

    /// Tells the store what this instance knows, or learns from it. Blocks.
    pub(crate) fn share(&self, store: &Bucket) -> io::Result<()> {
        match self.exist() {
            true if !self.is_shared.load(Ordering::Relaxed) => {
                store.put(self.object, b"").map(|()| self.is_shared.store(true, Ordering::Relaxed))
            }
            false if store.read(self.object, 0)?.is_some() => self.note(),
            _ => Ok(()),
        }
    }
}
