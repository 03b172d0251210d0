//! The names that equal `topic`.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, EntryExpr, Expr, operators};
use cel::common::value::Val;
use weir_types::TopicName;

use crate::check::takes_text;
use crate::compile::parse;
use crate::rewrite::tree::{is_ordering, literal, string_literal, variable};
use crate::value::{self, Note};

/// Returns the names of a value that is a Pulsar topic: in full, without its domain and its last part, each with and without
/// the partition. The most specific comes first.
#[inline]
pub(crate) fn names<'b>(value: &'b (dyn Val + '_)) -> Option<[&'b str; 6]> {
    let full = value::text(value).filter(|_| matches!(value::note(value), Some(Note::Topic)))?;
    let topic = TopicName::new(full).ok().filter(|it| it.as_str() == full)?;
    let starts = [full, topic.without_domain(), topic.local()].map(|name| full.len() - name.len());
    let ends = [full.len(), topic.base().as_str().len()];
    Some(std::array::from_fn(|index| &full[starts[index % 3]..ends[index / 3]]))
}

/// Returns whether 2.0.0 may give a valid expression another verdict. It knew the other names only in `topic == "…"` and
/// `topic in ["…"]` that nothing but `&&`, `||` and the results of `? :` enclose.
pub fn compared_full_name(expression: &str) -> bool {
    expression.contains("topic") && parse(expression).is_ok_and(|tree| differs(&tree, true))
}

fn differs(node: &IdedExpr, knew_names: bool) -> bool {
    let inner = |node| differs(node, false);
    match &node.expr {
        Expr::Ident(name) => name == "topic",
        Expr::Call(call) => call_differs(call, knew_names),
        Expr::Comprehension(each) => {
            inner(&each.iter_range) || (each.iter_var != "topic" && inner(&each.loop_step))
        }
        Expr::List(list) => list.elements.iter().any(inner),
        Expr::Map(map) => {
            map.entries.iter().any(|it| matches!(&it.expr, EntryExpr::MapEntry(it) if inner(&it.value)))
        }
        Expr::Select(select) => inner(&select.operand),
        Expr::Literal(_) | Expr::Struct(_) | Expr::Unspecified => false,
    }
}

fn call_differs(call: &CallExpr, knew_names: bool) -> bool {
    use operators::{ADD, CONDITIONAL, EQUALS, IN, LOGICAL_AND, LOGICAL_OR, NOT_EQUALS};
    let (name, is_topic) = (call.func_name.as_str(), |node| variable(node) == Some("topic"));
    let others = match (name, &call.args[..]) {
        (LOGICAL_AND | LOGICAL_OR, operands) => return operands.iter().any(|it| differs(it, knew_names)),
        (CONDITIONAL, [condition, results @ ..]) => {
            return differs(condition, false) || results.iter().any(|it| differs(it, knew_names));
        }
        (EQUALS | NOT_EQUALS, [topic, other] | [other, topic]) if is_topic(topic) => {
            std::slice::from_ref(other)
        }
        (IN, [topic, IdedExpr { expr: Expr::List(list), .. }]) if is_topic(topic) => &list.elements[..],
        (_, operands) => {
            let keeps_topic =
                !(takes_text(name) || is_ordering(name) || [ADD, "size", "string", "type"].contains(&name));
            let mut operands = call.target.as_deref().into_iter().chain(operands);
            return operands.any(|it| (keeps_topic || !is_topic(it)) && differs(it, false));
        }
    };
    let is_partition =
        |text| TopicName::new(text).is_ok_and(|it| it.as_str() == text && it.partition().is_some());
    let is_same = |other| {
        string_literal(other).map_or(literal(other).is_some(), |it| it.is_empty() || is_partition(it))
    };
    let knew_these = knew_names && name != NOT_EQUALS && others.iter().all(|it| string_literal(it).is_some());
    !knew_these && !others.iter().all(is_same)
}
