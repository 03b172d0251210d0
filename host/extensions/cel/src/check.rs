//! The variables and functions that an expression may use, and the type errors that are evident without a
//! message. The library has no type checker.

use cel::common::ast::{CallExpr, operators};
use weir_types::Field;

/// The type of a subexpression, as far as it is known before evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StaticType {
    Bool,
    Number,
    Text,
    Collection,
    Type,
    Unknown,
}

use StaticType::{Bool, Collection, Number, Text, Type, Unknown};

/// The variables other than `payload` and `properties`.
pub(crate) const VARIABLES: [(&str, Field, StaticType); 6] = [
    ("key", Field::Key, Text),
    ("topic", Field::Topic, Text),
    ("producer", Field::Producer, Text),
    ("publish_time", Field::PublishTime, Number),
    ("event_time", Field::EventTime, Number),
    ("sequence_id", Field::SequenceId, Number),
];

/// The values that `type(...)` can be compared with.
pub(crate) const TYPE_NAMES: [&str; 9] =
    ["bool", "bytes", "double", "int", "list", "map", "null_type", "string", "uint"];

/// Name, whether it is a method, number of arguments, and result. A function belongs here only if its time and
/// memory are linear in its arguments, or if `rewrite` replaces it.
const FUNCTIONS: [(&str, bool, usize, StaticType); 20] = [
    ("bool", false, 1, Bool),
    ("bytes", false, 1, Unknown),
    ("contains", true, 1, Bool),
    ("double", false, 1, Number),
    ("duration", false, 1, Number),
    ("dyn", false, 1, Unknown),
    ("endsWith", true, 1, Bool),
    ("int", false, 1, Number),
    ("lowerAscii", true, 0, Text),
    ("matches", true, 1, Bool),
    ("matches", false, 2, Bool),
    ("size", false, 1, Number),
    ("size", true, 0, Number),
    ("startsWith", true, 1, Bool),
    ("string", false, 1, Text),
    ("timestamp", false, 1, Number),
    ("trim", true, 0, Text),
    ("type", false, 1, Type),
    ("uint", false, 1, Number),
    ("upperAscii", true, 0, Text),
];

impl StaticType {
    fn name(self) -> &'static str {
        match self {
            Bool => "a bool",
            Number => "a number",
            Text => "a string",
            Collection => "a list or map",
            Type => "a type",
            Unknown => "a value",
        }
    }

    /// Fails unless a value of this type can be a condition.
    pub(crate) fn expect_condition(self) -> Result<Self, String> {
        match self {
            Bool | Unknown => Ok(Bool),
            Number | Text | Collection | Type => Err(format!("expected a condition, found {}", self.name())),
        }
    }

    /// Returns the type that two operands share. Without this check, `properties.n == 7` would be false for
    /// every message.
    pub(crate) fn unify(self, other: Self) -> Result<Self, String> {
        match (self, other) {
            (Unknown, known) | (known, Unknown) => Ok(known),
            _ if self == other => Ok(self),
            _ => {
                let hint = match (self, other) {
                    (Text, Number) | (Number, Text) => "; convert the string with int(...) or double(...)",
                    (Text, Bool) | (Bool, Text) => "; convert the string with bool(...)",
                    _ => "",
                };
                Err(format!("the operands are {} and {}{hint}", self.name(), other.name()))
            }
        }
    }
}

/// Returns the result type of an operator, or `None` if `name` is not an operator.
pub(crate) fn operator(name: &str, operands: &[StaticType]) -> Option<Result<StaticType, String>> {
    use operators::{
        ADD, CONDITIONAL, DIVIDE, EQUALS, GREATER, GREATER_EQUALS, IN, INDEX, LESS, LESS_EQUALS, LOGICAL_AND,
        LOGICAL_NOT, LOGICAL_OR, MODULO, MULTIPLY, NEGATE, NOT_EQUALS, NOT_STRICTLY_FALSE, SUBSTRACT,
    };
    Some(match (name, operands) {
        (LOGICAL_AND | LOGICAL_OR | LOGICAL_NOT | NOT_STRICTLY_FALSE, _) => {
            operands.iter().try_fold(Bool, |_, operand| operand.expect_condition())
        }
        (EQUALS | NOT_EQUALS | LESS | LESS_EQUALS | GREATER | GREATER_EQUALS, &[left, right]) => {
            left.unify(right).map(|_| Bool)
        }
        (SUBSTRACT | MULTIPLY | DIVIDE | MODULO | NEGATE, _) => {
            operands.iter().try_fold(Number, |number, operand| operand.unify(number))
        }
        (ADD, &[left, right]) => left.unify(right),
        (CONDITIONAL, &[condition, one, other]) => {
            condition.expect_condition().map(|_| if one == other { one } else { Unknown })
        }
        (IN, [_, Collection | Unknown]) => Ok(Bool),
        (IN, _) => {
            Err("`in` needs a list such as [1, 2], or a map; for a substring, use contains".to_owned())
        }
        (INDEX, _) => Ok(Unknown),
        _ => return None,
    })
}

/// Returns the result type of a call to a named function.
pub(crate) fn function(call: &CallExpr) -> Result<StaticType, String> {
    let name = call.func_name.as_str();
    let overloads = || FUNCTIONS.into_iter().filter(|(known, ..)| *known == name);
    let form = (call.target.is_some(), call.args.len());
    if let Some((.., result)) = overloads().find(|&(_, is_method, arity, _)| (is_method, arity) == form) {
        return Ok(result);
    }
    let usage = match (overloads().next(), name) {
        (Some((_, true, 0, _)), _) => format!("text.{name}()"),
        (Some((_, true, ..)), _) => format!("text.{name}(\"...\")"),
        (Some(_), _) => format!("{name}(value)"),
        (None, "has") => "has(payload.field)".to_owned(),
        (None, "all" | "exists" | "exists_one" | "filter" | "map") => format!("list.{name}(x, ...)"),
        (None, _) => {
            let mut names = FUNCTIONS.map(|(name, ..)| name).to_vec();
            names.dedup();
            return Err(format!("unknown function `{name}`; the functions are {}", names.join(", ")));
        }
    };
    Err(format!("wrong arguments for `{name}`; write {usage}"))
}

pub(crate) fn unknown_variable(name: &str) -> String {
    let others = VARIABLES.map(|(name, ..)| name).join(", ");
    format!(
        "unknown variable `{name}`; write payload.{name} or properties.{name}, or \"{name}\" for a string. The other variables are {others}"
    )
}
