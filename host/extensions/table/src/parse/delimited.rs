//! CSV and TSV. The header is the first line that has the key column, and it decides the delimiter.

use std::io::Read as _;

use csv::{ReaderBuilder, StringRecord};

use super::{ParseError, add_column, add_row, trim};
use crate::column_name;
use crate::row::Cell;
use crate::table::Builder;

/// In order of preference, if several give the same number of columns.
const DELIMITERS: [u8; 3] = *b",;\t";

/// Maximum number of lines above the header, apart from blank ones.
const MAX_TITLE_LINES: usize = 20;

/// Maximum length of the header, and of a line above it.
const MAX_HEADER_BYTES: usize = 64 << 10;

/// Maximum length of the names that an error suggests.
const MAX_SUGGESTED_CHARS: usize = 200;

struct Header {
    line: usize,
    delimiter: u8,
    /// In lower case. The cells under an empty name are ignored.
    names: Vec<String>,
    /// Where the rows start in the text.
    end: usize,
}

fn reader(text: &str, delimiter: u8) -> csv::Reader<impl std::io::Read> {
    // With a last line feed, a quote that is never closed always gives a cell of several lines.
    let input = text.as_bytes().chain(&b"\n"[..]);
    ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(input)
}

fn split(line: &str, delimiter: u8) -> Vec<String> {
    let record = reader(line, delimiter).records().next().and_then(Result::ok).unwrap_or_default();
    record.iter().map(column_name).collect()
}

fn count_filled(cells: &[String]) -> usize {
    cells.iter().filter(|cell| !cell.is_empty()).count()
}

fn find_header(text: &str, key: &str) -> Result<Header, ParseError> {
    let (mut above, mut end) = (Vec::new(), 0);
    for (line, content) in (1..).zip(text.split_inclusive('\n')) {
        end += content.len();
        if trim(content).bytes().all(|byte| DELIMITERS.contains(&byte)) {
            continue;
        }
        if above.len() > MAX_TITLE_LINES || content.len() > MAX_HEADER_BYTES {
            break;
        }
        let readings = DELIMITERS.into_iter().rev().map(|delimiter| (delimiter, split(content, delimiter)));
        let with_key = readings.filter(|(_, names)| names.iter().any(|name| name == key));
        let Some((delimiter, names)) = with_key.max_by_key(|(_, names)| names.len()) else {
            above.push((line, content));
            continue;
        };
        let header = Header { line, delimiter, names, end };
        return match above.iter().find(|(_, content)| !header.could_follow(content, key)) {
            None => Ok(header),
            Some((row, _)) => Err(ParseError::at(
                *row,
                format!(
                    "it could be a row, but the header is in line {line}; remove it, or move the header to the top"
                ),
            )),
        };
    }
    let Some((line, content)) = above.first() else {
        return Err(ParseError::whole(format!("the file has no header with the key column {key:?}")));
    };
    let names = DELIMITERS.into_iter().rev().map(|delimiter| split(content, delimiter)).max_by_key(Vec::len);
    let names = format!("{:?}", names.unwrap_or_default());
    Err(ParseError::at(
        *line,
        format!(
            "expected a header with the key column {key:?}, separated by commas, semicolons or tabs, but found \
             {names:.MAX_SUGGESTED_CHARS$}"
        ),
    ))
}

impl Header {
    /// Returns whether a line above the header is a title. Skipping a row would lose it silently.
    fn could_follow(&self, line: &str, key: &str) -> bool {
        let (cells, line) = (split(line, self.delimiter), trim(line));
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
    fn columns(&self, columns: &mut Vec<String>) -> Result<Vec<usize>, String> {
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

    /// Checks a record against the header, and against its text.
    fn check(&self, record: &StringRecord, written: &str, indexes: &[usize]) -> Result<(), String> {
        let is_quoted = |cell: &str| written.contains(&format!("\"{}\"", cell.replace('"', "\"\"")));
        let ends_well = |cell: &str| {
            let quoted = format!("\"{}\"", cell.replace('"', "\"\""));
            written.split_once(&quoted).is_some_and(|(_, rest)| {
                rest.bytes().next().is_none_or(|next| next == self.delimiter || next == b'\n')
            })
        };
        for cell in record.iter().filter(|_| written.contains('"')) {
            if cell.contains('\n') && !ends_well(cell) {
                return Err("a quote opens a cell and is not closed at its end".to_owned());
            }
            if cell.starts_with(' ') && cell.trim_start().starts_with('"') && !is_quoted(cell) {
                return Err("a cell has a space before its opening quote; remove the space".to_owned());
            }
        }
        // A cell after the last named column comes from a delimiter in another cell.
        let expected = indexes.iter().max().map_or(0, |last| last + 1);
        if self.names.len() == 1
            && record[0].bytes().any(|byte| DELIMITERS.contains(&byte))
            && !is_quoted(&record[0])
        {
            return Err(format!(
                "the row has a delimiter, but the header in line {} has one column; quote the key",
                self.line
            ));
        }
        let is_short = indexes.iter().any(|index| *index >= record.len());
        if is_short || record.iter().skip(expected).any(|cell| !trim(cell).is_empty()) {
            let found = record.len();
            let remedy = if is_short {
                "the export may have ended early"
            } else {
                "quote a cell that has the delimiter"
            };
            let noun = if found == 1 { "cell" } else { "cells" };
            return Err(format!(
                "the row has {found} {noun}, but the header in line {} has {expected}; {remedy}",
                self.line
            ));
        }
        check_key(trim(&record[indexes[0]])).map_err(str::to_owned)
    }
}

/// Refuses the keys that no message would find, because a program has changed them.
fn check_key(key: &str) -> Result<(), &'static str> {
    let is_rounded = matches!(
        key.as_bytes(),
        [b'1'..=b'9', b'.' | b',' | b'E' | b'e', .., b'+', b'0'..=b'9', b'0'..=b'9']
    ) && (key.contains("E+") || key.contains("e+"));
    if is_rounded {
        Err("the key is a long number that a spreadsheet has rounded; export that column as text")
    } else if key.starts_with("=\"") {
        Err("the key is a spreadsheet formula; export that column as text")
    } else if key.len() > 2 && key.bytes().all(|byte| matches!(byte, b'-' | b'+')) {
        Err("the row is a ruled line, so the file is a formatted report; export it as CSV")
    } else if key.contains('\n') {
        Err("the key has several lines; check the quotes")
    } else {
        Ok(())
    }
}

pub(super) fn read(text: &str, columns: &mut Vec<String>, builder: &mut Builder) -> Result<(), ParseError> {
    let header = find_header(text, &columns[0])?;
    let indexes = header.columns(columns).map_err(|reason| ParseError::at(header.line, reason))?;
    let rows = &text[header.end..];
    let (mut reader, mut record, mut start) = (reader(rows, header.delimiter), StringRecord::new(), (0, 1));
    // The first line, while all keys are integers with the fraction that pandas adds.
    let mut with_fraction = Some(None);
    while reader.read_record(&mut record).map_err(|error| ParseError::whole(error.to_string()))? {
        let end = (rows.len().min(reader.position().byte() as usize), reader.position().line() as usize);
        let (written, first_line) = (rows.get(start.0..end.0).unwrap_or_default(), start.1);
        start = end;
        // The reader skips empty lines as part of the next record.
        let line = header.line + first_line + written.bytes().take_while(|byte| *byte == b'\n').count();
        // Concatenated exports repeat the header. A single cell may be a key.
        let is_header = || {
            record.len() > 1
                && record.len() == header.names.len()
                && record.get(indexes[0]).is_some_and(|key| trim(key).len() == columns[0].len())
                && record
                    .iter()
                    .zip(&header.names)
                    .all(|(cell, name)| trim(cell).chars().flat_map(char::to_lowercase).eq(name.chars()))
        };
        if record.iter().all(|cell| trim(cell).is_empty()) || is_header() {
            continue;
        }
        header.check(&record, written, &indexes).map_err(|reason| ParseError::at(line, reason))?;
        let digits = trim(&record[indexes[0]]).strip_suffix(".0");
        with_fraction = with_fraction
            .filter(|_| digits.is_some_and(|it| it.parse::<i128>().is_ok()))
            .map(|it| it.or(Some(line)));
        add_row(
            builder,
            &Vec::from_iter(indexes.iter().map(|index| Cell::Text(trim(&record[*index])))),
            line,
        )?;
    }
    with_fraction.flatten().map_or(Ok(()), |line| {
        Err(ParseError::at(line, "every key ends with .0, which no integer finds; export integers, or use JSON Lines for such keys"))
    })
}
