//! Mistakes in an expression that the topic's schema reveals. They are warnings, because other versions of the schema
//! may differ, and JSON need not follow its schema.

use std::collections::BTreeMap;

use cel::IdedExpr;
use cel::common::ast::{CallExpr, EntryExpr, Expr, LiteralValue, operators};
use weir_schema::decode::{Format, Shape, ShapeField, Shapes};
use weir_types::Finding;
use weir_types::message::{PathKind, PayloadPath};

use crate::compile::parse;
use crate::program::{Input, Program, Source, path_name};
use crate::rewrite::tree::{is_lookup, literal, named_field, string_literal, variable};

/// Maximum number of fields or symbols that a warning lists, and among which it looks for a suggestion.
const MAX_LISTED: usize = 20;
const MAX_CANDIDATES: usize = 1000;

/// What the check of an expression has found.
#[derive(Default)]
pub struct Findings {
    /// The likely mistakes.
    pub warnings: Vec<Finding>,
    /// Whether the expression reads a field that a later version of the schema could add.
    pub has_unknown_field: bool,
    /// Whether it has `int` of a field that is a timestamp.
    pub(crate) converts_timestamp: bool,
    /// Those of [`Program::quoted_times`] whose other operand is not known to be a time.
    pub(crate) quoted_times: BTreeMap<u64, String>,
}

/// Checks a compiled expression.
pub(crate) fn lint(expression: &str, program: &Program, format: &Format) -> Findings {
    let [payload, key] = format.shapes();
    let found = Findings { quoted_times: program.quoted_times.clone(), ..Findings::default() };
    let mut linter = Linter { variables: Vec::new(), found };
    for (name, shapes) in [("payload", &payload), ("decoded_key", &key)] {
        let typed = shapes.as_ref().map(|shapes| Typed { shapes, index: shapes.root, name: name.to_owned() });
        linter.variables.push((name.to_owned(), typed));
    }
    let reads_payload =
        program.inputs.iter().any(|it| matches!(it, Input::Read { source: Source::Payload(_), .. }));
    if reads_payload {
        linter.check_obstacle(format);
    }
    if let Ok(tree) = parse(expression) {
        linter.visit(&tree.expr);
    }
    if program.converts_timestamp || linter.found.converts_timestamp {
        linter.add(Finding::Advice(
            "int(timestamp) gives milliseconds in weir, and seconds in standard CEL".to_owned(),
        ));
    }
    linter.found
}

/// Checks the paths that an extension declares, as those of an expression.
pub fn check_paths<'p>(paths: impl Iterator<Item = &'p PayloadPath>, format: &Format) -> Findings {
    let (mut paths, mut linter) =
        (paths.peekable(), Linter { variables: Vec::new(), found: Findings::default() });
    if paths.peek().is_none() {
        return linter.found;
    }
    linter.check_obstacle(format);
    let [shapes, _key] = format.shapes();
    let root = shapes.as_ref().map(|shapes| Typed { shapes, index: shapes.root, name: "payload".to_owned() });
    for PayloadPath { names, kind, .. } in paths {
        let found = root.clone().and_then(|root| {
            names.iter().try_fold(root, |parent, name| Some(linter.field(&parent, name)?.0))
        });
        if let Some(typed) = found.filter(|typed| !typed.can_be(*kind)) {
            linter.warn(format!(
                "{} is {} in the topic's schema, and is read as {}: the message fails",
                typed.name,
                typed.kind(),
                kind.describe()
            ));
        }
    }
    linter.found
}

/// A subexpression whose type the schema gives.
#[derive(Clone)]
struct Typed<'a> {
    shapes: &'a Shapes,
    index: usize,
    name: String,
}

impl<'a> Typed<'a> {
    fn shape(&self) -> &'a Shape {
        &self.shapes.all[self.index]
    }

    fn item(&self) -> Option<Self> {
        let (Shape::List(index) | Shape::Map(index)) = *self.shape() else { return None };
        Some(Self { index, name: format!("{}[…]", self.name), ..*self })
    }

    fn can_be(&self, kind: PathKind) -> bool {
        use PathKind::{Bool, Float, Integer, Json, Text};
        matches!(
            (kind, self.shape()),
            (Json, _)
                | (_, Shape::Unknown)
                | (Bool, Shape::Bool)
                | (Text | Integer | Float, Shape::Time | Shape::Timestamp)
                | (Text, Shape::Text | Shape::Enum { .. } | Shape::Bytes)
                | (Integer | Float, Shape::Number | Shape::Enum { has_numbers: true, .. })
        )
    }

    fn kind(&self) -> &'static str {
        match self.shape() {
            Shape::Unknown => "a value",
            Shape::Bool => "a bool",
            Shape::Number => "a number",
            Shape::Text => "a string",
            Shape::Bytes => "bytes",
            Shape::Time | Shape::Timestamp => "a time",
            Shape::Enum { .. } => "an enum",
            Shape::List(_) => "a list",
            Shape::Map(_) | Shape::Record(_) => "an object",
        }
    }
}

struct Linter<'a> {
    /// Innermost last.
    variables: Vec<(String, Option<Typed<'a>>)>,
    found: Findings,
}

impl<'a> Linter<'a> {
    fn add(&mut self, finding: Finding) {
        if !self.found.warnings.contains(&finding) {
            self.found.warnings.push(finding);
        }
    }

    fn check_obstacle(&mut self, format: &Format) {
        if let Some(obstacle) = format.obstacle() {
            self.warn(format!("every message that needs its payload fails: {obstacle}"));
        }
    }

    /// Adds a reason for which messages would fail, or a condition would be the same for all.
    fn warn(&mut self, effect: String) {
        self.add(Finding::Effect(effect));
    }

    fn visit(&mut self, expr: &Expr) -> Option<Typed<'a>> {
        if let Some((parent, name, _)) = named_field(expr) {
            let parent = self.visit(parent)?;
            return self.field(&parent, name).map(|(typed, _)| typed);
        }
        match expr {
            Expr::Ident(name) => return self.variables.iter().rfind(|(known, _)| known == name)?.1.clone(),
            Expr::Call(call) => return self.call(call),
            Expr::Select(test) => {
                let parent = self.visit(&test.operand.expr)?;
                if let (Typed { name, .. }, true) = self.field(&parent, &test.field)? {
                    self.add(Finding::Advice(format!(
                        "has({name}) is false while the field has its default, such as 0 or \"\", because Protobuf \
                         does not send that; the field can be read without has(...)"
                    )));
                }
            }
            Expr::List(list) => list.elements.iter().for_each(|item| drop(self.visit(&item.expr))),
            Expr::Map(map) => {
                for entry in &map.entries {
                    let EntryExpr::MapEntry(entry) = &entry.expr else { continue };
                    drop([&entry.key, &entry.value].map(|part| self.visit(&part.expr)));
                }
            }
            Expr::Comprehension(each) => {
                let range =
                    self.visit(&each.iter_range.expr).filter(|range| matches!(range.shape(), Shape::List(_)));
                self.visit_with(&each.iter_var, range.and_then(|range| range.item()), &each.loop_step);
            }
            Expr::Literal(_) | Expr::Struct(_) | Expr::Unspecified => {}
        }
        None
    }

    fn visit_with(&mut self, variable: &str, typed: Option<Typed<'a>>, node: &IdedExpr) {
        self.variables.push((variable.to_owned(), typed));
        self.visit(&node.expr);
        self.variables.pop();
    }

    fn call(&mut self, call: &CallExpr) -> Option<Typed<'a>> {
        use operators::{EQUALS, GREATER, GREATER_EQUALS, IN, LESS, LESS_EQUALS, NOT_EQUALS};
        if let Some(advice) = crate::misread::advice(call) {
            self.add(Finding::Advice(advice));
        }
        let target = call.target.as_ref().and_then(|target| self.visit(&target.expr));
        if let ("bind" | "optMap" | "optFlatMap", [name, value @ .., result]) =
            (call.func_name.as_str(), &call.args[..])
        {
            let typed = value.first().map_or(target, |value| self.visit(&value.expr));
            self.visit_with(variable(name)?, typed, result);
            return None;
        }
        let types: Vec<_> = call.args.iter().map(|arg| self.visit(&arg.expr)).collect();
        match (call.func_name.as_str(), &types[..], &call.args[..]) {
            (name, [Some(container), _], _) if is_lookup(name) => return container.item(),
            ("orValue" | "value", ..) => return target,
            ("int", [Some(typed)], _) => {
                self.found.converts_timestamp |= matches!(typed.shape(), Shape::Timestamp);
            }
            (
                EQUALS | NOT_EQUALS | LESS | LESS_EQUALS | GREATER | GREATER_EQUALS,
                [Some(typed), None],
                [_, other],
            )
            | (
                EQUALS | NOT_EQUALS | LESS | LESS_EQUALS | GREATER | GREATER_EQUALS,
                [None, Some(typed)],
                [other, _],
            ) => {
                if matches!(typed.shape(), Shape::Time | Shape::Timestamp) {
                    self.found.quoted_times.remove(&other.id);
                }
                self.compared(typed, literal(other)?, matches!(call.func_name.as_str(), EQUALS | NOT_EQUALS));
            }
            (IN, [Some(typed), None], [_, IdedExpr { expr: Expr::List(list), .. }]) => {
                list.elements.iter().filter_map(literal).for_each(|item| self.compared(typed, item, true));
            }
            (IN, [None, Some(container)], [item, _]) => match container.shape() {
                Shape::List(_) => self.compared(&container.item()?, literal(item)?, true),
                _ => drop(self.field(container, string_literal(item)?)),
            },
            _ => {}
        }
        None
    }

    /// Returns the type of a field, and whether it [hides its default](ShapeField::hides_default).
    fn field(&mut self, parent: &Typed<'a>, field: &str) -> Option<(Typed<'a>, bool)> {
        let name = path_name(&parent.name, &[field.to_owned()]);
        let warning = match parent.shape() {
            Shape::Unknown => return None,
            Shape::Map(index) => return Some((Typed { index: *index, name, ..*parent }, false)),
            Shape::Record(fields) => match fields.get(field) {
                Some(&ShapeField { shape, hides_default, .. }) => {
                    return Some((Typed { index: shape, name, ..*parent }, hides_default));
                }
                None => {
                    self.found.has_unknown_field = true;
                    let names = fields.iter().filter(|(_, field)| !field.is_alias).map(|(name, _)| name);
                    let advice = advice(field, names, "fields");
                    format!("{name} is not in the topic's latest schema{advice}")
                }
            },
            _ => format!(
                "{name} does not exist, because {} is {} in the topic's schema",
                parent.name,
                parent.kind()
            ),
        };
        self.warn(warning);
        None
    }

    fn compared(&mut self, typed: &Typed<'a>, literal: &LiteralValue, is_equality: bool) {
        let is_number =
            matches!(literal, LiteralValue::Int(_) | LiteralValue::UInt(_) | LiteralValue::Double(_));
        let other = match (typed.shape(), literal) {
            (Shape::Enum { symbols, .. }, LiteralValue::String(symbol)) => {
                if is_equality && !symbols.iter().any(|known| known == symbol.inner()) {
                    let advice = advice(symbol, symbols.iter(), "symbols");
                    self.warn(format!(
                        "{} has no symbol {:?} in the topic's schema{advice}",
                        typed.name,
                        symbol.inner()
                    ));
                }
                return;
            }
            (Shape::Number | Shape::Time | Shape::Timestamp | Shape::Enum { has_numbers: true, .. }, _)
                if is_number =>
            {
                return;
            }
            (Shape::Unknown, _)
            | (_, LiteralValue::Null)
            | (Shape::Bool, LiteralValue::Boolean(_))
            | (Shape::Text | Shape::Time | Shape::Timestamp, LiteralValue::String(_))
            | (Shape::Bytes, LiteralValue::Bytes(_)) => return,
            (_, LiteralValue::String(_)) => "a string",
            (_, LiteralValue::Bytes(_)) => "bytes",
            (_, LiteralValue::Boolean(_)) => "a bool",
            _ => "a number",
        };
        let result = if is_equality { "they are never equal" } else { "the message fails" };
        self.warn(format!(
            "{} is {} in the topic's schema, and is compared with {other}: {result}",
            typed.name,
            typed.kind()
        ));
    }
}

/// Suggests one of the `known` names, or lists them.
fn advice<'k>(unknown: &str, known: impl Iterator<Item = &'k String>, plural: &str) -> String {
    let known: Vec<&str> =
        known.map(String::as_str).filter(|name| name.len() <= 100).take(MAX_CANDIDATES).collect();
    let bare = |name: &str| name.replace('_', "").to_lowercase();
    let same = known.iter().copied().find(|name| bare(name) == bare(unknown));
    match same.or_else(|| weir_text::nearest(unknown.get(..100).unwrap_or(unknown), &known)) {
        Some(name) => format!("; did you mean {name}?"),
        None if known.len() > MAX_LISTED => {
            format!("; its {plural} include {}", known[..MAX_LISTED].join(", "))
        }
        None => format!("; its {plural} are {}", known.join(", ")),
    }
}
