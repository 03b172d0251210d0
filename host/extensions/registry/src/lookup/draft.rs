//! Changes of lookup tables in a [`Draft`]. The caller checks the bindings that use them.

use std::sync::Arc;
use std::time::SystemTime;

use weir_model::{TableVersion, timestamp};
use weir_table::{Table, TableName};
use weir_text::{Reason, Remedy, TableOption, reason};

use super::record::{SharedTables, StoredVersion, TableRecord};
use super::{TableChange, TableEntry};
use crate::Registry;
use crate::checksums::digest_of;
use crate::operations::draft::Draft;
use crate::options::Options;
use crate::retained::find_version;

/// Maximum number of tables.
const MAX_TABLES: usize = 1000;

/// Parsed rows, and how to put them.
#[derive(Clone)]
pub struct NewTable {
    rows: Arc<Table>,
    sha256: String,
    /// The request, for the history.
    pub source: String,
    /// Whether the request is a manifest.
    pub is_from_manifest: bool,
    /// Whether to accept rows that look like a failed export.
    pub force: bool,
}

/// Why a table was not changed.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// There is no such table.
    #[error("the table {0} does not exist")]
    Missing(TableName),
    /// The rows look like a failed export.
    #[error("{0}; check the export, or put it with {force}. The table is unchanged", force = Remedy::TableOption(TableOption::Force))]
    NeedsForce(String),
    /// A limit has been reached, or there is no version to return to.
    #[error("{0}")]
    Refused(Reason),
}

impl NewTable {
    /// Computes the checksum of the rows. Blocks.
    pub fn new(rows: Table, source: String) -> Self {
        Self {
            sha256: digest_of(rows.content()),
            rows: Arc::new(rows),
            source,
            is_from_manifest: false,
            force: false,
        }
    }

    /// Takes the active version's order and checksum if it has the same rows, so that a put only renews it. Blocks.
    #[must_use]
    pub fn matched_to(mut self, registry: &Registry, name: &TableName) -> Self {
        let active = registry.state.classes.load().lookup.get(name).cloned();
        if let Some(TableEntry { record, loaded: Ok(rows) }) = active.as_deref()
            && record.active.details.sha256 != self.sha256
            && rows.has_same_rows(&self.rows)
        {
            self.sha256.clone_from(&record.active.details.sha256);
            self.rows = Arc::clone(rows);
        }
        self
    }

    /// Returns the description that its version will have.
    pub fn details(&self) -> TableVersion {
        let mut details = TableVersion::default();
        (details.sha256, details.source) = (self.sha256.clone(), self.source.clone());
        (details.rows, details.size) = (self.rows.len() as u64, self.rows.content().len() as u64);
        (details.columns, details.since) = (self.rows.columns().to_vec(), timestamp(SystemTime::now()));
        details
    }
}

/// Returns why a version looks like a failed export.
fn suspicion(old: Option<&TableVersion>, new: &TableVersion) -> Option<String> {
    let Some(old) = old.filter(|old| new.rows > 0 || old.rows == 0) else {
        return (new.rows == 0).then(|| "the file has no rows".to_owned());
    };
    if new.columns[0] != old.columns[0] {
        return Some(format!(
            "the key column would change from {:?} to {:?}",
            old.columns[0], new.columns[0]
        ));
    }
    if let Some(column) = old.columns.iter().find(|column| !new.columns.contains(column)) {
        return Some(format!("the file lacks the column {column:?}"));
    }
    None
}

/// Returns how many keys of `old` are gone, if that is more than half. An export whose keys have lost their leading
/// zeros has as many rows as before.
fn mostly_dropped(old: &TableEntry, new: &Table) -> Option<String> {
    let before = old.record.active.details.rows;
    let kept = match &old.loaded {
        Ok(old) => {
            old.rows().filter(|row| row.cell(0).text().is_some_and(|key| new.get(key).is_some())).count()
        }
        Err(_) => new.len(),
    };
    let dropped = before.saturating_sub(kept as u64);
    (dropped * 2 > before)
        .then(|| format!("the file drops {dropped} of the table's {before} rows, which is more than half"))
}

impl Draft {
    fn options(&self) -> Arc<Options> {
        self.live.state.loader.as_ref().map(|loader| Arc::clone(&loader.options)).unwrap_or_default()
    }

    fn table(&self, name: &TableName) -> Result<Arc<TableEntry>, TableError> {
        self.registry()
            .state
            .classes
            .load()
            .lookup
            .get(name)
            .cloned()
            .ok_or_else(|| TableError::Missing(name.clone()))
    }

    /// Makes rows the active version of a table, and renews it. Returns whether they differ from that version. Blocks.
    ///
    /// # Errors
    /// Fails if they look like a failed export, or exceed a limit.
    pub fn put_table(&mut self, name: &TableName, new: &NewTable) -> Result<bool, TableError> {
        let new = new.clone().matched_to(self.registry(), name);
        let (old, details) = (self.table(name).ok(), new.details());
        let same = old.as_ref().filter(|old| old.record.active.details.sha256 == details.sha256);
        if !new.force && same.is_none() {
            let reason = suspicion(old.as_ref().map(|old| &old.record.active.details), &details);
            reason
                .or_else(|| mostly_dropped(old.as_ref()?, &new.rows))
                .map_or(Ok(()), |it| Err(TableError::NeedsForce(it)))?;
        }
        self.check_table_limits(name, details.size)?;
        let (renewed_at, is_from_manifest) = (details.since, new.is_from_manifest);
        let entry = match same.and_then(|same| Some((&same.record, same.loaded.as_ref().ok()?))) {
            Some((record, rows)) => {
                let mut record = TableRecord { renewed_at, ..record.clone() };
                record.active.is_from_manifest |= is_from_manifest;
                TableEntry { record, loaded: Ok(Arc::clone(rows)) }
            }
            // Under a new id, the same rows also repair a version that instances lack.
            None => {
                let mut previous = Vec::from_iter(old.iter().flat_map(|old| old.record.versions()).cloned());
                previous.retain(|version| version.details.sha256 != details.sha256);
                previous.truncate(self.options().keep_versions);
                let active = StoredVersion { id: new_id()?, is_from_manifest, details };
                self.staged.contents.insert(active.id.clone(), new.rows.content().clone());
                self.live.state.table_cache.add(&new.sha256, &new.rows);
                let max_age = old.as_ref().and_then(|old| old.record.max_age);
                let record = TableRecord { name: name.clone(), active, previous, renewed_at, max_age };
                TableEntry { record, loaded: Ok(Arc::clone(&new.rows)) }
            }
        };
        self.stage_table(name, Some(entry));
        Ok(same.is_none())
    }

    /// Sets the seconds after its last put at which a table expires.
    ///
    /// # Errors
    /// Fails if there is no such table.
    pub fn set_table_max_age(&mut self, name: &TableName, max_age: Option<u64>) -> Result<(), TableError> {
        let old = self.table(name)?;
        let record = TableRecord { max_age, ..old.record.clone() };
        self.stage_table(name, Some(TableEntry { record, loaded: old.loaded.clone() }));
        Ok(())
    }

    /// Activates the version `to` of a table, or else the previous one, drops the later ones, and renews the table.
    /// Returns false, and changes nothing, if that version is active. Blocks.
    ///
    /// # Errors
    /// Fails if this instance has no such version.
    pub fn roll_back_table(&mut self, name: &TableName, to: Option<&str>) -> Result<bool, TableError> {
        let mut record = self.table(name)?.record.clone();
        if let Some(wanted) = to {
            let versions = Vec::from_iter(record.versions().map(|version| ("", &*version.details.sha256)));
            let index = find_version(&versions, wanted).map_err(|reason| {
                TableError::Refused(reason!(
                    "cannot roll back the table {name} to version {wanted}: {reason}"
                ))
            })?;
            let Some(skipped) = index.checked_sub(1) else { return Ok(false) };
            record.previous.drain(..skipped);
        }
        if record.previous.is_empty() {
            return Err(TableError::Refused(reason!(
                "the table {name} has no previous version{}",
                Remedy::ServerNote("see plugins.keep-versions")
            )));
        }
        (record.active, record.renewed_at) = (record.previous.remove(0), timestamp(SystemTime::now()));
        let rows = self.live.state.load_table(&record.active).map_err(|reason| {
            TableError::Refused(reason!("this instance lacks the previous version of {name}: {reason}"))
        })?;
        self.stage_table(name, Some(TableEntry { record, loaded: Ok(rows) }));
        Ok(true)
    }

    /// Removes a table with all its versions.
    ///
    /// # Errors
    /// Fails if there is no such table.
    pub fn remove_table(&mut self, name: &TableName) -> Result<(), TableError> {
        self.table(name).map(|_| self.stage_table(name, None))
    }

    fn check_table_limits(&self, name: &TableName, size: u64) -> Result<(), TableError> {
        let (options, all) = (self.options(), Arc::clone(&self.registry().state.classes.load().lookup));
        let (is_new, others) = (!all.contains_key(name), all.values().filter(|it| it.record.name != *name));
        let own = Vec::from_iter(others.filter(|it| it.record.name.tenant() == name.tenant()));
        let (count, bytes) = (options.max_tenant_extensions, options.max_artifact_size);
        let total = size + own.iter().map(|it| it.record.active.details.size).sum::<u64>();
        Err(TableError::Refused(match name.tenant() {
            _ if is_new && all.len() >= MAX_TABLES => {
                reason!("the limit of {MAX_TABLES} tables has been reached; remove one")
            }
            Some(tenant) if own.len() >= count && (is_new || count == 0) => {
                reason!("tenant {tenant} may have at most {count} tables (plugins.max-tenant-extensions)")
            }
            Some(tenant) if total > bytes => reason!(
                "the tables of tenant {tenant} would have {total} bytes together; the limit is {bytes} (plugins.max-artifact-size)"
            ),
            // Rows with many missing members are larger than their file.
            None if size > bytes.saturating_mul(2) => {
                reason!(
                    "the table would have {size} bytes, which is more than twice {}",
                    Remedy::ArtifactSizeLimit
                )
            }
            _ => return Ok(()),
        }))
    }

    fn stage_table(&mut self, name: &TableName, entry: Option<TableEntry>) {
        let (before, after) = (self.base.classes.lookup.get(name).cloned(), entry.map(Arc::new));
        let change = TableChange { name: name.clone(), before, after };
        self.registry().state.lock().swap(|table| table.apply_lookup(&change));
        self.staged.tables.retain(|earlier| earlier.name != *name);
        self.staged.tables.push(change);
    }

    /// Returns the tables that change.
    pub fn changed_tables(&self) -> impl Iterator<Item = &TableName> {
        self.staged.tables.iter().map(|change| &change.name)
    }

    /// Returns the contents that are new, with their ids.
    pub fn new_contents(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.staged.contents.iter().map(|(id, bytes)| (id.as_str(), &bytes[..]))
    }

    /// Returns the contents that have been put again. Storing them again repairs a copy that another instance finds damaged.
    pub fn renewed_contents(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.staged.tables.iter().filter_map(|TableChange { before, after, .. }| {
            let (before, after) = (&before.as_ref()?.record, after.as_ref()?);
            let (id, rows) = (after.record.active.id.as_str(), after.loaded.as_ref().ok()?);
            (before.active.id == id).then(|| (id, &rows.content()[..]))
        })
    }

    /// Returns the ids of the contents that nothing names afterwards.
    pub fn stale_contents(&self) -> impl Iterator<Item = &str> {
        self.staged.tables.iter().flat_map(TableChange::stale)
    }

    /// Returns whether the draft holds for these tables too. Other tables may have new rows, because they can change every
    /// minute, and no check depends on them.
    pub fn fits_tables(&self, tables: &SharedTables) -> bool {
        let base =
            SharedTables::from_iter(self.base.classes.lookup.values().map(|entry| entry.record.clone()));
        base.has_same_columns(tables)
            && self.changed_tables().all(|name| base.0.get(name) == tables.0.get(name))
    }

    /// Makes the changes of tables in a generation of the shared state.
    pub fn apply_tables_to(&self, tables: &mut SharedTables) {
        for TableChange { name, after, .. } in &self.staged.tables {
            tables.0.remove(name);
            tables.0.extend(after.as_ref().map(|entry| (name.clone(), entry.record.clone())));
        }
    }
}

fn new_id() -> Result<String, TableError> {
    let mut id = [0; 16];
    getrandom::fill(&mut id)
        .map_err(|error| TableError::Refused(reason!("cannot get random bytes: {error}")))?;
    Ok(format!("{:032x}", u128::from_le_bytes(id)))
}
