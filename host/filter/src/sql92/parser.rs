//! SQL92 parser, with RocketMQ's checks. Precedence from lowest to highest: OR, AND, equality, ordering, then
//! sign and NOT. `NOT a = 3` therefore means `(NOT a) = 3`.

use std::sync::Arc;

use super::expression::{Comparison, Constant, Expression, Search};
use super::lexer::{Keyword, Lexer, SyntaxError, Token};
use super::value::Value;
use super::{MAX_DEPTH, MAX_PROPERTIES};

/// A subexpression with the metadata needed during parsing.
struct Node {
    expression: Expression,
    /// Byte offset of its start.
    at: usize,
    /// Its nesting depth.
    depth: usize,
    /// Whether it is an unsigned literal. Some checks apply only to those.
    literal: bool,
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    /// The current token and its byte offset.
    token: Token<'a>,
    at: usize,
    properties: Vec<Arc<str>>,
    /// Number of enclosing parentheses, signs and NOTs.
    nesting: usize,
}

type Parsed<T = Node> = Result<T, SyntaxError>;

/// The result of parsing.
pub(super) struct ParsedExpression {
    pub(super) expression: Expression,
    /// The properties that the expression refers to.
    pub(super) properties: Vec<Arc<str>>,
    /// An error that describes ignored tokens after the expression, if there are any.
    pub(super) trailing_input: Option<SyntaxError>,
}

/// Parses a complete expression.
pub(super) fn parse(text: &str) -> Parsed<ParsedExpression> {
    let mut lexer = Lexer::new(text);
    let (token, at) = lexer.next()?;
    let mut parser = Parser { lexer, token, at, properties: Vec::new(), nesting: 0 };
    let root = parser.or()?;
    let expression = condition(root, "the expression")?.expression;
    let trailing_input = (parser.token != Token::End).then(|| {
        let mut error = parser.unexpected("an operator or the end");
        if matches!(parser.token, Token::Name(word) if word.eq_ignore_ascii_case("like")) {
            error.reason += "; use CONTAINS, STARTSWITH or ENDSWITH to match substrings";
        }
        error
    });
    Ok(ParsedExpression { expression, properties: parser.properties, trailing_input })
}

impl Parser<'_> {
    fn or(&mut self) -> Parsed {
        self.chain(Keyword::Or, Self::and, Expression::Or)
    }

    fn and(&mut self) -> Parsed {
        self.chain(Keyword::And, Self::equality, Expression::And)
    }

    /// Parses the operands of AND or OR into a flat list, so that their number does not increase the depth.
    fn chain(
        &mut self,
        keyword: Keyword,
        operand: fn(&mut Self) -> Parsed,
        build: fn(Vec<Expression>) -> Expression,
    ) -> Parsed {
        let first = operand(self)?;
        if !self.is_keyword(keyword) {
            return Ok(first);
        }
        let role = if keyword == Keyword::And { "an operand of AND" } else { "an operand of OR" };
        let first = condition(first, role)?;
        let (at, mut depth, mut operands) = (first.at, first.depth, vec![first.expression]);
        while self.take_keyword(keyword)? {
            let next = condition(operand(self)?, role)?;
            depth = depth.max(next.depth);
            operands.push(next.expression);
        }
        check_depth(Node { expression: build(operands), at, depth: depth + 1, literal: false })
    }

    fn equality(&mut self) -> Parsed {
        let mut left = self.order()?;
        loop {
            if self.take_symbol("=")? {
                let right = self.order()?;
                left = equal(left, right)?;
            } else if self.take_symbol("<>")? {
                let right = self.order()?;
                left = not(equal(left, right)?);
            } else if self.take_keyword(Keyword::Is)? {
                let negated = self.take_keyword(Keyword::Not)?;
                if !self.take_keyword(Keyword::Null)? {
                    let expected = if negated { "NULL after IS NOT" } else { "NULL or NOT NULL after IS" };
                    return Err(self.unexpected(expected));
                }
                let null = left.wrap(Expression::IsNull)?;
                left = if negated { not(null) } else { null };
            } else {
                return Ok(left);
            }
        }
    }

    fn order(&mut self) -> Parsed {
        const COMPARISONS: [(&str, Comparison); 4] = [
            (">", Comparison::Greater),
            (">=", Comparison::AtLeast),
            ("<", Comparison::Less),
            ("<=", Comparison::AtMost),
        ];
        let mut left = self.unary()?;
        loop {
            let comparison = COMPARISONS.iter().find(|(symbol, _)| self.token == Token::Symbol(symbol));
            if let Some((_, comparison)) = comparison {
                self.advance()?;
                let right = self.unary()?;
                left = ordered(*comparison, left, right)?;
                continue;
            }
            let negated = self.take_keyword(Keyword::Not)?;
            left = if self.take_keyword(Keyword::Between)? {
                self.between(left, negated)?
            } else if self.take_keyword(Keyword::In)? {
                self.in_list(&left, negated)?
            } else if let Some(search) = self.search()? {
                let Token::Text(text) = &self.token else {
                    return Err(self.unexpected("a search string in single quotes"));
                };
                let text = text.as_str().into();
                self.advance()?;
                left.wrap(|left| Expression::Search(search, left, text, negated))?
            } else if negated {
                return Err(self.unexpected("BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH after NOT"));
            } else {
                return Ok(left);
            }
        }
    }

    fn search(&mut self) -> Parsed<Option<Search>> {
        let search = match self.token {
            Token::Keyword(Keyword::Contains) => Search::Anywhere,
            Token::Keyword(Keyword::StartsWith) => Search::AtStart,
            Token::Keyword(Keyword::EndsWith) => Search::AtEnd,
            _ => return Ok(None),
        };
        self.advance()?;
        Ok(Some(search))
    }

    /// Parses `BETWEEN low AND high`. As in RocketMQ, `NOT BETWEEN` is not checked for reversed bounds.
    fn between(&mut self, left: Node, negated: bool) -> Parsed {
        let low = self.unary()?;
        if !self.take_keyword(Keyword::And)? {
            return Err(self.unexpected("AND between the bounds of BETWEEN"));
        }
        let high = self.unary()?;
        if !negated && low.literal && high.literal {
            check_bounds(&low, &high)?;
        }
        let left_copy = Node { expression: left.expression.clone(), ..left };
        let (below, above, build): (_, _, fn(Vec<Expression>) -> Expression) = if negated {
            (Comparison::Less, Comparison::Greater, Expression::Or)
        } else {
            (Comparison::AtLeast, Comparison::AtMost, Expression::And)
        };
        let (low, high) = (ordered(below, left, low)?, ordered(above, left_copy, high)?);
        let (at, depth) = (low.at, 1 + low.depth.max(high.depth));
        let expression = build(vec![low.expression, high.expression]);
        check_depth(Node { expression, at, depth, literal: false })
    }

    fn in_list(&mut self, left: &Node, negated: bool) -> Parsed {
        let Expression::Property(index) = left.expression else {
            let reason = "expected a property name before IN".to_owned();
            return Err(SyntaxError { at: left.at, reason });
        };
        if !self.take_symbol("(")? {
            return Err(self.unexpected("`(` after IN"));
        }
        let mut texts: Vec<Box<str>> = Vec::new();
        loop {
            let Token::Text(text) = &self.token else {
                return Err(self.unexpected("a string in single quotes in the IN list"));
            };
            texts.push(text.as_str().into());
            self.advance()?;
            if self.take_symbol(")")? {
                break;
            }
            if !self.take_symbol(",")? {
                return Err(self.unexpected("`,` or `)` in the IN list"));
            }
        }
        texts.sort_unstable();
        let expression = Expression::In(index, texts.into(), negated);
        Ok(Node { expression, at: left.at, depth: 1, literal: false })
    }

    fn unary(&mut self) -> Parsed {
        let at = self.at;
        if self.take_symbol("+")? {
            return self.nested(at, Self::unary);
        }
        if self.take_symbol("-")? {
            let operand = self.nested(at, Self::unary)?;
            let negated = match operand.expression {
                Expression::Constant(constant) => negated(constant),
                // RocketMQ accepts any operand. Negating a non-number gives NULL.
                other => Expression::Negated(Box::new(other)),
            };
            return check_depth(Node { expression: negated, at, depth: operand.depth + 1, literal: false });
        }
        if self.take_keyword(Keyword::Not)? {
            let operand = condition(self.nested(at, Self::unary)?, "the operand of NOT")?;
            return check_depth(Node { at, depth: operand.depth + 1, ..not(operand) });
        }
        self.primary()
    }

    fn primary(&mut self) -> Parsed {
        let at = self.at;
        if self.take_symbol("(")? {
            let inner = self.nested(at, Self::or)?;
            if !self.take_symbol(")")? {
                return Err(self.unexpected("`)`"));
            }
            return Ok(Node { at, ..inner });
        }
        let constant = match &self.token {
            Token::Name(name) => {
                let index = property(&mut self.properties, name, at)?;
                self.advance()?;
                return Ok(Node { expression: Expression::Property(index), at, depth: 1, literal: false });
            }
            Token::Text(text) => Constant::Text(text.as_str().into()),
            Token::Integer(digits) => integer(digits, at)?,
            Token::Decimal(number) => decimal(number, at)?,
            Token::Keyword(Keyword::True) => Constant::Bool(true),
            Token::Keyword(Keyword::False) => Constant::Bool(false),
            Token::Keyword(Keyword::Null) => Constant::Null,
            Token::Keyword(_) | Token::Symbol(_) | Token::End => {
                return Err(self.unexpected("a name, a literal or `(`"));
            }
        };
        self.advance()?;
        Ok(Node { expression: Expression::Constant(constant), at, depth: 1, literal: true })
    }

    /// Parses the content of parentheses, or the operand of a sign or NOT, within the depth limit.
    fn nested(&mut self, at: usize, inner: fn(&mut Self) -> Parsed) -> Parsed {
        self.nesting += 1;
        if self.nesting > MAX_DEPTH {
            return Err(too_deep(at));
        }
        let inner = inner(self)?;
        self.nesting -= 1;
        Ok(inner)
    }

    fn is_keyword(&self, keyword: Keyword) -> bool {
        self.token == Token::Keyword(keyword)
    }

    fn take_keyword(&mut self, keyword: Keyword) -> Parsed<bool> {
        self.take(|token| *token == Token::Keyword(keyword))
    }

    fn take_symbol(&mut self, symbol: &str) -> Parsed<bool> {
        self.take(|token| matches!(token, Token::Symbol(own) if *own == symbol))
    }

    fn take(&mut self, is: impl FnOnce(&Token<'_>) -> bool) -> Parsed<bool> {
        let is = is(&self.token);
        if is {
            self.advance()?;
        }
        Ok(is)
    }

    fn advance(&mut self) -> Parsed<()> {
        (self.token, self.at) = self.lexer.next()?;
        Ok(())
    }

    fn unexpected(&self, expected: &str) -> SyntaxError {
        SyntaxError { at: self.at, reason: format!("expected {expected}, found {}", self.token) }
    }
}

impl Node {
    /// Wraps this node as the operand of a new expression.
    fn wrap(self, build: impl FnOnce(Box<Expression>) -> Expression) -> Parsed {
        let expression = build(Box::new(self.expression));
        check_depth(Node { expression, at: self.at, depth: self.depth + 1, literal: false })
    }

    /// Returns whether the node is syntactically a condition. A bare property is not.
    fn is_condition(&self) -> bool {
        !matches!(
            self.expression,
            Expression::Property(_)
                | Expression::Negated(_)
                | Expression::Constant(
                    Constant::Int(_) | Constant::Long(_) | Constant::Double(_) | Constant::Text(_)
                )
        )
    }
}

/// Requires a node to be a condition. A bare property is allowed and converted to one.
fn condition(node: Node, role: &str) -> Parsed {
    match node.expression {
        Expression::Property(index) => Ok(Node { expression: Expression::Flag(index), ..node }),
        _ if node.is_condition() => Ok(node),
        _ => Err(SyntaxError {
            at: node.at,
            reason: format!("expected a condition as {role}, found a non-boolean value"),
        }),
    }
}

fn not(node: Node) -> Node {
    Node {
        expression: Expression::Not(Box::new(node.expression)),
        depth: node.depth + 1,
        literal: false,
        ..node
    }
}

fn equal(left: Node, right: Node) -> Parsed {
    let is_null = |node: &Node| node.literal && node.expression == Expression::Constant(Constant::Null);
    for node in [&left, &right] {
        if is_null(node) {
            let reason = "cannot compare with NULL; use IS NULL or IS NOT NULL".to_owned();
            return Err(SyntaxError { at: node.at, reason });
        }
    }
    if left.literal && right.literal && left.is_condition() && !right.is_condition() {
        let reason = "expected a property, TRUE or FALSE to compare with a boolean, found another literal";
        return Err(SyntaxError { at: right.at, reason: reason.to_owned() });
    }
    binary(left, right, Expression::Equal)
}

/// Builds an ordering comparison. Both operands must be numbers or properties.
fn ordered(comparison: Comparison, left: Node, right: Node) -> Parsed {
    for node in [&left, &right] {
        let is_text = matches!(node.expression, Expression::Constant(Constant::Text(_)));
        if node.is_condition() || is_text {
            let found = if is_text { "a string" } else { "a condition" };
            let reason = format!("expected a number or a property in an ordering comparison, found {found}");
            return Err(SyntaxError { at: node.at, reason });
        }
    }
    binary(left, right, |operands| Expression::Order(comparison, operands))
}

fn binary(left: Node, right: Node, build: impl FnOnce(Box<[Expression; 2]>) -> Expression) -> Parsed {
    let (at, depth) = (left.at, 1 + left.depth.max(right.depth));
    let expression = build(Box::new([left.expression, right.expression]));
    check_depth(Node { expression, at, depth, literal: false })
}

fn check_depth(node: Node) -> Parsed {
    if node.depth > MAX_DEPTH { Err(too_deep(node.at)) } else { Ok(node) }
}

fn too_deep(at: usize) -> SyntaxError {
    SyntaxError { at, reason: format!("nesting is deeper than {MAX_DEPTH} levels") }
}

/// Checks that literal bounds of BETWEEN are in ascending order.
fn check_bounds(low: &Node, high: &Node) -> Parsed<()> {
    let value = |node: &Node| match &node.expression {
        Expression::Constant(Constant::Int(number)) => Some(Value::Int(*number)),
        Expression::Constant(Constant::Long(number)) => Some(Value::Long(*number)),
        Expression::Constant(Constant::Double(number)) => Some(Value::Double(*number)),
        _ => None,
    };
    // A non-numeric bound is reported when its comparison is built.
    if let (Some(low_value), Some(high_value)) = (value(low), value(high))
        && high_value.order(low_value).is_ok_and(std::cmp::Ordering::is_lt)
    {
        let reason = "expected the lower bound of BETWEEN first, found the upper bound".to_owned();
        return Err(SyntaxError { at: low.at, reason });
    }
    Ok(())
}

/// Returns the index of a property in the list, adding it if it is new.
fn property(properties: &mut Vec<Arc<str>>, name: &str, at: usize) -> Parsed<usize> {
    if let Some(index) = properties.iter().position(|own| **own == *name) {
        return Ok(index);
    }
    if properties.len() == MAX_PROPERTIES {
        let reason = format!("too many properties at {name}; the limit is {MAX_PROPERTIES}");
        return Err(SyntaxError { at, reason });
    }
    properties.push(name.into());
    Ok(properties.len() - 1)
}

/// Parses an integer as 32 bits if it fits, otherwise as 64 bits.
fn integer(digits: &str, at: usize) -> Parsed<Constant> {
    let number = digits.parse::<i64>().map_err(|_too_large| SyntaxError {
        at,
        reason: format!("expected a number of at most {}, found a larger one", i64::MAX),
    })?;
    Ok(i32::try_from(number).map_or(Constant::Long(number), Constant::Int))
}

/// Parses a double. Rejects overflow, and non-zero values that underflow to zero.
fn decimal(number: &str, at: usize) -> Parsed<Constant> {
    let value = number.parse::<f64>().unwrap_or(f64::INFINITY);
    let mantissa = number.split(['e', 'E']).next().unwrap_or(number);
    let is_zero = mantissa.bytes().all(|byte| matches!(byte, b'0' | b'.'));
    let found = match value {
        value if value.is_infinite() => "a larger one",
        0.0 if !is_zero => "a smaller one",
        value => return Ok(Constant::Double(value)),
    };
    let reason = format!("expected a number between 4.9E-324 and {:E}, or zero, found {found}", f64::MAX);
    Err(SyntaxError { at, reason })
}

fn negated(constant: Constant) -> Expression {
    match constant.value().negated() {
        Value::Int(number) => Expression::Constant(Constant::Int(number)),
        Value::Long(number) => Expression::Constant(Constant::Long(number)),
        Value::Double(number) => Expression::Constant(Constant::Double(number)),
        Value::Null | Value::Bool(_) | Value::Text(_) => {
            Expression::Negated(Box::new(Expression::Constant(constant)))
        }
    }
}
