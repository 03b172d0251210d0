//! Which tables an extension may read, and the versions that it sees.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use weir_model::timestamp;
use weir_table::scope::Tables;
use weir_table::{Table, TableName};
use weir_text::{Remedy, reason};
use weir_types::ClassName;

use super::{TableEntries, TableEntry};
use crate::configured::{ConfiguredExtension, VersionIdentity};
use crate::errors::Unavailable;
use crate::snapshot::Snapshot;
use crate::trial::Trial;

/// The longest time for which a caller relies on the age of a table, because the wall clock can jump.
const MAX_VALIDITY: Duration = Duration::from_secs(60);

/// On whose behalf an extension runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reader {
    /// A consumer has chosen the filter. Its verdicts would reveal the keys of any table.
    Consumer,
    /// A binding or the lister, with the tenant whose admins can change that.
    Operator(Option<String>),
}

impl Reader {
    /// Checks that a class may read a table. The answer does not depend on whether the table exists.
    fn check(&self, class: &ClassName, table: &TableName) -> Result<(), Unavailable> {
        let reason = match (self, table.tenant()) {
            (Self::Consumer, _) => {
                format!(
                    "it reads the table {table}, but a filter that consumers choose can read none; use a binding"
                )
            }
            (_, owner) if class.tenant().is_some_and(|tenant| Some(tenant) != owner) => {
                format!(
                    "it reads the table {table}, but a tenant's class can read only that tenant's tables, named NAME@TENANT"
                )
            }
            (Self::Operator(tenant), Some(owner)) if tenant.as_deref() != Some(owner) => format!(
                "it reads the table {table}, which the admins of {owner} can change; only a binding of that tenant can use it"
            ),
            _ => return Ok(()),
        };
        Err(Unavailable::Rejected { class: class.clone(), reason: reason.into() })
    }
}

impl ConfiguredExtension {
    /// Checks that `reader` may read all of its tables.
    ///
    /// # Errors
    /// Returns why it may not.
    pub fn check_reader(&self, reader: &Reader) -> Result<(), Unavailable> {
        self.tables().keys().try_for_each(|table| reader.check(self.class(), table))
    }
}

/// Returns each table that an extension declares, or why it cannot read that.
pub(crate) fn declared<'a>(
    all: &'a TableEntries,
    configured: &ConfiguredExtension,
    reader: &Reader,
) -> impl Iterator<Item = Result<&'a TableEntry, Unavailable>> {
    configured.tables().iter().map(move |(name, columns)| {
        reader.check(configured.class(), name)?;
        let rejected = |reason| Unavailable::Rejected { class: configured.class().clone(), reason };
        let entry = all.get(name).ok_or_else(|| {
            rejected(reason!("the table {name} does not exist; {}", Remedy::CreateTable(name.to_string())))
        })?;
        // An empty file has no header.
        let active = &entry.record.active.details;
        match columns.iter().find(|column| active.rows > 0 && !active.columns.contains(column)) {
            Some(column) => Err(rejected(reason!("the table {name} has no column {column:?}"))),
            None => Ok(&**entry),
        }
    })
}

impl Snapshot {
    /// Returns whether any table exists.
    pub fn has_tables(&self) -> bool {
        !self.classes.lookup.is_empty()
    }

    /// Checks that `reader` may read an extension's tables, and that they exist with the columns that it needs.
    ///
    /// # Errors
    /// Returns why a binding of it would pause on every instance.
    pub fn check_tables(&self, configured: &ConfiguredExtension, reader: &Reader) -> Result<(), Unavailable> {
        declared(&self.classes.lookup, configured, reader).try_for_each(|entry| entry.map(drop))
    }

    /// Returns the extension with this snapshot's version of each table that it declares. It has its own
    /// [id](ConfiguredExtension::id) for each combination of versions.
    ///
    /// # Errors
    /// Returns why its chain must pause, whatever the failure policy.
    pub fn with_tables(
        &self,
        configured: &Arc<ConfiguredExtension>,
        reader: &Reader,
    ) -> Result<Arc<ConfiguredExtension>, Unavailable> {
        if configured.tables().is_empty() {
            return Ok(Arc::clone(configured));
        }
        let (mut tables, mut versions, now) = (Tables::new(), Vec::new(), SystemTime::now());
        for entry in declared(&self.classes.lookup, configured, reader) {
            let entry = entry?;
            let rows: &Arc<Table> = entry
                .usable(now)
                .map_err(|reason| Unavailable::Rejected { class: configured.class().clone(), reason })?;
            tables.push((entry.record.name.clone(), Arc::clone(rows)));
            versions.push((entry.record.name.clone(), entry.record.active.details.sha256.clone()));
        }
        Ok(configured.reading(tables, versions))
    }

    /// Gives the last good version of a trial its tables. Without them, it is no fallback.
    pub fn trial_with_tables(&self, mut trial: Trial, reader: &Reader) -> Trial {
        trial.last_good = trial.last_good.and_then(|good| self.with_tables(&good, reader).ok());
        trial
    }

    /// Returns when [`with_tables`](Self::with_tables) has to be asked again, because a table may have become too old.
    pub fn tables_expire(&self, configured: &ConfiguredExtension) -> Option<Instant> {
        let times =
            configured.tables().keys().filter_map(|name| self.classes.lookup.get(name)?.record.expires_at());
        let left = times.min()?.saturating_sub(timestamp(SystemTime::now()));
        Some(Instant::now() + Duration::from_millis(left).min(MAX_VALIDITY))
    }

    /// Returns whether an extension from [`with_tables`](Self::with_tables) holds a version that is not active here.
    pub fn has_replaced_tables(&self, identity: &VersionIdentity) -> bool {
        identity.tables.iter().any(|(name, sha256)| {
            self.classes.lookup.get(name).is_none_or(|entry| entry.record.active.details.sha256 != *sha256)
        })
    }
}
