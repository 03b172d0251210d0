//! The parts of the payload on which an expression's result depends, followed through loops and variables.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, operators};
use weir_schema::decode::{PayloadRead, ReadExtent, Selection};

use crate::check::{VARIABLES, takes_text, takes_time};
use crate::compile::parse;
use crate::rewrite::tree::{is_lookup, literal, variable};

/// Maximum number of parts that one subexpression stands for. Further ones count as read whole, which keeps nested
/// variables from multiplying them.
const MAX_PARTS: usize = 32;

/// A part of the payload that a subexpression may stand for.
#[derive(Clone, Default, PartialEq)]
struct Part {
    path: Vec<Option<String>>,
    /// The number of lists that the expression has built around it.
    lists: usize,
    origin: Origin,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Origin {
    #[default]
    Selected,
    /// The variable of a loop: an item of a list, or only the key of a map's entry.
    Iterated,
    /// It may be text with everything in it, or any field, because its name is computed.
    Unbounded,
}

type Parts = Vec<Part>;

struct Tracer {
    /// Innermost last.
    variables: Vec<(String, Parts)>,
    reads: Vec<PayloadRead>,
    /// What `in` reads of a container's items: whether a map has them, but the whole of a list's.
    searched: ReadExtent,
}

/// Returns the parts of the payload that a valid expression reads.
pub fn payload_reads(expression: &str) -> Vec<PayloadRead> {
    parse(expression).map_or(vec![PayloadRead::ALL], |tree| trace(&tree, ReadExtent::Presence))
}

/// Like [`payload_reads`], for the decoded key.
pub fn key_reads(expression: &str) -> Vec<PayloadRead> {
    let roots = [("decoded_key", Origin::Selected)];
    parse(expression).map_or(vec![PayloadRead::ALL], |tree| trace_from(&roots, &tree, ReadExtent::Presence))
}

fn trace(tree: &IdedExpr, searched: ReadExtent) -> Vec<PayloadRead> {
    trace_from(&[("payload", Origin::Selected), ("payload_text", Origin::Unbounded)], tree, searched)
}

fn trace_from(roots: &[(&str, Origin)], tree: &IdedExpr, searched: ReadExtent) -> Vec<PayloadRead> {
    let root = |&(name, origin): &(&str, Origin)| (name.to_owned(), vec![Part { origin, ..Part::default() }]);
    let variables = roots.iter().map(root).collect();
    let mut tracer = Tracer { variables, reads: Vec::new(), searched };
    tracer.consume(tree, ReadExtent::Leaf);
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
fn inner(parts: Parts, name: Option<&str>, origin: Origin) -> Parts {
    let step = |part: Part| match part.lists {
        0 => Part { path: [part.path, vec![name.map(str::to_owned)]].concat(), lists: 0, origin },
        lists => Part { lists: lists - 1, ..part },
    };
    parts.into_iter().map(step).collect()
}

/// Returns whether a function or an operator takes no record or list.
fn takes_leaves(name: &str) -> bool {
    use operators::{
        DIVIDE, GREATER, GREATER_EQUALS, LESS, LESS_EQUALS, LOGICAL_AND, LOGICAL_NOT, LOGICAL_OR, MODULO,
        MULTIPLY, NEGATE, SUBSTRACT,
    };
    [LESS, LESS_EQUALS, GREATER, GREATER_EQUALS, LOGICAL_AND, LOGICAL_NOT, LOGICAL_OR].contains(&name)
        || [SUBSTRACT, MULTIPLY, DIVIDE, MODULO, NEGATE].contains(&name)
        || ["int", "uint", "double", "string", "bool", "bytes", "timestamp", "duration", "matches"]
            .contains(&name)
        || (takes_text(name) && name != "format")
        || takes_time(name)
}

/// Returns a literal key. A number is most likely an index, for which a path has `[*]`.
fn key(node: &IdedExpr) -> Option<String> {
    match literal(node)? {
        LiteralValue::String(text) => Some(text.inner().to_owned()),
        _ => None,
    }
}

/// Returns what is read of a value that is compared with leaves, or with anything.
fn extent_beside(is_leaf: bool) -> ReadExtent {
    if is_leaf { ReadExtent::Leaf } else { ReadExtent::Whole }
}

impl Tracer {
    fn read(&mut self, parts: Parts, extent: ReadExtent) {
        for Part { path, lists, origin } in parts {
            let extent = match extent {
                ReadExtent::Size if lists > 0 => ReadExtent::Presence,
                ReadExtent::Size | ReadExtent::Leaf if origin == Origin::Unbounded => ReadExtent::Whole,
                extent => extent,
            };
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
                let field = inner(self.visit(&select.operand), Some(&select.field), Origin::Selected);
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
                    self.consume(&entry.key, ReadExtent::Leaf);
                    self.consume(&entry.value, ReadExtent::Whole);
                }
            }
            Expr::Call(call) => return self.call(call),
            Expr::Comprehension(each) => return self.comprehension(each),
            Expr::Literal(_) | Expr::Struct(_) | Expr::Unspecified => {}
        }
        Parts::new()
    }

    /// Returns whether a subexpression is certainly no record or list.
    fn is_leaf(&self, node: &IdedExpr) -> bool {
        let of_message = |node| variable(node).filter(|name| self.variables.iter().all(|it| it.0 != *name));
        match &node.expr {
            Expr::Literal(_) => true,
            Expr::Ident(_) => VARIABLES.iter().any(|(name, ..)| of_message(node) == Some(name)),
            Expr::Select(select) => select.test || of_message(&select.operand) == Some("properties"),
            Expr::Call(CallExpr { func_name, args, .. }) => match func_name.as_str() {
                operators::ADD => args.iter().any(|it| self.is_leaf(it)),
                operators::INDEX => of_message(&args[0]) == Some("properties"),
                name => name == "size" || (takes_leaves(name) && name != "split"),
            },
            _ => false,
        }
    }

    fn comprehension(&mut self, each: &ComprehensionExpr) -> Parts {
        let (range, mut result) = (self.visit(&each.iter_range), self.visit(&each.accu_init));
        self.read(range.clone(), ReadExtent::Size);
        let mut variables = vec![(each.iter_var.clone(), inner(range.clone(), None, Origin::Iterated))];
        variables.extend(each.iter_var2.clone().map(|name| (name, inner(range, None, Origin::Unbounded))));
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
                for part in self.visit(index) {
                    // A key reads none of its value.
                    let is_key = part.origin == Origin::Iterated;
                    self.read(vec![part], if is_key { ReadExtent::Presence } else { ReadExtent::Leaf });
                }
                let origin = if literal(index).is_some() { Origin::Selected } else { Origin::Unbounded };
                return inner(self.visit(container), key(index).as_deref(), origin);
            }
            (CONDITIONAL, _, [condition, branches @ ..]) => {
                self.consume(condition, ReadExtent::Leaf);
                return self.either(branches);
            }
            (ADD, _, operands) if operands.iter().any(|it| self.is_leaf(it)) => {
                operands.iter().for_each(|operand| self.consume(operand, ReadExtent::Leaf));
            }
            (ADD | "dyn" | "or" | "orValue" | "value", _, operands) => {
                let selected = |part: Part| match part.origin {
                    Origin::Iterated => Part { origin: Origin::Selected, ..part },
                    _ => part,
                };
                return self.either(target.into_iter().chain(operands)).into_iter().map(selected).collect();
            }
            (IN, _, [item, container]) => {
                let has_leaves = match &container.expr {
                    Expr::List(list) => list.elements.iter().all(|it| self.is_leaf(it)),
                    Expr::Map(_) => true,
                    Expr::Call(call) => call.func_name == "table",
                    _ => false,
                };
                self.consume(item, extent_beside(has_leaves));
                let extent =
                    if key(item).is_some() { self.searched } else { extent_beside(self.is_leaf(item)) };
                let entry = inner(self.visit(container), key(item).as_deref(), Origin::Selected);
                self.read(entry, extent);
            }
            (EQUALS | NOT_EQUALS, _, [value, null] | [null, value]) if is_null(null) => {
                self.consume(value, ReadExtent::Presence);
            }
            (EQUALS | NOT_EQUALS, _, [left, right]) => {
                self.consume(left, extent_beside(self.is_leaf(right)));
                self.consume(right, extent_beside(self.is_leaf(left)));
            }
            (_, _, operands) => {
                let extent = match name {
                    "size" => ReadExtent::Size,
                    "hasValue" | "type" => ReadExtent::Presence,
                    _ => extent_beside(takes_leaves(name)),
                };
                target.into_iter().chain(operands).for_each(|operand| self.consume(operand, extent));
            }
        }
        Parts::new()
    }
}

#[cfg(test)]
mod tests {
    use weir_schema::decode::Effect::{Adjacent, Changed, Untouched};
    use weir_schema::decode::{Action, Effect, Redaction};

    use super::*;

    #[track_caller]
    fn check(rules: &Redaction, expected: Effect, expressions: &[&str]) {
        for expression in expressions {
            let effect = payload_reads(expression).iter().map(|read| rules.effect_on(read, &[])).max();
            assert_eq!(effect.unwrap_or(Untouched), expected, "{expression}");
        }
    }

    #[test]
    fn read_of_a_value_with_a_rule_is_found_whatever_is_done_with_it() {
        let mut rules = Redaction::default();
        for path in ["customer.email", "cards[*].number", "labels.secret"] {
            rules.add(path, Action::Remove, false).unwrap();
        }
        for path in ["amount", "tags[*]"] {
            rules.add(path, Action::Replace(0.into()), false).unwrap();
        }
        rules.add("zip", Action::Hash, false).unwrap();
        let untouched = [
            "payload != null && payload.id > 1 && payload.customer.name == 'a' && has(payload.customer)",
            "size(payload.cards) > 1 && payload.cards.exists(c, c.valid) && payload.cards[0].valid",
            "payload.items.exists(i, i.sku == 'a') && 'a' in payload.labels && size(payload.tags) > 0",
            "payload.before != payload.after && decoded_key.zip == 'a' && properties.zip == 'a'",
        ];
        check(&rules, Untouched, &untouched);
        let adjacent = ["has(payload.amount)", "payload.Zip == 'a'", "size(payload) > 1"];
        check(&rules, Adjacent, &adjacent);
        let changed = [
            "payload.customer.email == 'a'",
            "has(payload.customer.email)",
            "payload.customer == {'name': 'a'}",
            "payload.me in payload.cards",
            "payload.cards.exists(c, c.number.startsWith('4'))",
            "size(payload.labels) == 1",
            "payload.labels[key] == 'a'",
            "payload.amount > 100",
            "payload.amount + 9 != null",
            "'a' in payload.tags",
            "payload.zip.startsWith('94')",
            "size(payload.zip) == 5",
            "['1', '2'].exists(end, payload.zip.endsWith(end))",
            "!(payload.zip in table('t'))",
            "cel.bind(zip, payload.zip, {'94016': true}[zip])",
            "[payload.zip].exists(zip, {'94016': true}[zip])",
            "payload_text.contains('a')",
            "size(payload_text) > 9",
            "payload.contains('a')",
        ];
        check(&rules, Changed, &changed);
    }

    #[test]
    fn search_changes_every_record_but_no_other_leaf() {
        let mut rules = Redaction::default();
        rules.add("..phone", Action::Hash, false).unwrap();
        let untouched = [
            "payload.region == 'eu' && payload.a.b > payload.c && payload.urgent && !payload.d.startsWith('x')",
            "payload.region in ['eu', 'us'] && payload.id in table('t') && payload.region == properties.region",
            "payload.a + 1 == payload.b && payload.c == key && int(payload.n) == payload.m && has(payload.e)",
        ];
        check(&rules, Untouched, &untouched);
        check(&rules, Adjacent, &["payload.items.exists(i, i.sku == 'a')", "size(payload.items) > 1"]);
        let changed = [
            "payload.home.phone != ''",
            "payload.before != payload.after",
            "payload.home[properties.name] == '1'",
            "payload.home == {'phone': '1'}",
            "'%s'.format([payload.home]) != ''",
        ];
        check(&rules, Changed, &changed);
    }

    #[test]
    fn allow_list_changes_everything_that_it_does_not_name() {
        let mut rules = Redaction::default();
        rules
            .allow_only(&["id", "items[*].sku", "tags[*]", "meta.**", "labels.a"].map(str::to_owned), false)
            .unwrap();
        check(&rules, Untouched, &["payload.id > 1 && payload.meta.x[0].y == payload.meta.z"]);
        let adjacent = [
            "payload == null || has(payload.id)",
            "payload.id == {'a': 1}",
            "payload.items.exists(i, i.sku == 'a') && size(payload.items) > 0 && 'x' in payload.tags",
            "payload.items.filter(i, has(i.sku)).map(j, j.sku).exists_one(s, s.startsWith('a'))",
            "cel.bind(first, payload.items[0], first.?sku.orValue('') == payload.labels['a'])",
            "payload.tags.all(payload, payload == 'x') && decoded_key.amount > 1",
        ];
        check(&rules, Adjacent, &adjacent);
        let changed = [
            "payload.id > 1 && payload.amount > 100",
            "has(payload.amount)",
            "payload.items.filter(i, i.sku == 'a').exists(j, j.price > 1)",
            "cel.bind(p, payload.id > 1 ? payload : payload.meta, p.amount > 1)",
            "payload.?labels.optMap(l, l.b == 1).orValue(false)",
            "'b' in payload.labels",
            "payload.labels[properties.k] == 1",
            "size(payload.labels) > 1",
            "payload.items[0] == {'sku': 'a'}",
            "payload_text.contains('x')",
        ];
        check(&rules, Changed, &changed);
    }
}
