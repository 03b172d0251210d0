//! Values with a note: something that the message says about a value, and its CEL type cannot.
//!
//! To the library, such a value is its plain value, so an expression that ignores the note keeps its meaning. Only
//! weir's own [`functions`](crate::functions) read the note.

use std::any::Any;
use std::cmp::Ordering;
use std::sync::Arc;

use cel::ExecutionError;
use cel::common::traits::{
    Adder, Comparer, Container, Divider, Indexer, Iterable, Modder, Multiplier, Negator, Sizer, Subtractor,
    Zeroer,
};
use cel::common::types::{
    CelBool, CelDouble, CelInt, CelMap, CelMapKey, CelNull, CelString, CelUInt, DYN_TYPE, Kind, Type,
};
use cel::common::value::{Builtin, BuiltinRef, CowVal, StaticVal, Val};
use weir_schema::decode::Aliases;

use crate::moment::Moment;

#[derive(Clone, Debug)]
pub(crate) enum Note {
    /// The number is a time.
    Time(Moment),
    /// The double stands for this number.
    Exact(Digits, Origin),
    /// The number is an enum member whose symbol is unknown.
    UnnamedMember,
    /// The string is a cell of a table, which may look like a number.
    Cell,
    /// The string is the topic, which equals each of its [names](crate::topic).
    Topic,
    /// The value can also be read as this one.
    Also(Arc<dyn Val>),
    /// The map is a record whose fields have former names.
    Aliases(Aliases),
    /// The field is null or has its default because it is not set, so `has` is false.
    Unset {
        inner: Option<Box<Note>>,
        /// Whether it is a Protobuf field whose default only stands in for a missing value.
        is_absent: bool,
    },
}

/// Where the digits of a double come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A number in the message that its schema declares to be exact.
    Decimal,
    /// Any other number in the message. It equals the literal that rounds to the same double.
    Message,
    Literal,
}

#[derive(Clone, Debug)]
struct Noted<'v> {
    plain: Box<dyn Val + 'v>,
    note: Note,
}

/// The index at which a [`Noted`] has its note. The library offers no other way to reach it.
static NOTE_INDEX: Note = Note::UnnamedMember;

pub(crate) fn noted<'v>(plain: Box<dyn Val + 'v>, note: Note) -> Box<dyn Val + 'v> {
    Box::new(Noted { plain, note })
}

/// Marks a value as that of a field which is not set.
pub(crate) fn unset<'v>(value: Box<dyn Val + 'v>, is_absent: bool) -> Box<dyn Val + 'v> {
    let inner = note(&*value).cloned().map(Box::new);
    noted(value, Note::Unset { inner, is_absent })
}

#[inline]
fn outer_note<'b>(value: &'b (dyn Val + '_)) -> Option<&'b Note> {
    match value.as_indexer()?.get(&NOTE_INDEX) {
        Ok(CowVal::Borrowed(note)) => note.downcast_ref(),
        _ => None,
    }
}

/// Returns the note of a value that is not a list or map.
#[inline]
pub(crate) fn note<'b>(value: &'b (dyn Val + '_)) -> Option<&'b Note> {
    if matches!(kind(value), Kind::List | Kind::Map) {
        return None;
    }
    match outer_note(value)? {
        Note::Unset { inner, .. } => inner.as_deref(),
        note => Some(note),
    }
}

pub(crate) fn origin(value: &dyn Val) -> Option<Origin> {
    if let Note::Exact(_, origin) = note(value)? { Some(*origin) } else { None }
}

pub(crate) fn is_unset(value: &dyn Val) -> bool {
    matches!(outer_note(value), Some(Note::Unset { .. }))
}

#[inline]
pub(crate) fn is_absent(value: &dyn Val) -> bool {
    matches!(outer_note(value), Some(Note::Unset { is_absent: true, .. }))
}

/// Returns the second reading of a value.
#[inline]
pub(crate) fn alternative<'b>(value: &'b (dyn Val + '_)) -> Option<&'b (dyn Val + 'static)> {
    if let Note::Also(other) = note(value)? { Some(&**other) } else { None }
}

/// Returns the second reading of any value. For a map, it may be a map of the null fields that the producer left out.
pub(crate) fn any_alternative<'b>(value: &'b (dyn Val + '_)) -> Option<&'b (dyn Val + 'static)> {
    if let Some(Note::Also(other)) = outer_note(value) { Some(&**other) } else { alternative(value) }
}

/// Returns the reading of a value that is a string, or else the value.
pub(crate) fn as_text<'b, 'v>(value: &'b (dyn Val + 'v)) -> &'b (dyn Val + 'v) {
    match any_alternative(value) {
        Some(second) if kind(second) == Kind::String && kind(value) != Kind::String => second,
        _ => value,
    }
}

/// Returns the readings in which two operands meet: a second reading replaces one that does not fit the other operand.
pub(crate) fn readings<'b, 'v>(
    left: &'b (dyn Val + 'v),
    right: &'b (dyn Val + 'v),
) -> (&'b (dyn Val + 'v), &'b (dyn Val + 'v)) {
    let fitting = |own: &'b (dyn Val + 'v), other: &dyn Val| -> &'b (dyn Val + 'v) {
        match alternative(own) {
            Some(second) if class(second) == class(other) && class(own) != class(other) => second,
            // `string(timestamp)` is also its milliseconds.
            Some(second) if is_digits(second) && is_digits(other) => second,
            _ => own,
        }
    };
    match (alternative(left), alternative(right)) {
        (Some(left), Some(right)) if is_number(left) && is_number(right) => (left, right),
        (None, None) => (left, right),
        _ => {
            let left = fitting(left, right);
            (left, fitting(right, left))
        }
    }
}

#[inline]
pub(crate) fn kind(value: &dyn Val) -> Kind {
    value.get_type().kind()
}

/// Returns the kind, with one for all numbers.
#[inline]
pub(crate) fn class(value: &dyn Val) -> Kind {
    match kind(value) {
        Kind::Int | Kind::UInt => Kind::Double,
        other => other,
    }
}

pub(crate) fn is_number(value: &dyn Val) -> bool {
    class(value) == Kind::Double
}

fn is_digits(value: &dyn Val) -> bool {
    text(value).is_some_and(|text| text.bytes().all(|byte| byte.is_ascii_digit()))
}

#[inline]
pub(crate) fn text<'b>(value: &'b (dyn Val + '_)) -> Option<&'b str> {
    value.downcast_ref::<CelString>().map(CelString::inner)
}

#[inline]
pub(crate) fn integer(value: &dyn Val) -> Option<i128> {
    let signed = value.downcast_ref::<CelInt>().map(|number| i128::from(*number.inner()));
    signed.or_else(|| value.downcast_ref::<CelUInt>().map(|number| i128::from(*number.inner())))
}

#[inline]
pub(crate) fn double(value: &dyn Val) -> Option<f64> {
    value.downcast_ref::<CelDouble>().map(|number| *number.inner())
}

#[inline]
pub(crate) fn boolean<'b, 'v>(value: bool) -> CowVal<'b, 'v> {
    CowVal::Borrowed(if value { &CelBool::TRUE } else { &CelBool::FALSE })
}

pub(crate) fn is_null(value: &dyn Val) -> bool {
    value.downcast_ref::<CelNull>().is_some()
}

/// Returns the name of the member of a record that an alias stands for.
pub(crate) fn behind_alias<'b>(record: &'b (dyn Val + '_), alias: &str) -> Option<&'b str> {
    match outer_note(record)? {
        Note::Aliases(aliases) => aliases.member(alias),
        // Its omitted nulls have the same aliases.
        Note::Also(omitted) => behind_alias(&**omitted, alias),
        _ => None,
    }
}

/// Returns a field of a value by its name or an alias, or `None` if the value is not a map or lacks the field.
pub(crate) fn field<'a>(value: &'a (dyn Val + 'a), name: &'a str) -> Option<&'a (dyn Val + 'a)> {
    member(value, name).or_else(|| member(value, behind_alias(value, name)?))
}

fn member<'a>(value: &'a (dyn Val + 'a), name: &'a str) -> Option<&'a (dyn Val + 'a)> {
    let get = |map: &'a (dyn Val + 'a)| map.downcast_ref::<CelMap>()?.inner().get(&CelMapKey::from(name));
    get(value).or_else(|| get(any_alternative(value)?)).map(|field| &**field)
}

/// Returns whether it makes sense to ask a value for a field. A null in a message has none, and is no error.
pub(crate) fn has_fields(value: &dyn Val) -> bool {
    kind(value) == Kind::Map || (is_null(value) && is_unset(value))
}

/// A decimal number of any length: `0.DIGITS` times ten to the power of `exponent`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Digits {
    sign: i8,
    exponent: i64,
    /// Without leading and trailing zeros.
    digits: Box<str>,
}

impl Digits {
    /// Takes a number in JSON's notation.
    pub(crate) fn new(number: &str) -> Self {
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let exponent =
            exponent.parse().unwrap_or(if exponent.starts_with('-') { i64::MIN } else { i64::MAX });
        let unsigned = mantissa.trim_start_matches('-');
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let all = [whole, fraction].concat();
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Self { sign: 0, exponent: 0, digits: Box::default() };
        }
        Self {
            sign: if mantissa.starts_with('-') { -1 } else { 1 },
            exponent: exponent.saturating_add(significant.len() as i64 - fraction.len() as i64),
            digits: significant.trim_end_matches('0').into(),
        }
    }

    /// Returns the number if it is an `int` or a `uint`.
    pub(crate) fn to_integer(&self) -> Option<Box<dyn Val>> {
        let width =
            usize::try_from(self.exponent).ok().filter(|width| (self.digits.len()..=20).contains(width))?;
        let number = format!("0{:0<width$}", self.digits).parse::<i128>().ok()? * i128::from(self.sign);
        Some(match i64::try_from(number) {
            Ok(number) => Box::new(CelInt::from(number)),
            Err(_large) => Box::new(CelUInt::from(u64::try_from(number).ok()?)),
        })
    }

    /// Returns the number without an exponent or needless zeros, unless it is longer than any database's.
    pub(crate) fn to_plain(&self) -> Option<String> {
        const MAX_PLAIN_DIGITS: usize = 1000;
        let width = usize::try_from(self.exponent.unsigned_abs())
            .ok()
            .filter(|width| self.len().max(*width) <= MAX_PLAIN_DIGITS)?;
        let sign = if self.sign < 0 { "-" } else { "" };
        let digits = &self.digits;
        Some(match self.exponent {
            _ if self.sign == 0 => "0".to_owned(),
            ..=0 => format!("{sign}0.{}{digits}", "0".repeat(width)),
            _ if width >= digits.len() => format!("{sign}{digits:0<width$}"),
            _ => format!("{sign}{}.{}", &digits[..width], &digits[width..]),
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.digits.len()
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { magnitude.reverse() } else { magnitude })
    }
}

impl Val for Note {
    fn get_type(&self) -> &Type {
        Self::cel_type()
    }

    fn cel_type() -> &'static Type {
        &DYN_TYPE
    }

    fn clone_as_boxed<'v>(&self) -> Box<dyn Val + 'v> {
        Box::new(self.clone())
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }
}

impl StaticVal for Note {}

macro_rules! delegate {
    ($($method:ident: $capability:ident),*; $($plain_method:ident: $plain_capability:ident),*) => {
        $(fn $method<'b, 'w>(&'b self) -> Option<&'b (dyn $capability + 'w)> where Self: 'w {
            self.plain.$method()
        })*
        $(fn $plain_method(&self) -> Option<&dyn $plain_capability> {
            self.plain.$plain_method()
        })*
    };
}

impl Val for Noted<'_> {
    delegate!(
        as_adder: Adder, as_divider: Divider, as_iterable: Iterable, as_modder: Modder, as_multiplier: Multiplier,
        as_negator: Negator, as_subtractor: Subtractor;
        as_any: Any, as_comparer: Comparer, as_container: Container, as_sizer: Sizer, as_zeroer: Zeroer
    );

    fn get_type(&self) -> &Type {
        self.plain.get_type()
    }

    fn cel_type() -> &'static Type {
        &DYN_TYPE
    }

    fn equals(&self, other: &dyn Val) -> bool {
        self.plain.equals(other)
    }

    fn as_indexer<'b, 'w>(&'b self) -> Option<&'b (dyn Indexer + 'w)>
    where
        Self: 'w,
    {
        Some(self)
    }

    fn clone_as_boxed<'w>(&self) -> Box<dyn Val + 'w>
    where
        Self: 'w,
    {
        Box::new(self.clone())
    }

    fn as_builtin<'b, 'w>(&'b self) -> BuiltinRef<'b, 'w>
    where
        Self: 'w,
    {
        self.plain.as_builtin()
    }

    fn into_builtin<'w>(self: Box<Self>) -> Option<Builtin<'w>>
    where
        Self: 'w,
    {
        self.plain.into_builtin()
    }
}

impl Indexer for Noted<'_> {
    fn get<'b, 'w>(&'b self, index: &dyn Val) -> Result<CowVal<'b, 'w>, ExecutionError>
    where
        Self: 'w,
    {
        match (index.downcast_ref::<Note>(), self.plain.as_indexer()) {
            (Some(_), _) => Ok(CowVal::Borrowed(&self.note)),
            (None, Some(plain)) => plain.get(index),
            (None, None) => {
                Err(ExecutionError::no_such_overload("[]", vec![self.get_type().name().to_owned()]))
            }
        }
    }

    fn steal<'w>(self: Box<Self>, index: &dyn Val) -> Result<Box<dyn Val + 'w>, ExecutionError>
    where
        Self: 'w,
    {
        self.get(index).map(CowVal::into_owned)
    }
}
