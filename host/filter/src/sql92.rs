//! RocketMQ SQL92 expressions over message properties: `a > 5 AND b IN ('x', 'y')`.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `lexer` | splits the text into tokens |
//! | `parser` | builds an expression, with RocketMQ's checks |
//! | `expression` | the syntax tree and its evaluation |
//! | `value` | comparisons between types, with Java semantics |
//!
//! All properties are strings. A string that is compared with a number is parsed as the type of that literal:
//! `3.5 > 3` is an error because 3 is an integer, while `3.5 > 3.0` is true. An expression that evaluates to
//! NULL or to an error (such as a non-numeric string) does not match, and does not count as a filter failure.
//!
//! Source: the `filter` module of RocketMQ 4.2.0, and `CONTAINS`, `STARTSWITH` and `ENDSWITH` from 5.1.3.
//! There are two differences: zero may be written as a decimal (`0.0`), and nesting deeper than [`MAX_DEPTH`]
//! is rejected. As in RocketMQ, valid tokens after a complete expression are ignored, so `a = 3 b` means `a =
//! 3`. The `weir.Sql92` filter need not be compatible with RocketMQ and rejects them.

mod expression;
mod lexer;
mod parser;
mod value;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod vectors;

use std::sync::Arc;

use weir_types::{CallFailure, Field, MessageFilter, Messages, Verdict};

use crate::column::ColumnMap;
use expression::Expression;

/// Maximum length of an expression, in bytes.
pub const MAX_SQL92_EXPRESSION: usize = 64 * 1024;

/// Maximum nesting depth of parentheses, signs, NOTs and comparisons.
pub const MAX_DEPTH: usize = 100;

/// Maximum number of distinct properties in an expression.
pub const MAX_PROPERTIES: usize = 256;

/// A compiled expression. Evaluation does not allocate.
#[derive(Debug)]
pub struct Sql92 {
    expression: Expression,
    properties: Box<[Arc<str>]>,
    trailing_input: Option<Sql92Error>,
}

/// Reason that an expression is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Sql92Error {
    /// The expression is too long.
    #[error("the expression has {length} bytes; the limit is {MAX_SQL92_EXPRESSION}")]
    TooLong {
        /// Its length in bytes.
        length: usize,
    },
    /// A syntax error.
    #[error("at character {position} of the expression: {reason}")]
    At {
        /// The character position, starting at 1.
        position: usize,
        /// What was expected and what was found.
        reason: String,
    },
}

/// The result of evaluating an expression for one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truth {
    /// TRUE or FALSE.
    Known(bool),
    /// NULL.
    Unknown,
    /// Evaluation failed for this message, for example because a non-numeric string was compared with a
    /// number.
    Error,
}

impl Sql92 {
    /// Compiles an expression.
    ///
    /// # Errors
    /// See [`Sql92Error`].
    pub fn new(text: &str) -> Result<Self, Sql92Error> {
        if text.len() > MAX_SQL92_EXPRESSION {
            return Err(Sql92Error::TooLong { length: text.len() });
        }
        let to_error = |error: lexer::SyntaxError| Sql92Error::At {
            position: text[..error.at].chars().count() + 1,
            reason: error.reason,
        };
        let parser::ParsedExpression { expression, properties, trailing_input } =
            parser::parse(text).map_err(to_error)?;
        Ok(Self { expression, properties: properties.into(), trailing_input: trailing_input.map(to_error) })
    }

    /// Returns an error for trailing tokens after the expression, if there are any. RocketMQ ignores them,
    /// and stricter callers report this error.
    pub fn trailing_input(&self) -> Option<&Sql92Error> {
        self.trailing_input.as_ref()
    }

    /// Returns the distinct properties in the expression. [`matches`](Self::matches) requests them by their
    /// index in this list.
    pub fn properties(&self) -> &[Arc<str>] {
        &self.properties
    }

    /// Returns a property and the value that it must have in every matching message, if there is such a pair.
    /// A caller can check it first and skip evaluation for all other messages.
    pub fn required(&self) -> Option<(&str, &str)> {
        self.expression.required().map(|(index, text)| (&*self.properties[index], text))
    }

    /// Returns whether a message matches. `property` returns the message's value for a property index, if
    /// present.
    #[inline]
    pub fn matches<'a>(&self, property: impl Fn(usize) -> Option<&'a str>) -> bool {
        self.expression.truth(&property) == Ok(Some(true))
    }

    /// Like [`matches`](Self::matches), but distinguishes FALSE, NULL and errors.
    pub fn evaluate<'a>(&self, property: impl Fn(usize) -> Option<&'a str>) -> Truth {
        match self.expression.truth(&property) {
            Ok(Some(known)) => Truth::Known(known),
            Ok(None) => Truth::Unknown,
            Err(_) => Truth::Error,
        }
    }
}

/// The `weir.Sql92` filter.
pub(crate) struct Sql92Filter {
    expression: Arc<Sql92>,
    column: ColumnMap,
}

impl Sql92Filter {
    pub(crate) fn new(expression: Arc<Sql92>) -> Self {
        let column = ColumnMap::new(expression.properties().iter().cloned().map(Field::Property));
        Self { expression, column }
    }
}

impl MessageFilter for Sql92Filter {
    fn evaluate(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        let columns = self.column.resolve(messages)?;
        let expression = &*self.expression;
        verdicts.extend(rows.iter().map(|row| {
            match expression.matches(|property| columns.text(*row, property)) {
                true => Verdict::Accept,
                false => Verdict::Reject,
            }
        }));
        Ok(())
    }
}
