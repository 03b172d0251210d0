//! The evaluation budget of the current message.
//!
//! A step is one operation, one value, or [`BYTES_PER_STEP`] bytes of text. Every value is paid for when it is
//! decoded, read or computed, and operations are linear in their operands or pay extra. The exception is a list or
//! map in which something is looked up, which takes constant time. The budget therefore bounds both time and memory.
//! It is thread-local, because the library's functions take no context.

use std::cell::Cell;

use cel::ExecutionError;
use cel::common::types::{CelBytes, CelList, CelMap, CelOptional, CelString};
use cel::common::value::Val;
pub(crate) use weir_schema::decode::BYTES_PER_STEP;
use weir_schema::decode::{Budget, MAX_STEPS};

/// Maximum nesting of a value, which the library copies, compares and drops recursively. It leaves room above
/// the 128 levels of a payload.
const MAX_VALUE_DEPTH: usize = 160;

thread_local! {
    static SPENT: Cell<usize> = const { Cell::new(0) };
}

#[derive(Debug, thiserror::Error)]
#[error("evaluation needs more than {MAX_STEPS} steps; simplify the expression, or read less of the payload")]
pub(crate) struct Exhausted;

impl From<Exhausted> for ExecutionError {
    fn from(_: Exhausted) -> Self {
        // The text is never shown, because the budget is checked again after evaluation.
        Self::InternalError(String::new())
    }
}

/// Starts the budget of a new message.
pub(crate) fn reset() {
    SPENT.set(0);
}

/// Returns the steps that the current or last message has taken.
pub(crate) fn spent() -> usize {
    SPENT.get()
}

/// Fails if the message has exceeded its budget.
pub(crate) fn check() -> Result<(), Exhausted> {
    if SPENT.get() > MAX_STEPS { Err(Exhausted) } else { Ok(()) }
}

/// Spends steps. After one failure, every charge fails.
pub(crate) fn charge(steps: usize) -> Result<(), Exhausted> {
    SPENT.set(SPENT.get().saturating_add(steps));
    check()
}

/// Runs a decoder on the same budget.
pub(crate) fn decoding<T>(decode: impl FnOnce(&mut Budget) -> T) -> T {
    let mut budget = Budget { spent: SPENT.get() };
    let result = decode(&mut budget);
    SPENT.set(budget.spent);
    result
}

/// Pays for a value with everything that it contains, and returns the cost.
pub(crate) fn charge_value(value: &dyn Val) -> Result<usize, Exhausted> {
    let before = SPENT.get();
    charge_nested(value, 0)?;
    Ok(SPENT.get() - before)
}

fn charge_nested(value: &dyn Val, depth: usize) -> Result<(), Exhausted> {
    charge(if depth > MAX_VALUE_DEPTH { usize::MAX } else { own_cost(value) })?;
    if let Some(list) = value.downcast_ref::<CelList>() {
        for item in list.inner() {
            charge_nested(&**item, depth + 1)?;
        }
    } else if let Some(map) = value.downcast_ref::<CelMap>() {
        for (key, item) in map.inner() {
            charge(own_cost(key.inner()))?;
            charge_nested(&**item, depth + 1)?;
        }
    } else if let Some(inner) = value.downcast_ref::<CelOptional>().and_then(CelOptional::option) {
        charge_nested(inner, depth + 1)?;
    }
    Ok(())
}

/// Returns the cost of a value without its items.
pub(crate) fn own_cost(value: &dyn Val) -> usize {
    let text = value.downcast_ref::<CelString>().map(|text| text.len());
    let bytes = text.or_else(|| value.downcast_ref::<CelBytes>().map(|bytes| bytes.len()));
    1 + bytes.unwrap_or(0) / BYTES_PER_STEP
}
