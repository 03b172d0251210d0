//! Builders and matchers for syntax trees.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, ComprehensionExpr, Expr, ListExpr, LiteralValue, operators};

use crate::check::StaticType;
use crate::functions;

/// Splits `parent.name`, `parent["name"]` and their optional forms, for which the flag is set.
pub(crate) fn named_field(expr: &Expr) -> Option<(&Expr, &str, bool)> {
    match expr {
        Expr::Select(select) if !select.test => Some((&select.operand.expr, &select.field, false)),
        Expr::Call(call) if is_lookup(&call.func_name) => {
            Some((&call.args[0].expr, string_literal(&call.args[1])?, call.func_name != operators::INDEX))
        }
        _ => None,
    }
}

pub(crate) fn is_lookup(operator: &str) -> bool {
    [operators::INDEX, operators::OPT_INDEX, operators::OPT_SELECT].contains(&operator)
}

pub(super) fn is_ordering(operator: &str) -> bool {
    [operators::LESS, operators::LESS_EQUALS, operators::GREATER, operators::GREATER_EQUALS]
        .contains(&operator)
}

pub(crate) fn variable(node: &IdedExpr) -> Option<&str> {
    if let Expr::Ident(name) = &node.expr { Some(name) } else { None }
}

pub(crate) fn literal(node: &IdedExpr) -> Option<&LiteralValue> {
    if let Expr::Literal(literal) = &node.expr { Some(literal) } else { None }
}

pub(crate) fn string_literal(node: &IdedExpr) -> Option<&str> {
    if let LiteralValue::String(text) = literal(node)? { Some(text.inner()) } else { None }
}

pub(super) fn literal_type(literal: &LiteralValue) -> StaticType {
    match literal {
        LiteralValue::Boolean(_) => StaticType::Bool,
        LiteralValue::Double(_) | LiteralValue::Int(_) | LiteralValue::UInt(_) => StaticType::Number,
        LiteralValue::String(_) => StaticType::Text,
        LiteralValue::Bytes(_) | LiteralValue::Null => StaticType::Unknown,
    }
}

/// Returns the type of a list's items, if they are literals of one type.
pub(super) fn common_item_type(node: &IdedExpr) -> StaticType {
    let Expr::List(list) = &node.expr else { return StaticType::Unknown };
    let types = list.elements.iter().map(|item| literal(item).map_or(StaticType::Unknown, literal_type));
    types
        .reduce(|one, other| if one == other { one } else { StaticType::Unknown })
        .unwrap_or(StaticType::Unknown)
}

pub(super) fn node(expr: Expr) -> IdedExpr {
    IdedExpr { id: 0, expr }
}

pub(super) fn call(function: &str, args: impl IntoIterator<Item = Expr>) -> Expr {
    Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: None,
        args: args.into_iter().map(node).collect(),
    })
}

pub(super) fn method(target: Expr, name: &str) -> Expr {
    Expr::Call(CallExpr {
        func_name: name.to_owned(),
        target: Some(Box::new(node(target))),
        args: Vec::new(),
    })
}

pub(super) fn metered(expr: Expr) -> Expr {
    call(functions::METER, [expr])
}

pub(super) fn string(text: String) -> Expr {
    Expr::Literal(LiteralValue::String(text.into()))
}

/// Returns `result` with a variable, as a loop over nothing that starts from `value`.
pub(super) fn bind(variable: &str, value: Expr, result: Expr) -> Expr {
    let never = || node(Expr::Literal(LiteralValue::Boolean(false.into())));
    Expr::Comprehension(Box::new(ComprehensionExpr {
        iter_range: node(Expr::List(ListExpr::new(Vec::new()))),
        iter_var: "@unused".to_owned(),
        iter_var2: None,
        accu_var: variable.to_owned(),
        accu_init: node(value),
        loop_cond: never(),
        loop_step: never(),
        result: node(result),
    }))
}
