//! What the extension that runs on a thread declares and reads.
//!
//! CEL's functions and the callbacks of native libraries take no context, so the scope belongs to the thread. Outside a
//! scope, every lookup fails: a table is never taken for empty.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use weir_model::LookupCounts;

use crate::{Key, MAX_COLUMNS, Row, Table, TableName, column_name};

/// Maximum number of tables that one configuration declares.
const MAX_DECLARED_TABLES: usize = 16;

/// Maximum number of lookups that a trace keeps.
const MAX_TRACED: usize = 16;

/// Maximum length of a traced key, and of a name in an error, in characters.
const MAX_QUOTED_CHARS: usize = 200;

/// The tables that a configured extension reads, each with the columns that it needs.
pub type Declarations = BTreeMap<TableName, BTreeSet<String>>;

/// One version of each declared table.
pub type Tables = Vec<(TableName, Arc<Table>)>;

/// The hits and misses in each table that has had a lookup.
pub type Lookups = BTreeMap<TableName, LookupCounts>;

/// A lookup, for explaining a verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// The table.
    pub table: TableName,
    /// The start of the key.
    pub key: String,
    /// Whether the table has the key.
    pub is_found: bool,
}

thread_local! {
    static DECLARED: RefCell<Option<Declarations>> = const { RefCell::new(None) };
    static READABLE: RefCell<Option<Arc<Tables>>> = const { RefCell::new(None) };
    static COUNTS: RefCell<Option<Lookups>> = const { RefCell::new(None) };
    static TRACE: RefCell<Option<Vec<Lookup>>> = const { RefCell::new(None) };
}

type Slot<T> = std::thread::LocalKey<RefCell<Option<T>>>;

/// Runs `work` with a value in a slot, and returns what the slot has afterwards. A panic restores the slot too.
fn with_slot<T: 'static, R>(slot: &'static Slot<T>, value: T, work: impl FnOnce() -> R) -> (R, Option<T>) {
    struct Restore<T: 'static>(&'static Slot<T>, Option<T>);
    impl<T> Drop for Restore<T> {
        fn drop(&mut self) {
            self.0.set(self.1.take());
        }
    }
    let _restore = Restore(slot, slot.replace(Some(value)));
    (work(), slot.take())
}

/// Runs `configure`, and returns what it has [declared](declare).
pub fn recording<R>(configure: impl FnOnce() -> R) -> (R, Declarations) {
    let (result, declared) = with_slot(&DECLARED, Declarations::new(), configure);
    (result, declared.unwrap_or_default())
}

/// Declares a table and some of its columns. Outside [`recording`], it only checks the name, because every instance of a
/// configuration declares its tables again.
///
/// # Errors
/// Fails if the name is invalid, or there are too many tables or columns.
pub fn declare<'a>(name: &str, columns: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
    let name = TableName::new(name)?;
    DECLARED.with_borrow_mut(|declared| {
        let Some(declared) = declared else { return Ok(()) };
        let mut all = declared.get(&name).cloned().unwrap_or_default();
        all.extend(columns.into_iter().take(MAX_COLUMNS + 1).map(|column| column_name(cut(column))));
        if all.len() > MAX_COLUMNS || (declared.len() == MAX_DECLARED_TABLES && !declared.contains_key(&name))
        {
            return Err(format!(
                "an extension may declare {MAX_DECLARED_TABLES} tables, with {MAX_COLUMNS} columns each"
            ));
        }
        declared.insert(name, all);
        Ok(())
    })
}

/// Runs a call of an extension, which may read these tables.
pub fn reading<R>(tables: Arc<Tables>, call: impl FnOnce() -> R) -> R {
    with_slot(&READABLE, tables, call).0
}

/// Runs `work`, and returns its first distinct lookups.
pub fn tracing<R>(work: impl FnOnce() -> R) -> (R, Vec<Lookup>) {
    let (result, lookups) = with_slot(&TRACE, Vec::new(), work);
    (result, lookups.unwrap_or_default())
}

/// Runs `work`, and adds its lookups to `counts`.
pub fn counting<R>(counts: &mut Lookups, work: impl FnOnce() -> R) -> R {
    let (result, sums) = with_slot(&COUNTS, std::mem::take(counts), work);
    *counts = sums.unwrap_or_default();
    result
}

fn cut(text: &str) -> &str {
    text.char_indices().nth(MAX_QUOTED_CHARS).map_or(text, |(end, _)| &text[..end])
}

#[inline]
fn with_table<R>(
    name: &str,
    read: impl FnOnce(&TableName, &Table) -> Result<R, String>,
) -> Result<R, String> {
    READABLE.with_borrow(|tables| match tables.iter().flat_map(|it| it.iter()).find(|it| it.0.as_str() == name) {
        Some((name, table)) => read(name, table),
        None => Err(format!(
            "cannot read the table {:?}: declare it while the extension is configured, and read it only during a call, on \
             the calling thread",
            cut(name)
        )),
    })
}

fn column_of(name: &TableName, table: &Table, column: &str) -> Result<usize, String> {
    // An empty file has no header, and no row to read from.
    let found = table.column(column).or(table.is_empty().then_some(0));
    found.ok_or_else(|| format!("the table {name} has no column {:?}", cut(column)))
}

#[inline]
fn find<'t>(name: &TableName, table: &'t Table, key: &str) -> Option<Row<'t>> {
    let row = table.get(key);
    record(name, &Key::Text(key), row);
    row
}

#[inline]
fn record(name: &TableName, key: &Key<'_>, row: Option<Row<'_>>) {
    COUNTS.with_borrow_mut(|all| {
        let Some(all) = all else { return };
        let counts = match all.get_mut(name) {
            Some(counts) => counts,
            None => all.entry(name.clone()).or_default(),
        };
        match row {
            Some(_) => counts.hits += 1,
            None => counts.misses += 1,
        }
    });
    TRACE.with_borrow_mut(|trace| {
        if let Some(trace) = trace.as_mut().filter(|trace| trace.len() < MAX_TRACED) {
            let key = row.and_then(|row| row.cell(0).text()).map_or_else(|| key.to_string(), str::to_owned);
            let lookup = Lookup { table: name.clone(), key: cut(&key).to_owned(), is_found: row.is_some() };
            trace.extend((!trace.contains(&lookup)).then_some(lookup));
        }
    });
}

/// Passes the row with a key to `read`.
///
/// # Errors
/// Fails if the table cannot be read here.
#[inline]
pub fn with_row<R>(table: &str, key: &str, read: impl FnOnce(Option<Row<'_>>) -> R) -> Result<R, String> {
    with_table(table, |name, table| Ok(read(find(name, table, key))))
}

/// Passes to `read` the row that one of the readings of a value finds. That counts as one lookup.
///
/// # Errors
/// Fails if the table cannot be read here, or no such value could find a row in it.
#[inline]
pub fn with_row_of<R>(
    table: &str,
    readings: &[Key<'_>],
    read: impl FnOnce(Option<Row<'_>>) -> R,
) -> Result<R, String> {
    with_table(table, |name, table| {
        let row =
            table.find(readings).map_err(|reason| format!("cannot look in the table {name}: {reason}"))?;
        if let Some(key) = readings.first() {
            record(name, key, row);
        }
        Ok(read(row))
    })
}

/// Returns the [text](crate::Cell::text) of a cell, or `None` if there is no such row or the cell is null. Without a
/// column, returns an empty text for any row.
///
/// # Errors
/// Fails if the table cannot be read here, or lacks the column.
pub fn cell(table: &str, key: &str, column: &str) -> Result<Option<String>, String> {
    with_table(table, |name, table| {
        if column.is_empty() {
            return Ok(find(name, table, key).map(|_| String::new()));
        }
        let column = column_of(name, table, column)?;
        Ok(find(name, table, key).and_then(|row| row.cell(column).text()).map(str::to_owned))
    })
}

/// Passes to `read` the cells in the column `wanted` of the rows that have `value` in `column`.
///
/// # Errors
/// Fails if the table cannot be read here, or lacks a column.
pub fn with_matches<R>(
    table: &str,
    (column, value): (&str, &str),
    wanted: &str,
    read: impl FnOnce(&mut dyn Iterator<Item = &str>) -> R,
) -> Result<R, String> {
    with_table(table, |name, table| {
        let (column, wanted) = (column_of(name, table, column)?, column_of(name, table, wanted)?);
        Ok(read(&mut table.rows_with(column, value).filter_map(|row| row.cell(wanted).text())))
    })
}

/// Sorts a column, if the table can be read and that is still to do, so that [`with_matches`] is quick.
pub fn prepare_search(table: &str, column: &str) {
    let _reported_by_the_search = with_matches(table, (column, ""), column, |_| ());
}
