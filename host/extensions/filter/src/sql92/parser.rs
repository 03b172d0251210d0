//! SQL92 parser, with RocketMQ's checks. Precedence from lowest to highest: OR, AND, equality, ordering, then
//! sign and NOT. `NOT a = 3` therefore means `(NOT a) = 3`.

use std::sync::Arc;

use super::expression::{Comparison, Constant, Expression, Search};
use super::lexer::{Lexer, SyntaxError, Token};
use super::{MAX_DEPTH, MAX_PROPERTIES, Sql92};

/// A subexpression with the metadata needed during parsing.
struct Node {
    expression: Expression,
    /// Byte offset of its start.
    at: usize,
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

pub(super) fn parse(text: &str) -> Parsed<Sql92> {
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
        error.locate(text)
    });
    Ok(Sql92 { expression, properties: parser.properties, trailing_input })
}

impl Parser<'_> {
    fn or(&mut self) -> Parsed {
        self.chain("OR", Self::and, Expression::Or)
    }

    fn and(&mut self) -> Parsed {
        self.chain("AND", Self::equality, Expression::And)
    }

    /// Parses the operands of AND or OR into a flat list, so that their number does not increase the depth.
    fn chain(
        &mut self,
        keyword: &str,
        operand: fn(&mut Self) -> Parsed,
        build: fn(Vec<Expression>) -> Expression,
    ) -> Parsed {
        let first = operand(self)?;
        if !self.is(keyword) {
            return Ok(first);
        }
        let role = if keyword == "AND" { "an operand of AND" } else { "an operand of OR" };
        let first = condition(first, role)?;
        let (at, mut depth, mut operands) = (first.at, first.depth, vec![first.expression]);
        while self.take(keyword)? {
            let next = condition(operand(self)?, role)?;
            depth = depth.max(next.depth);
            operands.push(next.expression);
        }
        Node::new(build(operands), at, depth + 1)
    }

    fn equality(&mut self) -> Parsed {
        let mut left = self.order()?;
        loop {
            if self.take("=")? {
                left = equal(left, self.order()?)?;
            } else if self.take("<>")? {
                left = not(equal(left, self.order()?)?);
            } else if self.take("IS")? {
                let negated = self.take("NOT")?;
                self.expect("NULL", if negated { "NULL after IS NOT" } else { "NULL or NOT NULL after IS" })?;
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
        const SEARCHES: [(&str, Search); 3] =
            [("CONTAINS", Search::Anywhere), ("STARTSWITH", Search::AtStart), ("ENDSWITH", Search::AtEnd)];
        let mut left = self.unary()?;
        loop {
            if let Some((_, comparison)) = COMPARISONS.into_iter().find(|(symbol, _)| self.is(symbol)) {
                self.advance()?;
                left = ordered(comparison, left, self.unary()?)?;
                continue;
            }
            let negated = self.take("NOT")?;
            left = if self.take("BETWEEN")? {
                self.between(left, negated)?
            } else if self.take("IN")? {
                self.in_list(&left, negated)?
            } else if let Some((_, search)) = SEARCHES.into_iter().find(|(keyword, _)| self.is(keyword)) {
                self.advance()?;
                let text = self.string("a search string in single quotes")?;
                left.wrap(|left| Expression::Search(search, left, text, negated))?
            } else if negated {
                return Err(self.unexpected("BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH after NOT"));
            } else {
                return Ok(left);
            }
        }
    }

    /// Parses `BETWEEN low AND high`. As in RocketMQ, `NOT BETWEEN` is not checked for reversed bounds.
    fn between(&mut self, left: Node, negated: bool) -> Parsed {
        let low = self.unary()?;
        self.expect("AND", "AND between the bounds of BETWEEN")?;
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
        Node::new(build(vec![low.expression, high.expression]), at, depth)
    }

    fn in_list(&mut self, left: &Node, negated: bool) -> Parsed {
        let Expression::Property(index) = left.expression else {
            return Err(SyntaxError::new(left.at, "expected a property name before IN"));
        };
        self.expect("(", "`(` after IN")?;
        let mut texts: Vec<Box<str>> = Vec::new();
        loop {
            texts.push(self.string("a string in single quotes in the IN list")?);
            if self.take(")")? {
                break;
            }
            self.expect(",", "`,` or `)` in the IN list")?;
        }
        texts.sort_unstable();
        Node::new(Expression::In(index, texts.into(), negated), left.at, 1)
    }

    fn unary(&mut self) -> Parsed {
        let at = self.at;
        if self.take("+")? {
            return self.nested(at, Self::unary);
        }
        if self.take("-")? {
            let operand = self.nested(at, Self::unary)?;
            let negated = match operand.expression {
                Expression::Constant(number) if number.is_number() => Expression::Constant(number.negated()),
                // RocketMQ accepts any operand. Negating a non-number gives NULL.
                other => Expression::Negated(Box::new(other)),
            };
            return Node::new(negated, at, operand.depth + 1);
        }
        if self.take("NOT")? {
            let operand = condition(self.nested(at, Self::unary)?, "the operand of NOT")?;
            return Node { at, ..operand }.wrap(Expression::Not);
        }
        self.primary()
    }

    fn primary(&mut self) -> Parsed {
        let at = self.at;
        if self.take("(")? {
            let inner = self.nested(at, Self::or)?;
            self.expect(")", "`)`")?;
            return Ok(Node { at, ..inner });
        }
        let constant = match &self.token {
            Token::Name(name) => {
                let index = property(&mut self.properties, name, at)?;
                self.advance()?;
                return Node::new(Expression::Property(index), at, 1);
            }
            Token::Text(text) => Constant::Text(text.as_str().into()),
            Token::Integer(digits) => integer(digits, at)?,
            Token::Decimal(number) => decimal(number, at)?,
            Token::Keyword("TRUE") => Constant::Bool(true),
            Token::Keyword("FALSE") => Constant::Bool(false),
            Token::Keyword("NULL") => Constant::Null,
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

    /// Returns whether the current token is this keyword or symbol.
    fn is(&self, text: &str) -> bool {
        matches!(self.token, Token::Keyword(own) | Token::Symbol(own) if own == text)
    }

    fn take(&mut self, text: &str) -> Parsed<bool> {
        let is = self.is(text);
        if is {
            self.advance()?;
        }
        Ok(is)
    }

    fn expect(&mut self, text: &str, expected: &str) -> Parsed<()> {
        if self.take(text)? { Ok(()) } else { Err(self.unexpected(expected)) }
    }

    fn string(&mut self, expected: &str) -> Parsed<Box<str>> {
        let Token::Text(text) = &self.token else { return Err(self.unexpected(expected)) };
        let text = text.as_str().into();
        self.advance()?;
        Ok(text)
    }

    fn advance(&mut self) -> Parsed<()> {
        (self.token, self.at) = self.lexer.next()?;
        Ok(())
    }

    fn unexpected(&self, expected: &str) -> SyntaxError {
        SyntaxError::new(self.at, format!("expected {expected}, found {}", self.token))
    }
}

impl Node {
    /// Creates a node that is not a literal, within the depth limit.
    fn new(expression: Expression, at: usize, depth: usize) -> Parsed {
        if depth > MAX_DEPTH { Err(too_deep(at)) } else { Ok(Self { expression, at, depth, literal: false }) }
    }

    /// Wraps this node as the operand of a new expression.
    fn wrap(self, build: impl FnOnce(Box<Expression>) -> Expression) -> Parsed {
        Self::new(build(Box::new(self.expression)), self.at, self.depth + 1)
    }

    /// Returns whether the node is syntactically a condition. A bare property is not.
    fn is_condition(&self) -> bool {
        match &self.expression {
            Expression::Property(_) | Expression::Negated(_) => false,
            Expression::Constant(constant) => matches!(constant, Constant::Null | Constant::Bool(_)),
            _ => true,
        }
    }
}

/// Requires a node to be a condition. A bare property is allowed and converted to one.
fn condition(node: Node, role: &str) -> Parsed {
    match node.expression {
        Expression::Property(index) => Ok(Node { expression: Expression::Flag(index), ..node }),
        _ if node.is_condition() => Ok(node),
        _ => Err(SyntaxError::new(
            node.at,
            format!("expected a condition as {role}, found a non-boolean value"),
        )),
    }
}

fn not(node: Node) -> Node {
    let expression = Expression::Not(Box::new(node.expression));
    Node { expression, at: node.at, depth: node.depth + 1, literal: false }
}

fn equal(left: Node, right: Node) -> Parsed {
    let is_null = |node: &&Node| node.literal && node.expression == Expression::Constant(Constant::Null);
    if let Some(null) = [&left, &right].into_iter().find(is_null) {
        return Err(SyntaxError::new(null.at, "cannot compare with NULL; use IS NULL or IS NOT NULL"));
    }
    if left.literal && right.literal && left.is_condition() && !right.is_condition() {
        let reason = "expected a property, TRUE or FALSE to compare with a boolean, found another literal";
        return Err(SyntaxError::new(right.at, reason));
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
            return Err(SyntaxError::new(node.at, reason));
        }
    }
    binary(left, right, |operands| Expression::Order(comparison, operands))
}

fn binary(left: Node, right: Node, build: impl FnOnce(Box<[Expression; 2]>) -> Expression) -> Parsed {
    let (at, depth) = (left.at, 1 + left.depth.max(right.depth));
    Node::new(build(Box::new([left.expression, right.expression])), at, depth)
}

fn too_deep(at: usize) -> SyntaxError {
    SyntaxError::new(at, format!("nesting is deeper than {MAX_DEPTH} levels"))
}

/// Checks that literal bounds of BETWEEN are in ascending order.
fn check_bounds(low: &Node, high: &Node) -> Parsed<()> {
    // A non-numeric bound is reported when its comparison is built.
    if let (Expression::Constant(first), Expression::Constant(second)) = (&low.expression, &high.expression)
        && first.is_number()
        && second.is_number()
        && second.borrowed().order(first.borrowed()).is_ok_and(std::cmp::Ordering::is_lt)
    {
        return Err(SyntaxError::new(
            low.at,
            "expected the lower bound of BETWEEN first, found the upper bound",
        ));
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
        return Err(SyntaxError::new(at, reason));
    }
    properties.push(name.into());
    Ok(properties.len() - 1)
}

/// Parses an integer as 32 bits if it fits, otherwise as 64 bits.
fn integer(digits: &str, at: usize) -> Parsed<Constant> {
    let Ok(number) = digits.parse::<i64>() else {
        return Err(SyntaxError::new(
            at,
            format!("expected a number of at most {}, found a larger one", i64::MAX),
        ));
    };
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
    Err(SyntaxError::new(at, reason))
}
