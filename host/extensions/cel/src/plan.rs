//! The outer levels of a rewritten tree, with their variables and functions resolved.
//!
//! The library looks both up by name for every message, which for a typical filter is most of the work. Most filters
//! consist only of these levels. Loops and the library's own functions are left to it. Comparisons, `int` and the Boolean
//! operators allocate nothing for strings and integers.

use cel::common::ast::{Expr, operators};
use cel::common::functions::Function;
use cel::common::types::CelBool;
use cel::common::value::{CowVal, Val};
use cel::{ExecutionError, IdedExpr};

use crate::functions::{self, Comparison};
use crate::operand::Operand;
use crate::value::boolean;

#[derive(Debug)]
pub(crate) enum Plan {
    Constant(Box<dyn Val>),
    /// An index into [`Program::inputs`](crate::program::Program::inputs).
    Input(usize),
    Call(Function, Vec<Plan>),
    Compare(Comparison, Box<[Plan; 2]>),
    /// The conversion `int`.
    Int(Box<Plan>),
    /// `||`, which an operand that is true decides, or `&&`, which one that is false decides.
    Logic {
        deciding: bool,
        operands: Box<[Plan; 2]>,
    },
    Not(Box<Plan>),
    Library(IdedExpr),
}

pub(crate) type Evaluated<'b> = Result<Operand<'b>, ExecutionError>;

/// What a plan needs from a message.
pub(crate) trait Inputs {
    fn input(&self, index: usize) -> Evaluated<'_>;

    /// Evaluates a tree with the library.
    fn library<'b>(&'b self, tree: &'b IdedExpr) -> Evaluated<'b>;
}

impl Default for Plan {
    fn default() -> Self {
        Self::Library(IdedExpr::default())
    }
}

impl Plan {
    pub(crate) fn new(tree: IdedExpr) -> Self {
        let call = match &tree.expr {
            Expr::Literal(literal) => return Self::Constant(literal.to_val().into_owned()),
            Expr::Ident(name) => return input_index(name).map_or(Self::Library(tree), Self::Input),
            Expr::Call(call) if call.target.is_none() => call,
            _ => return Self::Library(tree),
        };
        let operand = |index: usize| Self::new(call.args[index].clone());
        match (call.func_name.as_str(), functions::own(&call.func_name)) {
            (name @ (operators::LOGICAL_AND | operators::LOGICAL_OR), _) if call.args.len() == 2 => {
                Self::Logic {
                    deciding: name == operators::LOGICAL_OR,
                    operands: Box::new([0, 1].map(operand)),
                }
            }
            (operators::LOGICAL_NOT, _) => Self::Not(Box::new(operand(0))),
            (functions::INT, _) => Self::Int(Box::new(operand(0))),
            (name, _) if let Some(comparison) = functions::comparison(name) => {
                Self::Compare(comparison, Box::new([0, 1].map(operand)))
            }
            (_, Some(function)) => Self::Call(function, (0..call.args.len()).map(operand).collect()),
            (_, None) => Self::Library(tree),
        }
    }

    pub(crate) fn evaluate<'b>(&'b self, inputs: &'b impl Inputs) -> Evaluated<'b> {
        match self {
            Self::Constant(value) => Ok(CowVal::Borrowed(&**value).into()),
            Self::Input(index) => inputs.input(*index),
            Self::Call(function, operands) => {
                let mut args = Vec::with_capacity(operands.len());
                for operand in operands {
                    args.push(operand.evaluate(inputs)?.boxed());
                }
                function(args).map(Operand::from)
            }
            Self::Int(operand) => functions::to_int(&operand.evaluate(inputs)?),
            Self::Compare(..) | Self::Logic { .. } | Self::Not(_) => {
                Ok(boolean(self.condition(inputs)?).into())
            }
            Self::Library(tree) => inputs.library(tree),
        }
    }

    fn condition(&self, inputs: &impl Inputs) -> Result<bool, ExecutionError> {
        match self {
            Self::Compare(comparison, operands) => {
                comparison(&*operands[0].evaluate(inputs)?, &*operands[1].evaluate(inputs)?)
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
            _ => {
                let value = self.evaluate(inputs)?;
                value.downcast_ref::<CelBool>().map(|value| *value.inner()).ok_or_else(|| {
                    ExecutionError::UnexpectedType {
                        got: value.get_type().name().to_owned(),
                        want: "bool".to_owned(),
                    }
                })
            }
        }
    }
}

/// Returns the variable of the tree that stands for an input.
pub(crate) fn input_variable(index: usize) -> Expr {
    Expr::Ident(format!("@{index}"))
}

/// Returns the index of the input that a variable of the tree stands for.
pub(crate) fn input_index(variable: &str) -> Option<usize> {
    variable.strip_prefix('@')?.parse().ok()
}
