//! The decoded parts of a payload, as CEL values.

use std::collections::HashMap;

use cel::common::types::{
    CelBool, CelBytes, CelDouble, CelInt, CelList, CelMap, CelMapKey, CelNull, CelString, CelUInt,
};
use cel::common::value::Val;
use weir_schema::decode::{NANOS_PER_SECOND, Selection, Time, Value, Written};

use crate::functions::{field, has_fields};
use crate::time::{LIKELY_SECONDS, Moment, Role};
use crate::value::{self, Digits, Note, noted};

/// A double holds every decimal number with this many digits.
const SAFE_DIGITS: usize = 15;

/// The selected parts of a value.
pub(crate) enum Decoded<'a> {
    Missing,
    Whole(Box<dyn Val + 'a>),
    /// In the order of the selection.
    Fields(Vec<Decoded<'a>>),
    /// A list or string.
    Skipped,
    /// A Protobuf field that is not set, and was not selected as a whole.
    Unset(Box<Decoded<'a>>),
}

/// What a payload has at a path.
pub(crate) enum Found<'a> {
    Missing,
    /// The value that this many names lead to has no fields.
    NoObject(usize),
    /// A value that was not decoded.
    Skipped {
        is_set: bool,
    },
    Value(&'a (dyn Val + 'a)),
}

impl<'a> Decoded<'a> {
    pub(crate) fn new(value: Value<'a>) -> Self {
        match value {
            Value::Selected(fields) => {
                Self::Fields(fields.into_iter().map(|field| field.map_or(Self::Missing, Self::new)).collect())
            }
            Value::Skipped => Self::Skipped,
            Value::Unset { default, .. } if matches!(*default, Value::Selected(_) | Value::Skipped) => {
                Self::Unset(Box::new(Self::new(*default)))
            }
            whole => Self::Whole(to_cel(whole)),
        }
    }

    /// Looks up a path of `selection`, with which this was decoded.
    pub(crate) fn find(&'a self, mut selection: &Selection, path: &'a [String]) -> Found<'a> {
        let (mut decoded, mut depth) = (self, 0);
        let mut value = loop {
            match (decoded, path.get(depth)) {
                (Self::Whole(value), _) => break &**value,
                (Self::Missing, _) => return Found::Missing,
                (_, None) => return Found::Skipped { is_set: !matches!(decoded, Self::Unset(_)) },
                (Self::Skipped, _) => return Found::NoObject(depth),
                (Self::Unset(default), _) => decoded = default,
                (Self::Fields(fields), Some(name)) => {
                    let Some((index, part)) = selection.field(name.as_bytes()) else { return Found::Missing };
                    (decoded, selection, depth) = (&fields[index], part, depth + 1);
                }
            }
        };
        for (depth, name) in path.iter().enumerate().skip(depth) {
            value = match field(value, name) {
                Some(field) => field,
                None if has_fields(value) => return Found::Missing,
                None => return Found::NoObject(depth),
            };
        }
        Found::Value(value)
    }
}

pub(crate) fn to_cel<'a>(value: Value<'a>) -> Box<dyn Val + 'a> {
    match value {
        Value::Null | Value::Selected(_) | Value::Skipped => value::unset(Box::new(CelNull)),
        Value::Bool(flag) => Box::new(CelBool::from(flag)),
        Value::Int(number) => Box::new(CelInt::from(number)),
        Value::UInt(number) => Box::new(CelUInt::from(number)),
        // The note tells such a double from one that the expression has computed.
        Value::Double(number) if LIKELY_SECONDS.contains(&number) => exact(number, &number.to_string()),
        Value::Double(number) => Box::new(CelDouble::from(number)),
        Value::Decimal(digits) => match digits.parse().unwrap_or(f64::NAN) {
            number if digits.len() > SAFE_DIGITS || digits.contains(['e', 'E']) => exact(number, &digits),
            number => to_cel(Value::Double(number)),
        },
        Value::Text(text) => Box::new(CelString::from(text)),
        Value::Bytes(bytes) => match bytes {
            std::borrow::Cow::Borrowed(bytes) => Box::new(CelBytes::from(bytes)),
            std::borrow::Cow::Owned(bytes) => Box::new(CelBytes::from(bytes)),
        },
        Value::Time(time) => to_time(*time),
        Value::UnnamedMember(number) => noted(Box::new(CelInt::from(number)), Note::UnnamedMember),
        Value::Both(both) => {
            let [first, second] = *both;
            match first {
                // The text `null` is no tombstone, but released versions read it as null.
                Value::Null => noted(
                    Box::new(CelNull),
                    Note::Unset(Some(Box::new(Note::Also(to_cel(second.into_owned()))))),
                ),
                first => noted(to_cel(first), Note::Also(to_cel(second.into_owned()))),
            }
        }
        Value::Unset { default, .. } => value::unset(to_cel(*default)),
        Value::List(items) => Box::new(CelList::from(items.into_iter().map(to_cel).collect::<Vec<_>>())),
        Value::Map(entries) => {
            let entry = |(key, value)| Some((CelMapKey::try_from(to_cel(key)).ok()?, to_cel(value)));
            Box::new(CelMap::from(entries.into_iter().filter_map(entry).collect::<HashMap<_, _>>()))
        }
    }
}

fn exact(number: f64, digits: &str) -> Box<dyn Val> {
    noted(Box::new(CelDouble::from(number)), Note::Exact(Digits::new(digits)))
}

fn to_time(Time { nanos, is_span, written }: Time) -> Box<dyn Val> {
    let moment = Moment { role: if is_span { Role::Span } else { Role::Instant }, ..Moment::instant(nanos) };
    match written {
        Written::Count { count, unit } => {
            noted(Box::new(CelInt::from(count)), Note::Time(Moment { unit, ..moment }))
        }
        Written::Seconds(seconds) => {
            noted(Box::new(CelDouble::from(seconds)), Note::Time(Moment { unit: NANOS_PER_SECOND, ..moment }))
        }
        // A time beyond CEL's range still compares as a number.
        Written::Parts => moment.to_native().unwrap_or_else(|_range| moment.to_number(false)),
    }
}
