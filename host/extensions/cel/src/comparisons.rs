//! The types of the literals with which payload fields are compared. A field whose value is computed first is not found.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, EntryExpr, Expr, LiteralValue, operators};
use weir_schema::decode::{PayloadRead, ReadExtent};
use weir_types::JsonType;

use crate::compile::parse;
use crate::rewrite::tree::{is_lookup, literal, string_literal, variable};

/// The steps from the payload to a field. `None` is any item.
type Path = Vec<Option<String>>;

struct Finder {
    /// What each variable stands for, if that is known. Innermost last.
    variables: Vec<(String, Option<Path>)>,
    types: Vec<(PayloadRead, JsonType)>,
}

/// Returns the fields of the payload that a valid expression compares with literals, each with the literal's type.
pub fn compared_types(expression: &str) -> Vec<(PayloadRead, JsonType)> {
    let mut finder = Finder { variables: vec![("payload".to_owned(), Some(Path::new()))], types: Vec::new() };
    if let Ok(tree) = parse(expression) {
        finder.visit(&tree);
    }
    finder.types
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
                ("dyn", None, [value]) => self.path(value),
                _ => None,
            },
            _ => None,
        }
    }

    fn compare(&mut self, path: Option<Path>, other: &IdedExpr) {
        let json_type = match literal(other) {
            Some(LiteralValue::String(_)) => JsonType::String,
            Some(LiteralValue::Int(_) | LiteralValue::UInt(_) | LiteralValue::Double(_)) => JsonType::Number,
            Some(LiteralValue::Boolean(_)) => JsonType::Bool,
            _ => return,
        };
        self.types.extend(path.map(|path| (PayloadRead { path, extent: ReadExtent::Whole }, json_type)));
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
                // Over a map, the variable is a key.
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
            (EQUALS | NOT_EQUALS | LESS | LESS_EQUALS | GREATER | GREATER_EQUALS, [left, right]) => {
                self.compare(self.path(left), right);
                self.compare(self.path(right), left);
            }
            (IN, [item, container]) => match &container.expr {
                Expr::List(list) => {
                    list.elements.iter().for_each(|it| self.compare(self.path(item), it));
                }
                Expr::Map(map) => {
                    for entry in &map.entries {
                        let EntryExpr::MapEntry(entry) = &entry.expr else { continue };
                        self.compare(self.path(item), &entry.key);
                    }
                }
                _ => self.compare(step(self.path(container), None), item),
            },
            ("startsWith" | "endsWith" | "contains" | "matches", [value, text]) => {
                self.compare(self.path(value), text);
            }
            _ => {}
        }
        operands.into_iter().for_each(|operand| self.visit(operand));
    }
}
