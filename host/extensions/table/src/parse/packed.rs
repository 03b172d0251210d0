//! The format `weir`, which an export uses where JSON Lines would be too large or lose the columns.
//!
//! A file is [`MAGIC`] and the [content](Table::content), compressed with gzip. Its limit is that of a stored table, so
//! every table that a server has fits.

use std::io::Write as _;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;

use weir_text::reason;

use super::{COLUMNS, ENCODING, FORMAT, FileOptions, ParseError, add_column, json, text};
use crate::column_name;
use crate::row::Cell;
use crate::table::{Builder, Table};

/// The value of `--format` for a file that [`Table::pack`] has written.
pub const PACKED_FORMAT: &str = "weir";

pub(super) const MAGIC: &[u8] = b"weir table\0";

/// Returns whether a value of `--format` is [`PACKED_FORMAT`].
pub fn is_packed(format: Option<&str>) -> bool {
    format.is_some_and(|name| name.eq_ignore_ascii_case(PACKED_FORMAT))
}

/// Returns the limit on a file of a format, given `plugins.max-artifact-size`.
pub fn max_file_bytes(format: Option<&str>, limit: u64) -> u64 {
    if is_packed(format) { max_stored_bytes(limit) } else { limit }
}

/// Returns the limit on a stored table, given `plugins.max-artifact-size`.
pub(super) fn max_stored_bytes(limit: u64) -> u64 {
    limit.saturating_mul(2)
}

impl Table {
    /// Returns a file in the [`PACKED_FORMAT`]. Blocks.
    pub fn pack(&self) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
        let written = encoder.write_all(MAGIC).and_then(|()| encoder.write_all(self.content()));
        written.and_then(|()| encoder.finish()).expect("writing to memory cannot fail")
    }
}

/// Builds the table again, because anyone may have written the file.
pub(super) fn read(file: &[u8], options: FileOptions<'_>) -> Result<Table, ParseError> {
    if options.columns.is_some() || options.encoding.is_some() {
        return Err(ParseError::whole(reason!("{FORMAT} weir takes neither {COLUMNS} nor {ENCODING}")));
    }
    let damaged =
        || ParseError::whole(reason!("it is damaged, or weir export has not written it; check {FORMAT}"));
    let max_bytes = max_file_bytes(options.format, options.max_bytes).saturating_add(MAGIC.len() as u64);
    let bytes = Bytes::from(text::unpack(file, max_bytes)?.into_owned());
    let content = bytes.starts_with(MAGIC).then(|| bytes.slice(MAGIC.len()..));
    let stored = content.and_then(Table::from_content).ok_or_else(damaged)?;
    let mut columns = Vec::new();
    for name in stored.columns().iter().map(|name| column_name(name)) {
        if columns.contains(&name) {
            return Err(damaged());
        }
        add_column(&mut columns, name).map_err(ParseError::whole)?;
    }
    if columns[0] != column_name(options.key) {
        return Err(ParseError::whole(format!("its key column is {:?}, not {:?}", columns[0], options.key)));
    }
    // A row is never longer than it was stored, so all of them fit.
    let mut builder = Builder::with_capacity(bytes.len(), stored.len(), max_bytes);
    for row in stored.rows() {
        let cells = Vec::from_iter(row.cells().map(|(_, cell)| cell));
        if !matches!(cells[0], Cell::Text(key) if !key.is_empty()) || !cells.iter().all(is_valid) {
            return Err(damaged());
        }
        builder.add(&cells, 0).map_err(|_refused| damaged())?;
    }
    Ok(builder.finish(columns))
}

fn is_valid(cell: &Cell<'_>) -> bool {
    match *cell {
        Cell::Text(_) | Cell::NULL => true,
        Cell::Json(value) => {
            !value.contains('\n') && !value.trim_ascii_start().starts_with('"') && json::check(value).is_ok()
        }
    }
}
