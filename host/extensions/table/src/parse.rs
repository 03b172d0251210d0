//! Parsing of the files that tables are made from. An error names a line, and quotes no row.

mod delimited;
mod dialect;
mod doubt;
mod header;
mod json;
mod packed;
mod text;

use std::path::Path;

use weir_text::{Reason, Remedy, TableOption, reason};

use self::dialect::{Dialect, Format};
use self::doubt::{Doubt, Doubts};
use self::packed::max_stored_bytes;
pub use self::packed::{PACKED_FORMAT, is_packed, max_file_bytes};
use crate::column_name;
use crate::key::is_digits;
use crate::row::Cell;
use crate::table::{Builder, Refused, Table};

/// Maximum number of columns.
pub const MAX_COLUMNS: usize = 256;

/// Maximum length of a column's name.
const MAX_COLUMN_BYTES: usize = 128;

/// The options, as errors and warnings name them.
const COLUMNS: Remedy = Remedy::TableOption(TableOption::Columns);
const ENCODING: Remedy = Remedy::TableOption(TableOption::Encoding);
const FORMAT: Remedy = Remedy::TableOption(TableOption::Format);
const PASS_COLUMNS: Remedy = Remedy::PassTableOption(TableOption::Columns);
const PASS_FORMAT: Remedy = Remedy::PassTableOption(TableOption::Format);

/// How to read a file.
#[derive(Clone, Copy, Debug)]
pub struct FileOptions<'a> {
    /// The key column.
    pub key: &'a str,
    /// The value of `--format`.
    pub format: Option<&'a str>,
    /// The value of `--encoding`.
    pub encoding: Option<&'a str>,
    /// The columns of a file without a header.
    pub columns: Option<&'a [String]>,
    /// The limit on the size of a compressed file's content. The stored rows may be twice as large.
    pub max_bytes: u64,
}

impl<'a> FileOptions<'a> {
    /// Returns the options that detect everything but the key.
    pub fn new(key: &'a str, max_bytes: u64) -> Self {
        Self { key, format: None, encoding: None, columns: None, max_bytes }
    }

    /// Returns the format, which is `csv` if the content leaves it open and the file's name says so. Blocks.
    pub fn format_of(self, path: &Path, file: &[u8]) -> Option<&'a str> {
        let is_csv = || path.to_string_lossy().to_lowercase().trim_suffix(".gz").ends_with(".csv");
        self.format.or_else(|| {
            (is_csv() && Table::parse(file, self).is_err_and(|error| error.may_be_csv)).then_some("csv")
        })
    }
}

/// The content of a file.
#[derive(Debug)]
pub struct Parsed {
    /// The rows.
    pub table: Table,
    /// Why they may not be those that were exported, or a lookup may miss them.
    pub warnings: Vec<Reason>,
}

/// Why a file is not a table.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{reason}", line.map(|line| format!("line {line}: ")).unwrap_or_default())]
pub struct ParseError {
    /// Counted from 1.
    line: Option<usize>,
    reason: Reason,
    /// Whether the file is refused only because it may not be CSV.
    may_be_csv: bool,
}

impl ParseError {
    fn whole(reason: impl Into<Reason>) -> Self {
        Self { line: None, reason: reason.into(), may_be_csv: false }
    }

    fn at(line: usize, reason: impl Into<Reason>) -> Self {
        Self { line: Some(line), reason: reason.into(), may_be_csv: false }
    }
}

impl Table {
    /// Parses delimited text, JSON or the [`PACKED_FORMAT`], which may be compressed with gzip.
    ///
    /// # Errors
    /// Fails if an option is invalid, the file is malformed or ambiguous, or two rows with one key differ.
    pub fn parse(file: &[u8], options: FileOptions<'_>) -> Result<Parsed, ParseError> {
        if is_packed(options.format) {
            return Ok(Parsed { table: packed::read(file, options)?, warnings: Vec::new() });
        }
        let format = options.format.map(Format::named).transpose().map_err(ParseError::whole)?;
        let mut columns = Vec::new();
        add_column(&mut columns, column_name(options.key))
            .map_err(|reason| ParseError::whole(format!("the key: {reason}")))?;
        let mut doubts = Doubts::default();
        let bytes = text::unpack(file, options.max_bytes)?;
        let text = text::decode(&bytes, options, &mut doubts)?;
        let read_once = |text: &str, format, measured| -> Result<Rows, ParseError> {
            let mut rows = Rows {
                builder: Builder::for_text(text, measured, max_stored_bytes(options.max_bytes)),
                columns: columns.clone(),
                doubts: doubts.clone(),
                leading_zero: None,
            };
            match (format, options.columns) {
                (Format::Json, Some(_)) => {
                    return Err(ParseError::whole(reason!("JSON names its columns, so leave out {COLUMNS}")));
                }
                (_, None) if trim(text).is_empty() => {}
                (Format::Json, None) => json::read(text, &mut rows)?,
                (Format::Delimited(dialect), names) => delimited::read(text, dialect, names, &mut rows)?,
            }
            Ok(rows)
        };
        let read = |text: &str, format| {
            let rows = read_once(text, format, None)?;
            let Some(measured) = rows.builder.required_bytes() else { return Ok(rows) };
            drop(rows);
            read_once(text, format, Some(measured))
        };
        let rows = match format {
            Some(format) => read(&text, format),
            None if options.columns.is_some() => read(&text, Format::Delimited(Dialect::Tolerant)),
            None if json::starts_like_json(&text) => read(&text, Format::Json),
            None => read(&text, Format::Delimited(Dialect::Usual)).or_else(|_unusual| {
                read(&text::close_up_quotes(&text), Format::Delimited(Dialect::Tolerant))
            }),
        };
        let mut rows = match rows {
            Err(error) if doubts.has(Doubt::CarriageReturn) => {
                let reason = reason!("{}. Note that {}", error.reason, Doubt::CarriageReturn);
                return Err(ParseError { reason, ..error });
            }
            rows => rows?,
        };
        if format.is_none() {
            rows.doubts.check_guess(rows.columns.len())?;
        }
        let table = rows.builder.finish(rows.columns);
        if let Some(line) = rows.leading_zero.filter(|_| has_digits_of_one_length(&table)) {
            rows.doubts.add(Doubt::ZeroFill, line);
        }
        Ok(Parsed { table, warnings: rows.doubts.into_warnings() })
    }
}

/// Returns whether the keys look like those of MySQL's `ZEROFILL`.
fn has_digits_of_one_length(table: &Table) -> bool {
    let mut keys = table.rows().filter_map(|row| row.cell(0).text()).peekable();
    let length = keys.peek().map(|key| key.len());
    keys.all(|key| is_digits(key) && Some(key.len()) == length)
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

/// What has been read of a file.
struct Rows {
    builder: Builder,
    /// The key is first.
    columns: Vec<String>,
    doubts: Doubts,
    /// The first line whose key has a leading zero.
    leading_zero: Option<usize>,
}

fn add_row(rows: &mut Rows, cells: &[Cell<'_>], line: usize) -> Result<(), ParseError> {
    let key = cells[0].text().filter(|key| !key.is_empty());
    let key = key.ok_or_else(|| {
        ParseError::at(line, "the row has no key; leave out the rows in which it is empty or NULL")
    })?;
    if let Some(doubt) = Doubt::about_key(key) {
        rows.doubts.add(doubt, line);
    }
    if key.len() > 1 && key.starts_with('0') {
        rows.leading_zero.get_or_insert(line);
    }
    rows.builder.add(cells, line).map_err(|refused| match refused {
        Refused::Conflict(earlier) => ParseError::at(
            line,
            format!("the row has the same key as line {earlier}, but other values; keep one of them"),
        ),
        Refused::TooLarge(limit) => ParseError::at(
            line,
            format!(
                "the stored rows would exceed {limit} bytes, twice the limit on a file; a missing or null cell takes five \
                 bytes, so export fewer columns"
            ),
        ),
    })
}
