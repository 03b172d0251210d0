//! Descriptions of evaluation errors. The library's messages quote values, which must not reach the log, so these
//! name only types and parts of the expression.

use std::collections::BTreeSet;

use cel::ExecutionError;

/// The function name that marks an error as one of weir's own.
const OWN: &str = "@";

/// Returns an error whose reason is shown as it is. The reason must not quote the message.
#[cold]
pub(crate) fn refused(reason: impl Into<String>) -> ExecutionError {
    ExecutionError::FunctionError { function: OWN.to_owned(), message: reason.into() }
}

/// Describes an error. A missing key is named only if it is one of the expression's `selected_names`.
pub(crate) fn describe(error: &ExecutionError, selected_names: &BTreeSet<String>) -> String {
    match error {
        ExecutionError::NoSuchKey(name) if selected_names.contains(name.as_str()) => {
            missing(&format!("the field `{name}`"))
        }
        ExecutionError::NoSuchKey(_) => "a map lacks the computed key; test for it with `in`, but `k in m && …` rejects such messages permanently".to_owned(),
        ExecutionError::NoSuchOverload(call) => {
            wrong_types(call.function(), &call.argument_types().join(" and "))
        }
        ExecutionError::UnexpectedType { got, want } => format!("expected {want}, found {got}"),
        ExecutionError::FunctionError { function, message } => match function.as_str() {
            OWN => message.clone(),
            "timezone" => {
                "the time zone is neither a name such as \"Europe/Berlin\" nor an offset such as \"+02:00\""
                    .to_owned()
            }
            "bool" | "double" | "int" | "string" | "uint" => {
                format!("{function}(...) cannot convert its argument")
            }
            _ => format!("an argument of {function}(...) is invalid or out of range"),
        },
        ExecutionError::DivisionByZero(_) | ExecutionError::RemainderByZero(_) => {
            "division by zero".to_owned()
        }
        ExecutionError::Overflow(..) => "integer overflow".to_owned(),
        ExecutionError::DuplicateKey(_) => "a map has the same key twice".to_owned(),
        _ => "an operation does not support the types of its operands".to_owned(),
    }
}

pub(crate) fn missing(what: &str) -> String {
    format!(
        "{what} is missing; if it has been renamed, read the new name too. Test for it with has(...) only if it is \
         optional, because `has(x) && …` rejects such messages permanently"
    )
}

fn wrong_types(function: &str, types: &str) -> String {
    format!("cannot apply `{}` to {types}", function.replace('_', ""))
}
