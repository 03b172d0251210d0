//! Lookups in tables. The first argument is the table's name, and the second the key.

#![expect(clippy::needless_pass_by_value, reason = "the library's signature")]

use std::collections::HashMap;

use cel::ExecutionError;
use cel::common::types::{CelBytes, CelMap, CelMapKey, CelOptional, CelString};
use cel::common::value::{CowVal, Val};
use weir_schema::decode::{BYTES_PER_STEP, Budget, Format, RawMessage, Selection, Value};
use weir_table::{Cell, Key, Row, scope};

use super::{Args, CallResult};
use crate::failure::refused;
use crate::moment::{Moment, Role};
use crate::payload::to_cel;
use crate::value::{self, Note, Origin, alternative, boolean, noted};
use crate::{budget, topic};

/// Whole doubles below this, which is 2 to the power of 24, have not been rounded, even if they were written as floats.
const EXACT_DOUBLES: f64 = 16_777_216.0;

/// A number with more digits than this was no double when it was written.
const MAX_DOUBLE_DIGITS: usize = 17;

/// Returns a string or an exact number as a key.
#[inline]
fn plain_key<'a>(key: &'a dyn Val) -> Option<Key<'a>> {
    if let Some(text) = value::text(key) {
        return Some(Key::Text(text));
    }
    match (value::integer(key), value::note(key)) {
        (Some(number), Some(Note::UnnamedMember)) => Some(Key::Member(number)),
        (Some(number), _) => Some(Key::Number(number.to_string())),
        (None, Some(Note::Exact(digits, origin)))
            if *origin == Origin::Decimal || digits.len() > MAX_DOUBLE_DIGITS =>
        {
            digits.to_plain().map(Key::Number)
        }
        (None, _) => {
            let whole =
                value::double(key).filter(|number| number.fract() == 0.0 && number.abs() < EXACT_DOUBLES)?;
            Some(Key::Number((whole as i64).to_string()))
        }
    }
}

/// Returns all readings of a value, such as the number and the symbols of an enum member.
fn readings<'a>(key: &'a dyn Val) -> Vec<Key<'a>> {
    if let Some(names) = topic::names(key) {
        return names.map(Key::Text).into();
    }
    let mut keys = Vec::new();
    for reading in std::iter::successors(Some(key), |reading| Some(alternative(*reading)? as &dyn Val)) {
        keys.extend(plain_key(reading));
        match Moment::of(reading) {
            Some(Moment { nanos, role: Role::Instant, .. }) => keys.push(Key::Instant(nanos)),
            Some(Moment { nanos, role: Role::Span, .. }) => keys.push(Key::TimeOfDay(nanos)),
            _ => {}
        }
        // Tools export bytes in too many ways for them to be the only reading.
        if let Some(bytes) = reading.downcast_ref::<CelBytes>()
            && alternative(key).is_some()
        {
            keys.push(Key::Bytes(bytes.inner()));
        }
    }
    keys
}

/// Reads the row of a key. One that could miss its row fails, because that would give a wrong verdict silently.
#[inline]
fn find<T>(args: &Args<'_, '_>, read: impl Fn(Row<'_>) -> T) -> Result<Option<T>, ExecutionError> {
    let (table, key) = (value::text(&*args[0]).unwrap_or_default(), &*args[1]);
    if value::is_absent(key) {
        return Err(refused("a table's key is an optional field that is not set; test for it with has(...)"));
    }
    let keys = match value::note(key).is_none().then(|| plain_key(key)).flatten() {
        Some(only) => &[only][..],
        None => &readings(key)[..],
    };
    if keys.is_empty() {
        let found = key.get_type().name();
        let doubt = if value::double(key).is_some() { ", which may have been rounded" } else { "" };
        return Err(refused(format!(
            "a table's key must be a string or an integer, a decimal or a time, but is {found}{doubt}"
        )));
    }
    scope::with_row_of(table, keys, |row| row.map(read)).map_err(refused)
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
            Cell::Json(json) => to_cel(from_json(json).ok_or_else(|| refused("a cell is not JSON"))?),
        };
        entries.insert(CelMapKey::from(column.to_owned()), value);
    }
    Ok(Box::new(CelMap::from(entries)))
}

/// Decodes a cell as a part of a payload, so that long numbers keep their digits. The caller has paid for it.
fn from_json(json: &str) -> Option<Value<'static>> {
    // A whole payload can have a second reading as text.
    let list = format!("[{json}]");
    let message = RawMessage { payload: Some(list.as_bytes()), ..RawMessage::default() };
    match Format::schemaless().payload(&message, &Selection::Whole, &mut Budget::default()) {
        Ok(Value::List(mut items)) => items.pop().map(Value::into_owned),
        _ => None,
    }
}
