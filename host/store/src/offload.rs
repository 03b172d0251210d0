//! Offloading: closed ledgers go to an object store, and are read from there.
//!
//! An entry that was acknowledged is never only where it might be lost, and no object is there that nothing knows of:
//!
//! | step | what has been written down when it is done | a crash behind it leaves |
//! | --- | --- | --- |
//! | `begun` | the object's name, as one to be deleted | that name |
//! | `opened`, if it goes in parts | – | parts that only the store knows of: they are found by the sweep |
//! | `noted`, if so | what the store calls them | parts to be given up |
//! | `written` | – | an object to be deleted |
//! | `checked`: read back, every checksum | – | the same |
//! | `recorded` | that the object is the ledger's, in the batch that takes its name off the others | an offloaded ledger |
//! | `hidden`, once the lag is over and the object was read again and unpacked | that the entries on disk are going | some of them |
//! | `dropped` | – | the same |
//! | `disowned`: the ledger or its topic is deleted | the object's name, as one to be deleted, in the batch that forgets the ledger | that name |
//! | `deleted` | – | that name; deleting nothing is no error |
//!
//! An object's name is never used twice: it has a random part. So what a store does late harms nothing, and is found
//! by the sweep, which lists what is there.
//!
//! | file | holds |
//! | --- | --- |
//! | `place` | where objects lie: addresses, and what any kind of store can do |
//! | `folder`, `cloud` | the kinds of stores |
//! | `variables` | credentials and options of a store, from the environment and a file |
//! | `copy` | a ledger → its object → its row; dropping the copy on disk |
//! | `reader` | entries out of objects: kept for a while, fetched ahead |
//! | `tiers` | reading and counting across disk and objects |
//! | `rows` | which ledgers are offloaded, as written down |
//! | `attempts` | which objects were written from this data folder |
//! | `sweep` | deleting objects that no ledger needs |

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

/// The record that says where ledgers were offloaded to last.
const PLACE: &str = "offload";
const ADDRESS: &str = "address";

fn not_here(address: &Address, before: &str) -> AddressError {
    let reason = format!(
        "nothing is here of what was offloaded to {before}: set it back to that, or copy what lies there first"
    );
    AddressError { to: address.to_string(), reason }
}

/// What is left on local disk of an offloaded ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Local {
    /// All of it.
    Kept,
    /// It is being dropped: [`Offload::drop_local`] goes on with it.
    Going,
    /// Nothing.
    Gone,
}

/// What is known of an offloaded ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offloaded {
    /// When it was, in milliseconds since 1970.
    pub at: u64,
    /// Bytes of its object.
    pub object_bytes: u64,
    /// What is left of it on local disk.
    pub local: Local,
}

/// Where an offloaded ledger is read from as long as it is on local disk too. If that fails, the other one serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadFirst {
    /// Local disk. Pulsar: `bookkeeper-first`.
    #[default]
    Disk,
    /// The object store, to spare the disk. Pulsar: `tiered-storage-first`.
    Objects,
}

/// What may be chosen about objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffloadOptions {
    /// Bytes of what was read from objects that are kept in memory. Default: 64 MiB.
    pub cache_bytes: u64,
    /// How blocks are packed.
    pub compression: Compression,
}

impl Default for OffloadOptions {
    fn default() -> Self {
        Self { cache_bytes: 64 << 20, compression: Compression::default() }
    }
}

/// The moments of an offload at which tests end the process; the table above says what each is.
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

/// One object: of which ledger, and by which try. As text it is the object's name: `7-42-00000000c0ffee00.ledger`.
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
    /// Whether it says that it is of this object's ledger.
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
        // Only what we would write.
        parts().filter(|object: &Self| object.to_string() == name).ok_or(())
    }
}

/// An offloaded ledger as a read finds it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Remote {
    pub(crate) object: ObjectId,
    pub(crate) local: Local,
    /// The object of the next offloaded ledger.
    pub(crate) next: Option<ObjectId>,
}

/// What one search has found, up to what was asked for.
pub(crate) struct Batch<'a> {
    pub(crate) found: Found,
    search: Search<'a>,
    /// Of what the search requires, if that is anything.
    required: Option<Finder<'a>>,
    looked: usize,
    /// Of entries that were taken.
    bytes: usize,
    /// Of those that were passed over.
    passed: usize,
}

impl<'a> Batch<'a> {
    pub(crate) fn new(search: Search<'a>) -> Self {
        let required = Some(search.required).filter(|required| !required.is_empty()).map(Finder::new);
        Self { found: Found::default(), search, required, looked: 0, bytes: 0, passed: 0 }
    }

    /// Whether not one more entry fits, however small.
    pub(crate) fn is_full(&self) -> bool {
        let entries = self.found.entries.len();
        self.looked >= self.search.max_looked
            || self.passed > self.search.max_bytes
            || entries >= self.search.max_entries
            || (self.bytes > self.search.max_bytes && entries > 0)
    }

    /// Bytes that are still wanted.
    pub(crate) fn room(&self) -> usize {
        self.search.max_bytes.saturating_sub(self.bytes)
    }

    /// Passes over those entries at the beginning of `entries` that lack what is required.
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

    /// Passes over an entry that is not wanted; gives back whether it has.
    pub(crate) fn pass_over(&mut self, position: Position, bytes: &[u8]) -> bool {
        if self.is_full() || (self.search.wanted)(bytes) {
            return false;
        }
        self.looked += 1;
        self.passed = self.passed.saturating_add(bytes.len());
        self.found.last = Some(position);
        true
    }

    /// Takes an entry; gives back whether it fitted. If not, none behind it does.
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

/// An object of a place, for what reads objects.
struct Source<'a> {
    place: &'a Place,
    name: String,
    /// Asked before each read.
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
            return Err(io::Error::other(PlaceError::Failed("the read was given up".to_owned())));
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
            // An object is read from a place, and written to one.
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

/// Where a store's objects are.
pub(crate) struct Objects {
    pub(crate) reader: Arc<Reader>,
    compression: Compression,
    attempts: Attempts,
    /// Objects that are being written: they are not to be deleted, although nothing needs them yet.
    under_way: Mutex<HashSet<ObjectId>>,
}

/// Offloading ledgers of one store. All calls block: on the disk, and on the object store. Cheap to clone.
#[derive(Clone)]
pub struct Offload {
    log: Arc<Log>,
}

impl Store {
    /// Says where ledgers are offloaded to, once. Ledgers that have been offloaded before must lie there: in a folder
    /// that is called by a number of this store's own, so that several may share an address. A local folder is made;
    /// nothing is asked of a store in the cloud yet.
    ///
    /// `variables` are those that the clouds' own tools read (`AWS_ACCESS_KEY_ID`, `AWS_REGION`, `AWS_ENDPOINT`,
    /// `GOOGLE_APPLICATION_CREDENTIALS`, `AZURE_STORAGE_ACCOUNT_NAME`, …); a later one wins, others are passed over.
    ///
    /// # Errors
    /// When something is missing that the address needs, the store's disk cannot be written, or it was said before; when
    /// ledgers have been offloaded, and are not there: an address that is another one than at the last start is asked.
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
        // What was offloaded lies there. If the folder is not, it may not be mounted, and a new one would hide that.
        if self.log.tiers.is_used() && !address.has_store(number) {
            match &moved_from {
                Some(before) if self.offload().is_needed()? => return Err(not_here(address, before).into()),
                // All of it is on local disk, too, and is offloaded again.
                Some(_) => {}
                None => {
                    let reason =
                        format!("{address}: the folder of offloaded ledgers is not there; is it mounted?");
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

    /// Whether some of what was offloaded lies at a place. If none does, it is the wrong one: ledgers would be offloaded to it
    /// anew, and what is good at the right one would later be deleted as needed by nothing.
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
        let said_before = || io::Error::other("where ledgers go to was said before").into();
        self.log.objects.set(objects).map_err(|_objects| said_before())
    }

    /// Offloading, and what has been offloaded.
    pub fn offload(&self) -> Offload {
        Offload { log: Arc::clone(&self.log) }
    }
}

impl Offload {
    /// The address of the object store; `None` if ledgers go nowhere.
    pub fn address(&self) -> Option<&Address> {
        self.log.objects.get().map(|objects| objects.reader.place().address())
    }

    /// Whether anything has been offloaded.
    pub fn is_used(&self) -> bool {
        self.log.tiers.is_used()
    }

    /// Whether something lies in the object store alone. Looks at the offloaded ledgers of each topic up to the first such.
    ///
    /// # Errors
    /// When the disk cannot be read.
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

    /// Says where a topic's ledgers are read from while they are in both places.
    pub fn read_first(&self, topic: TopicId, first: ReadFirst) {
        self.log.tiers.read_first(topic, first);
    }

    /// Whether the object store answers: to be asked when it failed for one ledger, as others may be worth a try.
    pub fn answers(&self) -> bool {
        self.log.objects.get().is_some_and(|objects| objects.reader.place().answers())
    }

    /// Resolves when a read that was refused with [`StoreError::ObjectsBusy`] may come again. Wait for a while only: who is
    /// told so and does not read keeps it from the others.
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
