//! Lookup tables.

use std::collections::BTreeMap;
use std::fmt;

use weir_registry::{Draft, NewTable, Options, TableError};
use weir_table::{FileOptions, Parsed, Table, TableName};

use crate::artifact::CALLER;
use crate::error::{Error, ErrorKind, describe};
use crate::host::Host;
use crate::stack::on_own_stack;

/// The rows for [`Host::put_table`]: delimited text or JSON, which may be compressed with gzip.
#[derive(Clone)]
#[must_use]
pub struct TableFile {
    bytes: Vec<u8>,
    key: String,
    format: Option<String>,
    encoding: Option<String>,
    columns: Option<Vec<String>>,
    force: bool,
}

impl TableFile {
    /// Takes the content of a file, and the name of its key column.
    pub fn new(bytes: impl Into<Vec<u8>>, key: impl Into<String>) -> Self {
        Self {
            bytes: bytes.into(),
            key: key.into(),
            format: None,
            encoding: None,
            columns: None,
            force: false,
        }
    }

    /// Names the format, such as `csv`, `tsv`, `mysql` or `postgres`. By default, it is detected.
    pub fn format(self, format: impl Into<String>) -> Self {
        Self { format: Some(format.into()), ..self }
    }

    /// Names the character encoding, such as `windows-1252`.
    pub fn encoding(self, encoding: impl Into<String>) -> Self {
        Self { encoding: Some(encoding.into()), ..self }
    }

    /// Names the columns of a file that has no header.
    pub fn columns(self, columns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { columns: Some(columns.into_iter().map(Into::into).collect()), ..self }
    }

    /// Accepts a file that looks like a failed export: it is empty, lacks a column, or drops most keys.
    pub fn force(self) -> Self {
        Self { force: true, ..self }
    }

    fn parse(&self) -> Result<Parsed, Error> {
        let options = FileOptions {
            key: &self.key,
            format: self.format.as_deref(),
            encoding: self.encoding.as_deref(),
            columns: self.columns.as_deref(),
            max_bytes: Options::default().max_artifact_size,
        };
        if self.bytes.len() as u64 > options.max_bytes {
            let size = self.bytes.len();
            return Err(Error::invalid(format!(
                "the file has {size} bytes; the limit is {}",
                options.max_bytes
            )));
        }
        Table::parse(&self.bytes, options).map_err(Error::invalid)
    }
}

impl fmt::Debug for TableFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableFile")
            .field("key", &self.key)
            .field("size", &self.bytes.len())
            .finish_non_exhaustive()
    }
}

impl Host {
    /// Creates or replaces a lookup table, and stores it. Each batch sees one version of it. Returns warnings about rows
    /// that may have been misread.
    ///
    /// # Errors
    /// Fails, and keeps the active rows, if the file is malformed, too large, or looks like a failed export.
    pub fn put_table(&self, name: &str, file: &TableFile) -> Result<Vec<String>, Error> {
        let Parsed { table, warnings } = on_own_stack(|| file.parse())?;
        let mut new = NewTable::new(table, CALLER.to_owned());
        new.force = file.force;
        self.change_table(name, |draft, name| draft.put_table(name, &new))?;
        Ok(warnings.iter().map(|warning| describe(warning)).collect())
    }

    /// Activates the previous version of a table.
    ///
    /// # Errors
    /// Fails if there is none.
    pub fn rollback_table(&self, name: &str) -> Result<(), Error> {
        self.change_table(name, |draft, name| draft.roll_back_table(name, None))
    }

    /// Removes a table. A chain that reads it pauses, and such a lister fails.
    ///
    /// # Errors
    /// Fails if there is no such table.
    pub fn remove_table(&self, name: &str) -> Result<(), Error> {
        self.change_table(name, Draft::remove_table)
    }

    /// Returns the name of each table, with the number of its rows.
    pub fn tables(&self) -> BTreeMap<String, u64> {
        self.parts.registry.tables().into_iter().map(|table| (table.name, table.active.rows)).collect()
    }

    fn change_table<T>(
        &self,
        name: &str,
        change: impl Fn(&mut Draft, &TableName) -> Result<T, TableError>,
    ) -> Result<(), Error> {
        let name = TableName::new(name).map_err(Error::invalid)?;
        if name.tenant().is_some() {
            return Err(Error::invalid(format!(
                "the table {name} names a tenant, but a host has no tenants"
            )));
        }
        on_own_stack(|| {
            match self
                .parts
                .committer
                .commit(|proposal| change(&mut proposal.classes, &name).map(|_| ((), ())))
            {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error @ TableError::Missing(_))) => Err(Error::new(ErrorKind::NotFound, error)),
                Ok(Err(error)) => Err(Error::refused(error)),
                Err(error) => Err(Error::new(ErrorKind::Io, error)),
            }
        })
    }
}
