//! The loops `exists`, `all`, `exists_one` and `filter`, which borrow their items.

use cel::common::ast::{ComprehensionExpr, Expr, operators};
use cel::common::types::CelList;
use cel::common::value::{CowVal, Val};
use cel::context::VariableResolver;
use cel::{ExecutionError, IdedExpr};

use super::{Evaluated, Inputs, Plan, unexpected_type};
use crate::rewrite::tree::{literal, variable};
use crate::{budget, functions};

#[derive(Debug)]
pub(crate) struct Loop {
    range: Plan,
    variable: String,
    condition: Plan,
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

/// Recognizes a loop by the step that its macro has generated. Returns `None` for the other macros.
pub(super) fn plan(comprehension: &ComprehensionExpr) -> Option<Plan> {
    let ComprehensionExpr { iter_range, iter_var, loop_step, .. } = comprehension;
    let Expr::Call(step) = &loop_step.expr else { return None };
    let each = |condition| {
        Box::new(Loop {
            range: Plan::new(iter_range),
            variable: iter_var.clone(),
            condition: Plan::new(condition),
        })
    };
    match (step.func_name.as_str(), &step.args[..]) {
        (name @ (operators::LOGICAL_AND | operators::LOGICAL_OR), [_result, condition]) => {
            Some(Plan::Quantifier { deciding: name == operators::LOGICAL_OR, each: each(condition) })
        }
        (operators::CONDITIONAL, [condition, sum, _result]) => {
            // The sum is `@result + 1`, or `@result + [item]`.
            let Expr::Call(sum) = &sum.expr else { return None };
            match sum.args.get(1)? {
                one if literal(one).is_some() => Some(Plan::ExistsOne(each(condition))),
                list if only_item(list) == Some(iter_var) => Some(Plan::Filter(each(condition))),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Returns the variable in `[@meter(variable)]`.
fn only_item(list: &IdedExpr) -> Option<&str> {
    let Expr::List(list) = &list.expr else { return None };
    match &list.elements.first()?.expr {
        Expr::Call(meter) if meter.func_name == functions::METER => variable(&meter.args[0]),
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

    pub(super) fn filter<'b>(&'b self, inputs: &'b impl Inputs) -> Evaluated<'b> {
        let range = self.range.evaluate(inputs)?;
        let range: &(dyn Val + 'b) = &*range;
        let mut items = range.as_iterable().ok_or_else(|| unexpected_type(range, "iterable"))?.iter();
        let mut kept: Vec<Box<dyn Val + 'b>> = Vec::new();
        while let Some(item) = items.next() {
            if self.test(item, inputs)? {
                budget::charge_value(item)?;
                kept.push(item.clone_as_boxed());
            }
        }
        Ok(CowVal::owned(CelList::from(kept)).into())
    }
}
