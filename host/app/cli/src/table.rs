//! `weir table`: lookup tables.

use std::path::PathBuf;

use bytes::Bytes;
use clap::{Args, Subcommand};
use serde_json::Value;
use weir_client::Admin;
use weir_client::admin::model::{
    Manifest, ManifestTable, TableDetails, TableList, TableVersion, build_label,
};
use weir_client::admin::routes::{GetRow, GetTable, ListTables, PutTable, RemoveTable, RollBackTable};

use super::arguments::{self, format_max_age};
use super::global_options::GlobalOptions;
use super::output::{self, pluralize};
use super::preview::{self, describe_lookups};
use super::recovery::Recover;
use super::{manifest, table_file};

#[derive(Debug, Subcommand)]
pub(super) enum Table {
    /// Create or replace a table from a CSV, TSV or JSON file. Succeeds once every instance has it.
    #[command(
        after_help = "Examples:\n  weir table put opted-out customers.csv --key id\n  weir table put opted-out customers.csv --expect-rows 1200 --max-age 2h"
    )]
    Put(Put),
    /// List the tables.
    #[command(after_help = "Example:\n  weir table list")]
    List,
    /// Show a table's columns, versions, uses, hits and misses.
    #[command(after_help = "Example:\n  weir table show opted-out")]
    Show(Name),
    /// Print the row with a key. Fails if there is none.
    #[command(after_help = "Example:\n  weir table get opted-out 007")]
    Get {
        #[command(flatten)]
        table: Name,
        /// Key of the row.
        #[arg(allow_negative_numbers = true)]
        key: String,
    },
    /// Restore the previous version, discard the active one, and print the commands that return the messages that were rejected.
    #[command(
        after_help = "Examples:\n  weir table rollback opted-out --rewind\n  weir table rollback opted-out --to 3fa9c1d2"
    )]
    Rollback {
        #[command(flatten)]
        table: Name,
        /// Restore this version from weir table show, and discard the later ones. Safe to repeat without --rewind.
        #[arg(long, value_name = "VERSION")]
        to: Option<String>,
        #[command(flatten)]
        recover: Recover,
    },
    /// Remove a table that nothing reads, with all its versions.
    #[command(after_help = "Example:\n  weir table remove opted-out")]
    Remove(Name),
}

#[derive(Debug, Args)]
pub(super) struct Name {
    /// Table name. A tenant's table is named NAME@TENANT.
    #[arg(value_name = "TABLE", value_parser = arguments::table)]
    name: String,
}

#[derive(Debug, Args)]
pub(super) struct Put {
    #[command(flatten)]
    table: Name,
    /// File with the rows, which may be compressed with gzip, or - for standard input.
    file: PathBuf,
    /// Column with the keys. Only a new table needs it.
    #[arg(long, value_name = "COLUMN")]
    key: Option<String>,
    /// How the file was written: csv (quoted), tsv or pipes (not quoted), mysql (by mysql -B), postgres (by COPY) or
    /// json. Cells then keep the spaces around them. By default it is detected.
    #[arg(long)]
    format: Option<String>,
    /// Encoding of a file that is neither UTF-8 nor UTF-16, such as windows-1252 or gbk.
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// Columns of a file without a header, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    columns: Option<Vec<String>>,
    /// Fail unless the file has exactly this many distinct keys.
    #[arg(long, value_name = "N", value_parser = arguments::number)]
    expect_rows: Option<u64>,
    /// Time within which the table must be put again. Otherwise the subscriptions that read it pause. It also applies
    /// to later puts, until you set it to none.
    #[arg(long, value_name = "DURATION", value_parser = arguments::max_age)]
    max_age: Option<u64>,
    /// Accept a file that is empty, drops more than half of the rows or a column, has another key column, or makes the
    /// lister hide most topics.
    #[arg(long)]
    force: bool,
    /// Show how the verdicts on recent messages and topic listings would change, and change nothing.
    #[arg(long, conflicts_with = "expect_rows")]
    dry_run: bool,
}

impl Table {
    pub(super) async fn run(self, global: &GlobalOptions) -> anyhow::Result<()> {
        let (admin, format) = (global.admin()?, global.output);
        match self {
            Self::Put(put) => put.run(&admin, global).await,
            Self::List => output::result(format, &admin.call(ListTables {}).await?, print_list),
            Self::Show(Name { name }) => {
                output::result(format, &admin.call(GetTable { table: name }).await?, print_details)
            }
            Self::Get { table, key } => {
                output::result(format, &admin.call(GetRow { table: table.name, key }).await?, |row| {
                    let mut table = output::Table::new(&["column", "value"]);
                    table.pairs(
                        row.iter().map(|(column, value): (_, &Value)| (column.as_str(), value.to_string())),
                    );
                    table.print();
                })
            }
            Self::Rollback { table, to, recover } => {
                let route = RollBackTable {
                    table: table.name,
                    to,
                    allow_unconfirmed: true,
                    recover: recover.rewind,
                    expect: None,
                };
                let rollback = admin.call(route).await?;
                output::confirm(
                    format,
                    &describe_change(&rollback.restored.outcome, &rollback.restored.table),
                )?;
                recover.report(global, &rollback)
            }
            Self::Remove(Name { name }) => {
                admin.call(RemoveTable { table: name.clone(), expect: None }).await?;
                output::confirm(format, &format!("removed the table {name}"))
            }
        }
    }
}

impl Put {
    async fn run(mut self, admin: &Admin, global: &GlobalOptions) -> anyhow::Result<()> {
        let server = admin.call(ListTables {}).await?;
        let file = table_file::read(
            &self.file,
            weir_table::max_file_bytes(self.format.as_deref(), server.max_size),
        )?;
        let options = weir_table::FileOptions {
            key: self.key.as_deref().unwrap_or_else(|| table_file::key_of(&server, &self.table.name)),
            format: self.format.as_deref(),
            encoding: self.encoding.as_deref(),
            columns: self.columns.as_deref(),
            max_bytes: server.max_size,
        };
        self.format = options.format_of(&self.file, &file).map(str::to_owned);
        if self.dry_run {
            return self.preview(global, file).await;
        }
        let Self { key, max_age, expect_rows, force, format, encoding, .. } = self;
        let (table, columns) = (self.table.name, self.columns.map(|names| names.join(",")));
        let route =
            PutTable { table, key, max_age, expect_rows, force, format, encoding, columns, expect: None };
        let change = admin.put_table(route, file).await?;
        output::result(global.output, &change, |change| {
            output::line(&describe_change(&change.outcome, &change.table));
            change.listings.iter().for_each(|listings| super::listing::print_change(listings, true));
        })?;
        preview::warn(change.warnings.iter().chain(change.listings.iter().flat_map(|it| &it.warnings)));
        Ok(())
    }

    /// Compares a manifest that has only this table.
    async fn preview(self, global: &GlobalOptions, file: Bytes) -> anyhow::Result<()> {
        let (mut table, mut wanted) = (ManifestTable::default(), Manifest::default());
        (table.name, table.key, table.max_age, table.size) =
            (self.table.name.clone(), self.key, self.max_age, Some(file.len() as u64));
        table.format = self.format;
        table.encoding = self.encoding;
        table.columns = self.columns;
        wanted.tables.push(table);
        manifest::preview_part(global, &self.table.name, &wanted, &[file], self.force).await
    }
}

/// Returns the short name of a version.
pub(super) fn version_label(sha256: &str) -> String {
    build_label("", sha256)
}

fn describe_change(outcome: &str, TableDetails { name, active, .. }: &TableDetails) -> String {
    let version =
        format!("{}, version {}", pluralize(active.rows, "row", "rows"), version_label(&active.sha256));
    match outcome {
        "unchanged" => format!("the table {name} already has {version}; nothing changed"),
        "renewed" => format!("renewed the table {name}, whose rows are the same: {version}"),
        _ => format!("{} the table {name}: {version}", outcome.replace('-', " ")),
    }
}

fn print_list(TableList { tables, .. }: &TableList) {
    let mut list = output::Table::new(&["table", "rows", "key", "version", "renewed", "max age", "status"]);
    for TableDetails { name, active, renewed_at, max_age, problem, .. } in tables {
        list.row([
            name.clone(),
            active.rows.to_string(),
            active.columns.first().cloned().unwrap_or_default(),
            version_label(&active.sha256),
            output::format_time(*renewed_at),
            output::or_dash(&max_age.map(format_max_age).unwrap_or_default()),
            problem.clone().unwrap_or_else(|| "ok".to_owned()),
        ]);
    }
    if tables.is_empty() {
        output::line("there are no tables; create one with weir table put");
    } else {
        list.print();
    }
}

fn print_details(table: &TableDetails) {
    let mut details = output::Table::new(&["table", ""]).titled(&table.name);
    details.pairs([
        ("status", table.problem.clone().unwrap_or_else(|| "ok".to_owned())),
        ("key", table.active.columns.first().cloned().unwrap_or_default()),
        ("columns", table.active.columns.join(", ")),
        ("memory", output::format_size(table.memory)),
        ("lookups", format!("{} on this instance", describe_lookups(table.lookups))),
        ("renewed", output::format_time(table.renewed_at)),
        ("max age", output::or_dash(&table.max_age.map(format_max_age).unwrap_or_default())),
    ]);
    details.pairs(table.used_by.iter().map(|place| ("used by", place.clone())));
    details.print();
    output::line("");
    let mut versions = output::Table::new(&["version", "state", "rows", "size", "since", "source"]);
    for (i, TableVersion { sha256, rows, size, since, source, .. }) in
        [&table.active].into_iter().chain(&table.previous).enumerate()
    {
        let state = if i == 0 { "active" } else { "previous" }.to_owned();
        versions.row([
            version_label(sha256),
            state,
            rows.to_string(),
            output::format_size(*size),
            output::format_time(*since),
            source.clone(),
        ]);
    }
    versions.print();
}
