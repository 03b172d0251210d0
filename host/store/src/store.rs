//! Opening the store: one folder, one data format with a version, one process.
//!
//! The folder holds `format` (a line that names the version), `lock`, `ledgers/`, and `engine/`, which belongs to
//! the engine. A new engine is made beside as `engine.new` and renamed, so that a crash while it is made
//! leaves nothing that looks like data.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use crate::disk::{Disk, Faults};
use crate::entries::EntryLog;
use crate::health::Paused;
use crate::journal;
use crate::ledgers::{Clock, Rolling, system_clock};
use crate::log::Log;
use crate::offload::{AddressError, PlaceError};
use crate::records::Records;
use crate::room::Room;

/// The version of the data format that this weir writes and reads.
pub const FORMAT: u32 = 7;

/// The oldest format that is read: it becomes [`FORMAT`] when it is opened, and is refused by older weirs then.
const OLDEST_FORMAT: u32 = 1;

const FORMAT_FILE: &str = "format";
const FORMAT_WORDS: &str = "weir store format ";
pub(crate) const LOCK_FILE: &str = "lock";
pub(crate) const ENGINE_FOLDER: &str = "engine";
pub(crate) const LEDGERS_FOLDER: &str = "ledgers";
const NEW_ENGINE_FOLDER: &str = "engine.new";

/// What may be chosen.
#[derive(Clone, Debug)]
pub struct Options {
    /// A ledger is closed, and the next begun, after so many entries; at least 1. Default: 50,000.
    /// Pulsar: `managedLedgerMaxEntriesPerLedger`.
    pub max_entries_per_ledger: u64,
    /// An append is answered once it survives the end of the machine. Else once it survives that of the process; the
    /// machine may then take what came in its last second with it. Default: true. Pulsar: `journalSyncData`.
    pub sync_appends: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self { max_entries_per_ledger: 50_000, sync_appends: true }
    }
}

/// What opening found and did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Topics that have taken entries.
    pub topics: usize,
    /// Sentences about what was cut off a torn tail; empty after a clean stop.
    pub repaired: Vec<String>,
}

/// Why the store could not do something.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The disk or the engine failed. What was acknowledged is safe; a write that failed may or may not
    /// be there later. The store tries again by itself: see [`EntryLog::append`].
    #[error("storage failed: {0}")]
    Engine(Arc<dyn std::error::Error + Send + Sync>),
    /// A write failed a while ago, and the store has not recovered. Nothing of this one was kept.
    #[error(transparent)]
    Paused(Paused),
    /// What was read is not what was written.
    #[error("stored data is damaged: {0}")]
    Damaged(Arc<str>),
    /// A record is not of the type that was asked for.
    #[error("record {key:?} of table {table} cannot be read or written")]
    Record {
        /// Which table.
        table: String,
        /// Which key.
        key: String,
        /// What JSON said.
        #[source]
        source: Arc<serde_json::Error>,
    },
    /// More is waiting to be written than may be held in memory. Nothing of this append was kept.
    #[error("{entries} entries with {bytes} bytes wait to be written, which is all that may wait")]
    Busy {
        /// How many wait.
        entries: usize,
        /// Their bytes.
        bytes: usize,
    },
    /// An earlier append of the same [`Series`](crate::Series) failed. Nothing of this one was kept.
    #[error("an entry before this one was not stored, so this one is not: the producer has to come again")]
    AfterFailure,
    /// The topic was deleted.
    #[error("topic {} is deleted", .0.0)]
    TopicDeleted(crate::entries::TopicId),
    /// A table, key or subscription name is too long.
    #[error("a name takes {bytes} bytes, the limit is {limit}")]
    KeyTooLong {
        /// Bytes with what the store adds.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// An entry is longer than the engine takes.
    #[error("an entry has {bytes} bytes, the limit is {limit}")]
    EntryTooLarge {
        /// Its bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The object store did not do what it was asked.
    #[error("the object store failed: {0}")]
    Objects(PlaceError),
    /// An object is not what was written, or is gone. What local disk has of its ledger stays.
    #[error("the object store did not keep {object}: {what}")]
    NotKept {
        /// Its name.
        object: String,
        /// What is wrong with it.
        what: String,
    },
    /// So many wait for the object store that no more may; [`Offload::until_free`](crate::Offload::until_free) tells
    /// when.
    #[error("too many reads wait for the object store")]
    ObjectsBusy,
    /// Nobody has said where ledgers are offloaded to ([`Store::offload_to`]).
    #[error("no object store is configured to offload to, or to read offloaded ledgers from")]
    NoObjectStore,
    /// Where ledgers were to be offloaded to cannot be used.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// A ledger that is asked to be offloaded cannot be.
    #[error("ledger {ledger} cannot be offloaded: it {why}")]
    CannotOffload {
        /// Which.
        ledger: u64,
        /// Why not.
        why: &'static str,
    },
    /// The store is being closed.
    #[error("the store is closed")]
    Closed,
    /// The folder holds another format.
    #[error("{folder} holds data of format {found}, this weir reads formats up to {expected}")]
    Format {
        /// Which folder.
        folder: String,
        /// What it holds.
        found: String,
        /// The newest that we read.
        expected: u32,
    },
    /// The folder is not there any more.
    #[error(
        "{folder} is gone, or something else is in its place: what weir keeps is not there. Put it back, or stop weir"
    )]
    Gone {
        /// Which folder.
        folder: String,
    },
    /// Another process has the folder open.
    #[error("{folder} is in use by another process")]
    InUse {
        /// Which folder.
        folder: String,
    },
}

impl StoreError {
    pub(crate) fn damaged(what: &str) -> Self {
        Self::Damaged(what.into())
    }
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> Self {
        Self::Engine(Arc::new(error))
    }
}

impl From<fjall::Error> for StoreError {
    fn from(error: fjall::Error) -> Self {
        match error {
            // The engine's own text is a debug print; the system's is a sentence.
            fjall::Error::Io(error) => Self::from(error),
            fjall::Error::Storage(fjall::LsmError::Io(error)) => Self::from(error),
            // A write behind the scenes failed; the engine logs which.
            fjall::Error::Poisoned => {
                Self::from(io::Error::other("the engine could not write out what it holds"))
            }
            other => Self::Engine(Arc::new(other)),
        }
    }
}

/// The store of one broker.
///
/// Closing it, by dropping it with everything it gave out, writes what is queued and waits for it.
pub struct Store {
    pub(crate) log: Arc<Log>,
    room: Arc<Room>,
}

impl Store {
    /// Opens a folder, making it if it is not there.
    ///
    /// What is left of a deletion that was interrupted is not seen, and waits for
    /// [`EntryLog::remove`]. Opening reads what the journal holds (at
    /// most some 512 MiB) and one key a topic, whatever the number of entries: at a hundred times the
    /// entries it takes no longer, at a hundred times the topics it reads a hundred times eight bytes.
    ///
    /// # Errors
    /// When it is of another format, in use, or cannot be read.
    #[expect(clippy::needless_pass_by_value, reason = "a caller makes its options for this call")]
    pub fn open(folder: &Path, options: Options) -> Result<(Self, Recovered), StoreError> {
        Self::open_at(folder, &options, Faults::in_use(), system_clock())
    }

    #[cfg(test)]
    pub(crate) fn open_with(
        folder: &Path,
        options: &Options,
        faults: Faults,
    ) -> Result<(Self, Recovered), StoreError> {
        Self::open_at(folder, options, faults, system_clock())
    }

    pub(crate) fn open_at(
        folder: &Path,
        options: &Options,
        faults: Faults,
        clock: Clock,
    ) -> Result<(Self, Recovered), StoreError> {
        fs::create_dir_all(folder)?;
        let lock = lock(folder)?;
        let format = check_format(folder)?;
        let engine = folder.join(ENGINE_FOLDER);
        let mut repaired = Vec::new();
        if engine.try_exists()? {
            repaired.extend(journal::cut_torn_tail(&engine, format)?);
        } else {
            let new = folder.join(NEW_ENGINE_FOLDER);
            if new.try_exists()? {
                fs::remove_dir_all(&new)?;
            }
            Disk::create(&new)?;
            fs::rename(&new, &engine)?;
            File::open(folder)?.sync_all()?;
        }
        if format < FORMAT {
            // Before anything of the new one is written: nobody takes that for the old one.
            write_format(folder)?;
        }
        let disk = Arc::new(Disk::open(&engine, lock, faults)?);
        repaired.extend(disk.recover_files()?);
        for sentence in &repaired {
            tracing::warn!(folder = %folder.display(), "{sentence}");
        }
        let mut topics = disk.topics()?;
        topics.offloaded = disk.last_offloaded()?;
        let live = topics.live.len();
        let log = Log::start(disk, options, topics, clock)?;
        Ok((Self { log: Arc::new(log), room: Arc::default() }, Recovered { topics: live, repaired }))
    }

    /// Says when ledgers are closed, from the next entry on. Before: [`Rolling::BY_ENTRIES`].
    pub fn set_rolling(&self, rolling: Rolling) {
        self.log.set_rolling(rolling);
    }

    /// The entries.
    pub fn entries(&self) -> Arc<dyn EntryLog> {
        self.log.clone()
    }

    /// Room for what waits to be written: one for all who store much.
    pub fn room(&self) -> Arc<Room> {
        Arc::clone(&self.room)
    }

    /// Metadata and cursors.
    pub fn records(&self) -> Records {
        Records::new(self.log.clone())
    }
}

fn lock(folder: &Path) -> Result<File, StoreError> {
    let file = File::options().create(true).truncate(false).write(true).open(folder.join(LOCK_FILE))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(StoreError::InUse { folder: folder.display().to_string() }),
        Err(fs::TryLockError::Error(error)) => Err(error.into()),
    }
}

/// The folder's format, if we read it; a folder without data gets ours.
fn check_format(folder: &Path) -> Result<u32, StoreError> {
    let path = folder.join(FORMAT_FILE);
    let found = match fs::read_to_string(&path) {
        Ok(text) => match text.trim_end().strip_prefix(FORMAT_WORDS) {
            Some(version) => match version.parse() {
                Ok(found @ OLDEST_FORMAT..=FORMAT) => return Ok(found),
                _ => version.chars().take(16).collect(),
            },
            None => "unknown (its file `format` is not ours)".to_owned(),
        },
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            "unknown (its file `format` is not text)".to_owned()
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if !folder.join(ENGINE_FOLDER).try_exists()? {
                return write_format(folder).map(|()| FORMAT);
            }
            "unknown (its file `format` is missing)".to_owned()
        }
        Err(error) => return Err(error.into()),
    };
    Err(StoreError::Format { folder: folder.display().to_string(), found, expected: FORMAT })
}

fn write_format(folder: &Path) -> Result<(), StoreError> {
    let path = folder.join(FORMAT_FILE);
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    writeln!(file, "{FORMAT_WORDS}{FORMAT}")?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(folder)?.sync_all()?;
    Ok(())
}

#[cfg(test)]
mod tests;
