//! The parts of the payload on which an expression's result depends, followed through loops and variables.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, operators};
use weir_schema::decode::{PayloadRead, ReadExtent, Selection};

use crate::compile::parse;
use crate::rewrite::tree::{is_lookup, literal, variable};

/// Maximum number of parts that one subexpression stands for. Further ones count as read whole, which keeps nested
/// variables from multiplying them.
const MAX_PARTS: usize = 32;

/// A part of the payload that a subexpression may stand for.
#[derive(Clone, PartialEq)]
struct Part {
    path: Vec<Option<String>>,
    /// The number of lists that the expression has built around it.
    lists: usize,
}

type Parts = Vec<Part>;

struct Tracer {
    /// Innermost last.
    variables: Vec<(String, Parts)>,
    reads: Vec<PayloadRead>,
    /// What `in` reads of a container's items: whether a map has them, but the whole of a list's.
    searched: ReadExtent,
}

/// Traces an expression that has been compiled.
pub(crate) fn payload_reads(expression: &str) -> Vec<PayloadRead> {
    parse(expression).map_or_default(|tree| trace(&tree, ReadExtent::Presence))
}

fn trace(tree: &IdedExpr, searched: ReadExtent) -> Vec<PayloadRead> {
    let root = |name: &str| (name.to_owned(), vec![Part { path: Vec::new(), lists: 0 }]);
    let variables = vec![root("payload"), root("payload_text")];
    let mut tracer = Tracer { variables, reads: Vec::new(), searched };
    tracer.consume(tree, ReadExtent::Whole);
    tracer.reads
}

/// Reduces the objects in the lists that a valid tree selects to the members that it reads.
pub(crate) fn narrow(selection: &mut Selection, tree: &IdedExpr) {
    narrow_at(selection, &mut Vec::new(), &trace(tree, ReadExtent::Whole));
}

fn narrow_at(selection: &mut Selection, path: &mut Vec<Option<String>>, reads: &[PayloadRead]) {
    if let Selection::Fields(fields) = selection {
        for (name, part) in fields {
            path.push(Some(name.clone()));
            narrow_at(part, path, reads);
            path.pop();
        }
        return;
    }
    let mut members = Vec::new();
    for read in reads {
        match (read.path.strip_prefix(path.as_slice()), read.extent) {
            (None, _)
            | (Some([]), ReadExtent::Size | ReadExtent::Presence)
            | (Some([None]), ReadExtent::Presence) => {}
            (Some([None, Some(name), ..]), _) => members.push(name.clone()),
            _ => return,
        }
    }
    members.sort();
    members.dedup();
    *selection = Selection::Items(Box::new(Selection::Members(members)));
}

/// Steps to the field or item with a name, or to any of them.
fn inner(parts: Parts, name: Option<&str>) -> Parts {
    let step = |Part { mut path, lists }| {
        path.extend((lists == 0).then(|| name.map(str::to_owned)));
        Part { path, lists: usize::saturating_sub(lists, 1) }
    };
    parts.into_iter().map(step).collect()
}

/// Returns a literal key. A number is most likely an index, for which a path has `[*]`.
fn key(node: &IdedExpr) -> Option<String> {
    match literal(node)? {
        LiteralValue::String(text) => Some(text.inner().to_owned()),
        _ => None,
    }
}

impl Tracer {
    fn read(&mut self, parts: Parts, extent: ReadExtent) {
        for Part { path, lists } in parts {
            let extent = if lists > 0 && extent == ReadExtent::Size { ReadExtent::Presence } else { extent };
            let read = PayloadRead { path, extent };
            if !self.reads.contains(&read) {
                self.reads.push(read);
            }
        }
    }

    fn consume(&mut self, node: &IdedExpr, extent: ReadExtent) {
        let parts = self.visit(node);
        self.read(parts, extent);
    }

    fn either<'a>(&mut self, nodes: impl IntoIterator<Item = &'a IdedExpr>) -> Parts {
        let mut all = Parts::new();
        for node in nodes {
            all.extend(self.visit(node));
        }
        let surplus = all.split_off(all.len().min(MAX_PARTS));
        self.read(surplus, ReadExtent::Whole);
        all
    }

    fn visit_with(&mut self, variables: Vec<(String, Parts)>, node: &IdedExpr) -> Parts {
        let outer = self.variables.len();
        self.variables.extend(variables);
        let parts = self.visit(node);
        self.variables.truncate(outer);
        parts
    }

    fn visit(&mut self, node: &IdedExpr) -> Parts {
        match &node.expr {
            Expr::Ident(name) => {
                let found = self.variables.iter().rfind(|(known, _)| known == name);
                return found.map_or_default(|(_, parts)| parts.clone());
            }
            Expr::Select(select) => {
                let field = inner(self.visit(&select.operand), Some(&select.field));
                if !select.test {
                    return field;
                }
                self.read(field, ReadExtent::Presence);
            }
            Expr::List(list) => {
                return self
                    .either(&list.elements)
                    .into_iter()
                    .map(|it| Part { lists: it.lists + 1, ..it })
                    .collect();
            }
            Expr::Map(map) => {
                for entry in &map.entries {
                    let EntryExpr::MapEntry(entry) = &entry.expr else { continue };
                    self.consume(&entry.key, ReadExtent::Whole);
                    self.consume(&entry.value, ReadExtent::Whole);
                }
            }
            Expr::Call(call) => return self.call(call),
            Expr::Comprehension(each) => return self.comprehension(each),
            Expr::Literal(_) | Expr::Struct(_) | Expr::Unspecified => {}
        }
        Parts::new()
    }

    fn comprehension(&mut self, each: &ComprehensionExpr) -> Parts {
        let (range, mut result) = (self.visit(&each.iter_range), self.visit(&each.accu_init));
        self.read(range.clone(), ReadExtent::Size);
        let names = [Some(&each.iter_var), each.iter_var2.as_ref()].into_iter().flatten();
        let mut variables = Vec::from_iter(names.map(|name| (name.clone(), inner(range.clone(), None))));
        variables.push((each.accu_var.clone(), Parts::new()));
        result.extend(self.visit_with(variables, &each.loop_step));
        self.visit_with(vec![(each.accu_var.clone(), result)], &each.result)
    }

    fn call(&mut self, call: &CallExpr) -> Parts {
        use operators::{ADD, CONDITIONAL, EQUALS, IN, NOT_EQUALS};
        let is_null = |node: &IdedExpr| matches!(literal(node), Some(LiteralValue::Null));
        let (name, target) = (call.func_name.as_str(), call.target.as_deref());
        match (name, target, &call.args[..]) {
            ("bind", Some(_), [name, value, result])
            | ("optMap" | "optFlatMap", Some(value), [name, result]) => {
                let parts = self.visit(value);
                self.read(parts.clone(), ReadExtent::Presence);
                return self.visit_with(vec![(variable(name).unwrap_or_default().to_owned(), parts)], result);
            }
            (_, _, [container, index]) if is_lookup(name) => {
                // In a loop over a map, the variable is a key, and reads none of its value.
                self.consume(
                    index,
                    if variable(index).is_some() { ReadExtent::Presence } else { ReadExtent::Whole },
                );
                return inner(self.visit(container), key(index).as_deref());
            }
            (CONDITIONAL, _, [condition, branches @ ..]) => {
                self.consume(condition, ReadExtent::Whole);
                return self.either(branches);
            }
            (ADD | "dyn" | "or" | "orValue" | "value", _, operands) => {
                return self.either(target.into_iter().chain(operands));
            }
            (IN, _, [item, container]) => {
                self.consume(item, ReadExtent::Whole);
                let entry = inner(self.visit(container), key(item).as_deref());
                self.read(entry, self.searched);
            }
            (EQUALS | NOT_EQUALS, _, [value, null] | [null, value]) if is_null(null) => {
                self.consume(value, ReadExtent::Presence);
            }
            (_, _, operands) => {
                let extent = match name {
                    "size" => ReadExtent::Size,
                    "hasValue" | "type" => ReadExtent::Presence,
                    _ => ReadExtent::Whole,
                };
                target.into_iter().chain(operands).for_each(|operand| self.consume(operand, extent));
            }
        }
        Parts::new()
    }
}

#[cfg(test)]
mod tests {
    use weir_schema::decode::{Action, Redaction};

    use super::*;

    #[test]
    fn only_reads_of_what_a_rule_removes_or_replaces_are_found() {
        let mut rules = Redaction::default();
        for path in ["customer.email", "cards[*].number", "labels.secret", "..phone"] {
            rules.add(path, Action::Remove, false).unwrap();
        }
        for path in ["amount", "tags[*]"] {
            rules.add(path, Action::Replace(0.into()), false).unwrap();
        }
        rules.add("office.phone", Action::Hash, false).unwrap();
        for (expression, is_erased) in [
            (
                "payload != null && payload.id > 1 && payload.customer.name == 'a' && has(payload.customer)",
                false,
            ),
            ("size(payload.cards) > 1 && payload.cards.exists(c, c.valid) && payload.cards[0].valid", false),
            ("payload.items.exists(i, i.sku == 'a') && 'a' in payload.labels", false),
            ("has(payload.amount) && size(payload.tags) > 0 && payload.office.phone == 'a hash'", false),
            ("payload.customer.email == 'a'", true),
            ("has(payload.customer.email)", true),
            ("payload.customer == {'name': 'a'}", true),
            ("payload.cards.exists(c, c.number.startsWith('4'))", true),
            ("size(payload.labels) == 1", true),
            ("payload.labels[key] == 'a'", true),
            ("payload.home.phone != ''", true),
            ("payload.amount > 100", true),
            ("'a' in payload.tags", true),
            ("payload_text.contains('a')", true),
        ] {
            assert_eq!(
                payload_reads(expression).iter().any(|read| rules.erases(read)),
                is_erased,
                "{expression}"
            );
        }
    }

    #[test]
    fn only_reads_beyond_an_allow_list_are_found() {
        let mut rules = Redaction::default();
        rules.add("email", Action::Hash, false).unwrap();
        rules
            .allow_only(&["id", "items[*].sku", "tags[*]", "meta.**", "labels.a"].map(str::to_owned), false)
            .unwrap();
        for (expression, hidden) in [
            ("payload == null || payload.id > 1 && payload.email != '' && payload.meta.x[0].y == 1", ""),
            ("payload.items.exists(i, i.sku == 'a') && size(payload.items) > 0 && 'x' in payload.tags", ""),
            ("payload.items.filter(i, has(i.sku)).map(j, j.sku).exists_one(s, s.startsWith('a'))", ""),
            ("cel.bind(first, payload.items[0], first.?sku.orValue('') == payload.labels['a'])", ""),
            ("payload.tags.all(payload, payload == 'x') && decoded_key.amount > 1", ""),
            ("payload.id > 1 && payload.amount > 100", "amount"),
            ("has(payload.amount)", "amount"),
            ("payload.items.filter(i, i.sku == 'a').exists(j, j.price > 1)", "items[*].price"),
            ("cel.bind(p, payload.id > 1 ? payload : payload.meta, p.amount > 1)", "amount"),
            ("payload.?labels.optMap(l, l.b == 1).orValue(false)", "labels.b"),
            ("'b' in payload.labels", "labels.b"),
            ("payload.labels[properties.k] == 1", "labels[*]"),
            ("size(payload.labels) > 1", "labels"),
            ("payload.items[0] == {'sku': 'a'}", "items[*]"),
            ("payload_text.contains('x')", "**"),
        ] {
            let found = payload_reads(expression).into_iter().find(|read| !rules.names(read));
            assert_eq!(found.map_or_default(|read| read.to_string()), hidden, "{expression}");
        }
    }
}
