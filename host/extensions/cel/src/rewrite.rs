//! The pass that checks a syntax tree and rewrites it into a [`Program`].
//!
//! Reads such as `payload.a.b` become inputs, so that nothing else is decoded. Loops, and operations whose result
//! can be large, become calls to the metered [`functions`].

use std::mem::take;
use std::time::{Duration, UNIX_EPOCH};

use cel::IdedExpr;
use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, ListExpr, LiteralValue, MapExpr, SelectExpr, operators,
};
use cel::common::types::CelList;
use weir_types::Field;

use crate::budget::{BYTES_PER_STEP, own_cost};
use crate::check::{self, StaticType, TYPE_NAMES, VARIABLES};
use crate::functions;
use crate::pattern::{MAX_PATTERN_BYTES, Pattern};
use crate::program::{Access, Program};

/// Maximum depth of the syntax tree, which is evaluated and dropped recursively.
pub(crate) const MAX_DEPTH: u16 = 50;

/// The variable in which the library's macros accumulate the result of a loop.
const ACCUMULATOR: &str = "@result";

/// The reason that a tree is invalid.
pub(crate) struct Invalid {
    /// The id of the innermost node that the reason applies to.
    pub(crate) node: Option<u64>,
    pub(crate) reason: String,
}

impl<T: Into<String>> From<T> for Invalid {
    fn from(reason: T) -> Self {
        Self { node: None, reason: reason.into() }
    }
}

type Rewritten = Result<(Expr, StaticType), Invalid>;

pub(crate) fn rewrite(mut tree: IdedExpr) -> Result<Program, Invalid> {
    let mut rewriter = Rewriter::default();
    rewriter.visit(&mut tree)?.expect_condition()?;
    rewriter.program.tree = tree;
    Ok(rewriter.program)
}

pub(crate) fn too_deep() -> String {
    format!("nesting is deeper than {MAX_DEPTH} levels")
}

#[derive(Default)]
struct Rewriter {
    program: Program,
    /// The variables of the enclosing loops.
    locals: Vec<String>,
    depth: u16,
    /// The cost of evaluating each node visited so far once.
    steps: usize,
    pattern_bytes: usize,
}

impl Rewriter {
    /// Rewrites a node in place.
    fn visit(&mut self, node: &mut IdedExpr) -> Result<StaticType, Invalid> {
        self.depth += 1;
        self.steps += 1;
        let located = |invalid: Invalid| Invalid { node: invalid.node.or(Some(node.id)), ..invalid };
        let (expr, static_type) = self.expression(take(&mut node.expr)).map_err(located)?;
        node.expr = expr;
        self.depth -= 1;
        Ok(static_type)
    }

    fn expression(&mut self, expr: Expr) -> Rewritten {
        if self.depth > MAX_DEPTH {
            return Err(too_deep().into());
        }
        if let Some(read) = self.message_read(&expr) {
            return read;
        }
        match expr {
            Expr::Literal(literal) => {
                self.steps += own_cost(&*literal.to_val()) - 1;
                let static_type = literal_type(&literal);
                Ok((Expr::Literal(literal), static_type))
            }
            Expr::Ident(name) => self.variable(name),
            Expr::Select(select) => self.select(select),
            Expr::Call(call) => self.call(call),
            Expr::List(list) => self.list(list),
            Expr::Map(map) => self.map(map),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
            Expr::Struct(_) | Expr::Unspecified => Err("message literals are not supported".into()),
        }
    }

    /// Replaces a read of `payload` or `properties` by literal names. Returns `None` for other expressions.
    fn message_read(&mut self, expr: &Expr) -> Option<Rewritten> {
        let (mut operand, last, access) = match expr {
            Expr::Select(select) if select.test => {
                (&select.operand.expr, Some(select.field.as_str()), Access::Presence)
            }
            // This does not apply to the payload, which could be a list.
            Expr::Call(CallExpr { func_name, args, .. })
                if func_name == operators::IN && is_variable(&args[1], "properties") =>
            {
                (&args[1].expr, Some(string_literal(&args[0])?), Access::Presence)
            }
            _ => (expr, None, Access::Value),
        };
        let mut path: Vec<String> = last.into_iter().map(str::to_owned).collect();
        while let Some((parent, name)) = named_field(operand) {
            path.push(name.to_owned());
            operand = parent;
        }
        path.reverse();
        let Expr::Ident(root) = operand else { return None };
        let type_or = |value_type| if access == Access::Value { value_type } else { StaticType::Bool };
        Some(match (root.as_str(), path.as_slice()) {
            _ if self.locals.contains(root) => return None,
            ("payload", _) if path.len() > MAX_DEPTH.into() => Err(too_deep().into()),
            ("payload", _) => {
                self.steps += path.iter().map(|name| 1 + name.len() / BYTES_PER_STEP).sum::<usize>();
                Ok((self.program.read_payload(path, access), type_or(StaticType::Unknown)))
            }
            ("properties", [name]) => {
                let field = Field::Property(name.as_str().into());
                Ok((self.program.read_field(field, access), type_or(StaticType::Text)))
            }
            ("properties", _) => Err(
                "read a property by its literal name, as in properties.region or properties[\"app.region\"]"
                    .into(),
            ),
            _ => return None,
        })
    }

    fn variable(&mut self, name: String) -> Rewritten {
        self.steps += name.len() / BYTES_PER_STEP;
        if self.locals.contains(&name) {
            return Ok((metered(Expr::Ident(name)), StaticType::Unknown));
        }
        if TYPE_NAMES.contains(&name.as_str()) {
            return Ok((Expr::Ident(name), StaticType::Type));
        }
        if name == ACCUMULATOR {
            return Ok((Expr::Ident(name), StaticType::Unknown));
        }
        let variable = VARIABLES.into_iter().find(|(known, ..)| *known == name);
        let (_, field, static_type) = variable.ok_or_else(|| check::unknown_variable(&name))?;
        Ok((self.program.read_field(field, Access::Value), static_type))
    }

    fn select(&mut self, mut select: SelectExpr) -> Rewritten {
        if !matches!(self.visit(&mut select.operand)?, StaticType::Collection | StaticType::Unknown) {
            return Err(format!("cannot select `{}` from a value that is not a map", select.field).into());
        }
        self.steps += select.field.len() / BYTES_PER_STEP;
        if select.test {
            return Ok((call(functions::HAS, [select.operand.expr, string(select.field)]), StaticType::Bool));
        }
        self.program.selected_names.insert(select.field.clone());
        Ok((Expr::Select(select), StaticType::Unknown))
    }

    fn call(&mut self, mut expr: CallExpr) -> Rewritten {
        let accumulates = expr.args.first().is_some_and(|first| is_variable(first, ACCUMULATOR));
        // The library appends in place only while the step of `map` or `filter` has the form `@result + [item]`.
        if accumulates && expr.func_name == operators::ADD {
            if let Expr::List(list) = &mut expr.args[1].expr {
                self.visit_all(&mut list.elements)?;
            }
            return Ok((Expr::Call(expr), StaticType::Unknown));
        }
        if expr.func_name.starts_with(|first: char| first.is_ascii_alphabetic()) {
            return self.function(expr);
        }
        let item_type = expr.args.last().map_or(StaticType::Unknown, common_item_type);
        let operands = self.visit_all(&mut expr.args)?;
        let static_type =
            check::operator(&expr.func_name, &operands).unwrap_or_else(|| check::function(&expr))?;
        match expr.func_name.as_str() {
            operators::IN => {
                operands[0].unify(item_type)?;
                expr.func_name = functions::MEMBER.to_owned();
            }
            operators::ADD | operators::SUBSTRACT | operators::MULTIPLY | operators::DIVIDE => {
                expr.args.push(node(string(expr.func_name)));
                expr.func_name = functions::ARITHMETIC.to_owned();
            }
            operators::INDEX => {
                self.program.selected_names.extend(string_literal(&expr.args[1]).map(str::to_owned));
            }
            _ => {}
        }
        Ok((Expr::Call(expr), static_type))
    }

    fn function(&mut self, mut expr: CallExpr) -> Rewritten {
        let static_type = check::function(&expr)?;
        self.visit_all(expr.target.as_deref_mut().into_iter().chain(&mut expr.args))?;
        let literal = expr.args.last().and_then(string_literal);
        let literal = literal.ok_or_else(|| format!("`{}` needs a string literal", expr.func_name));
        let rewritten = match expr.func_name.as_str() {
            "matches" => {
                let pattern = Pattern::new(literal?, MAX_PATTERN_BYTES - self.pattern_bytes)?;
                self.pattern_bytes += pattern.size;
                let text = expr.target.map_or_else(|| expr.args.remove(0), |target| *target);
                call(functions::MATCHES, [text.expr, self.program.constant(pattern)])
            }
            "timestamp" => {
                let time = humantime::parse_rfc3339(literal?).ok();
                millis(time.and_then(|time| time.duration_since(UNIX_EPOCH).ok()))
                    .ok_or("expected a time in UTC, such as \"2025-01-31T12:00:00Z\"")?
            }
            "duration" => millis(humantime::parse_duration(literal?).ok())
                .ok_or("expected a duration, such as \"1h30m\"")?,
            _ if matches!(static_type, StaticType::Bool | StaticType::Number) => Expr::Call(expr),
            _ => metered(Expr::Call(expr)),
        };
        Ok((rewritten, static_type))
    }

    fn list(&mut self, mut list: ListExpr) -> Rewritten {
        let value = |item| Some(literal(item)?.to_val().into_owned());
        if let Some(values) = list.elements.iter().map(value).collect::<Option<Vec<_>>>() {
            return Ok((self.program.constant(CelList::from(values)), StaticType::Collection));
        }
        self.visit_all(&mut list.elements)?;
        Ok((metered(Expr::List(list)), StaticType::Collection))
    }

    fn map(&mut self, mut map: MapExpr) -> Rewritten {
        for entry in &mut map.entries {
            let EntryExpr::MapEntry(entry) = &mut entry.expr else { return Err("invalid map entry".into()) };
            self.visit_all([&mut entry.key, &mut entry.value])?;
        }
        Ok((metered(Expr::Map(map)), StaticType::Collection))
    }

    /// Rewrites a loop. Only its range and its step contain the user's code; a macro generated the rest.
    fn comprehension(&mut self, mut expr: Box<ComprehensionExpr>) -> Rewritten {
        self.visit(&mut expr.iter_range)?;
        let before = self.steps;
        self.steps += expr.iter_var.len() / BYTES_PER_STEP;
        self.locals.push(expr.iter_var.clone());
        self.visit(&mut expr.loop_step)?;
        self.locals.pop();
        // `all` and `exists` continue after an error, so a loop must be refused before it starts.
        let steps = Expr::Literal(LiteralValue::Int(((self.steps - before) as i64).into()));
        expr.iter_range.expr = call(functions::LOOP, [take(&mut expr.iter_range.expr), steps]);
        Ok(match expr.accu_init.expr {
            Expr::List(_) => (metered(Expr::Comprehension(expr)), StaticType::Collection),
            _ => (Expr::Comprehension(expr), StaticType::Bool),
        })
    }

    fn visit_all<'a>(
        &mut self,
        nodes: impl IntoIterator<Item = &'a mut IdedExpr>,
    ) -> Result<Vec<StaticType>, Invalid> {
        nodes.into_iter().map(|node| self.visit(node)).collect()
    }
}

/// Splits `parent.name` or `parent["name"]`.
fn named_field(expr: &Expr) -> Option<(&Expr, &str)> {
    match expr {
        Expr::Select(select) if !select.test => Some((&select.operand.expr, &select.field)),
        Expr::Call(call) if call.func_name == operators::INDEX => {
            Some((&call.args[0].expr, string_literal(&call.args[1])?))
        }
        _ => None,
    }
}

fn is_variable(node: &IdedExpr, name: &str) -> bool {
    matches!(&node.expr, Expr::Ident(found) if found == name)
}

fn literal(node: &IdedExpr) -> Option<&LiteralValue> {
    if let Expr::Literal(literal) = &node.expr { Some(literal) } else { None }
}

fn string_literal(node: &IdedExpr) -> Option<&str> {
    if let LiteralValue::String(text) = literal(node)? { Some(text.inner()) } else { None }
}

fn literal_type(literal: &LiteralValue) -> StaticType {
    match literal {
        LiteralValue::Boolean(_) => StaticType::Bool,
        LiteralValue::Double(_) | LiteralValue::Int(_) | LiteralValue::UInt(_) => StaticType::Number,
        LiteralValue::String(_) => StaticType::Text,
        LiteralValue::Bytes(_) | LiteralValue::Null => StaticType::Unknown,
    }
}

/// Returns the type of a list's items, if they are literals of one type.
fn common_item_type(node: &IdedExpr) -> StaticType {
    let Expr::List(list) = &node.expr else { return StaticType::Unknown };
    let types = list.elements.iter().map(|item| literal(item).map_or(StaticType::Unknown, literal_type));
    types
        .reduce(|one, other| if one == other { one } else { StaticType::Unknown })
        .unwrap_or(StaticType::Unknown)
}

fn node(expr: Expr) -> IdedExpr {
    IdedExpr { id: 0, expr }
}

fn call<const N: usize>(function: &str, args: [Expr; N]) -> Expr {
    Expr::Call(CallExpr { func_name: function.to_owned(), target: None, args: args.map(node).into() })
}

fn metered(expr: Expr) -> Expr {
    call(functions::METER, [expr])
}

fn string(text: String) -> Expr {
    Expr::Literal(LiteralValue::String(text.into()))
}

fn millis(duration: Option<Duration>) -> Option<Expr> {
    Some(Expr::Literal(LiteralValue::Int(i64::try_from(duration?.as_millis()).ok()?.into())))
}
