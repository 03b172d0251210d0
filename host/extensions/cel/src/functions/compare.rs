//! Equality and order.

#![expect(clippy::needless_pass_by_value, reason = "the library's signature")]

use std::borrow::Cow;
use std::cmp::Ordering;
use std::iter::successors;

use cel::ExecutionError;
use cel::common::types::{CelBytes, CelInt, CelList, CelMap, CelOptional, Kind};
use cel::common::value::{CowVal, Val};

use super::{Args, CallResult, wrong_types};
use crate::budget::{self, BYTES_PER_STEP};
use crate::failure::refused;
use crate::moment::{DATE_BYTES, Moment, Role, starts_with_date};
use crate::unit::Unit;
use crate::value::{self, Digits, Note, Origin, any_alternative, class, kind, note, readings};
use crate::{time, topic};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Ordered(Ordering),
    /// One of two numbers is NaN.
    Unordered,
    /// The types have no common order.
    Unrelated,
}

pub(super) fn ordered<'v, const IS_LESS: bool, const OR_EQUAL: bool>(
    left: &(dyn Val + 'v),
    right: &(dyn Val + 'v),
) -> Result<bool, ExecutionError> {
    match relate(left, right)? {
        Relation::Ordered(order) => {
            decide(
                order,
                left,
                right,
                |order| if order.is_eq() { OR_EQUAL } else { order.is_lt() == IS_LESS },
            )
        }
        Relation::Unordered => Ok(false),
        Relation::Unrelated => {
            Err(refused(format!("cannot compare {} and {}", left.get_type().name(), right.get_type().name())))
        }
    }
}

/// Returns the `result` of two values' order. Fails if they may have been meant as times that give another one.
#[inline]
fn decide(
    order: Ordering,
    left: &dyn Val,
    right: &dyn Val,
    result: impl Fn(Ordering) -> bool,
) -> Result<bool, ExecutionError> {
    let differs = |other: Ordering| result(other) != result(order);
    if let (Some(left), Some(right)) = (value::text(left), value::text(right)) {
        return match starts_with_date(left)
            && starts_with_date(right)
            && order_as_times(left, right).is_some_and(differs)
        {
            true => Err(refused(
                "two times are compared as text, which differs from their order in time; put timestamp(...) around one",
            )),
            false => Ok(result(order)),
        };
    }
    match orders_in_other_units(left, right).find(|(other, _)| differs(*other)) {
        Some((_, unit)) => Err(unit.error()),
        None => Ok(result(order)),
    }
}

/// Returns the order of two texts that start with dates, if they are times and may have another order as text.
fn order_as_times(left: &str, right: &str) -> Option<Ordering> {
    fn form(text: &str) -> (usize, Option<&u8>, &str) {
        let zone = text.rfind(['Z', '+', '-']).filter(|start| *start > DATE_BYTES);
        (text.len(), text.as_bytes().get(DATE_BYTES), zone.map_or("", |start| &text[start..]))
    }
    if form(left) == form(right) {
        return None;
    }
    // Beside one with an offset, a local time may well be meant in that zone.
    let ((left, has_offset), (right, other_has_offset)) =
        (Moment::parse_loosely(left)?, Moment::parse_loosely(right)?);
    (has_offset == other_has_offset).then(|| left.nanos.cmp(&right.nanos))
}

#[inline]
fn orders_in_other_units(left: &dyn Val, right: &dyn Val) -> impl Iterator<Item = (Ordering, &'static Unit)> {
    let of = |own: &dyn Val, other: &dyn Val| {
        let time = Moment::of(own)?;
        Some(time.doubtful_orders(own, other, Moment::of(other).or_else(|| spelled(other))))
    };
    let (left, right) = readings(left, right);
    let reversed =
        of(right, left).into_iter().flatten().flatten().map(|(order, unit)| (order.reverse(), unit));
    of(left, right).into_iter().flatten().flatten().chain(reversed)
}

/// Returns the time that a value spells out in a comparison.
fn spelled(value: &dyn Val) -> Option<Moment> {
    let short = |text| Moment::parse_date(text).or_else(|| Moment::parse_span(text));
    Moment::spelled(value).or_else(|| short(value::text(value)?))
}

/// `math.least` and `math.greatest`, of a list or of one number.
pub(super) fn extreme<'b, 'v, const IS_LEAST: bool>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let name = if IS_LEAST { "math.least" } else { "math.greatest" };
    let items: Vec<&(dyn Val + 'v)> = match args[0].downcast_ref::<CelList>() {
        Some(list) => list.iter().map(|item| &**item).collect(),
        None => vec![&*args[0]],
    };
    let mut best = *items.first().ok_or_else(|| refused(format!("{name} needs at least one number")))?;
    for item in items {
        match relate(item, best)? {
            Relation::Ordered(order) if value::is_number(item) => {
                let is_better =
                    decide(order, item, best, |order| order.is_ne() && order.is_lt() == IS_LEAST)?;
                best = if is_better { item } else { best };
            }
            _ => return Err(wrong_types(name, &[best, item])),
        }
    }
    Ok(CowVal::Owned(best.clone_as_boxed()))
}

/// Takes time that is linear in the smaller operand.
pub(super) fn equal<'v>(left: &(dyn Val + 'v), right: &(dyn Val + 'v)) -> Result<bool, ExecutionError> {
    if let Some(order) = plain_order(left, right) {
        return if value::text(left).is_some() {
            decide(order, left, right, Ordering::is_eq)
        } else {
            Ok(order.is_eq())
        };
    }
    let is_named =
        |own, name| topic::names(own).zip(value::text(name)).is_some_and(|(all, it)| all.contains(&it));
    if is_named(left, right) || is_named(right, left) {
        return Ok(true);
    }
    if let (Some(left), Some(right)) = (left.downcast_ref::<CelList>(), right.downcast_ref::<CelList>()) {
        let pairs = left.iter().zip(right.inner()).map(|(left, right)| equal(&**left, &**right));
        return if left.len() == right.len() { all(pairs) } else { Ok(false) };
    }
    if let (Some(left), Some(other)) = (left.downcast_ref::<CelMap>(), right.downcast_ref::<CelMap>()) {
        let entries =
            left.iter().map(|(key, left)| match right.as_indexer().map(|right| right.get(key.inner())) {
                Some(Ok(right)) => equal(&**left, &*right),
                _ => Ok(false),
            });
        return if left.len() == other.len() { all(entries) } else { Ok(false) };
    }
    let inner = |value: &'_ (dyn Val + 'v)| {
        value.downcast_ref::<CelOptional>().is_some_and(|it| it.option().is_some())
    };
    if inner(left) && inner(right) {
        let [left, right] =
            [left, right].map(|it| it.downcast_ref::<CelOptional>().and_then(CelOptional::option));
        return left.zip(right).map_or(Ok(false), |(left, right)| equal(left, right));
    }
    let is_cell = |value: &dyn Val| matches!(note(value), Some(Note::Cell));
    let is_typed = |value: &dyn Val| value::is_number(value) || kind(value) == Kind::Boolean;
    let is_equal = match relate(left, right)? {
        Relation::Unrelated if (is_cell(left) && is_typed(right)) || (is_cell(right) && is_typed(left)) => {
            return Err(refused(
                "a table's cell is a string; convert it with int(...), double(...) or bool(...)",
            ));
        }
        Relation::Ordered(order) => decide(order, left, right, Ordering::is_eq)?,
        Relation::Unordered => false,
        Relation::Unrelated => kind(left) == kind(right) && left.equals(right),
    };
    Ok(is_equal || is_other_reading(left, right) || is_other_reading(right, left))
}

/// Returns whether `other` is a further reading of `own`, as a string or as bytes.
fn is_other_reading(own: &dyn Val, other: &dyn Val) -> bool {
    match other.downcast_ref::<CelBytes>() {
        // Python writes bytes in JSON as text, which may happen to be valid base64.
        Some(bytes) => {
            any_alternative(own).is_some_and(|second| kind(second) == Kind::Bytes)
                && value::text(own).is_some_and(|text| text.as_bytes() == bytes.inner())
        }
        None if kind(other) == Kind::String => {
            successors(any_alternative(own), |reading| any_alternative(*reading)).any(|it| it.equals(other))
        }
        None => false,
    }
}

fn all(mut results: impl Iterator<Item = Result<bool, ExecutionError>>) -> Result<bool, ExecutionError> {
    results.find(|result| !matches!(result, Ok(true))).unwrap_or(Ok(true))
}

/// Orders two strings or two integers without notes, which is the usual case.
#[inline]
pub(crate) fn plain_order(left: &dyn Val, right: &dyn Val) -> Option<Ordering> {
    if left.as_indexer().is_some() || right.as_indexer().is_some() {
        return None;
    }
    match value::text(left) {
        Some(left) => Some(left.cmp(value::text(right)?)),
        None => Some(left.downcast_ref::<CelInt>()?.cmp(right.downcast_ref::<CelInt>()?)),
    }
}

/// Orders a double without a note and a number that has at most the digits of a literal.
#[inline]
fn double_order(left: &dyn Val, right: &dyn Val) -> Option<Ordering> {
    let is_plain = left.as_indexer().is_none()
        && value::double(left).is_some()
        && value::is_number(right)
        && (right.as_indexer().is_none() || value::origin(right) == Some(Origin::Literal));
    left.as_comparer().filter(|_| is_plain)?.compare(right).ok()
}

fn relate<'v>(left: &(dyn Val + 'v), right: &(dyn Val + 'v)) -> Result<Relation, ExecutionError> {
    if let Some(order) = plain_order(left, right).or_else(|| double_order(left, right)) {
        return Ok(Relation::Ordered(order));
    }
    let (left, right) = readings(left, right);
    let by_time = match (Moment::of(left), Moment::of(right)) {
        (Some(_), Some(_))
            if time::is_native(left) && time::is_native(right) && kind(left) != kind(right) =>
        {
            None
        }
        (Some(left), Some(right)) => Some(Relation::Ordered(left.nanos.cmp(&right.nanos))),
        (Some(moment), None) => relate_time(moment, time::is_native(left), right)?,
        (None, Some(moment)) => {
            relate_time(moment, time::is_native(right), left)?.map(|relation| match relation {
                Relation::Ordered(order) => Relation::Ordered(order.reverse()),
                other => other,
            })
        }
        (None, None) if kind(left) == Kind::List && kind(right) == Kind::List => {
            Moment::spelled(left).map(|left| relate_time(left, false, right)).transpose()?.flatten()
        }
        (None, None) => None,
    };
    if let Some(relation) = by_time {
        return Ok(relation);
    }
    if class(left) != class(right) {
        let is_unnamed =
            |own, other| matches!(note(own), Some(Note::UnnamedMember)) && kind(other) == Kind::String;
        if is_unnamed(left, right) || is_unnamed(right, left) {
            return Err(refused(
                "the producer wrote an enum as its number, and the schema has only the symbols; compare the number",
            ));
        }
        return Ok(Relation::Unrelated);
    }
    Ok(match left.as_comparer().map(|left| left.compare(right)) {
        Some(Ok(Ordering::Equal)) if value::is_number(left) => {
            Relation::Ordered(compare_digits(left, right)?)
        }
        Some(Ok(order)) => Relation::Ordered(order),
        Some(Err(_nan)) if value::is_number(left) => Relation::Unordered,
        _ => Relation::Unrelated,
    })
}

/// Relates a time to a value that is none. Returns `None` if their plain values decide.
fn relate_time(moment: Moment, is_native: bool, other: &dyn Val) -> Result<Option<Relation>, ExecutionError> {
    let ordered = |nanos: i128| Relation::Ordered(moment.nanos.cmp(&nanos));
    match value::double(other) {
        _ if value::is_number(other) && !is_native => Ok(None),
        Some(number) if moment.scale(other).is_none() => {
            Ok(Some(0.0.partial_cmp(&number).map_or(Relation::Unordered, Relation::Ordered)))
        }
        _ if value::is_number(other) => Ok(moment.scale(other).map(ordered)),
        _ => {
            let text = value::text(other);
            let fits = |spelled: &Moment| moment.role == spelled.role || moment.role == Role::Either;
            // Another string, such as "" or "n/a", is simply not that number.
            let is_meant = |text: &str| is_native || text.starts_with(|first: char| first.is_ascii_digit());
            match (spelled(other).filter(fits), moment.role) {
                (Some(spelled), _) => Ok(Some(ordered(spelled.nanos))),
                (None, _) if !text.is_some_and(is_meant) => Ok(None),
                (None, Role::Span) => {
                    Err(refused("a string that is compared with a duration is not one, such as \"1.5s\""))
                }
                (None, _) => Err(refused(
                    "a string that is compared with a timestamp is not an RFC 3339 time or a date",
                )),
            }
        }
    }
}

/// Orders two numbers that are equal as doubles.
fn compare_digits(left: &dyn Val, right: &dyn Val) -> Result<Ordering, ExecutionError> {
    fn digits<'b>(number: &'b (dyn Val + '_)) -> Option<Cow<'b, Digits>> {
        match note(number) {
            Some(Note::Exact(digits, _)) => Some(Cow::Borrowed(digits)),
            _ => Some(Cow::Owned(Digits::new(&value::integer(number)?.to_string()))),
        }
    }
    let origins = [left, right].map(value::origin);
    let has = |origin| origins.contains(&Some(origin));
    let is_exact = has(Origin::Decimal) || (has(Origin::Message) && !has(Origin::Literal));
    let Some((left, right)) = is_exact.then(|| digits(left).zip(digits(right))).flatten() else {
        return Ok(Ordering::Equal);
    };
    budget::charge(left.len().min(right.len()) / BYTES_PER_STEP)?;
    Ok(left.compare(&right))
}
