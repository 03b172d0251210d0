//! The comparisons of properties and payload fields with literals. One whose value is computed first is not found.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, EntryExpr, Expr, LiteralValue, operators};
use weir_schema::decode::{PayloadRead, ReadExtent};
use weir_types::{ComparedPart, Comparison, JsonType};

use crate::compile::parse;
use crate::rewrite::tree::{is_lookup, literal, string_literal, variable};

/// The name of a variable of the message, and the steps from there. `None` is any item.
type Path = Vec<Option<String>>;

#[derive(Default)]
struct Finder {
    /// What each variable stands for, if that is known. Innermost last.
    variables: Vec<(String, Option<Path>)>,
    /// Whether a value that is converted to a string is no longer followed.
    keeps_types: bool,
    found: Vec<(ComparedPart, Comparison)>,
    types: Vec<(PayloadRead, JsonType)>,
}

fn search(expression: &str, keeps_types: bool) -> Finder {
    let root = |name: &str| (name.to_owned(), Some(vec![Some(name.to_owned())]));
    let variables = vec![root("payload"), root("properties")];
    let mut finder = Finder { variables, keeps_types, ..Finder::default() };
    if let Ok(tree) = parse(expression) {
        finder.visit(&tree);
    }
    finder
}

/// Takes an expression that has been compiled.
pub(crate) fn find(expression: &str) -> Vec<(ComparedPart, Comparison)> {
    search(expression, false).found
}

/// Returns the fields of the payload that a valid expression compares with literals, each with the literal's type.
pub fn compared_types(expression: &str) -> Vec<(PayloadRead, JsonType)> {
    search(expression, true).types
}

fn part_at(path: Option<Path>) -> Option<ComparedPart> {
    match &path?[..] {
        [Some(root), Some(name)] if root == "properties" => {
            Some(ComparedPart::Property(name.as_str().into()))
        }
        [Some(root), path @ ..] if root == "payload" => {
            Some(ComparedPart::Payload(PayloadRead { path: path.to_vec(), extent: ReadExtent::Whole }))
        }
        _ => None,
    }
}

fn step(path: Option<Path>, name: Option<&str>) -> Option<Path> {
    Some([path?, vec![name.map(str::to_owned)]].concat())
}

impl Finder {
    fn path(&self, node: &IdedExpr) -> Option<Path> {
        match &node.expr {
            Expr::Ident(name) => self.variables.iter().rfind(|(known, _)| known == name)?.1.clone(),
            Expr::Select(select) if !select.test => step(self.path(&select.operand), Some(&select.field)),
            Expr::Call(CallExpr { func_name, target, args }) => match (&**func_name, target, &args[..]) {
                (name, _, [container, key]) if is_lookup(name) => {
                    step(self.path(container), string_literal(key))
                }
                ("lowerAscii" | "upperAscii" | "trim" | "value" | "orValue", Some(value), _) => {
                    self.path(value)
                }
                ("string", ..) if self.keeps_types => None,
                ("string" | "dyn", None, [value]) => self.path(value),
                _ => None,
            },
            _ => None,
        }
    }

    fn compare(&mut self, path: Option<Path>, other: &IdedExpr, with_text: fn(String) -> Comparison) {
        let Some(part) = part_at(path) else { return };
        let (json_type, comparison) = match literal(other) {
            Some(LiteralValue::String(text)) => (JsonType::String, Some(with_text(text.inner().to_owned()))),
            Some(LiteralValue::Int(_) | LiteralValue::UInt(_) | LiteralValue::Double(_)) => {
                (JsonType::Number, Some(Comparison::Quantity))
            }
            Some(LiteralValue::Boolean(_)) => (JsonType::Bool, None),
            _ => return,
        };
        if let ComparedPart::Payload(read) = &part {
            self.types.push((read.clone(), json_type));
        }
        self.found.extend(comparison.map(|comparison| (part, comparison)));
    }

    fn visit_with(&mut self, name: &str, path: Option<Path>, node: &IdedExpr) {
        self.variables.push((name.to_owned(), path));
        self.visit(node);
        self.variables.pop();
    }

    fn visit(&mut self, node: &IdedExpr) {
        match &node.expr {
            Expr::Call(call) => self.call(call),
            Expr::Comprehension(each) => {
                self.visit(&each.iter_range);
                // Over a map, the variable is a key. A rule for all its values then counts too, which only pauses.
                let item = step(self.path(&each.iter_range), None).filter(|_| each.iter_var2.is_none());
                self.visit_with(&each.iter_var, item, &each.loop_step);
            }
            _ => {}
        }
    }

    fn call(&mut self, call: &CallExpr) {
        use operators::{EQUALS, GREATER, GREATER_EQUALS, IN, LESS, LESS_EQUALS, NOT_EQUALS};
        let operands = Vec::from_iter(call.target.as_deref().into_iter().chain(&call.args));
        match (call.func_name.as_str(), &operands[..]) {
            ("bind", [_, name, value, result]) | ("optMap" | "optFlatMap", [value, name, result]) => {
                self.visit(value);
                return self.visit_with(variable(name).unwrap_or_default(), self.path(value), result);
            }
            (name @ (EQUALS | NOT_EQUALS | LESS | LESS_EQUALS | GREATER | GREATER_EQUALS), [left, right]) => {
                let with_text =
                    if matches!(name, EQUALS | NOT_EQUALS) { Comparison::Equals } else { Comparison::Prefix };
                self.compare(self.path(left), right, with_text);
                self.compare(self.path(right), left, with_text);
            }
            (IN, [item, container]) => match &container.expr {
                Expr::List(list) => {
                    list.elements.iter().for_each(|it| self.compare(self.path(item), it, Comparison::Equals));
                }
                Expr::Map(map) => {
                    for entry in &map.entries {
                        let EntryExpr::MapEntry(entry) = &entry.expr else { continue };
                        self.compare(self.path(item), &entry.key, Comparison::Equals);
                    }
                }
                _ => self.compare(step(self.path(container), None), item, Comparison::Equals),
            },
            ("startsWith", [value, text]) => self.compare(self.path(value), text, Comparison::Prefix),
            ("endsWith", [value, text]) => self.compare(self.path(value), text, Comparison::Suffix),
            ("contains", [value, text]) => self.compare(self.path(value), text, Comparison::Substring),
            ("matches", [value, text]) => self.compare(self.path(value), text, Comparison::Pattern),
            _ => {}
        }
        operands.into_iter().for_each(|operand| self.visit(operand));
    }
}
