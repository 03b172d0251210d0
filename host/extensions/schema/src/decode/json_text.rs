//! Values as JSON text, for extensions and people. The notation follows Protobuf's JSON mapping where JSON has
//! none of its own, except that integers are always numbers.

use std::fmt::{self, Display, Formatter, Write as _};

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use chrono::{DateTime, Datelike as _, SecondsFormat};

use super::value::NANOS_PER_DAY;
use super::{NANOS_PER_SECOND, Time, Value, Written};

impl Value<'_> {
    /// Returns the reading of a value that its JSON has.
    pub fn main_reading(&self) -> &Self {
        let Self::Both(both) = self else { return self };
        match &**both {
            [_, time @ Self::Time(_)] => time,
            [container @ (Self::List(_) | Self::Map(_) | Self::Aliased(..)), _] => container,
            [_, text @ Self::Text(_)] => text,
            [_, Self::Both(symbols)] => &symbols[0],
            [first, _] => first,
        }
    }
}

/// Formats the value as JSON.
impl Display for Value<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null | Self::Selected(_) | Self::Skipped | Self::Unset { has_presence: true, .. } => {
                f.write_str("null")
            }
            Self::Bool(flag) => flag.fmt(f),
            Self::Int(number) | Self::UnnamedMember(number) => number.fmt(f),
            Self::UInt(number) => number.fmt(f),
            Self::Double(number) if number.is_finite() => write!(f, "{number:?}"),
            Self::Double(number) if number.is_nan() => f.write_str("\"NaN\""),
            Self::Double(number) => f.write_str(if *number > 0.0 { "\"Infinity\"" } else { "\"-Infinity\"" }),
            Self::Decimal(digits) | Self::LongNumber(digits) => f.write_str(digits),
            Self::Text(text) => quote(text, f),
            Self::Bytes(bytes) => write!(f, "\"{}\"", Base64Display::new(bytes, &BASE64_STANDARD)),
            Self::Time(time) => time.fmt(f),
            Self::Both(_) => self.main_reading().fmt(f),
            Self::Unset { default, .. } => default.fmt(f),
            Self::Aliased(record, _) => record.fmt(f),
            Self::List(items) => sequence(['[', ']'], items, f, Self::fmt),
            Self::Map(entries) => sequence(['{', '}'], entries, f, |(key, value), f| match key {
                Self::Text(_) => write!(f, "{key}:{value}"),
                _ => write!(f, "\"{key}\":{value}"),
            }),
        }
    }
}

/// Formats the time as a JSON string: `"2025-06-01T12:00:00Z"`, `"2025-06-01"` or `"1.5s"`. A count beyond the
/// calendar, such as the largest integer, stays a number.
impl Display for Time {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let second = i128::from(NANOS_PER_SECOND);
        if self.is_span {
            let (sign, length) = (if self.nanos < 0 { "-" } else { "" }, self.nanos.abs());
            let seconds = format!("{}.{:09}", length / second, length % second);
            return write!(f, "\"{sign}{}s\"", seconds.trim_end_matches('0').trim_end_matches('.'));
        }
        let seconds = i64::try_from(self.nanos.div_euclid(second)).unwrap_or(i64::MAX);
        let time = DateTime::from_timestamp(seconds, self.nanos.rem_euclid(second) as u32);
        match (time.filter(|time| (0..=9999).contains(&time.year())), self.written) {
            (Some(time), Written::Count { unit: NANOS_PER_DAY, .. }) => {
                write!(f, "\"{}\"", time.date_naive())
            }
            (Some(time), _) => write!(f, "\"{}\"", time.to_rfc3339_opts(SecondsFormat::AutoSi, true)),
            (None, Written::Count { count, .. }) => count.fmt(f),
            (None, _) => seconds.fmt(f),
        }
    }
}

fn sequence<T>(
    [open, close]: [char; 2],
    items: &[T],
    f: &mut Formatter<'_>,
    write: impl Fn(&T, &mut Formatter<'_>) -> fmt::Result,
) -> fmt::Result {
    f.write_char(open)?;
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            f.write_char(',')?;
        }
        write(item, f)?;
    }
    f.write_char(close)
}

fn quote(text: &str, f: &mut Formatter<'_>) -> fmt::Result {
    f.write_str(&serde_json::to_string(text).map_err(|_unreachable| fmt::Error)?)
}
