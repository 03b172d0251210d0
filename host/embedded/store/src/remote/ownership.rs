//! Ownership of offloaded objects, so that a copy of a data directory deletes none of the original's.
//!
//! The store records the identity of the directory that owns its objects. In any other directory, it deletes only the
//! objects that were written from there, until it is told to [claim](Ownership::claim) the others.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use fjall::OwnedWriteBatch;
use weir_tasks::Problem;

use super::attempts::run_of;
use crate::disk::Disk;
use crate::engine::{Durability, Engine};
use crate::error::StoreError;
use crate::layout::{LOCK_FILE, ObjectId, ObjectRow};

/// Counter that holds the identity of the owner, or 0 if none was recorded.
const OWNER_COUNTER: &str = "owner";

/// The owner of a directory that was copied before one was recorded.
const UNKNOWN_OWNER: u64 = 1;

const INHERITED: &str = "this data directory was copied, restored or moved, so weir deletes none of the objects that were \
    offloaded before; once no other copy of it will run again, run `weir object claim`";

/// What a copy of a data directory does not share with it.
#[derive(Clone, Copy)]
pub(crate) struct Identity {
    /// This is a stored value. It omits the device, whose number can change at every mount.
    digest: u64,
    /// When the directory was created, in milliseconds since the Unix epoch, if the file system knows that.
    created_at: Option<u64>,
}

impl Identity {
    /// The lock file stands for the directory, which may be a mount point that a restore keeps.
    pub(crate) fn of(dir: &Path) -> Result<Self, StoreError> {
        let lock = fs::metadata(dir.join(LOCK_FILE))?;
        let age = lock.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let created_at = age.map(|age| age.as_millis() as u64);
        let mut identity = [lock.ino(), created_at.unwrap_or(0)].map(u64::to_be_bytes).concat();
        identity.extend(dir.canonicalize()?.as_os_str().as_bytes());
        Ok(Self { digest: xxhash_rust::xxh3::xxh3_64(&identity), created_at })
    }
}

/// Decides which objects this data directory may delete.
pub(crate) struct Ownership {
    identity: Identity,
    inherited: Problem,
}

impl Ownership {
    /// Makes the directory the owner, unless it has inherited objects.
    pub(crate) fn open(disk: &Disk, identity: Identity) -> Result<Self, StoreError> {
        let this = Self { identity, inherited: Problem::default() };
        match disk.read(|engine| engine.counter(OWNER_COUNTER))? {
            owner if owner == identity.digest => {}
            0 if disk.read(|engine| has_older_object(engine, identity))? => {
                set_owner(disk, UNKNOWN_OWNER)?;
                this.inherited.raise(INHERITED);
            }
            1.. if disk.read(has_any_object)? => this.inherited.raise(INHERITED),
            _ => this.claim(disk)?,
        }
        Ok(this)
    }

    /// Makes the directory the owner of all objects that it knows.
    pub(crate) fn claim(&self, disk: &Disk) -> Result<(), StoreError> {
        set_owner(disk, self.identity.digest)?;
        self.inherited.clear();
        Ok(())
    }

    /// Notes that an object is written from this directory.
    pub(crate) fn note_upload(&self, engine: &Engine, batch: &mut OwnedWriteBatch, object: ObjectId) {
        engine.put_counter(batch, &writer_counter(object), self.identity.digest);
    }

    pub(crate) fn may_delete(&self, disk: &Disk, object: ObjectId) -> Result<bool, StoreError> {
        disk.read(|engine| {
            let is_own =
                |counter: &str| Ok::<_, StoreError>(engine.counter(counter)? == self.identity.digest);
            Ok(is_own(OWNER_COUNTER)? || is_own(&writer_counter(object))?)
        })
    }
}

fn writer_counter(object: ObjectId) -> String {
    format!("writer-{:08x}", run_of(object))
}

fn set_owner(disk: &Disk, owner: u64) -> Result<(), StoreError> {
    disk.commit(Durability::Machine, |engine, batch| {
        engine.put_counter(batch, OWNER_COUNTER, owner);
        Ok(())
    })
}

fn has_any_object(engine: &Engine) -> Result<bool, StoreError> {
    Ok(!engine.offloads.is_empty()? || !engine.pending_deletions.is_empty()?)
}

/// Returns whether an object may have been offloaded before the directory was created.
fn has_older_object(engine: &Engine, identity: Identity) -> Result<bool, StoreError> {
    for row in engine.offloads.iter().map(ObjectRow::read) {
        if row?.1.offloaded_at < identity.created_at.unwrap_or(u64::MAX) {
            return Ok(true);
        }
    }
    Ok(false)
}
