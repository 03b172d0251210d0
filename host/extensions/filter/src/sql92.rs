//! RocketMQ SQL92 expressions over message properties: `a > 5 AND b IN ('x', 'y')`.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `lexer` | splits the text into tokens |
//! | `parser` | builds an expression, with RocketMQ's checks |
//! | `expression` | the syntax tree and its evaluation |
//! | `value` | comparisons between types, with Java semantics |
//! | `number` | comparisons of numbers by value |
//!
//! All properties are strings. RocketMQ parses a string that is compared with a number as the type of that literal:
//! `3.5 > 3` is an error because 3 is an integer, while `3.5 > 3.0` is true. A RocketMQ consumer's own selector
//! follows that rule, and `weir.Sql92` compares by value. An expression that evaluates to NULL or to an error does
//! not match, and does not count as a filter failure.
//!
//! Source: the `filter` module of RocketMQ 4.2.0, and `CONTAINS`, `STARTSWITH` and `ENDSWITH` from 5.1.3.
//! There are two differences: zero may be written as a decimal (`0.0`), and nesting deeper than [`MAX_DEPTH`]
//! is rejected. As in RocketMQ, valid tokens after a complete expression are ignored, so `a = 3 b` means `a =
//! 3`. The `weir.Sql92` filter need not be compatible with RocketMQ and rejects them.

mod expression;
mod lexer;
mod number;
mod parser;
mod value;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod vectors;

use std::sync::Arc;

use expression::{Expression, Rules};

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
    properties: Vec<Arc<str>>,
    trailing_input: Option<Sql92Error>,
}

/// Reason that an expression is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum Sql92Error {
    #[error("the expression has {length} bytes; the limit is {MAX_SQL92_EXPRESSION}")]
    TooLong { length: usize },
    /// A syntax error. The position starts at 1.
    #[error("at character {position} of the expression: {reason}")]
    At { position: usize, reason: String },
}

impl Sql92 {
    /// Compiles an expression.
    pub fn new(text: &str) -> Result<Self, Sql92Error> {
        if text.len() > MAX_SQL92_EXPRESSION {
            return Err(Sql92Error::TooLong { length: text.len() });
        }
        parser::parse(text).map_err(|error| error.locate(text))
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

    /// Returns whether a message matches by RocketMQ's rules. `property` returns the message's value for a property
    /// index, if present.
    #[inline]
    pub fn matches<'a>(&self, property: impl Fn(usize) -> Option<&'a str>) -> bool {
        self.expression.truth(Rules::RocketMq, &property) == Ok(Some(true))
    }

    /// Like [`matches`](Self::matches), but numbers compare by value, and a comparison of a number with other text
    /// is NULL.
    #[inline]
    pub fn matches_by_value<'a>(&self, property: impl Fn(usize) -> Option<&'a str>) -> bool {
        self.expression.truth(Rules::ByValue, &property) == Ok(Some(true))
    }
}
