//! Doubts about a file that has been read: another plausible reading, or keys that a message would not find.

use std::collections::BTreeMap;

use weir_text::{Reason, reason};

use super::{COLUMNS, ENCODING, FORMAT, PASS_FORMAT, ParseError};
use crate::key::{Meaning, is_digits, is_integer};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum Doubt {
    #[error(
        "a cell starts with a quote, which in CSV can join several rows. If the export does not quote, \
         {PASS_FORMAT} mysql, postgres, tsv or pipes, and otherwise {FORMAT} csv"
    )]
    Quote,
    #[error(
        "a cell has a backslash or is NULL, which may stand for something else. For the output of mysql -B, {PASS_FORMAT} mysql; \
         for that of COPY, {FORMAT} postgres; and otherwise {FORMAT} tsv or csv"
    )]
    Escape,
    #[error(
        "the spaces around a cell were removed. If they belong to the value, name the format, as in {FORMAT} csv"
    )]
    Trimmed,
    #[error(
        "a carriage return may end a line or belong to a cell. Name the format, as in {FORMAT} csv or {FORMAT} mysql"
    )]
    CarriageReturn,
    #[error(
        "the row may have another delimiter, or one in its last cell. Name the format, as in {FORMAT} csv or {FORMAT} pipes"
    )]
    Delimiter,
    #[error(
        "the row may be the row count of psql. To skip it, {PASS_FORMAT} pipes, and otherwise {FORMAT} csv"
    )]
    RowCount,
    #[error("the name of the column was read as a key. If the file has a header, leave out {COLUMNS}")]
    Header,
    #[error("the file is also valid UTF-8. If that is its encoding, leave out {ENCODING}")]
    Utf8,
    #[error(
        "the key starts or ends with a space, so a value without that misses it. If that is padding, trim it in the export"
    )]
    PaddedKey,
    #[error(
        "the key is a number with trailing zeros. Only a number in a CEL expression finds it without them; for strings and \
         other filters, export it without them"
    )]
    TrailingZeros,
    #[error(
        "the key looks like a number with a comma, an exponent or no leading digit, which no number finds. If it is one, \
         export it in plain notation"
    )]
    NumberNotation,
    #[error(
        "all keys are digits of one length, and this one starts with a zero, so a lookup of its number fails. If messages \
         have numbers, export the keys without padding"
    )]
    ZeroFill,
    #[error(
        "a cell is in quotes, which were read as part of its value. If the export quotes, {PASS_FORMAT} csv"
    )]
    KeptQuote,
    #[error(
        "the key is a time, which a string finds only in the same spelling. In CEL, look up timestamp(TEXT), and export \
         times with their zone or in UTC"
    )]
    Time,
    #[error(
        "the key is a UUID in upper case, but most producers write lower case. If yours do, export it in lower case"
    )]
    UpperCaseUuid,
}

impl Doubt {
    pub(super) fn about_key(key: &str) -> Option<Self> {
        let is_uuid = || key.len() == 36 && key.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        match Meaning::of(key) {
            Some(Meaning::Number(digits)) if digits != key => Some(Self::TrailingZeros),
            Some(Meaning::Instant(_)) if key.contains(':') => Some(Self::Time),
            _ if key.trim().len() != key.len() => Some(Self::PaddedKey),
            _ if is_uuid() && key.contains(|c| matches!(c, 'A'..='F')) => Some(Self::UpperCaseUuid),
            _ if has_unusual_notation(key) && key.parse::<f64>().is_ok() => Some(Self::NumberNotation),
            _ => {
                let (whole, rest) = key.split_once(',')?;
                (is_integer(whole) && rest.split([',', '.']).all(is_digits)).then_some(Self::NumberNotation)
            }
        }
    }
}

/// `12e34` is more often a hexadecimal id than a number.
fn has_unusual_notation(key: &str) -> bool {
    let unsigned = key.trim_start_matches('-');
    unsigned.starts_with('.') || (unsigned.contains(['e', 'E']) && unsigned.contains(['.', '-', '+']))
}

/// The first line of each doubt.
#[derive(Clone, Default)]
pub(super) struct Doubts(BTreeMap<Doubt, usize>);

impl Doubts {
    pub(super) fn add(&mut self, doubt: Doubt, line: usize) {
        self.0.entry(doubt).or_insert(line);
    }

    pub(super) fn has(&self, doubt: Doubt) -> bool {
        self.0.contains_key(&doubt)
    }

    /// Fails if another format would give other rows.
    pub(super) fn check_guess(&self, columns: usize) -> Result<(), ParseError> {
        use Doubt::{CarriageReturn, Delimiter, Escape, Quote, RowCount};
        let is_among = |doubts: &[Doubt]| self.0.iter().find(|(it, _)| doubts.contains(it));
        let Some((doubt, line)) = is_among(&[Quote, Escape, CarriageReturn, Delimiter, RowCount]) else {
            return Ok(());
        };
        let may_be_csv = columns == 1 && is_among(&[CarriageReturn, Delimiter, RowCount]).is_none();
        Err(ParseError { may_be_csv, ..ParseError::at(*line, reason!("{doubt}")) })
    }

    pub(super) fn into_warnings(self) -> Vec<Reason> {
        self.0.into_iter().map(|(doubt, line)| reason!("line {line}: {doubt}")).collect()
    }
}
