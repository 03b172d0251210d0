//! Conversions between types.

#![expect(clippy::needless_pass_by_value, reason = "the library's signature")]

use cel::ExecutionError;
use cel::common::types::{CelString, Kind};
use cel::common::value::{CowVal, Val};
use weir_schema::decode::NANOS_PER_SECOND;

use super::{Args, CallResult, library, wrong_types};
use crate::budget;
use crate::failure::refused;
use crate::moment::{Moment, Role};
use crate::operand::Operand;
use crate::time;
use crate::value::{self, Note, Origin, alternative, kind, noted};

/// `int`. A property is always a string, so its conversion is frequent, and is done without the library.
pub(crate) fn to_int<'a>(operand: &Operand<'a>) -> Result<Operand<'a>, ExecutionError> {
    match operand {
        Operand::Text(text) if let Ok(number) = text.inner().parse::<i64>() => {
            Ok(Operand::Int(number.into()))
        }
        _ => number("int", &**operand).map(Operand::from),
    }
}

/// `int`, `uint` or `double`. A time stays one.
pub(super) fn number<'b, 'v>(name: &str, operand: &(dyn Val + 'v)) -> CallResult<'b, 'v> {
    let operand = alternative(operand).filter(|second| value::is_number(*second)).unwrap_or(operand);
    let converted = match (Moment::of(operand), exact_integer(operand)) {
        (Some(moment), _) => {
            let millis = time::is_native(operand).then(|| moment.to_millis());
            let number = library(name, millis.as_deref().unwrap_or(operand))?;
            let nanos = moment.scale(&*number).unwrap_or(moment.nanos);
            noted(number, Note::Time(Moment { nanos, ..moment }))
        }
        (None, Some(integer)) => library(name, &*integer)?,
        (None, None) => library(name, operand)?,
    };
    Ok(CowVal::Owned(converted))
}

pub(super) fn string<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let operand = &*args[0];
    // The topic's text has no other names.
    let topic = || {
        value::text(operand).filter(|_| matches!(value::note(operand), Some(Note::Topic))).map(str::to_owned)
    };
    let text = match all_digits(operand).or_else(topic) {
        Some(digits) => Box::new(CelString::from(digits)),
        None => library("string", exact_integer(operand).as_deref().unwrap_or(value::as_text(operand)))?,
    };
    budget::charge_value(&*text)?;
    Ok(CowVal::Owned(match Moment::of(operand).filter(|_| time::is_native(operand)) {
        // Released versions gave the milliseconds, which an expression may compare with a property.
        Some(moment) => noted(text, Note::Also(library("string", &*moment.to_millis())?.into())),
        None => text,
    }))
}

/// `timestamp`. As in standard CEL, a plain number is seconds.
pub(crate) fn to_timestamp(operand: &dyn Val) -> Result<Box<dyn Val>, ExecutionError> {
    let seconds =
        || Moment { unit: NANOS_PER_SECOND, ..Moment::instant(0) }.scale(operand).map(Moment::instant);
    // An event time that does not look like milliseconds counts as a plain number.
    let time = Moment::of(operand).filter(|time| time.role != Role::Instant || time.doubt.is_none());
    match time.or_else(|| Moment::spelled(operand)).or_else(seconds) {
        Some(moment) if moment.role != Role::Span => Moment { role: Role::Instant, ..moment }.to_native(),
        None if kind(operand) == Kind::String => {
            Err(refused("timestamp(...) expects an RFC 3339 time, such as \"2025-01-31T12:00:00Z\""))
        }
        _ => Err(wrong_types("timestamp", &[operand])),
    }
}

/// `duration`.
pub(crate) fn to_duration(operand: &dyn Val) -> Result<Box<dyn Val>, ExecutionError> {
    let listed = || Moment::spelled(operand).filter(|moment| moment.role == Role::Span);
    match (Moment::of(operand).or_else(listed), value::text(operand).map(Moment::parse_span)) {
        (Some(moment), _) if moment.role != Role::Instant => {
            Moment { role: Role::Span, ..moment }.to_native()
        }
        (_, Some(Some(moment))) => moment.to_native(),
        (_, Some(None)) => Err(refused("duration(...) expects a duration, such as \"1h30m\"")),
        _ => Err(wrong_types("duration", &[operand])),
    }
}

pub(super) fn calendar<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let operand = &*args[0];
    match Moment::of(operand).or_else(|| Moment::spelled(operand)) {
        Some(moment) => moment.to_native().map(CowVal::Owned),
        None if value::is_number(operand) => Err(refused(
            "a calendar function needs a time, and a plain number has no unit; write timestamp(seconds) or \
             (timestamp(0) + milliseconds)",
        )),
        None => {
            Err(refused(format!("a calendar function needs a time, found {}", operand.get_type().name())))
        }
    }
}

/// Returns an integer or decimal of the message as text, if its double has lost digits of it.
pub(super) fn all_digits(operand: &dyn Val) -> Option<String> {
    let Note::Exact(digits, origin @ (Origin::Decimal | Origin::Message)) = value::note(operand)? else {
        return None;
    };
    // Any other long fraction is probably a double that was printed in full.
    let text = digits.to_plain().filter(|text| *origin == Origin::Decimal || !text.contains('.'))?;
    (text != value::double(operand)?.to_string()).then_some(text)
}

/// Returns the integer that a double has rounded.
fn exact_integer(operand: &dyn Val) -> Option<Box<dyn Val>> {
    match value::note(operand)? {
        Note::Exact(digits, Origin::Decimal | Origin::Message) => digits.to_integer(),
        _ => None,
    }
}
