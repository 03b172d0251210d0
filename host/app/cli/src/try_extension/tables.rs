//! The lookup tables of `weir try`: files, or copies of the server's.

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use weir_client::Admin;
use weir_client::admin::routes::{DownloadRows, GetTable};
use weir_host::unstable::Parts;
use weir_model::ErrorCode;
use weir_registry::{ConfiguredExtension, NewTable, Reader, TableError};
use weir_server::config::MAX_ARTIFACT_SIZE;
use weir_table::{FileOptions, Table, TableName};
use weir_text::{Reason, Remedy};
use weir_types::Kind;

use super::LocalExtension;
use crate::failure::Coded;

/// The value of `--table`.
#[derive(Clone, Debug)]
pub(super) struct TableFile {
    name: TableName,
    key: String,
    file: PathBuf,
}

impl FromStr for TableFile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('=').and_then(|(table, file)| Some((table.split_once(':')?, file)));
        let ((name, key), file) =
            parts.ok_or("expected NAME:KEY=FILE, such as opted-out:id=customers.csv")?;
        Ok(Self { name: TableName::new(name)?, key: key.to_owned(), file: file.into() })
    }
}

impl TableFile {
    pub(super) fn load(&self, host: &Parts) -> anyhow::Result<()> {
        let file = crate::table_file::read(&self.file, MAX_ARTIFACT_SIZE.0)?;
        let options = FileOptions::new(&self.key, MAX_ARTIFACT_SIZE.0);
        let options = FileOptions { format: options.format_of(&self.file, &file), ..options };
        put(host, &self.name, &file, options, false).with_context(|| self.file.display().to_string())
    }
}

/// Without `force`, it refuses a file that `weir table put` would take for a failed export.
fn put(
    host: &Parts,
    name: &TableName,
    file: &[u8],
    options: FileOptions<'_>,
    force: bool,
) -> anyhow::Result<()> {
    if host.registry.table(name.as_str()).is_some() {
        bail!("the table {name} is given twice");
    }
    let is_option = |remedy: &Remedy| matches!(remedy, Remedy::TableOption(_) | Remedy::PassTableOption(_));
    let explain = |text: Reason| match text.remedies().any(is_option) {
        true => {
            format!(
                "{text}. Only `weir table put` has that option, so convert the file, or put it and use `weir try --topic`"
            )
        }
        false => text.to_string(),
    };
    let parsed =
        Table::parse(file, options).map_err(|error| anyhow::Error::msg(explain(Reason::of(&error))))?;
    for warning in parsed.warnings.into_iter().map(explain) {
        crate::output::note(&format!("warning: the table {name}, {warning}"));
    }
    let mut new = NewTable::new(parsed.table, String::new());
    new.force = force;
    match host.committer.commit(|proposal| proposal.classes.put_table(name, &new).map(|_| ((), ())))? {
        Ok(_) => Ok(()),
        Err(TableError::NeedsForce(reason)) => bail!("{reason}; check the export"),
        Err(error) => Err(error.into()),
    }
}

impl LocalExtension {
    fn missing_tables(&self, configured: &ConfiguredExtension) -> Vec<TableName> {
        configured
            .tables()
            .keys()
            .filter(|name| self.parts().registry.table(name.as_str()).is_none())
            .cloned()
            .collect()
    }

    /// Copies the tables that a filter or transform reads, unless they were given.
    pub(super) async fn fetch_tables(&self, admin: &Admin) -> anyhow::Result<()> {
        let configured = self.without_tables(self.message_kind().unwrap_or(Kind::Filter))?;
        for name in self.missing_tables(&configured) {
            let table = admin.call(GetTable { table: name.to_string() }).await?;
            let rows = admin.download(DownloadRows { table: name.to_string(), format: None }).await?;
            let key = table.active.columns.first().map_or("", String::as_str);
            put(self.parts(), &name, &rows, FileOptions::new(key, MAX_ARTIFACT_SIZE.0), true)?;
        }
        Ok(())
    }

    /// Returns the extension with its configuration and its tables.
    pub(super) fn configured(&self, kind: Kind) -> anyhow::Result<Arc<ConfiguredExtension>> {
        let configured = self.without_tables(kind)?;
        if let Some(name) = self.missing_tables(&configured).first() {
            // A shell changes no character that a table name may have.
            let value = format!("{name}:KEY=FILE");
            let option = self.source.phrase(&format!("--table {value}"), &format!("tables = [\"{value}\"]"));
            bail!(Coded(
                ErrorCode::MissingTable,
                format!("{} reads the table {name}; pass it {option}", self.class)
            ));
        }
        let tenant = configured.tables().keys().find_map(TableName::tenant).filter(|_| kind != Kind::Lister);
        Ok(self
            .parts()
            .registry
            .snapshot()
            .with_tables(&configured, &Reader::Operator(tenant.map(str::to_owned)))?)
    }
}
