//! The journal, which makes a change of several files atomic.
//!
//! A commit has happened once `commit.json` exists. Its files are then written one by one, and the journal is deleted. After
//! a crash, the next startup writes them again. The journal also carries the rest of the commit, which the caller stores
//! elsewhere: the bindings and the lister.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tracing::{error, warn};
use weir_files::if_found;
use weir_table::TableName;
use weir_types::{ClassName, Key};

use super::{RegistryStore, StoredConfig, file_name, read, remove};
use crate::lookup::record::TableRecord;
use crate::records::Registration;

pub(super) const FILE_NAME: &str = "commit.json";

#[derive(Serialize, Deserialize)]
pub(super) struct Journal {
    writes: Vec<Write>,
    rest: Option<Value>,
}

/// A change of one file.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Write {
    Register(Box<Registration>),
    Remove(Key),
    Configure(ClassName, Option<Value>),
    Table(TableName, Option<Box<TableRecord>>),
}

/// The part of a commit that is stored outside the registry.
pub struct Rest<'a> {
    /// Returns what [`Registry::finish_commit`](crate::Registry::finish_commit) gets after a crash.
    pub describe: &'a dyn Fn() -> Value,
    /// Stores it atomically.
    pub write: &'a dyn Fn() -> io::Result<()>,
    /// Whether the commit takes effect even if it cannot be stored, because the shared state has it.
    pub is_decided: bool,
}

impl Write {
    fn is_of_group(&self) -> bool {
        match self {
            Self::Register(registration) => !registration.key.is_installed(),
            Self::Remove(key) => !key.is_installed(),
            Self::Configure(..) | Self::Table(..) => false,
        }
    }
}

impl RegistryStore {
    /// Stores all of a commit or nothing.
    pub(crate) fn commit(&self, writes: Vec<Write>, rest: Option<&Rest<'_>>) -> io::Result<()> {
        if writes.len() <= 1 && rest.is_none() {
            // An unfinished commit is written first, or the next startup would repeat it over this change.
            self.settle()?;
            return self.apply(&writes);
        }
        let mut unfinished = self.unfinished.lock();
        let write_rest = || rest.map_or(Ok(()), |rest| (rest.write)());
        if unfinished.is_none() && writes.iter().all(Write::is_of_group) {
            return self.apply(&writes).and_then(|()| write_rest());
        }
        // An earlier rest stays in the journal until a later one replaces it.
        let earlier_rest =
            unfinished.as_ref().filter(|_| rest.is_none()).and_then(|earlier| earlier.rest.clone());
        let writes = unfinished.iter().flat_map(|earlier| earlier.writes.clone()).chain(writes).collect();
        let journal =
            Journal { writes, rest: rest.map(|rest| (rest.describe)()).or_else(|| earlier_rest.clone()) };
        if let Err(error) = self.set_journal(Some(&journal)).and_then(|()| write_rest()) {
            if rest.is_some_and(|rest| rest.is_decided) {
                *unfinished = Some(journal);
            } else if let Err(error) = self.set_journal(unfinished.as_ref()) {
                error!(%error, path = %self.journal_path().display(), "failed to withdraw a commit; delete this file, or the next startup activates it");
            }
            return Err(error);
        }
        *unfinished = self.finish(&journal.writes, earlier_rest).unwrap_or_else(|error| {
            warn!(%error, "a commit is only in the journal; the next change or startup writes its files");
            Some(journal)
        });
        Ok(())
    }

    /// Writes the files of the commit that a crash has interrupted, if there is one.
    pub(super) fn recover(&self) -> io::Result<()> {
        *self.unfinished.lock() = if_found(read(&self.journal_path()))?;
        self.settle()
    }

    /// Writes the files of an unfinished commit, and leaves only its rest in the journal.
    fn settle(&self) -> io::Result<()> {
        let mut unfinished = self.unfinished.lock();
        let Some(journal) = unfinished.as_ref().filter(|it| !it.writes.is_empty()) else { return Ok(()) };
        self.set_journal(Some(journal))?;
        *unfinished = self.finish(&journal.writes, journal.rest.clone())?;
        Ok(())
    }

    /// Writes files, and returns what remains of the journal.
    fn finish(&self, writes: &[Write], rest: Option<Value>) -> io::Result<Option<Journal>> {
        self.apply(writes)?;
        let remainder = rest.is_some().then_some(Journal { writes: Vec::new(), rest });
        self.set_journal(remainder.as_ref())?;
        Ok(remainder)
    }

    pub(crate) fn finish_commit(&self, write: impl FnOnce(&Value) -> io::Result<bool>) -> io::Result<()> {
        self.settle()?;
        let mut unfinished = self.unfinished.lock();
        if unfinished.as_ref().and_then(|journal| journal.rest.as_ref()).map_or(Ok(false), write)? {
            self.set_journal(None)?;
            *unfinished = None;
        }
        Ok(())
    }

    fn apply(&self, writes: &[Write]) -> io::Result<()> {
        let config_path = |class| self.configs.join(file_name(class, ""));
        writes.iter().try_for_each(|write| match write {
            Write::Register(registration) => {
                self.write(&self.registration_path(&registration.key), registration)
            }
            Write::Table(name, record) => self.set_table(name, record.as_deref()),
            Write::Remove(key) => remove(&self.registrations, &self.registration_path(key)),
            Write::Configure(class, None) => remove(&self.configs, &config_path(class)),
            Write::Configure(class, Some(config)) => self
                .write(&config_path(class), &StoredConfig { class: class.clone(), config: config.clone() }),
        })
    }

    fn set_journal(&self, journal: Option<&Journal>) -> io::Result<()> {
        let path = self.journal_path();
        journal.map_or_else(|| remove(&self.directory, &path), |journal| self.write(&path, journal))
    }

    fn journal_path(&self) -> PathBuf {
        self.directory.join(FILE_NAME)
    }
}
