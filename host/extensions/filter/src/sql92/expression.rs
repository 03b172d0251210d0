//! The SQL92 syntax tree and its allocation-free evaluation.

use std::cmp::Ordering;

use super::number::Number;
use super::value::{Incomparable, Value};

pub(super) type Constant = Value<Box<str>>;

/// An expression node. Properties are indexes into the expression's property list.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Expression {
    Constant(Constant),
    /// A property used as a value.
    Property(usize),
    /// A property used as a condition. A string is not a boolean, so it counts as false.
    Flag(usize),
    Negated(Box<Self>),
    Not(Box<Self>),
    And(Vec<Self>),
    Or(Vec<Self>),
    /// `=`. `<>` is represented as its negation.
    Equal(Box<[Self; 2]>),
    /// `<`, `<=`, `>`, `>=`.
    Order(Comparison, Box<[Self; 2]>),
    IsNull(Box<Self>),
    /// A property, the sorted list of strings, and whether the operator is `NOT IN`.
    In(usize, Box<[Box<str>]>, bool),
    /// A substring test. The flag negates it.
    Search(Search, Box<Self>, Box<str>, bool),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl Comparison {
    fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Less => order.is_lt(),
            Self::AtMost => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::AtLeast => order.is_ge(),
        }
    }
}

/// The position at which a substring must occur.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Search {
    Anywhere,
    AtStart,
    AtEnd,
}

impl Search {
    fn finds(self, text: &str, needle: &str) -> bool {
        match self {
            Self::Anywhere => text.contains(needle),
            Self::AtStart => text.starts_with(needle),
            Self::AtEnd => text.ends_with(needle),
        }
    }
}

/// How an operator treats operands of different types.
#[derive(Clone, Copy)]
pub(super) enum Rules {
    /// A string is parsed as the other operand's type. If that fails, so does the whole expression.
    RocketMq,
    /// Numbers compare by value. If a string is not a number, only its own comparison is NULL.
    ByValue,
}

impl Rules {
    /// Neither operand may be NULL.
    #[inline]
    fn order(self, left: Value<&str>, right: Value<&str>) -> Result<Option<Ordering>, Incomparable> {
        match self {
            Self::RocketMq => left.order(right).map(Some),
            Self::ByValue => {
                Ok(Number::of(left).zip(Number::of(right)).map(|(left, right)| left.compare(right)))
            }
        }
    }

    /// Neither operand may be NULL, and at most one a string.
    #[inline]
    fn equal(self, left: Value<&str>, right: Value<&str>) -> Result<Option<bool>, Incomparable> {
        let order = match (self, left, right) {
            (Self::RocketMq, ..) | (_, _, Value::Bool(_)) => Some(left.compare(right)?),
            (_, Value::Bool(_), _) => Some(right.compare(left)?),
            _ => self.order(left, right)?,
        };
        Ok(order.map(Ordering::is_eq))
    }

    fn negate(self, value: Value<&str>) -> Value<&str> {
        match self {
            Self::RocketMq => value.negated(),
            Self::ByValue => Number::of(value).map_or(Value::Null, Number::negated),
        }
    }
}

impl Expression {
    /// Returns a property and the value that it must have for the expression to be true. Picks the longest
    /// value if there are several.
    pub(super) fn required(&self) -> Option<(usize, &str)> {
        match self {
            Self::Equal(operands) => match &**operands {
                [Self::Property(index), Self::Constant(Constant::Text(text))]
                | [Self::Constant(Constant::Text(text)), Self::Property(index)] => Some((*index, text)),
                _ => None,
            },
            Self::And(operands) => {
                operands.iter().filter_map(Self::required).max_by_key(|(_, text)| text.len())
            }
            _ => None,
        }
    }

    /// Evaluates the expression as a condition. `None` is NULL.
    pub(super) fn truth<'a>(
        &self,
        rules: Rules,
        property: &impl Fn(usize) -> Option<&'a str>,
    ) -> Result<Option<bool>, Incomparable> {
        match self {
            Self::Flag(index) => Ok(property(*index).map(|_| false)),
            Self::Not(operand) => Ok(operand.truth(rules, property)?.map(|truth| !truth)),
            Self::And(operands) => evaluate_logical(operands, false, rules, property),
            Self::Or(operands) => evaluate_logical(operands, true, rules, property),
            Self::Equal(operands) => equal(operands, rules, property),
            Self::Order(comparison, operands) => {
                let [left, right] = &**operands;
                let left = left.value(rules, property)?;
                if left.is_null() {
                    return Ok(None);
                }
                let right = right.value(rules, property)?;
                if right.is_null() {
                    return Ok(None);
                }
                Ok(rules.order(left, right)?.map(|order| comparison.holds(order)))
            }
            Self::IsNull(operand) => Ok(Some(operand.value(rules, property)?.is_null())),
            Self::In(index, texts, negated) => Ok(property(*index)
                .map(|value| texts.binary_search_by(|text| (**text).cmp(value)).is_ok() != *negated)),
            Self::Search(search, operand, needle, negated) => {
                Ok(Some(match operand.value(rules, property)? {
                    Value::Text(text) if !needle.is_empty() => search.finds(text, needle) != *negated,
                    // For a non-string operand, both the test and its negation are false.
                    _ => false,
                }))
            }
            Self::Constant(Constant::Bool(truth)) => Ok(Some(*truth)),
            Self::Constant(_) => Ok(None),
            // The parser rejects these as conditions.
            Self::Property(_) | Self::Negated(_) => Ok(None),
        }
    }

    #[inline]
    fn value<'v, 'a: 'v>(
        &'v self,
        rules: Rules,
        property: &impl Fn(usize) -> Option<&'a str>,
    ) -> Result<Value<&'v str>, Incomparable> {
        match self {
            Self::Constant(constant) => Ok(constant.borrowed()),
            Self::Property(index) => Ok(property(*index).map_or(Value::Null, Value::Text)),
            Self::Negated(operand) => Ok(rules.negate(operand.value(rules, property)?)),
            _ => Ok(self.truth(rules, property)?.map_or(Value::Null, Value::Bool)),
        }
    }
}

/// Evaluates AND or OR in three-valued logic. The first operand equal to `decisive` short-circuits. Otherwise
/// a NULL operand makes the result NULL.
fn evaluate_logical<'a>(
    operands: &[Expression],
    decisive: bool,
    rules: Rules,
    property: &impl Fn(usize) -> Option<&'a str>,
) -> Result<Option<bool>, Incomparable> {
    let mut truth = Some(!decisive);
    for operand in operands {
        match operand.truth(rules, property)? {
            Some(known) if known == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => truth = None,
        }
    }
    Ok(truth)
}

/// Evaluates `=`. NULL on the left gives NULL, NULL on the right gives false, and two NULLs are equal.
fn equal<'a>(
    operands: &[Expression; 2],
    rules: Rules,
    property: &impl Fn(usize) -> Option<&'a str>,
) -> Result<Option<bool>, Incomparable> {
    // Fast path for the most common case.
    if let [Expression::Property(index), Expression::Constant(Constant::Text(text))] = operands {
        return Ok(property(*index).map(|value| *value == **text));
    }
    let (left, right) = (operands[0].value(rules, property)?, operands[1].value(rules, property)?);
    // Equality of strings needs no ordering.
    if let (Value::Text(left), Value::Text(right)) = (left, right) {
        return Ok(Some(left == right));
    }
    match (left.is_null(), right.is_null()) {
        (true, true) => Ok(Some(true)),
        (true, false) => Ok(None),
        (false, true) => Ok(Some(false)),
        (false, false) => rules.equal(left, right),
    }
}
