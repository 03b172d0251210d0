//! Arithmetic. Unlike standard CEL, it converts an integer that meets a double, because JSON writers print 10.0 as 10.
//!
//! A sum or difference with a time is a time. A product, quotient or remainder is a plain number, because that is how
//! an expression converts a unit.

#![expect(clippy::needless_pass_by_value, reason = "the library's signature")]

use cel::ExecutionError;
use cel::common::types::{CelDouble, Kind};
use cel::common::value::{CowVal, Val};
use weir_schema::decode::NANOS_PER_MILLI;

use super::{Args, CallResult, library, wrong_types};
use crate::budget;
use crate::failure::refused;
use crate::moment::{Moment, Role};
use crate::time::{self, LIKELY_SECONDS};
use crate::value::{self, Note, Origin, kind, noted, readings};

type Computed<'v> = Result<Box<dyn Val + 'v>, ExecutionError>;

pub(super) fn binary<'b, 'v, const OPERATOR: char>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let (left, right) = readings(&*args[0], &*args[1]);
    let result = match (Moment::of(left), Moment::of(right)) {
        (None, None) => plain(OPERATOR, left, right)?,
        moments if matches!(OPERATOR, '+' | '-') => with_time(OPERATOR, (left, right), moments)?,
        _ => plain(OPERATOR, &*as_number(left), &*as_number(right))?,
    };
    budget::charge_value(&*result)?;
    Ok(CowVal::Owned(result))
}

pub(super) fn negate<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let operand =
        value::alternative(&*args[0]).filter(|second| value::is_number(*second)).unwrap_or(&*args[0]);
    let negated = || match operand.as_negator().filter(|_| value::is_number(operand)) {
        Some(number) => number.negate(),
        None => Err(wrong_types("-", &[operand])),
    };
    with_sign(operand, |nanos| -nanos, negated).map(CowVal::Owned)
}

pub(super) fn absolute<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    with_sign(&*args[0], i128::abs, || library("math.abs", &*args[0])).map(CowVal::Owned)
}

/// Changes the sign of a number, which `compute` does for its plain value, or of a duration.
fn with_sign<'v>(
    operand: &dyn Val,
    change: fn(i128) -> i128,
    compute: impl Fn() -> Computed<'v>,
) -> Computed<'v> {
    match Moment::of(operand).map(|moment| Moment { nanos: change(moment.nanos), ..moment }) {
        Some(moment) if kind(operand) == Kind::Duration => moment.to_native(),
        Some(moment) => Ok(noted(compute()?, Note::Time(moment))),
        None => compute(),
    }
}

fn as_number<'b, 'v>(operand: &'b (dyn Val + 'v)) -> CowVal<'b, 'v> {
    match Moment::of(operand).filter(|_| time::is_native(operand)) {
        Some(moment) => CowVal::Owned(moment.to_millis()),
        None => CowVal::Borrowed(operand),
    }
}

fn plain<'v>(operator: char, left: &(dyn Val + 'v), right: &(dyn Val + 'v)) -> Computed<'v> {
    let as_double = |number: &dyn Val| value::integer(number).map(|number| CelDouble::from(number as f64));
    match (kind(left), kind(right), as_double(left), as_double(right)) {
        (Kind::Double, _, _, Some(right)) if operator != '%' => return plain(operator, left, &right),
        (_, Kind::Double, Some(left), _) if operator != '%' => return plain(operator, &left, right),
        // Released versions read a whole number in JSON as an integer, even if the schema declares a double.
        (Kind::Double, Kind::Int, ..) if value::double(left).is_some_and(|it| it.fract() == 0.0) => {
            return plain(operator, &*library("int", left)?, right);
        }
        _ => {}
    }
    let result = match operator {
        // The library's error would copy both operands.
        _ if kind(left) != kind(right) => None,
        '+' => left.as_adder().map(|left| left.add(right)),
        '-' => left.as_subtractor().map(|left| left.sub(right)),
        '*' => left.as_multiplier().map(|left| left.mul(right)),
        '/' => left.as_divider().map(|left| left.div(right)),
        _ => left.as_modder().map(|left| left.modulo(right)),
    };
    Ok(result.ok_or_else(|| wrong_types(&operator.to_string(), &[left, right]))??.into_owned())
}

/// Adds or subtracts operands of which at least one is a time.
fn with_time<'v>(
    operator: char,
    (left, right): (&(dyn Val + 'v), &(dyn Val + 'v)),
    moments: (Option<Moment>, Option<Moment>),
) -> Computed<'v> {
    let wrong_types = || wrong_types(&operator.to_string(), &[left, right]);
    let combine = |left: i128, right: i128| {
        let nanos = if operator == '+' { left.checked_add(right) } else { left.checked_sub(right) };
        // The margin keeps a change of sign from overflowing.
        nanos.filter(|nanos| nanos.unsigned_abs() < 1 << 120).ok_or_else(|| refused("a time overflows"))
    };
    let (moment, number, nanos) =
        match (moments.0.or_else(|| Moment::spelled(left)), moments.1.or_else(|| Moment::spelled(right))) {
            (Some(one), Some(other)) => {
                let (nanos, role) = (combine(one.nanos, other.nanos)?, role(operator, one.role, other.role));
                let unit = match (value::is_number(left), value::is_number(right)) {
                    (false, false) if role == Role::Either => return Err(wrong_types()),
                    (false, false) => return Moment { nanos, role, ..one }.to_native(),
                    (true, true) if one.unit != other.unit => NANOS_PER_MILLI,
                    (true, _) => one.unit,
                    (false, true) => other.unit,
                };
                let is_double = kind(left) == Kind::Double || kind(right) == Kind::Double;
                return Ok(Moment { nanos, unit, role }.to_number(is_double));
            }
            (Some(moment), None) => {
                (moment, right, moment.scale(right).map(|right| combine(moment.nanos, right)))
            }
            (None, Some(moment)) => {
                (moment, left, moment.scale(left).map(|left| combine(left, moment.nanos)))
            }
            (None, None) => return Err(wrong_types()),
        };
    let is_from_message = value::origin(number).is_some_and(|origin| origin != Origin::Literal);
    // A number that is added to a point in time is a length.
    if moment.unit == NANOS_PER_MILLI
        && (operator == '-' || moment.role == Role::Span)
        && is_from_message
        && value::double(number).is_some_and(|it| LIKELY_SECONDS.contains(&it))
    {
        return Err(time::unknown_unit());
    }
    let result = plain(operator, &*as_number(left), &*as_number(right))?;
    let role = if operator == '+' && moment.role == Role::Instant { Role::Instant } else { Role::Either };
    Ok(match nanos.transpose()? {
        Some(nanos) => noted(result, Note::Time(Moment { nanos, role, ..moment })),
        None => result,
    })
}

fn role(operator: char, left: Role, right: Role) -> Role {
    match (left, operator, right) {
        (role, _, Role::Span) | (Role::Span, '+', role) => role,
        (Role::Instant, '-', Role::Instant) => Role::Span,
        _ => Role::Either,
    }
}
