//! Opening the store: one directory with a versioned data format, used by one process.
//!
//! The directory contains `format` (one line with the version), `lock`, `reserve`, `ledgers/` and the
//! engine's `engine/`. A new engine is created as `engine.new` and then renamed, so a crash during
//! creation leaves nothing that looks like data.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use weir_files::{Staged, sync_directory};

use crate::disk::{Disk, reserve};
use crate::engine::Engine;
use crate::entry_log::EntryLog;
use crate::error::StoreError;
use crate::faults::Faults;
use crate::journal;
use crate::layout::{FORMAT, LOCK_FILE};
use crate::ledgers::{Clock, RolloverPolicy, system_clock};
use crate::log::{Log, Options};
use crate::records::Records;
use crate::remote::ownership::Identity;
use crate::write_budget::WriteBudget;

/// The oldest readable format. Opening upgrades a directory to [`FORMAT`], after which older weir versions
/// reject it.
const OLDEST_FORMAT: u32 = 1;

const FORMAT_FILE: &str = "format";
const FORMAT_PREFIX: &str = "weir store format ";
pub(crate) const ENGINE_DIR: &str = "engine";
const NEW_ENGINE_DIR: &str = "engine.new";

/// Summary of the recovery performed while opening a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Number of topics that have stored entries.
    pub topics: usize,
    /// One message for each torn tail that was truncated. Empty after a clean shutdown.
    pub repairs: Vec<String>,
}

/// The store of one broker.
///
/// It closes when it and all handles obtained from it are dropped. Closing blocks until queued appends are
/// written.
pub struct Store {
    pub(crate) log: Arc<Log>,
    pub(crate) identity: Identity,
    write_budget: Arc<WriteBudget>,
}

impl Store {
    /// Opens a data directory, creating it if necessary.
    ///
    /// Data of an interrupted deletion stays hidden until [`EntryLog::remove`] removes it. Opening replays
    /// the journal (at most about 512 MiB) and reads one 8-byte key per topic, so its duration does not
    /// depend on the number of entries.
    ///
    /// # Errors
    /// Fails if the directory has an unsupported format, is in use, or cannot be read.
    #[expect(clippy::needless_pass_by_value, reason = "callers build the options for this call")]
    pub fn open(dir: &Path, options: Options) -> Result<(Self, RecoveryReport), StoreError> {
        Self::open_with_clock(dir, &options, Faults::from_env(), system_clock())
    }

    #[cfg(test)]
    pub(crate) fn open_with(
        dir: &Path,
        options: &Options,
        faults: Faults,
    ) -> Result<(Self, RecoveryReport), StoreError> {
        Self::open_with_clock(dir, options, faults, system_clock())
    }

    pub(crate) fn open_with_clock(
        dir: &Path,
        options: &Options,
        faults: Faults,
        clock: Clock,
    ) -> Result<(Self, RecoveryReport), StoreError> {
        fs::create_dir_all(dir)?;
        let lock = lock(dir)?;
        let format = check_format(dir)?;
        if !options.expects_entries {
            reserve::release(dir)?;
        }
        let engine = dir.join(ENGINE_DIR);
        let mut repairs = Vec::new();
        let exists = engine.try_exists()?;
        let was_full = exists && options.expects_entries && !reserve::exists(dir);
        if exists {
            repairs.extend(journal::repair(&engine, format)?);
        } else {
            let new = dir.join(NEW_ENGINE_DIR);
            if new.try_exists()? {
                fs::remove_dir_all(&new)?;
            }
            Engine::create(&new)?;
            fs::rename(&new, &engine)?;
            sync_directory(dir)?;
        }
        if format < FORMAT {
            // Upgrade the format file before writing any new-format data, so that an older weir cannot
            // misread it.
            write_format(dir)?;
        }
        let disk = Arc::new(Disk::open(&engine, lock, faults, options.expects_entries, was_full)?);
        repairs.extend(disk.recover_files()?);
        for message in &repairs {
            tracing::warn!(directory = %dir.display(), "{message}");
        }
        let topics = disk.topics()?;
        let report = RecoveryReport { topics: topics.live.len(), repairs };
        let log = Arc::new(Log::start(disk, options, topics, clock)?);
        Ok((Self { log, identity: Identity::of(dir)?, write_budget: Arc::default() }, report))
    }

    /// Sets the rollover policy, effective from the next entry. The initial policy is
    /// [`RolloverPolicy::BY_ENTRIES`].
    pub fn set_rollover_policy(&self, policy: RolloverPolicy) {
        *self.log.rollover_policy.write() = policy;
    }

    /// Returns the entry log.
    pub fn entries(&self) -> Arc<dyn EntryLog> {
        self.log.clone()
    }

    /// Returns the memory budget that all high-volume writers share.
    pub fn write_budget(&self) -> Arc<WriteBudget> {
        Arc::clone(&self.write_budget)
    }

    /// Returns the handle for metadata and cursors.
    pub fn records(&self) -> Records {
        Records { log: self.log.clone() }
    }
}

fn lock(dir: &Path) -> Result<File, StoreError> {
    let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK_FILE))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(StoreError::InUse { dir: dir.display().to_string() }),
        Err(fs::TryLockError::Error(error)) => Err(error.into()),
    }
}

/// Returns the directory's format if it is supported. A directory without data is initialised with the
/// current format.
fn check_format(dir: &Path) -> Result<u32, StoreError> {
    let path = dir.join(FORMAT_FILE);
    let found = match fs::read_to_string(&path) {
        Ok(text) => match text.trim_end().strip_prefix(FORMAT_PREFIX) {
            Some(version) => match version.parse() {
                Ok(found @ OLDEST_FORMAT..=FORMAT) => return Ok(found),
                _ => version.chars().take(16).collect(),
            },
            None => "unknown (the `format` file was not written by weir)".to_owned(),
        },
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            "unknown (the `format` file is not text)".to_owned()
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            if !dir.join(ENGINE_DIR).try_exists()? {
                return write_format(dir).map(|()| FORMAT);
            }
            "unknown (the `format` file is missing)".to_owned()
        }
        Err(error) => return Err(error.into()),
    };
    Err(StoreError::Format { dir: dir.display().to_string(), found, expected: FORMAT })
}

fn write_format(dir: &Path) -> Result<(), StoreError> {
    let path = dir.join(FORMAT_FILE);
    let mut file = Staged::at(&path.with_extension("new"))?;
    writeln!(file, "{FORMAT_PREFIX}{FORMAT}")?;
    Ok(file.commit(&path).map(drop)?)
}

#[cfg(test)]
mod tests;
