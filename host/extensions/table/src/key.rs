//! Keys of other types than text. Each database spells them in its own way, so they are compared by value.

use std::borrow::Cow;
use std::fmt;

use chrono::{DateTime, Datelike as _, NaiveDate, NaiveTime, TimeDelta};

use crate::{Row, Table};

const NANOS_PER_MILLI: i128 = 1_000_000;
const NANOS_PER_SECOND: i128 = 1000 * NANOS_PER_MILLI;

/// One reading of a value that is looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key<'a> {
    /// Finds only the same text.
    Text(&'a str),
    /// Decimal digits without an exponent or needless zeros. `2` also finds `2.00`.
    Number(String),
    /// The number of an enum member whose symbol is unknown.
    Member(i128),
    /// Nanoseconds since the Unix epoch. Finds a date or a time in ISO 8601 or SQL notation, or the seconds or milliseconds.
    Instant(i128),
    /// Nanoseconds since midnight, or a length of time.
    TimeOfDay(i128),
    /// Finds their UTF-8, PostgreSQL's `\x` notation, or MySQL's `0x`.
    Bytes(&'a [u8]),
}

/// The value of a stored key that has several spellings.
#[derive(Hash, PartialEq, Eq)]
pub(crate) enum Meaning<'a> {
    Number(&'a str),
    /// A number with leading zeros: whether it is negative, and its other digits. No lookup finds it by value.
    ZeroFilled(bool, &'a str),
    Instant(i128),
    TimeOfDay(i128),
}

impl<'a> Meaning<'a> {
    /// Returns `None` for other texts, and for integers without leading zeros.
    pub(crate) fn of(text: &'a str) -> Option<Self> {
        match text.as_bytes() {
            [_, _, _, _, b'-', _, _, b'-', ..] => instant(text).map(Self::Instant),
            [_, _, b':', ..] => {
                Some(Self::TimeOfDay(nanos(text.parse::<NaiveTime>().ok()? - NaiveTime::MIN)))
            }
            _ => Self::of_number(text),
        }
    }

    fn of_number(text: &'a str) -> Option<Self> {
        let (whole, fraction) =
            text.split_once('.').map_or((text, None), |(whole, rest)| (whole, Some(rest)));
        if !is_integer(whole) || !fraction.is_none_or(is_digits) {
            return None;
        }
        let digits = if fraction.is_some() { text.trim_end_matches('0').trim_end_matches('.') } else { text };
        let sign = usize::from(text.starts_with('-'));
        match whole[sign..whole.len() - 1].bytes().take_while(|digit| *digit == b'0').count() {
            0 => fraction.map(|_| Self::Number(digits)),
            zeros => Some(Self::ZeroFilled(sign == 1, &digits[sign + zeros..])),
        }
    }
}

pub(crate) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

pub(crate) fn is_integer(text: &str) -> bool {
    is_digits(text.trim_prefix('-'))
}

fn nanos(length: TimeDelta) -> i128 {
    i128::from(length.num_seconds()) * NANOS_PER_SECOND + i128::from(length.subsec_nanos())
}

/// A time without a zone is taken as UTC.
fn instant(text: &str) -> Option<i128> {
    let (date, clock) = text.split_once([' ', 'T']).unwrap_or((text, "00:00"));
    let time = match clock.trim_end_matches(" UTC").parse() {
        Ok(clock) => date.parse::<NaiveDate>().ok()?.and_time(clock).and_utc(),
        Err(_has_zone) => DateTime::parse_from_str(&format!("{date} {clock}"), "%F %T%.f %#z").ok()?.to_utc(),
    };
    Some(nanos(time - DateTime::UNIX_EPOCH))
}

/// Returns the integers that tools write for a time: milliseconds, as pandas does in JSON, seconds, and `20250601` for a date.
fn integer_spellings(nanos: i128) -> impl Iterator<Item = String> {
    let whole = |unit: i128| (nanos % unit == 0).then_some(nanos / unit);
    let time =
        whole(NANOS_PER_SECOND).and_then(|seconds| DateTime::from_timestamp(seconds.try_into().ok()?, 0));
    let date = time.filter(|time| time.time() == NaiveTime::MIN);
    let date =
        date.map(|date| i128::from(date.year()) * 10_000 + i128::from(date.month() * 100 + date.day()));
    [whole(NANOS_PER_MILLI), whole(NANOS_PER_SECOND), date]
        .into_iter()
        .flatten()
        .map(|number| number.to_string())
}

impl Key<'_> {
    fn exact_text(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Text(text) => Some(Cow::Borrowed(text)),
            Self::Number(digits) => Some(Cow::Borrowed(digits)),
            Self::Member(number) => Some(number.to_string().into()),
            Self::Instant(_) | Self::TimeOfDay(_) | Self::Bytes(_) => None,
        }
    }
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Instant(nanos) | Self::TimeOfDay(nanos) => (nanos / NANOS_PER_MILLI).fmt(f),
            Self::Bytes(bytes) => {
                f.write_str("\\x")?;
                bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
            _ => f.write_str(&self.exact_text().unwrap_or_default()),
        }
    }
}

impl Table {
    /// Returns the row that one of a value's readings finds. An exact text takes precedence.
    ///
    /// # Errors
    /// Fails if there is none, and the table's keys show that such a value could find no row.
    #[inline]
    pub(crate) fn find(&self, readings: &[Key<'_>]) -> Result<Option<Row<'_>>, &'static str> {
        let exact = readings.iter().find_map(|key| self.get(&key.exact_text()?));
        if let Some(row) = exact.or_else(|| readings.iter().find_map(|key| self.find_by_value(key))) {
            return Ok(Some(row));
        }
        if readings.iter().any(|key| self.has_zero_filled(key)) {
            return Err(
                "the key is a number that the table has only with leading zeros; export the keys without them",
            );
        }
        match readings.last() {
            Some(Key::Member(_)) if self.has_only_text_keys() => Err(
                "its keys are symbols, but the message has only the number of an enum member; export the numbers",
            ),
            Some(Key::Instant(_) | Key::TimeOfDay(_)) if self.has_only_text_keys() => Err(
                "the key is a time, and the table's keys are not in ISO 8601 notation; export them in that",
            ),
            _ => Ok(None),
        }
    }

    fn has_zero_filled(&self, key: &Key<'_>) -> bool {
        let Key::Number(digits) = key else { return false };
        let meaning = Meaning::ZeroFilled(digits.starts_with('-'), digits.trim_start_matches('-'));
        self.get_by_meaning(&meaning).is_some()
    }

    fn find_by_value(&self, key: &Key<'_>) -> Option<Row<'_>> {
        match key {
            Key::Text(_) | Key::Member(_) => None,
            Key::Number(digits) => self.get_by_meaning(&Meaning::Number(digits)),
            Key::Instant(nanos) => self
                .get_by_meaning(&Meaning::Instant(*nanos))
                .or_else(|| integer_spellings(*nanos).find_map(|digits| self.get(&digits))),
            Key::TimeOfDay(nanos) => self.get_by_meaning(&Meaning::TimeOfDay(*nanos)),
            Key::Bytes(bytes) => {
                let escaped = key.to_string();
                let literal = format!("0x{}", escaped[2..].to_uppercase());
                let mut spellings = str::from_utf8(bytes).into_iter().chain([&*escaped, &*literal]);
                spellings.find_map(|text| self.get(text))
            }
        }
    }
}
