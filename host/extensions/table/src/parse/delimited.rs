//! The rows of delimited text.

use csv::StringRecord;

use weir_text::{Reason, reason};

use super::dialect::Dialect;
use super::doubt::{Doubt, Doubts};
use super::header::{Header, is_quoted_in, quoted};
use super::{COLUMNS, PASS_FORMAT, ParseError, Rows, add_row, trim};
use crate::key::is_digits;
use crate::row::Cell;

/// A row, as it has been split.
struct Record<'a> {
    header: &'a Header<'a>,
    /// For each column of the table, the index of its cell.
    indexes: &'a [usize],
    cells: &'a StringRecord,
    text: &'a str,
    line: usize,
}

impl Record<'_> {
    fn key(&self) -> &str {
        trim(self.cells.get(self.indexes[0]).unwrap_or_default())
    }

    /// Returns whether a tool that does not quote could have written the file.
    fn may_be_unquoted(&self) -> bool {
        let Header { dialect, delimiter, names, text, .. } = self.header;
        dialect.is_guess() && (matches!(delimiter, b'\t' | b'|') || names.len() == 1) && !text.contains('"')
    }

    fn check_quotes(&self) -> Result<(), &'static str> {
        for cell in self.cells.iter().filter(|_| self.header.dialect.has_quotes() && self.text.contains('"'))
        {
            if cell.contains('\n') && !is_quoted_in(self.text, cell, self.header.delimiter) {
                return Err("a quote opens a cell and is not closed at its end");
            }
            if cell.starts_with(' ')
                && cell.trim_start().starts_with('"')
                && !self.text.contains(&quoted(cell))
            {
                return Err("a cell has a space before its opening quote; remove the space");
            }
        }
        Ok(())
    }

    fn check_length(&self) -> Result<(), Reason> {
        let Self { header, indexes, cells, text, .. } = self;
        if header.names.len() == 1
            && header.dialect.is_guess()
            && cells[0].contains([',', ';', '\t'])
            && !text.contains(&quoted(&cells[0]))
        {
            return Err(reason!(
                "the row has a delimiter, but {} has one column; quote the key",
                header.describe()
            ));
        }
        // A cell after the last named column comes from a delimiter in another cell.
        let expected = match header.dialect.is_guess() && header.line > 0 {
            true => indexes.iter().max().map_or(0, |last| last + 1),
            false => header.names.len(),
        };
        let found = cells.len();
        let remedy = match header.dialect.has_quotes() {
            _ if found < expected => "the export may have ended early",
            true if cells.iter().skip(expected).any(|cell| !trim(cell).is_empty()) => {
                "quote a cell that has the delimiter"
            }
            false if found > expected => "if a cell has the delimiter, export CSV",
            _ => return Ok(()),
        };
        let noun = if found == 1 { "cell" } else { "cells" };
        Err(reason!("the row has {found} {noun}, but {} has {expected}; {remedy}", header.describe()))
    }

    fn check(&self) -> Result<(), Reason> {
        self.check_quotes()?;
        // The ruled line of a formatted report has one cell.
        if self.cells.len() == 1 && self.text.contains("-+-") {
            check_key(trim(&self.cells[0]), self.header.dialect)?;
        }
        self.check_length()?;
        match self.header.dialect {
            // A backslash before a tab or a line break, as INTO OUTFILE writes it, would otherwise split a cell.
            Dialect::Mysql
                if self
                    .cells
                    .iter()
                    .any(|cell| (cell.len() - cell.trim_end_matches('\\').len()) % 2 == 1) =>
            {
                Err("a cell ends with a single backslash; export it with mysql -B".into())
            }
            dialect => Ok(check_key(self.key(), dialect)?),
        }
    }

    /// Adds the signs that the dialect has been guessed wrongly.
    fn doubt(&self, doubts: &mut Doubts) {
        let Self { header, cells, text, line, .. } = *self;
        let delimiter = char::from(header.delimiter);
        if text.contains('"') {
            let is_intact = |cell: &str| text.contains(cell) || text.contains(&quoted(cell));
            let is_quoted = text.split([delimiter, '\n']).any(|cell| cell.starts_with('"'));
            if (is_quoted && self.may_be_unquoted()) || !cells.iter().all(is_intact) {
                doubts.add(Doubt::Quote, line);
            }
        }
        if self.may_be_unquoted() {
            if delimiter != '|' && (text.contains('\\') || cells.iter().any(|cell| cell == "NULL")) {
                doubts.add(Doubt::Escape, line);
            }
            if cells.len() > header.names.len() {
                doubts.add(Doubt::Delimiter, line);
            }
        }
        // Spaces that the header has too are layout.
        let is_padded = |cell: &str| cell.trim().len() != cell.len();
        if cells.iter().any(is_padded) && !header.text.trim_end_matches('\n').split(delimiter).any(is_padded)
        {
            doubts.add(Doubt::Trimmed, line);
        }
    }
}

/// Refuses the keys that no message would find, because a program has changed them.
fn check_key(key: &str, dialect: Dialect) -> Result<(), &'static str> {
    let is_rounded = matches!(
        key.as_bytes(),
        [b'1'..=b'9', b'.' | b',' | b'E' | b'e', .., b'+', b'0'..=b'9', b'0'..=b'9']
    ) && (key.contains("E+") || key.contains("e+"));
    if is_rounded {
        Err("the key is a long number that a spreadsheet has rounded; export that column as text")
    } else if key.starts_with("=\"") {
        Err("the key is a spreadsheet formula; export that column as text")
    } else if !dialect.is_guess() {
        Ok(())
    } else if key.len() > 2 && key.bytes().all(|byte| matches!(byte, b'-' | b'+')) {
        Err("the row is a ruled line, so the file is a formatted report; export it as CSV")
    } else if key.contains('\n') {
        Err("the key has several lines; check the quotes")
    } else {
        Ok(())
    }
}

fn is_in_quotes(cell: &str) -> bool {
    cell.strip_prefix('"').is_some_and(|rest| rest.ends_with('"'))
}

/// Returns the number in a line such as `(2 rows)`, with which `psql -A` ends.
fn row_count(text: &str) -> Option<usize> {
    let (count, noun) = text.trim().strip_prefix('(')?.split_once(' ')?;
    count.parse().ok().filter(|_| is_digits(count) && matches!(noun, "row)" | "rows)"))
}

pub(super) fn read(
    text: &str,
    dialect: Dialect,
    names: Option<&[String]>,
    rows: &mut Rows,
) -> Result<(), ParseError> {
    let header = match names {
        None => Header::find(text, dialect, &rows.columns[0])?,
        Some(names) => {
            let (header, is_ambiguous) = Header::given(text, dialect, &rows.columns[0], names)?;
            if is_ambiguous {
                rows.doubts.add(Doubt::Delimiter, 1);
            }
            header
        }
    };
    let indexes = header.columns(&mut rows.columns).map_err(|reason| match header.line {
        0 => ParseError::whole(reason!("{COLUMNS}: {reason}")),
        line => ParseError::at(line, reason),
    })?;
    read_rows(&header, &indexes, rows)
}

fn read_rows(header: &Header<'_>, indexes: &[usize], rows: &mut Rows) -> Result<(), ParseError> {
    let dialect = header.dialect;
    let mut reader = dialect.reader(header.rows, header.delimiter);
    let mut cells = StringRecord::new();
    let (mut first_line, mut count, mut with_fraction) = (None, 0, 0);
    loop {
        let start = reader.position().clone();
        if !reader.read_record(&mut cells).map_err(|error| ParseError::whole(error.to_string()))? {
            break;
        }
        let end = header.rows.len().min(reader.position().byte() as usize);
        let text = header.rows.get(start.byte() as usize..end).unwrap_or_default();
        // The reader skips empty lines as part of the next record.
        let line =
            header.line + start.line() as usize + text.bytes().take_while(|byte| *byte == b'\n').count();
        let is_blank = cells.iter().all(|cell| dialect.value(cell).is_some_and(|value| value.is_empty()));
        let is_header = header.is_repeated_by(&cells, indexes[0]);
        let is_footer = row_count(text) == Some(count);
        // Concatenated exports repeat the header. A single cell may be a key.
        if is_blank
            || (is_header && cells.len() > 1)
            || (is_footer && (indexes.len() > 1 || dialect == Dialect::Pipes))
        {
            continue;
        }
        if let (Dialect::Pipes, Some(expected)) = (dialect, row_count(text)) {
            let reason = format!(
                "psql counts {expected} rows, but the file has {count}; a key is empty or has several lines, so export CSV"
            );
            return Err(ParseError::at(line, reason));
        }
        if is_footer {
            rows.doubts.add(Doubt::RowCount, line);
        }
        if is_header && line == 1 {
            rows.doubts.add(Doubt::Header, line);
        }
        let record = Record { header, indexes, cells: &cells, text, line };
        record.check().map_err(|reason| {
            let may_help = record.may_be_unquoted()
                && (text.contains('"') || (indexes.len() == 1 && text.contains([',', ';'])));
            match may_help {
                true => ParseError::at(
                    line,
                    reason!(
                        "{reason}. If the export does not quote, {PASS_FORMAT} mysql, postgres, tsv or pipes"
                    ),
                ),
                false => ParseError::at(line, reason),
            }
        })?;
        if dialect.is_guess() {
            record.doubt(&mut rows.doubts);
        } else if matches!(dialect, Dialect::Tsv | Dialect::Pipes) && cells.iter().any(is_in_quotes) {
            rows.doubts.add(Doubt::KeptQuote, line);
        }
        first_line.get_or_insert(line);
        count += 1;
        with_fraction +=
            usize::from(record.key().strip_suffix(".0").is_some_and(|digits| digits.parse::<i128>().is_ok()));
        let values = Vec::from_iter(indexes.iter().map(|index| dialect.value(&cells[*index])));
        add_row(
            rows,
            &Vec::from_iter(values.iter().map(|value| value.as_deref().map_or(Cell::NULL, Cell::Text))),
            line,
        )?;
    }
    match first_line {
        // pandas makes floats of integers beside a NULL, which rounds long ones.
        Some(line) if with_fraction == count && dialect.is_guess() => Err(ParseError {
            may_be_csv: indexes.len() == 1,
            ..ParseError::at(
                line,
                reason!(
                    "every key ends with .0, so integers have probably become floats; export integers, or {PASS_FORMAT} csv"
                ),
            )
        }),
        _ => Ok(()),
    }
}
