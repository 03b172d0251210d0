//! The extension's side of the host's lookup tables. Without a host, the tables are those of a unit test.

use std::sync::OnceLock;

use super::v1_3::{Found, Tables};
use crate::testing::TestTable;
use crate::verdict::Error;

static HOST: OnceLock<Tables> = OnceLock::new();

/// Implements `Root::start_tables`.
pub extern "C" fn start_tables(tables: Tables) {
    let _already = HOST.set(tables);
}

fn found(result: Found) -> Result<Option<String>, Error> {
    result.into_result().map(|text| text.into_option().map(String::from)).map_err(Error::new)
}

pub(crate) fn declare(table: &str, columns: &str) -> Result<(), Error> {
    match HOST.get() {
        Some(host) => (host.declare)(table.into(), columns.into()).into_result().map_err(Error::new),
        None => {
            TestTable::with(table, |it| columns.lines().try_for_each(|column| it.column(column).map(drop)))
        }
    }
}

pub(crate) fn row(table: &str, key: &str) -> Result<Option<String>, Error> {
    match HOST.get() {
        Some(host) => found((host.row)(table.into(), key.into())),
        None => TestTable::with(table, |it| Ok(it.json(key))),
    }
}

pub(crate) fn cell(table: &str, key: &str, column: &str) -> Result<Option<String>, Error> {
    match HOST.get() {
        Some(host) => found((host.cell)(table.into(), key.into(), column.into())),
        None => TestTable::with(table, |it| it.cell(key, column)),
    }
}

pub(super) fn topics(table: &str, column: &str, value: &str, topic_column: &str) -> Result<u32, Error> {
    let host = HOST.get().ok_or_else(|| Error::new("this weir has no lookup tables"))?;
    (host.topics)(table.into(), column.into(), value.into(), topic_column.into())
        .into_result()
        .map_err(Error::new)
}
