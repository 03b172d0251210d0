//! Decoded values.

use std::borrow::Cow;

use chrono::{DateTime, NaiveDate, NaiveTime};

use super::Aliases;

/// Nanoseconds in a millisecond.
pub const NANOS_PER_MILLI: i64 = 1_000_000;
/// Nanoseconds in a second.
pub const NANOS_PER_SECOND: i64 = 1_000 * NANOS_PER_MILLI;
pub(super) const NANOS_PER_DAY: i64 = 86_400 * NANOS_PER_SECOND;

/// A payload, a key or a part of one. It borrows from the message and its schema.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// A null, or the payload of a tombstone.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// An integer above the range of `Int`.
    UInt(u64),
    /// A floating-point number.
    Double(f64),
    /// A number that the schema declares to be exact, in JSON's notation.
    Decimal(Cow<'a, str>),
    /// A JSON number with more digits than a double has. Some consumers keep them, and others round them.
    LongNumber(Cow<'a, str>),
    /// A string, or the symbol of an Avro enum.
    Text(Cow<'a, str>),
    /// Bytes.
    Bytes(Cow<'a, [u8]>),
    /// A point in time or a length of time.
    Time(Box<Time>),
    /// The number of an enum member whose symbol the schema cannot give.
    UnnamedMember(i64),
    /// A value that can be read in two ways, such as the number and the symbol of a Protobuf enum. If that has
    /// several symbols, they are the second reading.
    Both(Box<[Value<'a>; 2]>),
    /// A Protobuf field that is not set.
    Unset {
        /// What it reads as.
        default: Box<Value<'a>>,
        /// Whether a consumer can tell it from a field that is set to the default.
        has_presence: bool,
    },
    /// A list.
    List(Vec<Value<'a>>),
    /// An object, record, message or map. Of entries with equal keys, the last one counts.
    Map(Vec<(Value<'a>, Value<'a>)>),
    /// The `Map` of a record whose fields can also be looked up by former names.
    Aliased(Box<Value<'a>>, Aliases),
    /// The selected fields of such a value, in the order of the selection.
    Selected(Vec<Option<Value<'a>>>),
    /// A list or string of which only fields were selected.
    Skipped,
}

/// A time with its unit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Time {
    /// Nanoseconds since the Unix epoch, or the length. A time without a zone is taken as UTC.
    pub nanos: i128,
    /// Whether this is a length of time, which includes a time of day.
    pub is_span: bool,
    /// The number that stands for it in the data.
    pub written: Written,
    /// The nanoseconds of its unit in the topic's latest schema, or else in its own, or else of a millisecond.
    pub unit: i64,
}

/// How a time is written.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Written {
    /// As a whole number of units.
    Count {
        /// The number.
        count: i64,
        /// The unit, in nanoseconds.
        unit: i64,
    },
    /// As seconds with a fraction.
    Seconds(f64),
    /// As several numbers.
    Parts,
}

impl Time {
    /// Reads a list as Jackson writes local times: `[2025, 6, 1]`, `[2025, 6, 1, 12, 0]` or `[12, 0]`. Seconds and
    /// nanoseconds may follow. An item is `None` if it is no such number.
    pub fn from_parts(items: impl ExactSizeIterator<Item = Option<u32>>) -> Option<Self> {
        let (mut parts, count, unit) = ([0; 7], items.len(), NANOS_PER_MILLI);
        for (part, item) in parts.iter_mut().zip(items) {
            *part = item?;
        }
        let clock = |parts: &[u32]| {
            let time = NaiveTime::from_hms_nano_opt(parts[0], parts[1], parts[2], parts[3])?;
            (time - NaiveTime::MIN).num_nanoseconds().map(i128::from)
        };
        if (2..=4).contains(&count) && parts[0] < 24 {
            return Some(Self { nanos: clock(&parts)?, is_span: true, written: Written::Parts, unit });
        }
        let date = NaiveDate::from_ymd_opt(parts[0].try_into().ok()?, parts[1], parts[2])?;
        let days = (date - DateTime::UNIX_EPOCH.date_naive()).num_days();
        let written = match count {
            3 => Written::Count { count: days, unit: NANOS_PER_DAY },
            5..=7 => Written::Parts,
            _ => return None,
        };
        let nanos = i128::from(days) * i128::from(NANOS_PER_DAY) + clock(&parts[3..])?;
        Some(Self { nanos, is_span: false, written, unit })
    }
}

impl<'a> Value<'a> {
    pub(super) fn text(text: &'a str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }

    pub(super) fn bytes(bytes: &'a [u8]) -> Self {
        Self::Bytes(Cow::Borrowed(bytes))
    }

    pub(super) fn unsigned(number: u64) -> Self {
        i64::try_from(number).map_or(Self::UInt(number), Self::Int)
    }

    /// Plain widening would make the float 0.1 greater than the literal 0.1.
    pub(super) fn float(number: f32) -> Self {
        Self::Double(number.to_string().parse().unwrap_or(f64::from(number)))
    }

    pub(super) fn both(first: Self, second: Self) -> Self {
        Self::Both(Box::new([first, second]))
    }

    pub(super) fn counted_time(count: i64, unit: i64, is_span: bool) -> Self {
        let nanos = i128::from(count) * i128::from(unit);
        Self::Time(Box::new(Time { nanos, is_span, written: Written::Count { count, unit }, unit }))
    }

    /// Returns the time of `count` units and some nanoseconds.
    pub(super) fn split_time(count: i64, unit: i64, nanos: i64, is_span: bool) -> Self {
        let nanos = i128::from(count) * i128::from(unit) + i128::from(nanos);
        Self::Time(Box::new(Time { nanos, is_span, written: Written::Parts, unit: NANOS_PER_MILLI }))
    }

    /// Returns the length of a text or of bytes.
    #[inline]
    pub(super) fn own_bytes(&self) -> usize {
        match self {
            Self::Text(text) | Self::Decimal(text) | Self::LongNumber(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::Both(both) => both.iter().map(Self::own_bytes).sum(),
            _ => 0,
        }
    }

    /// Copies what the value borrows.
    pub fn into_owned(self) -> Value<'static> {
        match self {
            Self::Null => Value::Null,
            Self::Bool(flag) => Value::Bool(flag),
            Self::Int(number) => Value::Int(number),
            Self::UInt(number) => Value::UInt(number),
            Self::Double(number) => Value::Double(number),
            Self::Decimal(text) => Value::Decimal(text.into_owned().into()),
            Self::LongNumber(text) => Value::LongNumber(text.into_owned().into()),
            Self::Text(text) => Value::Text(text.into_owned().into()),
            Self::Bytes(bytes) => Value::Bytes(bytes.into_owned().into()),
            Self::Time(time) => Value::Time(time),
            Self::UnnamedMember(number) => Value::UnnamedMember(number),
            Self::Both(both) => Value::Both(Box::new(both.map(Self::into_owned))),
            Self::Unset { default, has_presence } => {
                Value::Unset { default: Box::new(default.into_owned()), has_presence }
            }
            Self::List(items) => Value::List(items.into_iter().map(Self::into_owned).collect()),
            Self::Map(entries) => Value::Map(
                entries.into_iter().map(|(key, value)| (key.into_owned(), value.into_owned())).collect(),
            ),
            Self::Aliased(record, aliases) => Value::Aliased(Box::new(record.into_owned()), aliases),
            Self::Selected(fields) => {
                Value::Selected(fields.into_iter().map(|field| field.map(Self::into_owned)).collect())
            }
            Self::Skipped => Value::Skipped,
        }
    }
}
