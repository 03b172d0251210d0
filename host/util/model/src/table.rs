//! Types for lookup tables.

use serde::{Deserialize, Serialize};

/// A lookup table, without its rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct TableDetails {
    /// `NAME`, or `NAME@TENANT`.
    pub name: String,
    /// The version that extensions read.
    pub active: TableVersion,
    /// The versions that a rollback can restore, newest first.
    pub previous: Vec<TableVersion>,
    /// When it was last put or rolled back, in milliseconds since the Unix epoch.
    pub renewed_at: u64,
    /// The seconds after `renewed_at` at which its subscriptions pause.
    pub max_age: Option<u64>,
    /// Why the instance that was asked cannot use it.
    pub problem: Option<String>,
    /// The bytes that the active version occupies on that instance.
    pub memory: u64,
    /// The bindings and the lister that read it. Only the details of a single table have them.
    pub used_by: Vec<String>,
    /// The lookups of filters and transforms on that instance, since it started.
    pub lookups: LookupCounts,
    /// Identifies its versions and its maximum age, for `expect`. A renewal keeps it.
    pub revision: String,
}

/// Numbers of lookups in a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct LookupCounts {
    /// Those that found a row.
    pub hits: u64,
    /// Those that found none.
    pub misses: u64,
}

impl std::ops::AddAssign for LookupCounts {
    fn add_assign(&mut self, other: Self) {
        self.hits += other.hits;
        self.misses += other.misses;
    }
}

/// One version of a lookup table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct TableVersion {
    /// The SHA-256 of its rows and columns. It does not depend on the format of the file.
    pub sha256: String,
    /// The number of rows.
    pub rows: u64,
    /// The columns, in lower case. The first is the key.
    pub columns: Vec<String>,
    /// Its stored size in bytes.
    pub size: u64,
    /// When it was put, in milliseconds since the Unix epoch.
    pub since: u64,
    /// The request that put it.
    pub source: String,
}

/// The tables that the caller may see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct TableList {
    /// Sorted by name.
    pub tables: Vec<TableDetails>,
    /// The size of the largest file that the server accepts, in bytes.
    pub max_size: u64,
    /// The limit on the files and new artifacts of one manifest together, in bytes. 0 if the server does not say.
    pub max_manifest_size: u64,
}

/// The result of putting a table or rolling it back. Every known instance has confirmed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct TableChange {
    /// `created`, `replaced`, `renewed` or `rolled-back`.
    pub outcome: String,
    /// The table afterwards.
    pub table: TableDetails,
    /// Why the rows may not be those that were exported, or a lookup may miss them.
    pub warnings: Vec<String>,
    /// The effect on topic listings, if the lister reads the table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listings: Option<crate::ListingChange>,
}

/// A table in a [`Manifest`](crate::Manifest).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct ManifestTable {
    /// `NAME`, or `NAME@TENANT`.
    pub name: String,
    /// The key column.
    pub key: Option<String>,
    /// The length of its file in the request, after the artifacts. Without it, the table must exist and keeps its rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// In seconds; see [`PutTable::max_age`](crate::routes::PutTable::max_age).
    pub max_age: Option<u64>,
    /// In an export, whether a manifest has put the rows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_file: bool,
    /// The format of the file: `csv`, `tsv`, `pipes`, `mysql`, `postgres`, `json` or `weir`. By default it is detected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
    /// The encoding of a file that is neither UTF-8 nor UTF-16, such as `windows-1252`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
    /// The columns of a file without a header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub columns: Option<Vec<String>>,
}

/// A table that a filter read, or reads, for a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct TableRead {
    /// The table.
    pub table: String,
    /// The SHA-256 of its version.
    pub sha256: String,
    /// The time of the recorded decision that used this version, or `None` for an evaluation that was made now.
    pub at: Option<u64>,
    /// The key, if this is a lookup and the caller may see the message and the table.
    pub key: Option<String>,
    /// Whether this version has the key.
    pub found: Option<bool>,
}
