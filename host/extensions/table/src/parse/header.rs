//! The header of delimited text. It is the first line that has the key column, and it decides the delimiter.

use csv::StringRecord;

use weir_text::{Reason, reason};

use super::dialect::Dialect;
use super::{COLUMNS, PASS_COLUMNS, ParseError, add_column, trim};
use crate::column_name;

/// Maximum number of lines above the header, apart from blank ones.
const MAX_TITLE_LINES: usize = 20;

/// Number of lines in which a header is looked for, so that an error can name one that is too far down.
const SEARCHED_LINES: usize = 200;

/// Maximum length of the header, and of a line above it.
const MAX_HEADER_BYTES: usize = 64 << 10;

/// Maximum length of the names that an error suggests.
const MAX_SUGGESTED_CHARS: usize = 200;

/// Number of rows from which the delimiter of a file without a header is guessed.
const SAMPLE_ROWS: usize = 100;

pub(super) struct Header<'a> {
    /// Empty if the columns were given.
    pub(super) text: &'a str,
    /// Its last line, or 0 if the columns were given.
    pub(super) line: usize,
    pub(super) dialect: Dialect,
    pub(super) delimiter: u8,
    /// In lower case. The cells under an empty name are ignored.
    pub(super) names: Vec<String>,
    /// The text after it.
    pub(super) rows: &'a str,
}

fn split(line: &str, dialect: Dialect, delimiter: u8) -> Vec<String> {
    let record = dialect.reader(line, delimiter).records().next().and_then(Result::ok).unwrap_or_default();
    record.iter().map(|name| column_name(&name.replace('\n', " "))).collect()
}

fn count_filled(cells: &[String]) -> usize {
    cells.iter().filter(|cell| !cell.is_empty()).count()
}

/// Returns the first line. A spreadsheet's header continues while a quoted name is wrapped.
fn first_line(text: &str, dialect: Dialect) -> &str {
    let mut lines = text.split_inclusive('\n');
    let first = lines.next().unwrap_or_default();
    if !matches!(dialect, Dialect::Tolerant | Dialect::Csv) || !first.contains('"') {
        return first;
    }
    let start = &text[..text.floor_char_boundary(MAX_HEADER_BYTES)];
    let breaks = dialect.delimiters().iter().filter_map(|delimiter| {
        let record = dialect.reader(start, *delimiter).records().next()?.ok()?;
        let is_closed =
            record.iter().all(|name| !name.contains('\n') || is_quoted_in(start, name, *delimiter));
        is_closed.then(|| record.as_slice().matches('\n').count())
    });
    &text[..first.len() + lines.take(breaks.max().unwrap_or(0)).map(str::len).sum::<usize>()]
}

pub(super) fn quoted(cell: &str) -> String {
    format!("\"{}\"", cell.replace('"', "\"\""))
}

/// Returns whether a text has a cell in quotes, with nothing after them.
pub(super) fn is_quoted_in(text: &str, cell: &str, delimiter: u8) -> bool {
    text.split_once(&quoted(cell))
        .is_some_and(|(_, rest)| rest.bytes().next().is_none_or(|next| next == delimiter || next == b'\n'))
}

impl<'a> Header<'a> {
    pub(super) fn find(mut rows: &'a str, dialect: Dialect, key: &str) -> Result<Self, ParseError> {
        let readings = |text| {
            dialect
                .delimiters()
                .iter()
                .rev()
                .map(move |delimiter| (*delimiter, split(text, dialect, *delimiter)))
        };
        let (mut above, mut line, mut long_line) = (Vec::new(), 0, None);
        while !rows.is_empty() {
            let text = first_line(rows, dialect);
            rows = &rows[text.len()..];
            line += text.lines().count();
            if trim(text).bytes().all(|byte| dialect.delimiters().contains(&byte)) {
                continue;
            }
            if above.len() >= SEARCHED_LINES {
                break;
            }
            if text.len() > MAX_HEADER_BYTES {
                long_line = Some(line);
                break;
            }
            let with_key = readings(text).filter(|(_, names)| names.iter().any(|name| name == key));
            let Some((delimiter, names)) = with_key.max_by_key(|(_, names)| names.len()) else {
                above.push((line, text));
                continue;
            };
            let header = Self { text, line, dialect, delimiter, names, rows };
            let row = above.iter().find(|(_, title)| !header.could_follow(title, key));
            match (row, above.len()) {
                (None, ..=MAX_TITLE_LINES) => return Ok(header),
                (None, titles) => {
                    let reason = format!(
                        "the header has {titles} lines above it, but the limit is {MAX_TITLE_LINES}; remove them"
                    );
                    return Err(ParseError::at(line, reason));
                }
                (Some((row, _)), ..=MAX_TITLE_LINES) => {
                    let reason = format!(
                        "it could be a row, but the header is in line {line}; remove it, or move the header to the top"
                    );
                    return Err(ParseError::at(*row, reason));
                }
                // Below so many rows, the key column's name is more likely a cell.
                (Some(_), _) => break,
            }
        }
        let limit = match long_line {
            _ if above.len() > MAX_TITLE_LINES => {
                format!("; at most {MAX_TITLE_LINES} lines may be above it")
            }
            Some(line) => {
                format!("; line {line} is longer than {} KiB, the limit for a header", MAX_HEADER_BYTES >> 10)
            }
            None => String::new(),
        };
        let Some((line, text)) = above.first() else {
            return Err(ParseError::whole(format!(
                "the file has no header with the key column {key:?}{limit}"
            )));
        };
        let names = readings(text).map(|(_, names)| names).max_by_key(Vec::len);
        let names = format!("{:?}", names.unwrap_or_default());
        let reason = reason!(
            "expected a header with the key column {key:?}, separated by {}, but found {names:.MAX_SUGGESTED_CHARS$}{limit}; \
             for a file without a header, {PASS_COLUMNS}",
            dialect.describe_delimiters()
        );
        Err(ParseError::at(*line, reason))
    }

    /// Stands in for the header of a file that has none. Also returns whether another delimiter is as plausible.
    pub(super) fn given(
        rows: &'a str,
        dialect: Dialect,
        key: &str,
        names: &[String],
    ) -> Result<(Self, bool), ParseError> {
        let names = Vec::from_iter(names.iter().map(|name| column_name(name)));
        if !names.iter().any(|name| name == key) {
            return Err(ParseError::whole(reason!("{COLUMNS} lacks the key column {key:?}")));
        }
        let fitting = |delimiter: &u8| {
            let sample = dialect.reader(rows, *delimiter).into_records().take(SAMPLE_ROWS);
            sample.flatten().filter(|record| record.len() == names.len().max(2)).count()
        };
        let all = dialect.delimiters();
        let most = all.iter().map(fitting).max().filter(|most| *most > 0);
        let best = Vec::from_iter(all.iter().copied().filter(|delimiter| Some(fitting(delimiter)) == most));
        let (delimiter, is_ambiguous) = match best[..] {
            _ if names.len() == 1 => {
                let is_in_each_row =
                    |delimiter: &u8| rows.lines().all(|row| row.as_bytes().contains(delimiter));
                (all[0], !rows.is_empty() && all[1..].iter().any(is_in_each_row))
            }
            [] => (all[0], false),
            // Cells have commas more often than the later ones.
            [.., rarest] => (rarest, best.len() > 1),
        };
        Ok((Self { text: "", line: 0, dialect, delimiter, names, rows }, is_ambiguous))
    }

    /// Names it in an error.
    pub(super) fn describe(&self) -> Reason {
        if self.line == 0 { reason!("{COLUMNS}") } else { reason!("the header in line {}", self.line) }
    }

    /// Returns whether a record has the names of the columns. `key` is the index of the key column.
    pub(super) fn is_repeated_by(&self, record: &StringRecord, key: usize) -> bool {
        let is_name =
            |(cell, name): (&str, &String)| trim(cell).chars().flat_map(char::to_lowercase).eq(name.chars());
        record.len() == self.names.len()
            && trim(&record[key]).len() == self.names[key].len()
            && record.iter().zip(&self.names).all(is_name)
    }

    /// Returns whether a line above the header is a title. Skipping a row would lose it silently.
    fn could_follow(&self, line: &str, key: &str) -> bool {
        let (cells, line) = (split(line, self.dialect, self.delimiter), trim(line));
        let looks_like_key =
            |cell: &String| cell.contains(|c: char| c.is_ascii_digit()) && !cell.contains(' ');
        let has_key = cells.len() == self.names.len()
            && cells.iter().zip(&self.names).any(|(cell, name)| name == key && looks_like_key(cell));
        line.starts_with("sep=")
            || line.starts_with("# ")
            || (count_filled(&cells) < count_filled(&self.names) && !has_key)
            || (count_filled(&cells) == 1 && line.contains(' '))
    }

    /// Adds the other columns after the key, and returns the index of each column's cell in a record.
    pub(super) fn columns(&self, columns: &mut Vec<String>) -> Result<Vec<usize>, String> {
        let mut indexes = Vec::new();
        for (index, name) in self.names.iter().enumerate().filter(|(_, name)| !name.is_empty()) {
            if indexes.iter().any(|earlier: &usize| self.names[*earlier] == *name) {
                return Err(format!("the header has the column {name:?} twice; letter case does not matter"));
            } else if *name == columns[0] {
                indexes.insert(0, index);
            } else {
                add_column(columns, name.clone())?;
                indexes.push(index);
            }
        }
        Ok(indexes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_limit_that_hides_the_header() {
        let find = |above: &str| {
            let text = format!("{above}id,name\n1,Lee\n");
            Header::find(&text, Dialect::Tolerant, "id")
                .map(|header| header.line)
                .map_err(|error| error.to_string())
        };
        let (title, long) = ("Report of today\n", "x".repeat(MAX_HEADER_BYTES) + ",");
        assert_eq!(find(&title.repeat(20)), Ok(21));
        for (above, expected) in [
            (title.repeat(21), "line 22: the header has 21 lines above it, but the limit is 20"),
            (title.repeat(SEARCHED_LINES), "at most 20 lines may be above it"),
            ("key,a\n".to_owned() + &"1,x\n".repeat(30), r#"but found ["key", "a"]"#),
            (format!("{title}{long}"), "line 2 is longer than 64 KiB"),
            (long, "line 1 is longer than 64 KiB"),
        ] {
            let error = find(&above).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
