//! A value of the payload that an extension declares by its path and type. It has the value that CEL reads
//! there. Where CEL fails because a member is absent, it is missing, unless it is [required](PayloadPath::is_required).

use std::borrow::Cow;
use std::fmt;

use weir_schema::decode::{
    Format, NANOS_PER_MILLI, PayloadRead, ReadExtent, Selection, Time, Undecodable, Value, Written,
    names_of_path,
};

use super::CellKind;

/// Whole doubles up to this size are exact.
const EXACT_DOUBLES: f64 = (1_u64 << 53) as f64;

/// A declared path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PayloadPath {
    /// The names that lead to the value.
    pub names: Vec<String>,
    /// The type that it must have.
    pub kind: PathKind,
    /// Whether a message fails if it has a schema definition, and neither that, the latest nor the payload has the path.
    pub is_required: bool,
}

/// The type as which a path is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PathKind {
    /// The string that JSON has for a string, an enum, a time or bytes.
    Text,
    /// An integer of 64 bits, or a time in the unit of the latest schema.
    Integer,
    /// A number that a double can hold. Its cell has the bits of a double.
    Float,
    /// Its cell is 0 or 1.
    Bool,
    /// Any value, as JSON.
    Json,
}

/// The value of a computed column in one message.
#[derive(Debug, PartialEq)]
pub(super) enum Computed<'a> {
    Missing,
    Text(Cow<'a, str>),
    Number(i64),
}

impl PathKind {
    /// The kinds, and their names in the contract.
    pub const NAMED: [(&'static str, Self); 5] = [
        ("text", Self::Text),
        ("i64", Self::Integer),
        ("f64", Self::Float),
        ("bool", Self::Bool),
        ("json", Self::Json),
    ];

    /// Returns what the values of this kind are, with an article.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Text => "a string",
            Self::Integer => "an integer of 64 bits",
            Self::Float => "a number",
            Self::Bool => "a bool",
            Self::Json => "a value",
        }
    }

    pub(super) fn cell_kind(self) -> CellKind {
        if matches!(self, Self::Text | Self::Json) { CellKind::Text } else { CellKind::Number }
    }

    /// Returns `None` if the value has another type, or would not be exact.
    fn convert<'a>(self, value: &Value<'a>) -> Option<Computed<'a>> {
        match (self, value) {
            (Self::Text, Value::Text(text)) => Some(Computed::Text(text.clone())),
            (_, Value::Null) | (Self::Json, Value::Unset { has_presence: true, .. }) => {
                Some(Computed::Missing)
            }
            (Self::Json, _) => Some(Computed::Text(value.to_string().into())),
            (_, Value::Unset { default, .. }) => self.convert(default),
            (Self::Text, Value::Both(_)) => self.convert(value.main_reading()),
            (_, Value::Both(readings)) => readings.iter().find_map(|reading| self.convert(reading)),
            (Self::Text, Value::Time(_) | Value::Bytes(_)) => Some(Computed::Text(
                value.to_string().strip_prefix('"')?.strip_suffix('"')?.to_owned().into(),
            )),
            (Self::Bool, Value::Bool(flag)) => Some(Computed::Number((*flag).into())),
            (Self::Integer, _) => integer(value).map(Computed::Number),
            (Self::Float, _) => float(value).map(|number| Computed::Number(number.to_bits().cast_signed())),
            (Self::Text | Self::Bool, _) => None,
        }
    }
}

fn integer(value: &Value<'_>) -> Option<i64> {
    match value {
        Value::Int(number) | Value::UnnamedMember(number) => Some(*number),
        Value::Double(number) => {
            (number.fract() == 0.0 && number.abs() < EXACT_DOUBLES).then_some(*number as i64)
        }
        Value::Decimal(digits) | Value::LongNumber(digits) => whole_digits(digits)?.parse().ok(),
        Value::Time(time) => match time.written {
            Written::Count { count, unit } if unit == time.unit => Some(count),
            // Avro's writers also round a finer time down.
            _ => time.nanos.div_euclid(time.unit.into()).try_into().ok(),
        },
        _ => None,
    }
}

/// A fraction is the nearest double, as in CEL. An integer must keep its digits.
fn float(value: &Value<'_>) -> Option<f64> {
    let of_digits = |digits: &str| {
        let number = digits.parse::<f64>().ok().filter(|number| number.is_finite())?;
        // Go and JavaScript write a large double with its shortest digits, and then zeros.
        let is_kept = |whole: &str| whole == format!("{number:.0}") || whole == number.to_string();
        (number.abs() < EXACT_DOUBLES || whole_digits(digits).is_none_or(is_kept)).then_some(number)
    };
    let of_integer = |number: i64| match number as f64 {
        small if small.abs() < EXACT_DOUBLES => Some(small),
        _ => of_digits(&number.to_string()),
    };
    match value {
        Value::Double(number) => Some(*number),
        Value::Int(number) | Value::UnnamedMember(number) => of_integer(*number),
        Value::UInt(number) => of_digits(&number.to_string()),
        Value::Decimal(digits) | Value::LongNumber(digits) => of_digits(digits),
        Value::Time(time) if is_in_its_unit(time) => of_integer(integer(value)?),
        _ => None,
    }
}

/// Returns the integer that a number in JSON's notation is, if it has no exponent.
fn whole_digits(number: &str) -> Option<&str> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    (!whole.contains(['e', 'E']) && fraction.bytes().all(|digit| digit == b'0')).then_some(whole)
}

/// Returns whether the number that CEL has for a time is in the unit of its schema.
fn is_in_its_unit(time: &Time) -> bool {
    match time.written {
        Written::Count { unit, .. } => unit == time.unit,
        Written::Parts => time.unit == NANOS_PER_MILLI,
        Written::Seconds(_) => false,
    }
}

impl PayloadPath {
    /// Parses the declaration of a path that is not required.
    ///
    /// # Errors
    /// Fails if the path or the name of its kind is invalid.
    pub fn new(path: &str, kind: &str) -> Result<Self, String> {
        let Some((_, kind)) = PathKind::NAMED.into_iter().find(|(name, _)| *name == kind) else {
            let names = PathKind::NAMED.map(|(name, _)| name).join(", ");
            return Err(format!(
                "the path {path:.200?} has the unknown type {kind:.20?}; expected one of {names}"
            ));
        };
        Ok(Self { names: names_of_path(path)?, kind, is_required: false })
    }

    /// Returns what it reads. A record or a list fails the message, unless it is read as JSON.
    pub fn read(&self) -> PayloadRead {
        let extent = if self.kind == PathKind::Json { ReadExtent::Whole } else { ReadExtent::Leaf };
        PayloadRead { path: self.names.iter().cloned().map(Some).collect(), extent }
    }

    /// Returns whether it is required, and the schemas of a format lack it.
    pub(super) fn is_gone_from(&self, format: &Format) -> bool {
        self.is_required && format.lacks_path(self.names.iter().map(|name| Some(name.as_str())))
    }

    /// Finds its value in a payload that has been decoded with `selection`, which has the path. Returns `None` if the
    /// payload does not have it, not even as null.
    pub(super) fn value_in<'a>(
        &self,
        payload: &Value<'a>,
        selection: &Selection,
    ) -> Result<Option<Computed<'a>>, Undecodable> {
        let (mut value, mut selection) = (payload, selection);
        for (depth, name) in self.names.iter().enumerate() {
            match member(value, selection, name) {
                Some(Some(found)) => (value, selection) = found,
                Some(None) => return Ok(None),
                None => {
                    let parent = Self { names: self.names[..depth].to_vec(), ..*self };
                    return Err(format!("{self} cannot be read, because {parent} is not an object").into());
                }
            }
        }
        self.kind.convert(value).map(Some).ok_or_else(|| self.mismatch(value).into())
    }

    /// Returns its value as JSON, for people: as the extension gets it, or as it is if it has another type. Returns `None`
    /// if the payload does not have it.
    pub(super) fn show(&self, payload: &Value<'_>, selection: &Selection) -> Option<String> {
        let Ok(computed) = self.value_in(payload, selection) else {
            return match self.kind {
                PathKind::Json => Some("(not in an object)".to_owned()),
                _ => Self { kind: PathKind::Json, ..self.clone() }.show(payload, selection),
            };
        };
        Some(match (computed?, self.kind) {
            (Computed::Missing, _) => Value::Null.to_string(),
            (Computed::Text(json), PathKind::Json) => json.into_owned(),
            (Computed::Text(text), _) => Value::Text(text).to_string(),
            (Computed::Number(flag), PathKind::Bool) => (flag != 0).to_string(),
            (Computed::Number(bits), PathKind::Float) => {
                Value::Double(f64::from_bits(bits.cast_unsigned())).to_string()
            }
            (Computed::Number(number), _) => number.to_string(),
        })
    }

    /// Says why a value cannot be read, and nothing of its content.
    #[cold]
    fn mismatch(&self, value: &Value<'_>) -> String {
        let value = value.main_reading();
        let (found, remedy) = match (self.kind, value) {
            (PathKind::Float, Value::Time(time)) if !is_in_its_unit(time) => (
                "a time that is not written in the unit of the latest schema",
                "; read it as an integer or as text",
            ),
            (
                PathKind::Float,
                Value::Int(_) | Value::UInt(_) | Value::Decimal(_) | Value::LongNumber(_) | Value::Time(_),
            ) => ("a number with more digits than a float has", "; read it as an integer or as a value"),
            (PathKind::Text | PathKind::Integer, Value::Time(_)) => ("a time that is out of range", ""),
            _ => (describe(value), ""),
        };
        let kind = if self.kind == PathKind::Float { "a float" } else { self.kind.describe() };
        format!("{self} is {found}, but the extension reads it as {kind}{remedy}")
    }
}

/// Formats as `payload.customer.tier`.
impl fmt::Display for PayloadPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.read().to_string() {
            _ if self.names.is_empty() => f.write_str("the payload"),
            path if path.starts_with('[') => write!(f, "payload{path}"),
            path => write!(f, "payload.{path}"),
        }
    }
}

/// Returns a member with its selection, if there is one. Returns `None` if the value can have no members.
#[expect(clippy::option_option, reason = "the two kinds of absence differ")]
fn member<'v, 'a, 's>(
    value: &'v Value<'a>,
    selection: &'s Selection,
    name: &str,
) -> Option<Option<(&'v Value<'a>, &'s Selection)>> {
    match value {
        Value::Selected(values) => Some(
            selection.field(name.as_bytes()).and_then(|(index, part)| Some((values[index].as_ref()?, part))),
        ),
        Value::Map(entries) => {
            let entry = entries.iter().rfind(|(key, _)| match key {
                Value::Text(key) => key == name,
                // Protobuf's integers and bools are named as in JSON.
                _ => key.to_string() == name,
            });
            Some(entry.map(|(_, value)| (value, selection)))
        }
        Value::Aliased(record, aliases) => Some(
            member(record, selection, name)?.or_else(|| member(record, selection, aliases.member(name)?)?),
        ),
        Value::Null => Some(None),
        Value::Unset { default, .. } => member(default, selection, name),
        // A second reading has the nulls that the producer has left out.
        Value::Both(both) => {
            Some(member(&both[0], selection, name)?.or_else(|| member(&both[1], selection, name).flatten()))
        }
        _ => None,
    }
}

/// Names the type of a value, and nothing of its content.
fn describe(value: &Value<'_>) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a bool",
        Value::Int(_) => "an integer",
        Value::UInt(_) | Value::Double(_) | Value::Decimal(_) | Value::LongNumber(_) => {
            "a number that is not an exact integer of 64 bits"
        }
        Value::Text(_) => "a string",
        Value::Bytes(_) => "bytes",
        Value::Time(_) => "a time",
        Value::UnnamedMember(_) => "the number of an enum's member",
        Value::Both(both) => describe(&both[0]),
        Value::Unset { default, .. } => describe(default),
        Value::List(_) | Value::Skipped => "a list",
        Value::Map(_) | Value::Aliased(..) | Value::Selected(_) => "an object",
    }
}
