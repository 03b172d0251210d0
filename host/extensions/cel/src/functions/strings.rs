//! The string functions that can cost more than their operands. They pay before the library runs them.

#![expect(clippy::needless_pass_by_value, reason = "the library's signature")]

use cel::common::types::{CelList, CelMap};
use cel::common::value::{CowVal, Val};

use super::convert::all_digits;
use super::{Args, CallResult, call_method, wrong_types};
use crate::budget::{self, BYTES_PER_STEP};
use crate::failure::refused;
use crate::pattern::Pattern;
use crate::value::{self, boolean};

/// The cost of formatting one value, which for a double can take 400 digits.
const FORMAT_STEPS: usize = 16;

pub(super) fn as_text<'b, 'v>(mut args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    if value::text(&*args[0]).is_some() {
        return Ok(args.swap_remove(0));
    }
    let text = value::as_text(&*args[0]);
    budget::charge_value(text)?;
    Ok(CowVal::Owned(text.clone_as_boxed()))
}

pub(super) fn matches<'b, 'v>(args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    match (value::text(&*args[0]), args[1].downcast_ref::<Pattern>()) {
        (Some(text), Some(pattern)) => Ok(boolean(pattern.is_match(text)?)),
        _ => Err(wrong_types("matches", &[&*args[0]])),
    }
}

pub(super) fn metered_method<'b, 'v>(mut args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let name = args.remove(0);
    let name = value::text(&*name).unwrap_or_default();
    let text = |index: usize| args.get(index).and_then(|arg| value::text(&**arg)).unwrap_or_default();
    let occurrences = || text(0).matches(text(1)).count();
    let steps = match name {
        "replace" => occurrences().saturating_mul(text(2).len() + 8) / BYTES_PER_STEP,
        "split" => occurrences(),
        "join" => {
            let items = args[0].downcast_ref::<CelList>().map_or(0, |list| list.len());
            items.saturating_mul(text(1).len()) / BYTES_PER_STEP
        }
        "format" => budget::charge_value(&*args[args.len() - 1])? * FORMAT_STEPS,
        // These compare at every position, with four bytes for a character.
        "indexOf" | "lastIndexOf" => text(0).len().saturating_mul(4 + text(1).len() / 4) / BYTES_PER_STEP,
        _ => return Err(refused(format!("the cost of {name}(...) is not defined"))),
    };
    budget::charge(steps)?;
    if name == "format" && would_round(text(0), &*args[args.len() - 1]) {
        return Err(refused("format would round a long number; convert it with string(...) first"));
    }
    let result = call_method(name, &Vec::from_iter(args.iter().map(|arg| &**arg)))?;
    budget::charge_value(&*result)?;
    Ok(CowVal::Owned(result))
}

/// Returns whether `format` would print a long number with fewer digits, without being asked for a precision.
fn would_round(pattern: &str, arguments: &dyn Val) -> bool {
    let Some(arguments) = arguments.downcast_ref::<CelList>() else { return false };
    let pattern = pattern.replace("%%", "");
    let verbs = pattern.split('%').skip(1).map(|clause| clause.chars().find(char::is_ascii_alphabetic));
    verbs
        .zip(arguments.iter())
        .any(|(verb, argument)| matches!(verb, Some('s' | 'd')) && has_long_number(&**argument))
}

fn has_long_number(value: &dyn Val) -> bool {
    match (value.downcast_ref::<CelList>(), value.downcast_ref::<CelMap>()) {
        (Some(list), _) => list.iter().any(|item| has_long_number(&**item)),
        (_, Some(map)) => map.values().any(|item| has_long_number(&**item)),
        _ => all_digits(value).is_some(),
    }
}
