//! The functions that a rewritten expression calls. Their names start with `@`, which no expression can spell.

mod arithmetic;
mod compare;
mod convert;
mod lookup;
mod strings;
mod table;

use std::sync::{Arc, LazyLock};

use cel::common::functions::Function;
use cel::common::types::{CelInt, DYN_TYPE};
use cel::common::value::{CowVal, Val};
use cel::{Context, Env, ExecutionError};

pub(crate) use self::compare::plain_order;
pub(crate) use self::convert::{to_duration, to_int, to_timestamp};
use crate::budget;
use crate::value::boolean;

/// `(value)`: pays for a value and returns it.
pub(crate) const METER: &str = "@meter";
/// `(range, steps)`: pays in advance for a loop whose body costs `steps`, and returns the range.
pub(crate) const LOOP: &str = "@loop";
/// `(value, name)`: the macro `has`.
pub(crate) const HAS: &str = "@has";
/// `(value, key)`: selects a field or an item.
pub(crate) const LOOKUP: &str = "@_[_]";
/// `(value, key)`: the same, as an optional.
pub(crate) const OPTIONAL_LOOKUP: &str = "@_[?_]";
/// `(value)`: the string on which a string method is called, which may be a second reading.
pub(crate) const TEXT: &str = "@text";
/// `(text, pattern)`: `matches` with a compiled pattern.
pub(crate) const MATCHES: &str = "@matches";
/// `(name, target, arguments...)`: a string method whose cost is not linear in its operands.
pub(crate) const METHOD: &str = "@method";
/// `(value)`: the timestamp or duration on which a calendar function is called.
pub(crate) const CALENDAR: &str = "@calendar";
/// `(name, key)`: whether a table has a key.
pub(crate) const TABLE_HAS: &str = "@table.has";
/// `(name, key, column)`: one column of a table's row, as a map.
pub(crate) const TABLE_ROW: &str = "@table.row";
/// `(name, key, column)`: the same, as an optional.
pub(crate) const OPTIONAL_TABLE_ROW: &str = "@table.row?";
/// `(left, right)`: `-`, where `right` is a literal or a product.
pub(crate) const SUBTRACT_SCALED: &str = "@subtract.scaled";
/// `(item, list)`: `in` with a list that is sorted by [`plain_order`].
pub(crate) const IN_SORTED: &str = "@in.sorted";
/// `(value)`: the conversion `int`.
pub(crate) const INT: &str = "@int";

/// A comparison operator.
pub(crate) type Comparison = for<'v> fn(&(dyn Val + 'v), &(dyn Val + 'v)) -> Result<bool, ExecutionError>;

type Args<'b, 'v> = Vec<CowVal<'b, 'v>>;
type CallResult<'b, 'v> = Result<CowVal<'b, 'v>, ExecutionError>;

/// A name, the possible numbers of arguments, and the implementation.
type Definition = (&'static str, &'static [usize], Function);

/// The functions that only the rewriting inserts.
const HELPERS: &[Definition] = &[
    (METER, &[1], meter),
    (LOOP, &[2], begin_loop),
    (HAS, &[2], lookup::has),
    (IN_SORTED, &[2], lookup::sorted_member),
    (LOOKUP, &[2], lookup::lookup::<false>),
    (OPTIONAL_LOOKUP, &[2], lookup::lookup::<true>),
    (TEXT, &[1], strings::as_text),
    (MATCHES, &[2], strings::matches),
    (METHOD, &[2, 3, 4, 5], strings::metered_method),
    (CALENDAR, &[1], convert::calendar),
    (SUBTRACT_SCALED, &[2], arithmetic::binary::<'-', true>),
    (TABLE_HAS, &[2], table::has),
    (TABLE_ROW, &[3], table::row::<false>),
    (OPTIONAL_TABLE_ROW, &[3], table::row::<true>),
];

/// The operators and functions that weir implements itself, each named `@` and its name in an expression. The receiver
/// of a method is its first argument.
const REPLACEMENTS: &[Definition] = &[
    ("@@in", &[2], lookup::member),
    ("@size", &[1], lookup::size),
    comparison_at::<0>(),
    comparison_at::<1>(),
    comparison_at::<2>(),
    comparison_at::<3>(),
    comparison_at::<4>(),
    comparison_at::<5>(),
    ("@math.least", &[1], compare::extreme::<true>),
    ("@math.greatest", &[1], compare::extreme::<false>),
    ("@_+_", &[2], arithmetic::binary::<'+', false>),
    ("@_-_", &[2], arithmetic::binary::<'-', false>),
    ("@_*_", &[2], arithmetic::binary::<'*', false>),
    ("@_/_", &[2], arithmetic::binary::<'/', false>),
    ("@_%_", &[2], arithmetic::binary::<'%', false>),
    ("@-_", &[1], arithmetic::negate),
    ("@math.abs", &[1], arithmetic::absolute),
    (INT, &[1], |args| convert::number("int", &*args[0])),
    ("@uint", &[1], |args| convert::number("uint", &*args[0])),
    ("@double", &[1], |args| convert::number("double", &*args[0])),
    ("@string", &[1], convert::string),
    ("@timestamp", &[1], |args| to_timestamp(&*args[0]).map(CowVal::Owned)),
    ("@duration", &[1], |args| to_duration(&*args[0]).map(CowVal::Owned)),
];

/// The comparison operators, which a [`Plan`](crate::plan::Plan) calls without a vector of arguments.
const COMPARISONS: [(&str, Comparison); 6] = [
    ("@_==_", compare::equal),
    ("@_!=_", |left, right| compare::equal(left, right).map(|is_equal| !is_equal)),
    ("@_<_", compare::ordered::<true, false>),
    ("@_<=_", compare::ordered::<true, true>),
    ("@_>_", compare::ordered::<false, false>),
    ("@_>=_", compare::ordered::<false, true>),
];

/// Returns one of the [`COMPARISONS`] as the library calls it.
const fn comparison_at<const INDEX: usize>() -> Definition {
    (COMPARISONS[INDEX].0, &[2], |args| COMPARISONS[INDEX].1(&*args[0], &*args[1]).map(boolean))
}

static ENV: LazyLock<Arc<Env>> = LazyLock::new(|| {
    let mut env = Env::stdlib();
    for extension in [cel::extensions::strings, cel::extensions::math, cel::extensions::encoders] {
        env.add_extension(extension).expect("function names are unique");
    }
    for &(name, arities, function) in HELPERS.iter().chain(REPLACEMENTS) {
        for &arity in arities {
            let parameters: Vec<_> = (0..arity).map(|_| DYN_TYPE).collect();
            env.add_overload(name, &format!("{name}/{arity}"), parameters, function)
                .expect("function names are unique");
        }
    }
    Arc::new(env)
});

/// The root context of every evaluation.
pub(crate) static CONTEXT: LazyLock<Context<'static, 'static>> =
    LazyLock::new(|| Context::with_env(Arc::clone(&ENV)));

/// Returns the function with one of these names.
pub(crate) fn own(name: &str) -> Option<Function> {
    HELPERS.iter().chain(REPLACEMENTS).find(|(own, ..)| *own == name).map(|(.., function)| *function)
}

/// Returns the comparison operator with one of these names.
pub(crate) fn comparison(name: &str) -> Option<Comparison> {
    COMPARISONS.iter().find(|(own, _)| *own == name).map(|(_, comparison)| *comparison)
}

/// Returns the function that replaces an operator or a function of the library, if there is one.
pub(crate) fn replacement(name: &str) -> Option<&'static str> {
    REPLACEMENTS.iter().map(|(own, ..)| *own).find(|own| own[1..] == *name)
}

fn meter<'b, 'v>(mut args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    budget::charge_value(&*args[0])?;
    Ok(args.swap_remove(0))
}

fn begin_loop<'b, 'v>(mut args: Args<'b, 'v>) -> CallResult<'b, 'v> {
    let items = args[0].as_sizer().map_or(0, |range| *range.size().inner());
    let steps = args[1].downcast_ref::<CelInt>().map_or(i64::MAX, |steps| *steps.inner());
    budget::charge(usize::try_from(items.saturating_mul(steps)).unwrap_or(usize::MAX))?;
    Ok(args.swap_remove(0))
}

/// Calls a function of the library with one argument.
fn library<'v>(name: &str, value: &(dyn Val + 'v)) -> Result<Box<dyn Val + 'v>, ExecutionError> {
    let args = vec![CowVal::Borrowed(value)];
    let function = ENV.find_overload(name, &args).ok_or_else(|| wrong_types(name, &[value]))?;
    function(args).map(CowVal::into_owned)
}

/// Calls a method of the library on the first operand.
pub(crate) fn call_method<'v>(
    name: &str,
    operands: &[&(dyn Val + 'v)],
) -> Result<Box<dyn Val + 'v>, ExecutionError> {
    let args: Vec<_> = operands.iter().copied().map(CowVal::Borrowed).collect();
    let method = ENV.function(name).and_then(|overloads| overloads.find_overload(true, &args));
    let method = method.ok_or_else(|| wrong_types(name, operands))?;
    method(args).map(CowVal::into_owned)
}

pub(crate) fn wrong_types(function: &str, args: &[&dyn Val]) -> ExecutionError {
    ExecutionError::no_such_overload(
        function,
        args.iter().map(|arg| arg.get_type().name().to_owned()).collect(),
    )
}
