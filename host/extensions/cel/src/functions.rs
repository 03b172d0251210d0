//! The functions that a rewritten expression calls. Their names start with `@`, which no expression can spell.

use std::sync::{Arc, LazyLock};

use cel::common::ast::operators;
use cel::common::functions::Function;
use cel::common::types::{
    CelBool, CelDouble, CelInt, CelList, CelMap, CelNull, CelString, CelUInt, DYN_TYPE,
};
use cel::common::value::{CowVal, Val};
use cel::{Context, Env, ExecutionError};

use crate::budget;
use crate::pattern::Pattern;

/// `(value)`: pays for a value and returns it.
pub(crate) const METER: &str = "@meter";
/// `(range, steps)`: pays in advance for a loop whose body costs `steps`, and returns the range.
pub(crate) const LOOP: &str = "@loop";
/// `(value, name)`: whether the value has a field that is not null.
pub(crate) const HAS: &str = "@has";
/// `(item, container)`: the operator `in`.
pub(crate) const MEMBER: &str = "@member";
/// `(text, pattern)`: `matches` with a compiled pattern.
pub(crate) const MATCHES: &str = "@matches";
/// `(left, right, operator)`: `+`, `-`, `*` or `/`.
pub(crate) const ARITHMETIC: &str = "@arithmetic";

/// The root context of every evaluation.
pub(crate) static CONTEXT: LazyLock<Context<'static, 'static>> = LazyLock::new(|| {
    let functions: [(&str, usize, Function); 6] = [
        (METER, 1, meter),
        (LOOP, 2, begin_loop),
        (HAS, 2, has),
        (MEMBER, 2, member),
        (MATCHES, 2, matches),
        (ARITHMETIC, 3, arithmetic),
    ];
    let mut env = Env::stdlib();
    env.add_extension(cel::extensions::strings).expect("function names are unique");
    for (name, arity, function) in functions {
        let parameters = (0..arity).map(|_| DYN_TYPE).collect();
        env.add_overload(name, name, parameters, function).expect("function names are unique");
    }
    Context::with_env(Arc::new(env))
});

type CallResult<'b, 'v> = Result<CowVal<'b, 'v>, ExecutionError>;

pub(crate) fn boolean<'b, 'v>(value: bool) -> CowVal<'b, 'v> {
    CowVal::owned(CelBool::from(value))
}

pub(crate) fn is_null(value: &dyn Val) -> bool {
    value.downcast_ref::<CelNull>().is_some()
}

/// Returns a field of a value, or `None` if the value is not a map or lacks the field.
pub(crate) fn field<'a>(value: &'a (dyn Val + 'a), name: &'a str) -> Option<&'a (dyn Val + 'a)> {
    let key = cel::common::types::CelMapKey::from(name);
    value.downcast_ref::<CelMap>()?.inner().get(&key).map(|field| &**field)
}

fn meter<'b, 'v>(mut args: Vec<CowVal<'b, 'v>>) -> CallResult<'b, 'v> {
    budget::charge_value(&*args[0])?;
    Ok(args.swap_remove(0))
}

fn begin_loop<'b, 'v>(mut args: Vec<CowVal<'b, 'v>>) -> CallResult<'b, 'v> {
    let items = args[0].as_sizer().map_or(0, |range| *range.size().inner());
    let steps = args[1].downcast_ref::<CelInt>().map_or(i64::MAX, |steps| *steps.inner());
    budget::charge(usize::try_from(items.saturating_mul(steps)).unwrap_or(usize::MAX))?;
    Ok(args.swap_remove(0))
}

#[expect(clippy::needless_pass_by_value, reason = "the library's signature")]
fn has<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> CallResult<'b, 'v> {
    let found = args[1].downcast_ref::<CelString>().and_then(|name| field(&*args[0], name.inner()));
    Ok(boolean(found.is_some_and(|value| !is_null(value))))
}

#[expect(clippy::needless_pass_by_value, reason = "the library's signature")]
fn member<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> CallResult<'b, 'v> {
    if let Some(list) = args[1].downcast_ref::<CelList>() {
        // The library copies the item for each comparison with a number.
        budget::charge(budget::charge_value(&*args[0])?.saturating_mul(list.len()))?;
    }
    args[1].as_container().ok_or_else(|| wrong_types("in", &args))?.contains(&*args[0]).map(boolean)
}

#[expect(clippy::needless_pass_by_value, reason = "the library's signature")]
fn matches<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> CallResult<'b, 'v> {
    match (args[0].downcast_ref::<CelString>(), args[1].downcast_ref::<Pattern>()) {
        (Some(text), Some(pattern)) => Ok(boolean(pattern.is_match(text)?)),
        _ => Err(wrong_types("matches", &args[..1])),
    }
}

/// Unlike standard CEL, this converts an integer that meets a double, because JSON writers print 10.0 as 10.
fn arithmetic<'b, 'v>(mut args: Vec<CowVal<'b, 'v>>) -> CallResult<'b, 'v> {
    if args.iter().any(|operand| operand.downcast_ref::<CelDouble>().is_some()) {
        for operand in &mut args {
            let signed = operand.downcast_ref::<CelInt>().map(|number| *number.inner() as f64);
            let unsigned = operand.downcast_ref::<CelUInt>().map(|number| *number.inner() as f64);
            if let Some(number) = signed.or(unsigned) {
                *operand = CowVal::owned(CelDouble::from(number));
            }
        }
    }
    let (left, right) = (&*args[0], &*args[1]);
    let operator = args[2].downcast_ref::<CelString>().map_or("", CelString::inner);
    let result = match operator {
        _ if left.get_type().kind() != right.get_type().kind() => None,
        operators::ADD => left.as_adder().map(|left| left.add(right)),
        operators::SUBSTRACT => left.as_subtractor().map(|left| left.sub(right)),
        operators::MULTIPLY => left.as_multiplier().map(|left| left.mul(right)),
        _ => left.as_divider().map(|left| left.div(right)),
    };
    let result = result.ok_or_else(|| wrong_types(operator, &args[..2]))??.into_owned();
    budget::charge_value(&*result)?;
    Ok(CowVal::Owned(result))
}

fn wrong_types(function: &str, args: &[CowVal<'_, '_>]) -> ExecutionError {
    ExecutionError::no_such_overload(
        function,
        args.iter().map(|arg| arg.get_type().name().to_owned()).collect(),
    )
}
