//! The encoding of a row: the number of its cells, and the cells in the order of the columns. Nulls at the end are left
//! out.
//!
//! A cell is its length times two, plus one if it is JSON, followed by its UTF-8. Numbers are LEB128.

use std::fmt::Write as _;

/// The value of a row in one column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell<'a> {
    /// A CSV cell, or a JSON string.
    Text(&'a str),
    /// Any other JSON value, as written.
    Json(&'a str),
}

impl<'a> Cell<'a> {
    /// The cell of a row that has no value in a column.
    pub const NULL: Self = Self::Json("null");

    /// Returns the text, or the JSON of another value. Returns `None` for null.
    pub fn text(self) -> Option<&'a str> {
        let (Self::Text(text) | Self::Json(text)) = self;
        (self != Self::NULL).then_some(text)
    }
}

/// One row of a table.
#[derive(Clone, Copy)]
pub struct Row<'a> {
    pub(crate) columns: &'a [String],
    /// Starts with the row, which has been validated.
    pub(crate) bytes: &'a [u8],
}

impl<'a> Row<'a> {
    /// Returns each column with its cell. The first is the key.
    pub fn cells(self) -> impl Iterator<Item = (&'a str, Cell<'a>)> {
        let mut rest = self.bytes;
        let count = take_number(&mut rest).unwrap_or(0);
        let cells = (0..count).map_while(move |_| take_cell(&mut rest)).chain(std::iter::repeat(Cell::NULL));
        self.columns.iter().map(String::as_str).zip(cells)
    }

    /// Returns the cell in the column with this index.
    pub fn cell(self, column: usize) -> Cell<'a> {
        self.cells().nth(column).map_or(Cell::NULL, |(_, cell)| cell)
    }

    /// Returns the row as a JSON object.
    pub fn to_json(self) -> String {
        let (mut json, quote) = (String::from("{"), serde_json::Value::from);
        for (i, (column, cell)) in self.cells().enumerate() {
            let separator = if i == 0 { "" } else { "," };
            let _infallible = match cell {
                Cell::Text(text) => write!(json, "{separator}{}:{}", quote(column), quote(text)),
                Cell::Json(value) => write!(json, "{separator}{}:{value}", quote(column)),
            };
        }
        json + "}"
    }
}

pub(crate) fn encode(mut cells: &[Cell<'_>], out: &mut Vec<u8>) {
    while let [rest @ .., Cell::NULL] = cells {
        cells = rest;
    }
    put_number(cells.len(), out);
    for cell in cells {
        let (Cell::Text(text) | Cell::Json(text)) = cell;
        put_number(text.len() * 2 + usize::from(matches!(cell, Cell::Json(_))), out);
        out.extend_from_slice(text.as_bytes());
    }
}

/// Returns the length of the row at the start of `bytes`, or `None` if it is malformed.
pub(crate) fn length(bytes: &[u8], columns: usize) -> Option<usize> {
    let mut rest = bytes;
    let count = take_number(&mut rest).filter(|count| (1..=columns).contains(count))?;
    (0..count).try_for_each(|_| take_cell(&mut rest).map(drop))?;
    Some(bytes.len() - rest.len())
}

/// Returns the text of a cell in the row at the start of `bytes`, without checking its UTF-8 again.
#[inline]
pub(crate) fn raw_cell(mut bytes: &[u8], column: usize) -> Option<&[u8]> {
    take_number(&mut bytes).filter(|count| column < *count)?;
    (0..column).try_for_each(|_| take_bytes(&mut bytes).map(drop))?;
    take_bytes(&mut bytes).filter(|cell| *cell != (b"null", true)).map(|(text, _)| text)
}

fn take_cell<'a>(bytes: &mut &'a [u8]) -> Option<Cell<'a>> {
    let (text, is_json) = take_bytes(bytes)?;
    str::from_utf8(text).ok().map(if is_json { Cell::Json } else { Cell::Text })
}

#[inline]
fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], bool)> {
    let header = take_number(bytes)?;
    Some((bytes.split_off(..header / 2)?, header % 2 == 1))
}

#[inline]
fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in (0..35).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn put_number(mut number: usize, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
