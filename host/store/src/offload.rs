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
//! | Module | Contents |
//! | --- | --- |
//! | `backend` | Object store addresses and the interface that all backends implement |
//! | `filesystem`, `cloud` | The backends |
//! | `variables` | Backend credentials and options, from the environment and a file |
//! | `upload` | Uploading a ledger, recording its object, and dropping the local copy |
//! | `reader` | Reading entries from objects, with caching and prefetching |
//! | `tiers` | Reading and counting across local disk and objects |
//! | `rows` | Stored rows of offloaded ledgers |
//! | `attempts` | Tracking of the objects written from this data directory |
//! | `orphan_gc` | Deleting objects that no ledger needs |

mod attempts;
mod cloud;
mod copy;
mod folder;
mod place;
pub(crate) mod reader;
pub(crate) mod rows;
mod sweep;
pub(crate) mod tiers;
mod variables;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::fmt;
use std::io;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use memchr::memmem::Finder;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::entries::{Found, Position, Search, StoredEntry, TopicId};
use crate::layout::Entries;
use crate::log::Log;
use crate::object::{self, Compression, Index, ObjectError};
use crate::store::{Store, StoreError};

pub use place::{Address, AddressError, PlaceError};
pub use sweep::Swept;

use attempts::Attempts;
use place::Place;
use reader::Reader;

/// Table and key of the record that stores the most recently used offload address.
const PLACE: &str = "offload";
const ADDRESS: &str = "address";

fn not_here(address: &Address, before: &str) -> AddressError {
    let reason = format!(
        "none of the ledgers offloaded to {before} are at this address; restore the previous \
             address, or copy its objects here first"
    );
    AddressError { to: address.to_string(), reason }
}

/// State of the local copy of an offloaded ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Local {
    /// The local copy is complete.
    Kept,
    /// The local copy is being deleted. [`Offload::drop_local`] resumes the deletion.
    Going,
    /// The local copy has been deleted.
    Gone,
}

/// Offload details of a ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offloaded {
    /// Time of the offload, in milliseconds since the Unix epoch.
    pub at: u64,
    /// Size of the object in bytes.
    pub object_bytes: u64,
    /// State of the local copy.
    pub local: Local,
}

/// The tier from which an offloaded ledger is read while it still has a local copy. If that read fails, the
/// other tier is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadFirst {
    /// Local disk. Pulsar: `bookkeeper-first`.
    #[default]
    Disk,
    /// The object store, to reduce disk load. Pulsar: `tiered-storage-first`.
    Objects,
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

/// Offload steps at which tests can kill the process. The table in the module documentation describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Begun,
    Opened,
    Noted,
    Written,
    Checked,
    Recorded,
    Hidden,
    Dropped,
    Disowned,
    Deleted,
}

#[cfg(feature = "fault-points")]
impl Step {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Begun => "begun",
            Self::Opened => "opened",
            Self::Noted => "noted",
            Self::Written => "written",
            Self::Checked => "checked",
            Self::Recorded => "recorded",
            Self::Hidden => "hidden",
            Self::Dropped => "dropped",
            Self::Disowned => "disowned",
            Self::Deleted => "deleted",
        }
    }
}

/// Identifies an object by ledger and offload attempt. Its string form is the object name, such as
/// `7-42-00000000c0ffee00.ledger`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ObjectId {
    pub(crate) topic: TopicId,
    pub(crate) ledger: u64,
    pub(crate) attempt: u64,
}

pub(crate) fn random() -> Result<u64, StoreError> {
    getrandom::u64().map_err(|error| io::Error::other(error).into())
}

impl Index {
    /// Returns whether the index's metadata names the topic and ledger of `object`.
    fn is_of(&self, object: ObjectId) -> bool {
        (self.head().topic, self.head().ledger) == (Some(object.topic), object.ledger)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:016x}.ledger", self.topic.0, self.ledger, self.attempt)
    }
}

impl FromStr for ObjectId {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        let parts = || {
            let mut parts = name.strip_suffix(".ledger")?.splitn(3, '-');
            let topic = TopicId(parts.next()?.parse().ok()?);
            let ledger = parts.next()?.parse().ok()?;
            Some(Self { topic, ledger, attempt: u64::from_str_radix(parts.next()?, 16).ok()? })
        };
        // Accept only the canonical form.
        parts().filter(|object: &Self| object.to_string() == name).ok_or(())
    }
}

/// An offloaded ledger, as located by a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Remote {
    pub(crate) object: ObjectId,
    pub(crate) local: Local,
    /// The object of the next offloaded ledger.
    pub(crate) next: Option<ObjectId>,
}

/// Collects the results of one search, up to its limits.
pub(crate) struct Batch<'a> {
    pub(crate) found: Found,
    search: Search<'a>,
    /// Finder for the search's required bytes, if it has any.
    required: Option<Finder<'a>>,
    looked: usize,
    /// Total size of the collected entries.
    bytes: usize,
    /// Total size of the skipped entries.
    passed: usize,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(search: Search<'a>) -> Self {
        let required = Some(search.required).filter(|required| !required.is_empty()).map(Finder::new);
        Self { found: Found::default(), search, required, looked: 0, bytes: 0, passed: 0 }
    }

    /// Returns whether no further entry fits, however small.
    pub(crate) fn is_full(&self) -> bool {
        let entries = self.found.entries.len();
        self.looked >= self.search.max_looked
            || self.passed > self.search.max_bytes
            || entries >= self.search.max_entries
            || (self.bytes > self.search.max_bytes && entries > 0)
    }

    /// Returns the number of bytes left before the size limit.
    pub(crate) fn room(&self) -> usize {
        self.search.max_bytes.saturating_sub(self.bytes)
    }

    /// Skips the leading entries of `entries` that do not contain the required bytes.
    pub(crate) fn pass_over_lacking(&mut self, entries: &mut Entries<'_>) {
        let Some(required) = self.required.as_ref().filter(|_| !self.is_full()) else { return };
        let bytes = entries.bytes();
        let end = required.find(bytes).unwrap_or(bytes.len()).min(self.search.max_bytes - self.passed);
        if let Some(last) = entries.pass_over(end, self.search.max_looked - self.looked) {
            self.looked += last.number;
            self.passed = self.passed.saturating_add(last.bytes);
            self.found.last = Some(last.position);
        }
    }

    /// Skips an entry if it does not match the predicate. Returns whether it was skipped.
    pub(crate) fn pass_over(&mut self, position: Position, bytes: &[u8]) -> bool {
        if self.is_full() || (self.search.wanted)(bytes) {
            return false;
        }
        self.looked += 1;
        self.passed = self.passed.saturating_add(bytes.len());
        self.found.last = Some(position);
        true
    }

    /// Adds an entry and returns whether it fitted. After one entry does not fit, no later one does.
    pub(crate) fn push(&mut self, entry: StoredEntry) -> bool {
        let bytes = self.bytes.saturating_add(entry.bytes.len());
        if self.is_full() || (bytes > self.search.max_bytes && !self.found.entries.is_empty()) {
            self.search.max_entries = self.found.entries.len();
            return false;
        }
        self.bytes = bytes;
        self.looked += 1;
        self.found.last = Some(entry.position);
        self.found.entries.push(entry);
        true
    }
}

/// Adapter that lets the object reader read from a backend.
struct Source<'a> {
    place: &'a Place,
    name: String,
    /// Called before each read. Returning false cancels the read.
    go_on: &'a (dyn Fn() -> bool + Sync),
}

impl<'a> Source<'a> {
    fn new(place: &'a Place, object: ObjectId) -> Self {
        Self { place, name: object.to_string(), go_on: &|| true }
    }
}

impl object::Source for Source<'_> {
    fn length(&self) -> io::Result<u64> {
        self.place.length(&self.name).map_err(io::Error::other)
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        if !(self.go_on)() {
            return Err(io::Error::other(PlaceError::Failed("the read was cancelled".to_owned())));
        }
        self.place.read(&self.name, range).map_err(io::Error::other)
    }
}

impl From<PlaceError> for StoreError {
    fn from(error: PlaceError) -> Self {
        Self::Objects(error)
    }
}

impl From<ObjectError> for StoreError {
    fn from(error: ObjectError) -> Self {
        match &error {
            // I/O errors come from the backend that stores the object.
            ObjectError::Io(cause) => {
                match cause.get_ref().and_then(|cause| cause.downcast_ref::<PlaceError>()) {
                    Some(of_the_place) => Self::Objects(of_the_place.clone()),
                    None => Self::Objects(PlaceError::Failed(cause.to_string())),
                }
            }
            _ => Self::Damaged(error.to_string().into()),
        }
    }
}

/// State of a store's configured object store.
pub(crate) struct Objects {
    pub(crate) reader: Arc<Reader>,
    compression: Compression,
    attempts: Attempts,
    /// Objects that are being uploaded. They must not be deleted, although no ledger references them yet.
    under_way: Mutex<HashSet<ObjectId>>,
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
        address: &Address,
        variables: &[(String, String)],
        options: OffloadOptions,
    ) -> Result<(), StoreError> {
        let number = self.log.disk.number()?;
        let (records, place) = (self.records(), place::name(address, variables));
        let before: Option<String> = records.get(PLACE, ADDRESS)?;
        let moved_from = before.filter(|before| *before != place);
        // If the directory of offloaded ledgers is missing, it may not be mounted, and creating a new one
        // would hide that.
        if self.log.tiers.is_used() && !address.has_store(number) {
            match &moved_from {
                Some(before) if self.offload().is_needed()? => return Err(not_here(address, before).into()),
                // All offloaded ledgers still have local copies, so they can be offloaded again.
                Some(_) => {}
                None => {
                    let reason =
                        format!("{address}: the directory of offloaded ledgers is missing; is it mounted?");
                    return Err(io::Error::other(reason).into());
                }
            }
        }
        let to = Place::open(address, number, variables, self.log.traffic())?;
        if let Some(before) = moved_from
            && self.offload().is_needed()?
            && !self.has_any(&to)?
        {
            return Err(not_here(address, &before).into());
        }
        records.put(PLACE, ADDRESS, &place)?;
        self.offload_into(to, options)
    }

    /// Returns whether a backend contains any of the offloaded objects. If it has none, it is the wrong one:
    /// ledgers would be offloaded to it again, and the valid objects in the right one would later be deleted
    /// as orphans.
    fn has_any(&self, place: &Place) -> Result<bool, StoreError> {
        let mut found = false;
        place.list(&mut |name| {
            if let Ok(object) = name.parse::<ObjectId>() {
                let row = self.log.disk.read(|engine| rows::object(engine, object.topic, object.ledger))?;
                found |= row.is_some_and(|row| row.attempt == object.attempt);
            }
            Ok(!found)
        })?;
        Ok(found)
    }

    pub(crate) fn offload_into(&self, place: Place, options: OffloadOptions) -> Result<(), StoreError> {
        let objects = Objects {
            reader: Arc::new(Reader::new(Arc::new(place), options.cache_bytes)),
            compression: options.compression,
            attempts: Attempts::new()?,
            under_way: Mutex::default(),
        };
        let said_before = || io::Error::other("an object store is already configured").into();
        self.log.objects.set(objects).map_err(|_objects| said_before())
    }

    /// Returns the handle for offloading.
    pub fn offload(&self) -> Offload {
        Offload { log: Arc::clone(&self.log) }
    }
}

impl Offload {
    /// Returns the address of the object store, or `None` if none is configured.
    pub fn address(&self) -> Option<&Address> {
        self.log.objects.get().map(|objects| objects.reader.place().address())
    }

    /// Returns whether any ledger has been offloaded.
    pub fn is_used(&self) -> bool {
        self.log.tiers.is_used()
    }

    /// Returns whether any ledger exists only in the object store. Scans each topic's offloaded ledgers until
    /// it finds one.
    ///
    /// # Errors
    /// Fails if the disk cannot be read.
    pub fn is_needed(&self) -> Result<bool, StoreError> {
        let topics = self.log.disk.last_offloaded()?;
        self.log.disk.read(|engine| {
            let at = engine.snapshot();
            for (topic, _) in &topics {
                if rows::next_remote(engine, &at, *topic, 0, ReadFirst::Disk)?.is_some() {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    /// Sets the tier from which a topic's ledgers are read while they exist in both.
    pub fn read_first(&self, topic: TopicId, first: ReadFirst) {
        self.log.tiers.read_first(topic, first);
    }

    /// Returns whether the object store responds. After a failure for one ledger, use this to decide whether
    /// to try others.
    pub fn answers(&self) -> bool {
        self.log.objects.get().is_some_and(|objects| objects.reader.place().answers())
    }

    /// Resolves when a read that was rejected with [`StoreError::ObjectsBusy`] can be retried. Wait with a
    /// timeout: a waiter that is woken but does not read withholds the wake-up from the others.
    pub async fn until_free(&self) {
        if let Some(objects) = self.log.objects.get() {
            objects.reader.until_free().await;
        }
    }

    fn objects(&self) -> Result<&Objects, StoreError> {
        self.log.objects.get().ok_or(StoreError::NoObjectStore)
    }
}

impl fmt::Debug for Offload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Offload").field("to", &self.address()).finish_non_exhaustive()
    }
}
