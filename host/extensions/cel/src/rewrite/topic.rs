//! Comparisons of `topic` with literals, which may name it in short or without its partition.
//!
//! Only a comparison that can let a message pass is widened. Under a negation, a stored expression would begin to reject
//! messages that it has accepted.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, Expr, ListExpr, operators};

use super::MAX_DEPTH;
use super::tree::{node, string_literal, variable};
use crate::functions;

/// Replaces `topic == "…"` and `topic in ["…"]` where only `&&`, `||` and the results of `? :` enclose them.
pub(super) fn widen(condition: &mut IdedExpr, depth: u16) {
    let Expr::Call(call) = &mut condition.expr else { return };
    let first = match call.func_name.as_str() {
        _ if depth > MAX_DEPTH => return,
        operators::LOGICAL_AND | operators::LOGICAL_OR => 0,
        operators::CONDITIONAL => 1,
        _ => return replace(call),
    };
    call.args.iter_mut().skip(first).for_each(|operand| widen(operand, depth + 1));
}

fn replace(call: &mut CallExpr) {
    let is_text = |item: &IdedExpr| string_literal(item).is_some();
    let (topic, names) = match (call.func_name.as_str(), &call.args[..]) {
        (operators::EQUALS, [topic, name] | [name, topic]) if is_topic(topic) && is_text(name) => {
            (topic, vec![name.clone()])
        }
        (operators::IN, [topic, IdedExpr { expr: Expr::List(list), .. }])
            if is_topic(topic) && list.optional_indices.is_empty() && list.elements.iter().all(is_text) =>
        {
            (topic, list.elements.clone())
        }
        _ => return,
    };
    call.args = vec![topic.clone(), node(Expr::List(ListExpr::new(names)))];
    functions::NAMES_TOPIC.clone_into(&mut call.func_name);
}

/// Returns the literals with which a call compares `topic`, unless it has been widened.
pub(super) fn literals(call: &CallExpr) -> Vec<String> {
    match (call.func_name.as_str(), &call.args[..]) {
        (operators::EQUALS | operators::NOT_EQUALS, [topic, other] | [other, topic]) if is_topic(topic) => {
            Vec::from_iter(string_literal(other).map(str::to_owned))
        }
        (operators::IN, [topic, list]) if is_topic(topic) => listed(list),
        _ => Vec::new(),
    }
}

/// Returns the string literals of a list.
fn listed(list: &IdedExpr) -> Vec<String> {
    let Expr::List(list) = &list.expr else { return Vec::new() };
    list.elements.iter().filter_map(string_literal).map(str::to_owned).collect()
}

fn is_topic(node: &IdedExpr) -> bool {
    variable(node) == Some("topic")
}
