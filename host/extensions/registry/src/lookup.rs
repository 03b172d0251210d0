//! Lookup tables in the registry.
//!
//! | Module | Job |
//! | --- | --- |
//! | `record` | The versions of a table, as instances store and share them |
//! | `reading` | Gives a configured extension one version of each table that it declares, or says why it must pause |
//! | `draft` | Puts, rollbacks and removals, with their guards |
//! | `loading` | Contents from the disk and from the shared state |

pub(crate) mod draft;
pub(crate) mod loading;
pub(crate) mod reading;
pub(crate) mod record;

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;
use std::time::SystemTime;

use weir_model::{TableDetails, timestamp};
use weir_table::scope::Lookups;
use weir_table::{Table, TableName};
use weir_text::{Reason, Remedy, reason};

use self::record::{SharedTables, TableRecord};
use crate::Registry;

pub(crate) type TableEntries = BTreeMap<TableName, Arc<TableEntry>>;

pub(crate) struct TableEntry {
    pub record: TableRecord,
    /// The active version, or why this instance lacks it. An earlier one never takes its place.
    pub loaded: Result<Arc<Table>, String>,
}

/// A change of one table.
pub(crate) struct TableChange {
    pub name: TableName,
    pub before: Option<Arc<TableEntry>>,
    pub after: Option<Arc<TableEntry>>,
}

impl TableEntry {
    /// Returns the rows, or why no extension may read them now.
    fn usable(&self, now: SystemTime) -> Result<&Arc<Table>, Reason> {
        let TableRecord { name, renewed_at, .. } = &self.record;
        if let Some(max_age) =
            self.record.max_age().filter(|_| self.record.expires_at() <= Some(timestamp(now)))
        {
            let renewed = humantime::format_rfc3339_seconds(
                SystemTime::UNIX_EPOCH + std::time::Duration::from_millis(*renewed_at),
            );
            return Err(reason!(
                "the table {name} was last put or rolled back at {renewed}, and its maximum age is {}; {}",
                humantime::format_duration(max_age),
                Remedy::RenewTable(name.to_string())
            ));
        }
        self.loaded.as_ref().map_err(|reason| reason!("this instance lacks the table {name}: {reason}"))
    }

    fn details(&self, lookups: &Lookups) -> TableDetails {
        let (record, mut details) = (&self.record, TableDetails::default());
        (details.name, details.active) = (record.name.to_string(), record.active.details.clone());
        details.previous = record.previous.iter().map(|version| version.details.clone()).collect();
        (details.renewed_at, details.max_age) = (record.renewed_at, record.max_age);
        details.problem = self.usable(SystemTime::now()).err().map(|reason| reason.to_string());
        details.lookups = lookups.get(&record.name).copied().unwrap_or_default();
        details.memory = self.loaded.as_ref().map_or(0, |table| table.memory() as u64);
        let versions = Vec::from_iter(once(&details.active).chain(&details.previous).map(|it| &it.sha256));
        details.revision = crate::digest_of(format!("{versions:?} {:?}", record.max_age).as_bytes());
        details
    }
}

impl TableChange {
    /// Returns the ids of the contents that are not needed afterwards.
    pub(crate) fn stale(&self) -> impl Iterator<Item = &str> {
        let is_stale = |id: &&str| self.after.iter().flat_map(|it| it.record.ids()).all(|kept| kept != *id);
        self.before.iter().flat_map(|it| it.record.ids()).filter(is_stale)
    }
}

impl Registry {
    /// Returns all lookup tables, sorted by name, without their uses.
    pub fn tables(&self) -> Vec<TableDetails> {
        self.state
            .classes
            .load()
            .lookup
            .values()
            .map(|entry| entry.details(&self.state.lookups.lock()))
            .collect()
    }

    /// Returns one of [`tables`](Self::tables).
    pub fn table(&self, name: &str) -> Option<TableDetails> {
        self.state.classes.load().lookup.get(name).map(|entry| entry.details(&self.state.lookups.lock()))
    }

    /// Returns the rows of a table's active version, even if it is too old for extensions, or why this instance lacks them.
    pub fn table_rows(&self, name: &str) -> Option<Result<Arc<Table>, String>> {
        self.state.classes.load().lookup.get(name).map(|entry| entry.loaded.clone())
    }

    /// Like [`table_rows`](Self::table_rows), but reads the data directory if extensions may not use the table, as
    /// after a restart without the shared state. Blocks.
    pub fn stored_table_rows(&self, name: &str) -> Option<Result<Arc<Table>, String>> {
        let entry = Arc::clone(self.state.classes.load().lookup.get(name)?);
        Some(self.state.load_table(&entry.record.active))
    }

    /// Adds the lookups of a batch to the counts of their tables.
    pub fn count_lookups(&self, lookups: &Lookups) {
        let mut all = self.state.lookups.lock();
        for (name, counts) in lookups {
            if !all.contains_key(name) {
                let table = self.state.classes.load();
                all.retain(|known, _| table.lookup.contains_key(known));
            }
            *all.entry(name.clone()).or_default() += *counts;
        }
    }

    /// Returns the records of all tables.
    pub fn shared_tables(&self) -> SharedTables {
        self.state.classes.load().lookup.values().map(|entry| entry.record.clone()).collect()
    }
}
