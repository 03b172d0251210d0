//! The decoded parts of a payload, as CEL values.

use std::collections::HashMap;

use cel::common::types::{
    CelBool, CelBytes, CelDouble, CelInt, CelList, CelMap, CelMapKey, CelNull, CelString, CelUInt,
};
use cel::common::value::{CowVal, Val};
use weir_schema::decode::{NANOS_PER_SECOND, Selection, Time, Value, Written};

use crate::moment::Moment;
use crate::operand::Operand;
use crate::value::{self, Digits, Note, Origin, field, has_fields, noted};

/// The selected parts of a value.
pub(crate) enum Decoded<'a> {
    Missing,
    Whole(Operand<'a>),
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
            Value::Text(text) => Self::Whole(Operand::Text(text.into())),
            Value::Int(number) => Self::Whole(Operand::Int(number.into())),
            whole => Self::Whole(CowVal::Owned(to_cel(whole)).into()),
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
        Value::Null | Value::Selected(_) | Value::Skipped => value::unset(Box::new(CelNull), false),
        Value::Bool(flag) => Box::new(CelBool::from(flag)),
        Value::Int(number) => Box::new(CelInt::from(number)),
        Value::UInt(number) => Box::new(CelUInt::from(number)),
        Value::Double(number) => Box::new(CelDouble::from(number)),
        Value::Decimal(digits) => exact(&digits, Origin::Decimal),
        Value::LongNumber(digits) => exact(&digits, Origin::Message),
        Value::Text(text) => Box::new(CelString::from(text)),
        Value::Bytes(bytes) => match bytes {
            std::borrow::Cow::Borrowed(bytes) => Box::new(CelBytes::from(bytes)),
            std::borrow::Cow::Owned(bytes) => Box::new(CelBytes::from(bytes)),
        },
        Value::Time(time) => to_time(*time),
        Value::UnnamedMember(number) => noted(Box::new(CelInt::from(number)), Note::UnnamedMember),
        Value::Both(both) => {
            let [first, second] = *both;
            let also = Note::Also(to_cel(second.into_owned()).into());
            match first {
                // The text `null` is no tombstone, but released versions read it as null.
                Value::Null => {
                    noted(Box::new(CelNull), Note::Unset { inner: Some(Box::new(also)), is_absent: false })
                }
                first => noted(to_cel(first), also),
            }
        }
        Value::Unset { default, has_presence } => value::unset(to_cel(*default), has_presence),
        Value::Aliased(record, aliases) => noted(to_cel(*record), Note::Aliases(aliases)),
        Value::List(items) => Box::new(CelList::from(items.into_iter().map(to_cel).collect::<Vec<_>>())),
        Value::Map(entries) => {
            let entry = |(key, value)| Some((CelMapKey::try_from(to_cel(key)).ok()?, to_cel(value)));
            Box::new(CelMap::from(entries.into_iter().filter_map(entry).collect::<HashMap<_, _>>()))
        }
    }
}

fn exact(digits: &str, origin: Origin) -> Box<dyn Val> {
    let number = digits.parse().unwrap_or(f64::NAN);
    noted(Box::new(CelDouble::from(number)), Note::Exact(Digits::new(digits), origin))
}

fn to_time(time: Time) -> Box<dyn Val> {
    let moment = Moment::from(time);
    match time.written {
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
