//! The records of lookup tables. The serde names are the stored format.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_model::TableVersion;
use weir_table::TableName;

/// The latest time of a record, in the year 9000.
const MAX_TIME: u64 = 221_845_392_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct TableRecord {
    pub name: TableName,
    pub active: StoredVersion,
    /// Newest first.
    pub previous: Vec<StoredVersion>,
    /// In milliseconds since the Unix epoch.
    pub renewed_at: u64,
    /// In seconds.
    pub max_age: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct StoredVersion {
    /// The name of its content. Each put has its own, so a content can be deleted as soon as its version has left the
    /// history, even while another instance puts the same rows.
    pub id: String,
    /// Whether a manifest has put it.
    pub is_from_manifest: bool,
    #[serde(flatten)]
    pub details: TableVersion,
}

impl TableRecord {
    pub(crate) fn versions(&self) -> impl Iterator<Item = &StoredVersion> {
        std::iter::once(&self.active).chain(&self.previous)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &str> {
        self.versions().map(|version| version.id.as_str())
    }

    pub(crate) fn max_age(&self) -> Option<Duration> {
        self.max_age.map(Duration::from_secs)
    }

    /// In milliseconds since the Unix epoch.
    pub(crate) fn expires_at(&self) -> Option<u64> {
        Some(self.renewed_at.saturating_add(self.max_age?.saturating_mul(1000)))
    }

    /// Checks what becomes a file name or a date.
    pub(crate) fn check(&self) -> Result<(), String> {
        let is_valid = |version: &StoredVersion| {
            version.id.len() == 32
                && version.id.bytes().all(|byte| byte.is_ascii_hexdigit())
                && !version.details.columns.is_empty()
        };
        match self.versions().all(is_valid) && self.renewed_at < MAX_TIME {
            true => Ok(()),
            false => Err(format!("the record of the table {} is invalid", self.name)),
        }
    }
}

/// The records of the lookup tables that instances share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<TableRecord>", into = "Vec<TableRecord>")]
pub struct SharedTables(pub(crate) BTreeMap<TableName, TableRecord>);

impl SharedTables {
    /// Returns whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the id of each version's content.
    pub fn contents(&self) -> impl Iterator<Item = &str> {
        self.0.values().flat_map(TableRecord::ids)
    }

    /// Returns whether a manifest has put the active version of a table.
    pub fn is_from_manifest(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|record| record.active.is_from_manifest)
    }

    /// Returns whether both have the same tables and columns, and so permit the same bindings.
    pub fn has_same_columns(&self, other: &Self) -> bool {
        self.columns().eq(other.columns())
    }

    fn columns(&self) -> impl Iterator<Item = (&TableName, &[String])> {
        self.0.iter().map(|(name, record)| (name, &record.active.details.columns[..]))
    }

    /// Returns those whose names `other` lacks.
    #[must_use]
    pub fn missing_from(&self, other: &Self) -> Self {
        self.0.values().filter(|record| !other.0.contains_key(&record.name)).cloned().collect()
    }

    /// Adds those of `other`, which take precedence.
    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }
}

impl FromIterator<TableRecord> for SharedTables {
    fn from_iter<I: IntoIterator<Item = TableRecord>>(records: I) -> Self {
        Self(records.into_iter().map(|record| (record.name.clone(), record)).collect())
    }
}

impl TryFrom<Vec<TableRecord>> for SharedTables {
    type Error = String;

    fn try_from(records: Vec<TableRecord>) -> Result<Self, String> {
        records.into_iter().map(|record| record.check().map(|()| record)).collect()
    }
}

impl From<SharedTables> for Vec<TableRecord> {
    fn from(tables: SharedTables) -> Self {
        tables.0.into_values().collect()
    }
}
