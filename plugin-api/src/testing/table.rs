//! Hand-made lookup tables for unit tests.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::Error;

thread_local! {
    static TABLES: RefCell<BTreeMap<String, TestTable>> = RefCell::default();
}

/// A lookup table for a unit test. Its cells are text, as in a CSV file.
///
/// ```
/// use weir_plugin_api::Table;
/// use weir_plugin_api::testing::TestTable;
///
/// TestTable::new(&["id", "tier"]).row(&["7", "gold"]).put("customers");
/// assert_eq!(Table::declare("customers", &["tier"])?.get(7, "tier")?.as_deref(), Some("gold"));
/// # Ok::<(), weir_plugin_api::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct TestTable {
    columns: Vec<String>,
    rows: BTreeMap<String, Vec<String>>,
}

impl TestTable {
    /// Creates a table without rows. The first column is the key.
    pub fn new(columns: &[&str]) -> Self {
        Self { columns: columns.iter().map(|name| name.to_lowercase()).collect(), rows: BTreeMap::new() }
    }

    /// Adds a row.
    ///
    /// # Panics
    /// Panics unless it has one cell for each column.
    pub fn row(mut self, cells: &[&str]) -> Self {
        assert_eq!(cells.len(), self.columns.len(), "a row needs one cell for each column");
        self.rows.insert(cells[0].to_owned(), cells.iter().map(|cell| (*cell).to_owned()).collect());
        self
    }

    /// Makes it the table with this name, on the current thread.
    pub fn put(self, name: &str) {
        TABLES.with_borrow_mut(|tables| tables.insert(name.to_owned(), self));
    }

    pub(crate) fn with<T>(name: &str, read: impl FnOnce(&Self) -> Result<T, Error>) -> Result<T, Error> {
        TABLES.with_borrow(|tables| match tables.get(name) {
            Some(table) => read(table),
            None => Err(Error::new(format_args!(
                "cannot read the table {name}: this weir has no lookup tables, or this unit test has no such TestTable"
            ))),
        })
    }

    pub(crate) fn column(&self, name: &str) -> Result<usize, Error> {
        let found = self.columns.iter().position(|column| *column == name.to_lowercase());
        found.ok_or_else(|| Error::new(format_args!("the table has no column {name:?}")))
    }

    pub(crate) fn cell(&self, key: &str, column: &str) -> Result<Option<String>, Error> {
        let column = (!column.is_empty()).then(|| self.column(column)).transpose()?;
        Ok(self.rows.get(key).map(|row| column.map(|column| row[column].clone()).unwrap_or_default()))
    }

    pub(crate) fn json(&self, key: &str) -> Option<String> {
        let cells = self.columns.iter().zip(self.rows.get(key)?);
        Some(serde_json::json!(BTreeMap::from_iter(cells)).to_string())
    }

    /// Returns the cells in `wanted` of the rows that have `value` in `column`.
    pub(super) fn matches(&self, column: &str, value: &str, wanted: &str) -> Result<Vec<String>, Error> {
        let (column, wanted) = (self.column(column)?, self.column(wanted)?);
        Ok(self.rows.values().filter(|row| row[column] == value).map(|row| row[wanted].clone()).collect())
    }
}
