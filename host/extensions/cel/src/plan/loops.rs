//! Loops, which borrow their items.

use cel::common::ast::{ComprehensionExpr, Expr, operators};
use cel::common::functions::Function;
use cel::common::types::{CelBool, CelList};
use cel::common::value::{CowVal, Val};
use cel::context::VariableResolver;
use cel::{ExecutionError, IdedExpr};

use super::{Evaluated, Inputs, Plan, unexpected_type};
use crate::functions;

#[derive(Debug)]
pub(crate) struct Loop {
    range: Plan,
    variable: String,
    condition: Plan,
}

/// A value that weir's functions compute from an item alone. Unlike a plan's, it can outlive the [`Scope`].
#[derive(Debug)]
pub(crate) enum Projection {
    Item,
    Constant(Box<dyn Val>),
    Call(Function, Vec<Projection>),
}

impl Projection {
    fn new(tree: &IdedExpr, variable: &str) -> Option<Self> {
        match &tree.expr {
            Expr::Ident(name) if name == variable => Some(Self::Item),
            Expr::Literal(literal) => Some(Self::Constant(literal.to_val().into_owned())),
            Expr::Call(call) if call.target.is_none() => {
                let operands = call.args.iter().map(|operand| Self::new(operand, variable));
                Some(Self::Call(functions::own(&call.func_name)?, operands.collect::<Option<_>>()?))
            }
            _ => None,
        }
    }

    fn of<'b, 'v>(&'b self, item: &'b (dyn Val + 'v)) -> Result<CowVal<'b, 'v>, ExecutionError> {
        match self {
            Self::Item => Ok(CowVal::Borrowed(item)),
            Self::Constant(value) => Ok(CowVal::Borrowed(&**value)),
            Self::Call(function, operands) => {
                function(operands.iter().map(|operand| operand.of(item)).collect::<Result<_, _>>()?)
            }
        }
    }
}

/// The inputs within a loop.
struct Scope<'a> {
    outer: &'a dyn Inputs,
    variable: &'a str,
    item: &'a (dyn Val + 'a),
}

impl VariableResolver for Scope<'_> {
    fn resolve<'b>(&'b self, variable: &str) -> Option<CowVal<'b, 'b>> {
        if variable == self.variable {
            Some(CowVal::Borrowed(self.item))
        } else {
            self.outer.resolve(variable)
        }
    }
}

impl Inputs for Scope<'_> {
    fn input(&self, index: usize) -> Evaluated<'_> {
        self.outer.input(index)
    }
}

/// Recognizes a loop by the step that its macro has generated. Returns `None` for a binding, and for a `map` whose results
/// are no projections.
pub(super) fn plan(comprehension: &ComprehensionExpr) -> Option<Plan> {
    let ComprehensionExpr { iter_range, iter_var, loop_step, .. } = comprehension;
    let Expr::Call(step) = &loop_step.expr else { return None };
    let each = |condition: Option<&IdedExpr>| {
        let condition = condition.map_or_else(|| Plan::Constant(Box::new(CelBool::TRUE)), Plan::new);
        Box::new(Loop { range: Plan::new(iter_range), variable: iter_var.clone(), condition })
    };
    let (condition, sum) = match (step.func_name.as_str(), &step.args[..]) {
        (name @ (operators::LOGICAL_AND | operators::LOGICAL_OR), [_result, condition]) => {
            return Some(Plan::Quantifier {
                deciding: name == operators::LOGICAL_OR,
                each: each(Some(condition)),
            });
        }
        (operators::CONDITIONAL, [condition, sum, _result]) => (Some(condition), sum),
        _ => (None, loop_step),
    };
    // The sum is `@result + 1`, or `@result + [item]`.
    let Expr::Call(sum) = &sum.expr else { return None };
    match &sum.args.get(1)?.expr {
        Expr::Literal(_) => Some(Plan::ExistsOne(each(condition))),
        Expr::List(list) => {
            let result = Projection::new(list.elements.first()?, iter_var)?;
            Some(Plan::Map(each(condition), result))
        }
        _ => None,
    }
}

impl Loop {
    fn test(&self, item: &dyn Val, outer: &dyn Inputs) -> Result<bool, ExecutionError> {
        self.condition.condition(&Scope { outer, variable: &self.variable, item })
    }

    /// An item that decides outweighs the errors of others.
    pub(super) fn quantify(&self, deciding: bool, inputs: &impl Inputs) -> Result<bool, ExecutionError> {
        let range = self.range.evaluate(inputs)?;
        let mut items = range.as_iterable().ok_or_else(|| unexpected_type(&*range, "iterable"))?.iter();
        let mut result = Ok(!deciding);
        while let Some(item) = items.next() {
            match self.test(item, inputs) {
                Ok(value) if value == deciding => return Ok(value),
                Ok(_) => {}
                error => result = error,
            }
        }
        result
    }

    pub(super) fn count(&self, inputs: &impl Inputs) -> Result<usize, ExecutionError> {
        let range = self.range.evaluate(inputs)?;
        let mut items = range.as_iterable().ok_or_else(|| unexpected_type(&*range, "iterable"))?.iter();
        let mut count = 0;
        while let Some(item) = items.next() {
            count += usize::from(self.test(item, inputs)?);
        }
        Ok(count)
    }

    pub(super) fn map<'b>(&'b self, result: &Projection, inputs: &'b impl Inputs) -> Evaluated<'b> {
        let range = self.range.evaluate(inputs)?;
        let range: &(dyn Val + 'b) = &*range;
        let mut items = range.as_iterable().ok_or_else(|| unexpected_type(range, "iterable"))?.iter();
        let mut kept: Vec<Box<dyn Val + 'b>> = Vec::new();
        while let Some(item) = items.next() {
            if self.test(item, inputs)? {
                kept.push(result.of(item)?.into_owned());
            }
        }
        Ok(CowVal::owned(CelList::from(kept)).into())
    }
}
