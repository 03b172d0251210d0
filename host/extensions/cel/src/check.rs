//! The variables and functions that an expression may use, and the type errors that are evident without a
//! message. The library has no type checker.

use cel::common::ast::{CallExpr, operators};
use weir_types::Field;

/// The type of a subexpression, as far as it is known before evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StaticType {
    Bool,
    Number,
    /// A timestamp, a duration, or a number that is computed from one.
    Time,
    Text,
    Collection,
    Type,
    Unknown,
}

use StaticType::{Bool, Collection, Number, Text, Time, Type, Unknown};

/// The variables that stand for one field.
pub(crate) const VARIABLES: [(&str, Field, StaticType); 8] = [
    ("key", Field::Key, Text),
    ("topic", Field::Topic, Text),
    ("producer", Field::Producer, Text),
    ("publish_time", Field::PublishTime, Number),
    ("event_time", Field::EventTime, Number),
    ("sequence_id", Field::SequenceId, Number),
    ("subscription", Field::Subscription, Text),
    ("role", Field::Role, Text),
];

/// The values that `type(...)` can be compared with.
pub(crate) const TYPE_NAMES: [&str; 13] = [
    "bool",
    "bytes",
    "double",
    "google.protobuf.Duration",
    "google.protobuf.Timestamp",
    "int",
    "list",
    "map",
    "null_type",
    "optional_type",
    "string",
    "type",
    "uint",
];

/// The prefixes of functions that are not methods.
pub(crate) const NAMESPACES: [&str; 5] = ["base64", "cel", "math", "optional", "strings"];

/// The usage and the result of each function. A `?` marks an optional argument. A function belongs here only if its
/// time and memory are linear in its arguments, or if `rewrite` replaces it.
///
/// The word before a dot is one of [`NAMESPACES`], or the receiver of a method: `text` and `time` are converted
/// before the call, and `list` and `value` are not. A constant `zone` is checked when the expression is compiled.
const FUNCTIONS: &[(&str, StaticType)] = &[
    ("bool(value)", Bool),
    ("bytes(value)", Unknown),
    ("double(value)", Number),
    ("duration(text)", Time),
    ("dyn(value)", Unknown),
    ("int(value)", Number),
    ("matches(text, pattern)", Bool),
    ("size(value)", Number),
    ("string(value)", Text),
    ("timestamp(value)", Time),
    ("type(value)", Type),
    ("uint(value)", Number),
    ("text.charAt(index)", Text),
    ("text.contains(part)", Bool),
    ("text.endsWith(part)", Bool),
    ("text.format(list)", Text),
    ("text.indexOf(part, start?)", Number),
    ("text.lastIndexOf(part, start?)", Number),
    ("text.lowerAscii()", Text),
    ("text.matches(pattern)", Bool),
    ("text.replace(old, new, count?)", Text),
    ("text.reverse()", Text),
    ("text.size()", Number),
    ("text.split(separator, count?)", Collection),
    ("text.startsWith(part)", Bool),
    ("text.substring(start, end?)", Text),
    ("text.trim()", Text),
    ("text.upperAscii()", Text),
    ("list.join(separator?)", Text),
    ("time.getDate(zone?)", Number),
    ("time.getDayOfMonth(zone?)", Number),
    ("time.getDayOfWeek(zone?)", Number),
    ("time.getDayOfYear(zone?)", Number),
    ("time.getFullYear(zone?)", Number),
    ("time.getHours(zone?)", Number),
    ("time.getMilliseconds(zone?)", Number),
    ("time.getMinutes(zone?)", Number),
    ("time.getMonth(zone?)", Number),
    ("time.getSeconds(zone?)", Number),
    ("value.hasValue()", Bool),
    ("value.or(other)", Unknown),
    ("value.orValue(default)", Unknown),
    ("value.value()", Unknown),
    ("optional.none()", Unknown),
    ("optional.of(value)", Unknown),
    ("optional.ofNonZeroValue(value)", Unknown),
    ("base64.decode(text)", Unknown),
    ("base64.encode(bytes)", Text),
    ("strings.quote(text)", Text),
    ("math.abs(number)", Unknown),
    ("math.bitNot(number)", Number),
    ("math.ceil(number)", Number),
    ("math.floor(number)", Number),
    ("math.round(number)", Number),
    ("math.sign(number)", Number),
    ("math.sqrt(number)", Number),
    ("math.trunc(number)", Number),
    ("math.bitAnd(one, other)", Number),
    ("math.bitOr(one, other)", Number),
    ("math.bitXor(one, other)", Number),
    ("math.bitShiftLeft(number, bits)", Number),
    ("math.bitShiftRight(number, bits)", Number),
    ("math.isFinite(number)", Bool),
    ("math.isInf(number)", Bool),
    ("math.isNaN(number)", Bool),
    ("math.greatest(numbers)", Number),
    ("math.least(numbers)", Number),
];

/// The usage of the macros, which have been expanded unless their arguments are wrong.
const MACROS: [&str; 9] = [
    "has(payload.field)",
    "cel.bind(name, value, result)",
    "list.all(x, ...)",
    "list.exists(x, ...)",
    "list.exists_one(x, ...)",
    "list.filter(x, ...)",
    "list.map(x, ...)",
    "value.optMap(x, ...)",
    "value.optFlatMap(x, ...)",
];

impl StaticType {
    fn name(self) -> &'static str {
        match self {
            Bool => "a bool",
            Number => "a number",
            Time => "a time",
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
            Number | Time | Text | Collection | Type => {
                Err(format!("expected a condition, found {}", self.name()))
            }
        }
    }

    /// Returns the type that two operands share. Without this check, `properties.n == 7` would be false for
    /// every message.
    pub(crate) fn unify(self, other: Self) -> Result<Self, String> {
        match (self, other) {
            (Unknown, known) | (known, Unknown) => Ok(known),
            (Time, Number | Text) | (Number | Text, Time) => Ok(Time),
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
        LOGICAL_NOT, LOGICAL_OR, MODULO, MULTIPLY, NEGATE, NOT_EQUALS, NOT_STRICTLY_FALSE, OPT_INDEX,
        OPT_SELECT, SUBSTRACT,
    };
    Some(match (name, operands) {
        (LOGICAL_AND | LOGICAL_OR | LOGICAL_NOT | NOT_STRICTLY_FALSE, _) => {
            operands.iter().try_fold(Bool, |_, operand| operand.expect_condition())
        }
        (EQUALS | NOT_EQUALS | LESS | LESS_EQUALS | GREATER | GREATER_EQUALS, &[left, right]) => {
            left.unify(right).map(|_| Bool)
        }
        (SUBSTRACT, &[left, right]) if left == Time || right == Time => left.unify(right),
        (SUBSTRACT, [Unknown, Unknown] | [Unknown, Text] | [Text, Unknown]) => Ok(Unknown),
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
        (INDEX | OPT_INDEX | OPT_SELECT, _) => Ok(Unknown),
        _ => return None,
    })
}

/// Returns the result type of a call to a named function, whose name includes any namespace.
pub(crate) fn function(call: &CallExpr) -> Result<StaticType, String> {
    let name = call.func_name.as_str();
    let fits = |usage| {
        let signature = Signature::of(usage);
        let arities =
            signature.parameters.iter().filter(|it| !it.ends_with('?')).count()..=signature.parameters.len();
        (signature.name, signature.receiver.is_some()) == (name, call.target.is_some())
            && arities.contains(&call.args.len())
    };
    if let Some(&(_, result)) = FUNCTIONS.iter().find(|&&(usage, _)| fits(usage)) {
        return Ok(result);
    }
    let usages = || FUNCTIONS.iter().map(|(usage, _)| *usage).chain(MACROS);
    if let Some(usage) = usages().find(|usage| Signature::of(usage).name == name) {
        return Err(format!("wrong arguments for `{name}`; write {usage}"));
    }
    let names: Vec<&str> = usages().map(|usage| Signature::of(usage).name).collect();
    let hint = weir_text::nearest(name, &names).map(|name| format!("; did you mean `{name}`?"));
    Err(format!("unknown function `{name}`{}", hint.unwrap_or_default()))
}

struct Signature {
    name: &'static str,
    /// `None` unless the function is a method.
    receiver: Option<&'static str>,
    parameters: Vec<&'static str>,
}

impl Signature {
    fn of(usage: &'static str) -> Self {
        let (callee, parameters) = usage.trim_end_matches(')').split_once('(').unwrap_or((usage, ""));
        let (receiver, name) = match callee.split_once('.') {
            Some((prefix, name)) if !NAMESPACES.contains(&prefix) => (Some(prefix), name),
            _ => (None, callee),
        };
        let parameters = parameters.split(", ").filter(|parameter| !parameter.is_empty()).collect();
        Self { name, receiver, parameters }
    }
}

pub(crate) fn unknown_variable(name: &str) -> String {
    let others = VARIABLES.map(|(name, ..)| name).join(", ");
    format!(
        "unknown variable `{name}`; write payload.{name} or properties.{name}, or \"{name}\" for a string. The other \
         variables are payload_text, decoded_key, {others}"
    )
}

/// Returns whether a function is a method of strings only.
pub(crate) fn takes_text(name: &str) -> bool {
    name != "size" && signatures(name).any(|signature| signature.receiver == Some("text"))
}

/// Returns whether a function is a method of times.
pub(crate) fn takes_time(name: &str) -> bool {
    signatures(name).any(|signature| signature.receiver == Some("time"))
}

/// Returns whether a function's only parameter is a time zone.
pub(crate) fn takes_zone(name: &str) -> bool {
    signatures(name).any(|signature| signature.parameters == ["zone?"])
}

fn signatures(name: &str) -> impl Iterator<Item = Signature> {
    FUNCTIONS.iter().map(|(usage, _)| Signature::of(usage)).filter(move |signature| signature.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::functions::replacement;

    #[test]
    fn name_alone_gives_a_function_no_meaning() {
        assert!(takes_time("getHours") && takes_zone("getHours"));
        for name in ["get", "getOrDefault", "getHour"] {
            assert!(!takes_time(name) && !takes_zone(name), "{name}");
        }
        assert_eq!(replacement("size"), Some("@size"));
        for helper in ["calendar", "has", "loop", "meter", "method", "text"] {
            assert_eq!(replacement(helper), None, "{helper}");
        }
    }

    #[test]
    fn every_prefix_is_a_namespace_or_a_known_receiver() {
        for (usage, _) in FUNCTIONS {
            let receiver = Signature::of(usage).receiver;
            assert!(
                matches!(receiver, None | Some("text" | "time" | "list" | "value")),
                "{usage}: add the prefix to NAMESPACES, or name the receiver `value`"
            );
        }
    }
}
