//! Parsing of the files that tables are made from. An error names a line, and quotes no row.

mod delimited;
mod json_lines;

use crate::column_name;
use crate::row::Cell;
use crate::table::{Builder, Refused, Table};

/// Maximum number of columns.
pub const MAX_COLUMNS: usize = 256;

/// Maximum length of a column's name.
const MAX_COLUMN_BYTES: usize = 128;

/// The start of files that are often mistaken for CSV, with the remedy.
const OTHER_FORMATS: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "it is a spreadsheet or a ZIP archive; save it as CSV"),
    (b"\xd0\xcf\x11\xe0", "it is an Excel workbook; save it as CSV"),
    (b"\x1f\x8b", "it is compressed with gzip; decompress it"),
    (b"PAR1\x15", "it is a Parquet file; export it as CSV"),
    (b"SQLite format 3\0", "it is an SQLite database; export a query as CSV"),
];

/// Why a file is not a table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{reason}", line.map(|line| format!("line {line}: ")).unwrap_or_default())]
pub struct ParseError {
    /// Counted from 1.
    line: Option<usize>,
    reason: String,
}

impl ParseError {
    fn whole(reason: impl Into<String>) -> Self {
        Self { line: None, reason: reason.into() }
    }

    fn at(line: usize, reason: impl Into<String>) -> Self {
        Self { line: Some(line), reason: reason.into() }
    }
}

impl Table {
    /// Parses CSV, TSV or JSON Lines, in UTF-8 or UTF-16. `key` names the key column.
    ///
    /// # Errors
    /// Fails if the file is malformed or ambiguous, or two rows with one key differ.
    pub fn parse(file: &[u8], key: &str) -> Result<Self, ParseError> {
        if let Some((_, reason)) = OTHER_FORMATS.iter().find(|(start, _)| file.starts_with(start)) {
            return Err(ParseError::whole(*reason));
        }
        let text = weir_text::decode(file).map_err(|error| ParseError::whole(error.to_string()))?;
        if let Some(at) = text.find('\0') {
            let line = text[..at].split('\n').count();
            return Err(ParseError::at(line, "it has a NUL character, so the file is damaged or not text"));
        }
        let mut columns = Vec::new();
        add_column(&mut columns, column_name(key))
            .map_err(|reason| ParseError::whole(format!("the key: {reason}")))?;
        let mut builder = Builder::for_text(&text);
        match trim(&text).as_bytes() {
            [] => {}
            [b'{', ..] => json_lines::read(&text, &mut columns, &mut builder)?,
            [b'[', rest @ ..] if matches!(rest.trim_ascii_start(), [b'{' | b'"' | b'[' | b']', ..]) => {
                return Err(ParseError::whole(
                    "it is a JSON array; write one object on each line, as `jq -c '.[]'` does",
                ));
            }
            _ => delimited::read(&text, &mut columns, &mut builder)?,
        }
        Ok(builder.finish(columns))
    }
}

/// Removes white space, and the invisible marks that copying and concatenating leave.
pub(crate) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'))
}

fn add_column(columns: &mut Vec<String>, name: String) -> Result<(), String> {
    if !(1..=MAX_COLUMN_BYTES).contains(&name.len()) || name.contains(char::is_control) {
        return Err(format!(
            "a column's name must have 1 to {MAX_COLUMN_BYTES} bytes, and no control character"
        ));
    }
    if columns.len() == MAX_COLUMNS {
        return Err(format!("a table may have at most {MAX_COLUMNS} columns"));
    }
    columns.push(name);
    Ok(())
}

fn add_row(builder: &mut Builder, cells: &[Cell<'_>], line: usize) -> Result<(), ParseError> {
    if cells[0].text().is_none_or(str::is_empty) {
        return Err(ParseError::at(line, "the row has no key"));
    }
    builder.add(cells, line).map_err(|refused| match refused {
        Refused::Conflict(earlier) => ParseError::at(
            line,
            format!("the row has the same key as line {earlier}, but other values; keep one of them"),
        ),
        Refused::TooLarge => ParseError::at(line, "a table cannot be larger than 4 GiB"),
    })
}
