//! The outer levels of a rewritten tree, with their variables and functions resolved.
//!
//! The library looks both up by name for every message, which for a typical filter is most of the work, and copies each
//! item of a loop. Most filters consist only of these levels. Bindings and most of the library's own functions are left to
//! it. Comparisons, `int` and the Boolean operators allocate nothing for strings and integers.

mod loops;

use cel::common::ast::{CallExpr, Expr, operators};
use cel::common::functions::Function;
use cel::common::types::CelBool;
use cel::common::value::{CowVal, Val};
use cel::context::VariableResolver;
use cel::{ExecutionError, IdedExpr};

use self::loops::{Loop, Projection};
use crate::budget;
use crate::functions::{self, CONTEXT, Comparison};
use crate::operand::Operand;
use crate::value::{self, boolean};

/// The name of a method, and whether it finds a part in a text.
type Search = (&'static str, fn(&str, &str) -> bool);

const SEARCHES: [Search; 3] = [
    ("contains", |text, part| text.contains(part)),
    ("endsWith", |text, part| text.ends_with(part)),
    ("startsWith", |text, part| text.starts_with(part)),
];

#[derive(Debug)]
pub(crate) enum Plan {
    Constant(Box<dyn Val>),
    /// An index into [`Program::inputs`](crate::program::Program::inputs).
    Input(usize),
    /// The variable of an enclosing loop.
    Local(String),
    Call(Function, Vec<Plan>),
    /// Pays for a value.
    Meter(Box<Plan>),
    Compare(Comparison, Box<[Plan; 2]>),
    Search(Search, Box<[Plan; 2]>),
    /// The conversion `int`.
    Int(Box<Plan>),
    /// `||`, which an operand that is true decides, or `&&`, which one that is false decides.
    Logic {
        deciding: bool,
        operands: Box<[Plan; 2]>,
    },
    Not(Box<Plan>),
    Conditional(Box<[Plan; 3]>),
    /// `exists`, which an item that is true decides, or `all`, which one that is false decides.
    Quantifier {
        deciding: bool,
        each: Box<Loop>,
    },
    ExistsOne(Box<Loop>),
    /// `map` or `filter`, with the result for an item that meets the condition.
    Map(Box<Loop>, Projection),
    Library(IdedExpr),
}

pub(crate) type Evaluated<'b> = Result<Operand<'b>, ExecutionError>;

/// What a plan needs from a message. The library asks for the same by name.
pub(crate) trait Inputs: VariableResolver {
    fn input(&self, index: usize) -> Evaluated<'_>;
}

impl Default for Plan {
    fn default() -> Self {
        Self::Library(IdedExpr::default())
    }
}

impl Plan {
    pub(crate) fn new(tree: &IdedExpr) -> Self {
        let planned = match &tree.expr {
            Expr::Literal(literal) => Some(Self::Constant(literal.to_val().into_owned())),
            Expr::Ident(name) => {
                Some(input_index(name).map_or_else(|| Self::Local(name.clone()), Self::Input))
            }
            Expr::Call(call) => Self::of_call(call),
            Expr::Comprehension(comprehension) => loops::plan(comprehension),
            _ => None,
        };
        planned.unwrap_or_else(|| Self::Library(tree.clone()))
    }

    fn of_call(call: &CallExpr) -> Option<Self> {
        let operand = |index: usize| Self::new(&call.args[index]);
        if let Some(target) = &call.target {
            let search = SEARCHES.into_iter().find(|(name, _)| *name == call.func_name)?;
            return Some(Self::Search(search, Box::new([Self::new(target), operand(0)])));
        }
        Some(match call.func_name.as_str() {
            name @ (operators::LOGICAL_AND | operators::LOGICAL_OR) if call.args.len() == 2 => Self::Logic {
                deciding: name == operators::LOGICAL_OR,
                operands: Box::new([0, 1].map(operand)),
            },
            operators::LOGICAL_NOT => Self::Not(Box::new(operand(0))),
            operators::CONDITIONAL => Self::Conditional(Box::new([0, 1, 2].map(operand))),
            functions::INT => Self::Int(Box::new(operand(0))),
            functions::METER => Self::Meter(Box::new(operand(0))),
            name if let Some(comparison) = functions::comparison(name) => {
                Self::Compare(comparison, Box::new([0, 1].map(operand)))
            }
            name => Self::Call(functions::own(name)?, (0..call.args.len()).map(operand).collect()),
        })
    }

    pub(crate) fn evaluate<'b>(&'b self, inputs: &'b impl Inputs) -> Evaluated<'b> {
        match self {
            Self::Constant(value) => Ok(CowVal::Borrowed(&**value).into()),
            Self::Input(index) => inputs.input(*index),
            Self::Local(name) => {
                let value = inputs.resolve(name).map(Operand::from);
                value.ok_or_else(|| ExecutionError::UndeclaredReference(name.clone().into()))
            }
            Self::Call(function, operands) => {
                let mut args = Vec::with_capacity(operands.len());
                for operand in operands {
                    args.push(operand.evaluate(inputs)?.boxed());
                }
                function(args).map(Operand::from)
            }
            Self::Meter(operand) => {
                let value = operand.evaluate(inputs)?;
                budget::charge_value(&*value)?;
                Ok(value)
            }
            Self::Int(operand) => functions::to_int(&operand.evaluate(inputs)?),
            Self::Conditional(operands) => {
                operands[if operands[0].condition(inputs)? { 1 } else { 2 }].evaluate(inputs)
            }
            Self::Compare(..)
            | Self::Search(..)
            | Self::Logic { .. }
            | Self::Not(_)
            | Self::ExistsOne(_)
            | Self::Quantifier { .. } => Ok(boolean(self.condition(inputs)?).into()),
            Self::Map(each, result) => each.map(result, inputs),
            Self::Library(tree) => library(tree, inputs),
        }
    }

    fn condition(&self, inputs: &impl Inputs) -> Result<bool, ExecutionError> {
        match self {
            Self::Compare(comparison, operands) => {
                comparison(&*operands[0].evaluate(inputs)?, &*operands[1].evaluate(inputs)?)
            }
            Self::Search((name, finds), operands) => {
                // As in the library, an error of the argument comes first.
                let part = operands[1].evaluate(inputs)?;
                let text = operands[0].evaluate(inputs)?;
                let found =
                    value::text(&*text).zip(value::text(&*part)).map(|(text, part)| finds(text, part));
                found.ok_or_else(|| functions::wrong_types(name, &[&*text, &*part]))
            }
            // An operand that decides outweighs an error of the other.
            Self::Logic { deciding, operands } => match operands[0].condition(inputs) {
                Ok(left) if left == *deciding => Ok(left),
                left => match operands[1].condition(inputs)? {
                    right if right == *deciding => Ok(right),
                    _ => left,
                },
            },
            Self::Not(operand) => operand.condition(inputs).map(|value| !value),
            Self::Quantifier { deciding, each } => each.quantify(*deciding, inputs),
            Self::ExistsOne(each) => Ok(each.count(inputs)? == 1),
            _ => {
                let value = self.evaluate(inputs)?;
                let flag = value.downcast_ref::<CelBool>().map(|value| *value.inner());
                flag.ok_or_else(|| unexpected_type(&*value, "bool"))
            }
        }
    }
}

/// Evaluates a tree with the library. The result can borrow only from an operand, so its copy has been paid for.
fn library<'b>(tree: &'b IdedExpr, inputs: &'b impl Inputs) -> Evaluated<'b> {
    let mut context = CONTEXT.new_inner_scope();
    context.set_variable_resolver(inputs);
    let value = cel::Value::resolve_val(tree, &context)?;
    Ok(CowVal::Owned(value.into_owned()).into())
}

fn unexpected_type(value: &dyn Val, want: &str) -> ExecutionError {
    ExecutionError::UnexpectedType { got: value.get_type().name().to_owned(), want: want.to_owned() }
}

/// Returns the variable of the tree that stands for an input.
pub(crate) fn input_variable(index: usize) -> Expr {
    Expr::Ident(format!("@{index}"))
}

/// Returns the index of the input that a variable of the tree stands for.
pub(crate) fn input_index(variable: &str) -> Option<usize> {
    variable.strip_prefix('@')?.parse().ok()
}
