//! Lookups in tables. The first argument is the table's name, and the second the key.

#![expect(clippy::needless_pass_by_value, reason = "the library's signature")]

use std::borrow::Cow;
use std::collections::HashMap;

use cel::ExecutionError;
use cel::common::types::{CelMap, CelMapKey, CelOptional, CelString};
use cel::common::value::{CowVal, Val};
use serde_json::Value as Json;
use weir_schema::decode::{BYTES_PER_STEP, Value};
use weir_table::{Cell, Row, scope};

use super::{Args, CallResult};
use crate::budget;
use crate::failure::refused;
use crate::payload::to_cel;
use crate::value::{self, Note, alternative, boolean, noted};

#[inline]
fn key_text<'a>(key: &'a dyn Val) -> Option<Cow<'a, str>> {
    value::text(key).map(Cow::Borrowed).or_else(|| Some(value::integer(key)?.to_string().into()))
}

/// Reads the row with either reading of the key, such as the number or the symbol of an enum. A key of another type fails,
/// because missing every row would give a wrong verdict silently.
#[inline]
fn find<T>(args: &Args<'_, '_>, read: impl Fn(Row<'_>) -> T) -> Result<Option<T>, ExecutionError> {
    let (table, key) = (value::text(&*args[0]).unwrap_or_default(), &*args[1]);
    let get = |key: Cow<'_, str>| scope::with_row(table, &key, |row| row.map(&read)).map_err(refused);
    match (key_text(key).map(get).transpose()?, alternative(key).and_then(key_text)) {
        (Some(None) | None, Some(second)) => get(second),
        (Some(found), _) => Ok(found),
        (None, None) => Err(refused(format!(
            "a table's key must be a string or an integer, but is {}",
            key.get_type().name()
        ))),
    }
}

/// `key in table(name)`.
pub(super) fn has<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    Ok(boolean(find(&args, |_| ())?.is_some()))
}

/// `table(name)[key]`, or `table(name)[?key]`. The map has only the column in the third argument.
pub(super) fn row<'b, 'v, const IS_OPTIONAL: bool>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let only = value::text(&*args[2]).unwrap_or_default();
    let row = find(&args, |row| to_map(row, only))?.transpose()?;
    match (row, IS_OPTIONAL) {
        (row, true) => Ok(CowVal::owned(CelOptional::from(row))),
        (Some(row), false) => Ok(CowVal::Owned(row)),
        (None, false) => Err(refused(format!(
            "the table {} lacks the key; test for it with `in`, but `k in table(…) && …` rejects such messages permanently",
            value::text(&*args[0]).unwrap_or_default()
        ))),
    }
}

fn to_map(row: Row<'_>, only: &str) -> Result<Box<dyn Val>, ExecutionError> {
    let mut entries = HashMap::new();
    for (column, cell) in row.cells().filter(|(column, _)| only == *column) {
        let (Cell::Text(text) | Cell::Json(text)) = cell;
        // A byte of JSON can be a value.
        budget::charge(2 + if cell == Cell::Text(text) { text.len() / BYTES_PER_STEP } else { text.len() })?;
        let value = match cell {
            Cell::Text(text) => noted(Box::new(CelString::from(text.to_owned())), Note::Cell),
            Cell::Json(json) => to_cel(from_json(
                serde_json::from_str(json).map_err(|_quotes_it| refused("a cell is not JSON"))?,
            )),
        };
        entries.insert(CelMapKey::from(column.to_owned()), value);
    }
    Ok(Box::new(CelMap::from(entries)))
}

fn from_json(json: Json) -> Value<'static> {
    match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => Value::Bool(flag),
        Json::Number(number) => (number.as_i64().map(Value::Int))
            .or(number.as_u64().map(Value::UInt))
            .unwrap_or(Value::Double(number.as_f64().unwrap_or(f64::NAN))),
        Json::String(text) => Value::Text(text.into()),
        Json::Array(items) => Value::List(items.into_iter().map(from_json).collect()),
        Json::Object(members) => Value::Map(
            members.into_iter().map(|(name, value)| (Value::Text(name.into()), from_json(value))).collect(),
        ),
    }
}
