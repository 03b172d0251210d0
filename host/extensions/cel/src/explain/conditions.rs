//! The operands of `&&`, as the author wrote them. The syntax tree has no text, so this reads the tokens.

use cel::parser::pratt_parser::TokenKind;

use crate::syntax;

/// Splits a valid expression into conditions that must all be true. If its outermost operator is not `&&`, that is
/// the whole expression.
pub(super) fn split(expression: &str) -> Vec<&str> {
    let tokens: Vec<Token> = syntax::tokens(expression)
        .into_iter()
        .scan(0_usize, |depth, token| {
            let is_open = matches!(
                token.kind,
                TokenKind::TokLeftParen | TokenKind::TokLeftBracket | TokenKind::TokLeftBrace
            );
            let is_close = matches!(
                token.kind,
                TokenKind::TokRightParen | TokenKind::TokRightBracket | TokenKind::TokRightBrace
            );
            let own_depth = depth.saturating_sub(is_close.into());
            *depth = own_depth + usize::from(is_open);
            Some(Token { kind: token.kind, start: token.start, end: token.end, depth: own_depth })
        })
        .collect();
    let (mut conditions, mut pending) = (Vec::new(), vec![&tokens[..]]);
    while let Some(tokens) = pending.pop() {
        let (Some(first), Some(last)) = (tokens.first(), tokens.last()) else { continue };
        let outermost = || tokens.iter().filter(|token| token.depth == first.depth);
        let has = |kind| outermost().any(|token| token.kind == kind);
        if first.kind == TokenKind::TokLeftParen && outermost().count() == 2 {
            pending.push(&tokens[1..tokens.len() - 1]);
        } else if has(TokenKind::TokLogicalAnd) && !has(TokenKind::TokLogicalOr) && !has(TokenKind::TokColon)
        {
            pending.extend(
                tokens.rsplit(|token| token.depth == first.depth && token.kind == TokenKind::TokLogicalAnd),
            );
        } else {
            conditions.push(&expression[first.start..last.end]);
        }
    }
    conditions
}

struct Token {
    kind: TokenKind,
    start: usize,
    end: usize,
    /// The number of brackets around the token.
    depth: usize,
}
