//! JSON Lines and JSON arrays: one object for each row. A member that a row lacks is null.

use std::borrow::Cow;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{ParseError, Rows, add_column, add_row, trim};
use crate::column_name;
use crate::row::Cell;

/// Reads the members of an object in their order, with any duplicates, and with numbers as they are written.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

/// A header can start with a bracket too, as in `[id],[name]`.
pub(super) fn starts_like_json(text: &str) -> bool {
    match trim(text).as_bytes() {
        [b'[', rest @ ..] => matches!(rest.trim_ascii_start(), [b'{' | b'"' | b'[' | b']', ..]),
        start => start.starts_with(b"{"),
    }
}

pub(super) fn read(text: &str, rows: &mut Rows) -> Result<(), ParseError> {
    if trim(text).starts_with('[') {
        return read_array(text, rows);
    }
    let mut lines = (1..).zip(text.lines().map(trim)).filter(|(_, content)| !content.is_empty());
    lines.try_for_each(|(line, content)| add_object(content, line, rows))
}

fn read_array(text: &str, rows: &mut Rows) -> Result<(), ParseError> {
    let items: Vec<&RawValue> = serde_json::from_str(text).map_err(|error| {
        let hint =
            weir_text::json::hint(text, &error).unwrap_or("the file must be one whole array of objects");
        ParseError::at(error.line(), format!("invalid JSON at column {}; {hint}", error.column()))
    })?;
    let (mut line, mut counted) = (1, 0);
    for item in items.into_iter().map(RawValue::get) {
        let start = item.as_ptr().addr() - text.as_ptr().addr();
        line += text[counted..start].matches('\n').count();
        counted = start;
        if !item.starts_with('{') {
            return Err(ParseError::at(line, "each item of the array must be an object"));
        }
        add_object(item, line, rows)?;
    }
    Ok(())
}

fn add_object(object: &str, line: usize, rows: &mut Rows) -> Result<(), ParseError> {
    let values = values(object, &mut rows.columns).map_err(|reason| ParseError::at(line, reason))?;
    let cells = values.iter().map(|value| match value {
        Some((text, true)) => Cell::Json(text),
        Some((text, false)) => Cell::Text(text),
        None => Cell::NULL,
    });
    add_row(rows, &Vec::from_iter(cells), line)
}

/// The text of a cell, and whether it is JSON.
type Value<'a> = Option<(Cow<'a, str>, bool)>;

/// Returns a row's value for each column, and adds the columns that are new.
fn values<'a>(line: &'a str, columns: &mut Vec<String>) -> Result<Vec<Value<'a>>, String> {
    let invalid = |error: serde_json::Error| {
        let hint = weir_text::json::hint(line, &error).unwrap_or("each line must be one whole object");
        format!("invalid JSON at column {}; {hint}", error.column())
    };
    let mut parser = serde_json::Deserializer::from_str(line);
    let members = parser.deserialize_map(Members).and_then(|members| parser.end().map(|()| members));
    let mut values = vec![None; columns.len()];
    for (name, value) in members.map_err(invalid)? {
        let (name, json) = (column_name(&name), value.get());
        let index = columns.iter().position(|column| *column == name).unwrap_or(columns.len());
        if index == columns.len() {
            add_column(columns, name)?;
            values.push(None);
        }
        let value = match json.as_bytes() {
            [b'"', ..] => (serde_json::from_str::<String>(json).map_err(invalid)?.into(), false),
            _ if index == 0 && json.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') => {
                (json.into(), false)
            }
            _ if index == 0 => {
                return Err(format!(
                    "the key {:?} must be a string or an integer; cast it to text in the export",
                    columns[0]
                ));
            }
            // Readers parse the value again, so it must be within the parser's limits.
            _ => serde_json::from_str::<serde_json::Value>(json)
                .map(|_| (weir_text::json::compact(json).into(), true))
                .map_err(invalid)?,
        };
        if values[index].replace(value).is_some() {
            return Err(format!("the row has {:?} twice; letter case does not matter", columns[index]));
        }
    }
    match values[0] {
        Some(_) => Ok(values),
        None => Err(format!("the row lacks the key {:?}", columns[0])),
    }
}
