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
use crate::time;
use crate::unit::{self, Doubt};
use crate::value::{self, Note, kind, noted, readings};

type Computed<'v> = Result<Box<dyn Val + 'v>, ExecutionError>;

/// With `IS_SCALED`, the expression has written or scaled the right operand, so its unit is no matter of doubt.
pub(super) fn binary<'b, 'v, const OPERATOR: char, const IS_SCALED: bool>(
    args: Args<'b, 'v>,
) -> CallResult<'b, 'v> {
    let (left, right) = readings(&*args[0], &*args[1]);
    let result = match (Moment::of(left), Moment::of(right)) {
        (None, None) => plain(OPERATOR, left, right)?,
        moments if matches!(OPERATOR, '+' | '-') => with_time(OPERATOR, (left, right), moments, IS_SCALED)?,
        (one, other) => {
            one.into_iter().chain(other).try_for_each(|moment| moment.check_scaling().map(drop))?;
            plain(OPERATOR, &*as_number(left), &*as_number(right))?
        }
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
    let changed = |moment: Moment| {
        let doubt = moment.doubt.map(|doubt| Doubt { nanos: change(doubt.nanos), ..doubt });
        Moment { nanos: change(moment.nanos), doubt, ..moment }
    };
    match Moment::of(operand).map(changed) {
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
    is_scaled: bool,
) -> Computed<'v> {
    let wrong_types = || wrong_types(&operator.to_string(), &[left, right]);
    let times = [moments.0.or_else(|| Moment::spelled(left)), moments.1.or_else(|| Moment::spelled(right))];
    let (moment, number) = match times {
        [Some(one), Some(other)] => {
            let sum = combine(operator, [one, other])?;
            let unit = match (value::is_number(left), value::is_number(right)) {
                (false, false) if sum.role == Role::Either => return Err(wrong_types()),
                (false, false) => return sum.to_native(),
                (true, true) if one.unit != other.unit => NANOS_PER_MILLI,
                (true, _) => one.unit,
                (false, true) => other.unit,
            };
            let is_double = kind(left) == Kind::Double || kind(right) == Kind::Double;
            return Ok(Moment { unit, ..sum }.to_number(is_double));
        }
        [Some(moment), None] => (moment, right),
        [None, Some(moment)] => (moment, left),
        [None, None] => return Err(wrong_types()),
    };
    let result = plain(operator, &*as_number(left), &*as_number(right))?;
    let Some(nanos) = moment.scale(number) else { return Ok(result) };
    // A number that is added to a point in time is a length.
    let may_be_point = match moment.role {
        Role::Instant => operator == '-' && !is_scaled,
        Role::Span => operator == '+' || times[0].is_none(),
        Role::Either => false,
    };
    let doubt = moment.suggested(number).filter(|_| may_be_point);
    let number = Moment { nanos, role: unit::role_of(number), doubt, ..moment };
    let sum = combine(operator, times.map(|time| time.unwrap_or(number)))?;
    let is_point = moment.role == Role::Instant
        && (operator == '+' || (is_scaled && number.role == Role::Span && nanos != 0));
    let role = if is_point { Role::Instant } else { Role::Either };
    Ok(noted(result, Note::Time(Moment { role, unit: moment.unit, ..sum })))
}

/// Adds or subtracts two times, and what they may be instead.
fn combine(operator: char, [left, right]: [Moment; 2]) -> Result<Moment, ExecutionError> {
    let compute = |(left, left_role): (i128, Role), (right, right_role): (i128, Role)| {
        let nanos = if operator == '+' { left.checked_add(right) } else { left.checked_sub(right) };
        // The margin keeps a change of sign from overflowing.
        Some((nanos.filter(|nanos| nanos.unsigned_abs() < 1 << 120)?, role(operator, left_role, right_role)))
    };
    let (nanos, role) = compute((left.nanos, left.role), (right.nanos, right.role))
        .ok_or_else(|| refused("a time overflows"))?;
    let doubt = left.doubt.or(right.doubt).and_then(|Doubt { unit, .. }| {
        let [left, right] =
            [left, right].map(|it| it.doubt.map_or((it.nanos, it.role), |doubt| (doubt.nanos, doubt.role)));
        let (nanos, role) = compute(left, right).filter(|(_, role)| *role != Role::Either)?;
        Some(Doubt { nanos, role, unit })
    });
    Ok(Moment { nanos, role, doubt, ..left })
}

fn role(operator: char, left: Role, right: Role) -> Role {
    match (left, operator, right) {
        (role, _, Role::Span) | (Role::Span, '+', role) => role,
        (Role::Instant, '-', Role::Instant) => Role::Span,
        _ => Role::Either,
    }
}
