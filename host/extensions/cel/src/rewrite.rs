//! The pass that checks a syntax tree and rewrites it into a [`Program`].
//!
//! Reads such as `payload.a.b` become inputs, so that nothing else is decoded. Operators, loops, and functions whose
//! result can be large become calls to weir's [`functions`].

mod calls;
mod literals;
mod reads;
mod tables;
pub(crate) mod tree;

use std::mem::take;

use cel::IdedExpr;
use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, ListExpr, LiteralValue, MapExpr, SelectExpr,
};

use self::literals::Literals;
use self::tree::{call, literal_type, metered, string};
use crate::budget::{BYTES_PER_STEP, own_cost};
use crate::check::StaticType;
use crate::functions;
use crate::plan::Plan;
use crate::program::Program;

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

/// Rewrites the tree of an expression, or a part of it.
pub(crate) fn rewrite(expression: &str, mut tree: IdedExpr) -> Result<Program, Invalid> {
    let mut rewriter = Rewriter { literals: Literals::of(expression), ..Rewriter::default() };
    rewriter.visit(&mut tree)?.expect_condition()?;
    rewriter.program.plan = Plan::new(&tree);
    Ok(rewriter.program)
}

pub(crate) fn too_deep() -> String {
    format!("nesting is deeper than {MAX_DEPTH} levels")
}

/// What an operation does with an operand.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// Anything, so the whole value is paid for.
    Value,
    /// A lookup, which pays for itself.
    Container,
}

#[derive(Default)]
struct Rewriter {
    program: Program,
    literals: Literals,
    /// The variables of the enclosing loops and bindings.
    locals: Vec<String>,
    depth: u16,
    /// The cost of evaluating each node visited so far once.
    steps: usize,
    pattern_bytes: usize,
}

impl Rewriter {
    /// Rewrites a node in place.
    fn visit(&mut self, node: &mut IdedExpr) -> Result<StaticType, Invalid> {
        self.visit_as(node, Use::Value)
    }

    fn visit_as(&mut self, node: &mut IdedExpr, usage: Use) -> Result<StaticType, Invalid> {
        self.depth += 1;
        self.steps += 1;
        let located = |invalid: Invalid| Invalid { node: invalid.node.or(Some(node.id)), ..invalid };
        let (expr, static_type) = self.expression(take(&mut node.expr), usage).map_err(located)?;
        node.expr = expr;
        self.depth -= 1;
        Ok(static_type)
    }

    fn visit_all<'a>(
        &mut self,
        nodes: impl IntoIterator<Item = &'a mut IdedExpr>,
    ) -> Result<Vec<StaticType>, Invalid> {
        nodes.into_iter().map(|node| self.visit(node)).collect()
    }

    /// Rewrites a node in which a variable is defined.
    fn visit_with(&mut self, variable: &str, node: &mut IdedExpr) -> Result<StaticType, Invalid> {
        self.steps += variable.len() / BYTES_PER_STEP;
        self.locals.push(variable.to_owned());
        let static_type = self.visit(node)?;
        self.locals.pop();
        Ok(static_type)
    }

    fn expression(&mut self, expr: Expr, usage: Use) -> Rewritten {
        if self.depth > MAX_DEPTH {
            return Err(too_deep().into());
        }
        if let Some(read) = self.read(&expr, usage).or_else(|| self.table(&expr)) {
            return read;
        }
        match expr {
            Expr::Literal(literal @ LiteralValue::Double(_)) => {
                Ok((self.program.constant(self.literals.value(&literal)), StaticType::Number))
            }
            Expr::Literal(literal) => {
                self.steps += own_cost(&*literal.to_val()) - 1;
                let static_type = literal_type(&literal);
                Ok((Expr::Literal(literal), static_type))
            }
            Expr::Ident(name) => self.variable(name, usage),
            Expr::Select(select) => self.select(select, usage),
            Expr::Call(call) => self.call(call, usage),
            Expr::List(_) | Expr::Map(_) if let Some(value) = self.literals.constant(&expr) => {
                Ok((self.program.constant(value), StaticType::Collection))
            }
            Expr::List(list) => self.list(list),
            Expr::Map(map) => self.map(map),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension),
            Expr::Struct(_) | Expr::Unspecified => Err("message literals are not supported".into()),
        }
    }

    fn select(&mut self, mut select: SelectExpr, usage: Use) -> Rewritten {
        let operand = self.visit_as(&mut select.operand, Use::Container)?;
        if !matches!(operand, StaticType::Collection | StaticType::Unknown) {
            return Err(format!("cannot select `{}` from a value that is not a map", select.field).into());
        }
        self.steps += select.field.len() / BYTES_PER_STEP;
        if select.test {
            return Ok((call(functions::HAS, [select.operand.expr, string(select.field)]), StaticType::Bool));
        }
        self.program.selected_names.insert(select.field.clone());
        let lookup = call(functions::LOOKUP, [select.operand.expr, string(select.field)]);
        Ok((usage.meter(lookup), StaticType::Unknown))
    }

    fn list(&mut self, mut list: ListExpr) -> Rewritten {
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
        self.visit_with(&expr.iter_var, &mut expr.loop_step)?;
        // `all` and `exists` continue after an error, so a loop must be refused before it starts.
        let steps = Expr::Literal(LiteralValue::Int(((self.steps - before) as i64).into()));
        expr.iter_range.expr = call(functions::LOOP, [take(&mut expr.iter_range.expr), steps]);
        Ok(match expr.accu_init.expr {
            Expr::List(_) => (metered(Expr::Comprehension(expr)), StaticType::Collection),
            _ => (Expr::Comprehension(expr), StaticType::Bool),
        })
    }

    /// Rewrites the step of a loop if it has the form `@result + [item]`, which the library appends in place.
    fn accumulation(&mut self, mut expr: CallExpr) -> Rewritten {
        if let Expr::List(list) = &mut expr.args[1].expr {
            self.visit_all(&mut list.elements)?;
        }
        Ok((Expr::Call(expr), StaticType::Unknown))
    }
}

impl Use {
    /// Makes a value that is borrowed, and so has not been paid for, pay if it is used.
    fn meter(self, expr: Expr) -> Expr {
        if self == Self::Value { metered(expr) } else { expr }
    }
}
