//! Descriptions of evaluation errors. The library's messages quote values, which must not reach the log, so these
//! name only types and parts of the expression.

use cel::{ExecutionError, Value};

use crate::program::Program;

pub(crate) fn describe(error: &ExecutionError, program: &Program) -> String {
    match error {
        ExecutionError::NoSuchKey(name) if program.selected_names.contains(name.as_str()) => {
            missing(&format!("the field `{name}`"))
        }
        ExecutionError::NoSuchKey(_) => "a map lacks the computed key; test for it with `in`".to_owned(),
        ExecutionError::NoSuchOverload(call) => {
            wrong_types(call.function(), &call.argument_types().join(" and "))
        }
        ExecutionError::UnsupportedBinaryOperator(operator, left, right) => {
            wrong_types(operator, &types(left, right))
        }
        ExecutionError::ValuesNotComparable(left, right) => format!("cannot compare {}", types(left, right)),
        ExecutionError::UnexpectedType { got, want } => format!("expected {want}, found {got}"),
        ExecutionError::FunctionError { function, .. } => {
            format!("{function}(...) cannot convert its argument")
        }
        ExecutionError::DivisionByZero(_) | ExecutionError::RemainderByZero(_) => {
            "division by zero".to_owned()
        }
        ExecutionError::Overflow(..) => "integer overflow".to_owned(),
        ExecutionError::IndexOutOfBounds(_) => "a list index is out of range".to_owned(),
        ExecutionError::DuplicateKey(_) => "a map has the same key twice".to_owned(),
        _ => "an operation does not support the types of its operands".to_owned(),
    }
}

pub(crate) fn missing(what: &str) -> String {
    format!("{what} is missing; test for an optional field with has(...)")
}

fn types(left: &Value, right: &Value) -> String {
    format!("{} and {}", left.type_of(), right.type_of())
}

fn wrong_types(function: &str, types: &str) -> String {
    format!("cannot apply `{}` to {types}", function.replace('_', ""))
}
