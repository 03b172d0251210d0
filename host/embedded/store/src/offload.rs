//! Ledger offloading: closed ledgers are copied to an object store and read from there.
//!
//! Two invariants hold at every step: an acknowledged entry always has a safe copy, and every object is
//! tracked.
//!
//! | Step | Persisted when the step completes | Left by a crash after the step |
//! | --- | --- | --- |
//! | `begun` | The object's name, as a pending deletion | The pending deletion |
//! | `opened` (multipart upload only) | – | An upload that only the object store knows about; the orphan sweep finds it |
//! | `noted` (multipart upload only) | The upload ID | An upload to abort |
//! | `written` | – | An object to delete |
//! | `checked`: the object was read back and all checksums verified | – | An object to delete |
//! | `recorded` | The ledger's object row, in the batch that removes the pending deletion | An offloaded ledger |
//! | `hidden`: the deletion lag has passed, and the object was read again and decompressed | That the local entries are being deleted | Some of the local entries |
//! | `dropped` | – | Some of the local entries |
//! | `disowned`: the ledger or its topic is deleted | The object's name, as a pending deletion, in the batch that removes its row | The pending deletion |
//! | `deleted` | – | The pending deletion; deleting a missing object is not an error |
//!
//! Object names contain a random part and are never reused. A request that the object store completes late is
//! therefore harmless, and the orphan sweep, which lists the bucket, finds its result.
//!
//! `upload` uploads a ledger, records its object and drops the local copy. `orphan_gc` deletes the objects
//! that no ledger needs. Both build on the `remote` module.

mod orphan_gc;
mod upload;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_bucket::{AddressError, OffloadAddress, OffloadBackend};

use crate::entries::TopicId;
use crate::error::StoreError;
use crate::layout::ObjectId;
use crate::log::Log;
use crate::object::Compression;
use crate::remote::attempts::Attempts;
use crate::remote::ownership::Ownership;
use crate::remote::reader::OffloadReader;
use crate::remote::{Objects, ReadPriority, rows};
use crate::store::Store;

pub use orphan_gc::SweepReport;

/// Table and key of the record that stores the most recently used offload address.
const OFFLOAD_TABLE: &str = "offload";
const ADDRESS_KEY: &str = "address";

fn objects_not_found(address: &OffloadAddress, previous: &str) -> AddressError {
    let reason = format!(
        "none of the ledgers offloaded to {previous} are at this address; restore the previous \
             address, or copy its objects here first"
    );
    AddressError { to: address.to_string(), reason }
}

/// Options for offloading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffloadOptions {
    /// Size of the in-memory cache for data read from objects, in bytes. Default: 64 MiB.
    pub cache_bytes: u64,
    /// Compression of the blocks.
    pub compression: Compression,
}

impl Default for OffloadOptions {
    fn default() -> Self {
        Self { cache_bytes: 64 << 20, compression: Compression::default() }
    }
}

/// Handle for offloading the ledgers of one store. All calls block on the disk and the object store. Cheap to
/// clone.
#[derive(Clone)]
pub struct Offload {
    log: Arc<Log>,
}

impl Store {
    /// Configures the object store. Call this only once. Previously offloaded ledgers must be at this
    /// address. Objects are stored in a directory named after this store's own ID, so several stores can
    /// share an address. A local directory is created; a cloud store is normally not contacted yet.
    ///
    /// `variables` are the environment variables of the cloud providers' own tools (`AWS_ACCESS_KEY_ID`,
    /// `AWS_REGION`, `AWS_ENDPOINT`, `GOOGLE_APPLICATION_CREDENTIALS`, `AZURE_STORAGE_ACCOUNT_NAME`, …).
    /// Later values take precedence, and unknown variables are ignored.
    ///
    /// # Errors
    /// Fails if a setting that the address needs is missing, the local disk cannot be written, or an object
    /// store is already configured. Also fails if previously offloaded ledgers are not at this address. To
    /// check that, the object store is queried if the address has changed since the last start.
    pub fn offload_to(
        &self,
        address: &OffloadAddress,
        variables: &[(String, String)],
        options: OffloadOptions,
    ) -> Result<(), StoreError> {
        let store_id = self.log.disk.store_id()?;
        let (records, location) = (self.records(), weir_bucket::location_name(address, variables));
        let previous: Option<String> = records.get(OFFLOAD_TABLE, ADDRESS_KEY)?;
        let moved_from = previous.filter(|previous| *previous != location);
        // If the directory of offloaded ledgers is missing, it may not be mounted, and creating a new one
        // would hide that.
        if self.log.tiers.is_used() && !address.has_store(store_id) {
            match &moved_from {
                Some(previous) if self.offload().has_remote_only_ledgers()? => {
                    return Err(objects_not_found(address, previous).into());
                }
                // All offloaded ledgers still have local copies, so they can be offloaded again.
                Some(_) => {}
                None => {
                    let reason =
                        format!("{address}: the directory of offloaded ledgers is missing; is it mounted?");
                    return Err(io::Error::other(reason).into());
                }
            }
        }
        let backend = weir_bucket::open(address, store_id, variables, &self.log.queue.throttle)?;
        if let Some(previous) = moved_from
            && self.offload().has_remote_only_ledgers()?
            && !self.has_any_object(&*backend)?
        {
            return Err(objects_not_found(address, &previous).into());
        }
        records.put(OFFLOAD_TABLE, ADDRESS_KEY, &location)?;
        self.offload_to_backend(address, backend, options)
    }

    /// Returns whether a backend contains any of the offloaded objects. If it has none, it is the wrong one:
    /// ledgers would be offloaded to it again, and the valid objects in the right one would later be deleted
    /// as orphans.
    fn has_any_object(&self, backend: &dyn OffloadBackend) -> Result<bool, StoreError> {
        let mut found = false;
        backend.list(&mut |name| {
            if let Ok(object) = name.parse::<ObjectId>() {
                found |= self.log.disk.is_recorded(object)?;
            }
            Ok(!found)
        })?;
        Ok(found)
    }

    pub(crate) fn offload_to_backend(
        &self,
        address: &OffloadAddress,
        backend: Arc<dyn OffloadBackend>,
        options: OffloadOptions,
    ) -> Result<(), StoreError> {
        let objects = Objects {
            address: address.clone(),
            reader: Arc::new(OffloadReader::new(backend, options.cache_bytes)),
            compression: options.compression,
            attempts: Attempts::new()?,
            ownership: Ownership::open(&self.log.disk, self.identity)?,
            uploading: Mutex::default(),
        };
        let already_configured = || io::Error::other("an object store is already configured").into();
        self.log.objects.set(objects).map_err(|_objects| already_configured())
    }

    /// Returns the handle for offloading.
    pub fn offload(&self) -> Offload {
        Offload { log: Arc::clone(&self.log) }
    }
}

impl Offload {
    /// Returns the address of the object store, or `None` if none is configured.
    pub fn address(&self) -> Option<&OffloadAddress> {
        self.log.objects.get().map(|objects| &objects.address)
    }

    /// Returns whether any ledger has been offloaded.
    pub fn is_used(&self) -> bool {
        self.log.tiers.is_used()
    }

    /// Returns whether any ledger exists only in the object store. Scans each topic's offloaded ledgers until
    /// it finds one.
    pub fn has_remote_only_ledgers(&self) -> Result<bool, StoreError> {
        let topics = self.log.disk.last_offloaded()?;
        self.log.disk.read(|engine| {
            let at = engine.snapshot();
            for (topic, _) in &topics {
                if rows::next_remote(engine, &at, *topic, 0, ReadPriority::Disk)?.is_some() {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    /// Sets the tier from which a topic's ledgers are read while they exist in both.
    pub fn set_read_priority(&self, topic: TopicId, priority: ReadPriority) {
        self.log.tiers.set_read_priority(topic, priority);
    }

    /// Returns whether the object store responds. After a failure for one ledger, use this to decide whether
    /// to try others.
    pub fn is_reachable(&self) -> bool {
        self.log.objects.get().is_some_and(|objects| objects.reader.backend().is_reachable())
    }

    /// Resolves when a read that was rejected with [`StoreError::ObjectsBusy`] can be retried. Wait with a
    /// timeout: a waiter that is woken but does not read withholds the wake-up from the others.
    pub async fn until_free(&self) {
        if let Some(objects) = self.log.objects.get() {
            objects.reader.until_free().await;
        }
    }

    /// Lets this data directory delete the objects that it has inherited from the one that it is a copy of.
    ///
    /// # Errors
    /// Fails if no object store is configured, or the disk cannot be written.
    pub fn claim(&self) -> Result<(), StoreError> {
        self.objects()?.ownership.claim(&self.log.disk)
    }

    fn objects(&self) -> Result<&Objects, StoreError> {
        self.log.objects.get().ok_or(StoreError::NoObjectStore)
    }
}
