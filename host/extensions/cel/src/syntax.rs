//! Tokens, and the syntax that weir accepts beyond standard CEL.
//!
//! Stored expressions may have a line break in any string literal, a vertical tab as white space, and `!` mixed with `-`
//! before an operand. The library's parser refuses all three, so it is given the same expression in standard syntax.

use cel::parser::pratt_parser::{Lexer, Token, TokenKind};

const VERTICAL_TAB: char = '\x0b';

/// The bytes that a literal gains with triple quotes.
const ADDED_QUOTES: usize = 4;

/// An expression in standard syntax.
pub(crate) struct Standard {
    pub(crate) text: String,
    /// The offset in `text` after each literal that has been given triple quotes.
    literal_ends: Vec<usize>,
}

impl Standard {
    pub(crate) fn new(expression: &str) -> Self {
        let mut tokens = tokens(expression);
        unify_prefixes(&mut tokens);
        let (mut text, mut literal_ends, mut done) = (String::new(), Vec::new(), 0);
        for Token { kind, start, end } in tokens {
            text += &expression[done..start].replace(VERTICAL_TAB, " ");
            let written = &expression[start..end];
            if let Some(literal) = with_triple_quotes(written) {
                text += &literal;
                literal_ends.push(text.len());
            } else {
                text += if is_unary(kind) { kind.as_str() } else { written };
            }
            done = end;
        }
        text += &expression[done..].replace(VERTICAL_TAB, " ");
        Self { text, literal_ends }
    }

    /// Converts the offset of a token in `text` to its offset in the expression as it is written.
    pub(crate) fn written_offset(&self, offset: usize) -> usize {
        offset - ADDED_QUOTES * self.literal_ends.partition_point(|&end| end <= offset)
    }
}

/// Returns the tokens before the first invalid one, without white space and comments.
pub(crate) fn tokens(expression: &str) -> Vec<Token> {
    let one_line = expression.replace(['\n', '\r', VERTICAL_TAB], " ");
    let (mut tokens, mut start) = (Vec::new(), 0);
    loop {
        let Token { kind, end: mut length, .. } = Lexer::new(&one_line[start..]).lex();
        match kind {
            TokenKind::TokEnd | TokenKind::TokError => return tokens,
            TokenKind::TokComment => length = expression[start..].find('\n').unwrap_or(length),
            TokenKind::TokWhitespace => {}
            _ => tokens.push(Token { kind, start, end: start + length }),
        }
        start += length;
    }
}

/// Returns `None` unless the token is a literal that needs them.
fn with_triple_quotes(token: &str) -> Option<String> {
    let (prefix, quoted) = token.split_at(token.find(['"', '\''])?);
    let pair = quoted[..1].repeat(2);
    let needs_them = quoted.contains(['\n', '\r']) && !quoted.starts_with(&pair);
    needs_them.then(|| format!("{prefix}{pair}{quoted}{pair}"))
}

/// Turns a run such as `!--` into `!!!`. Two equal neighbours cancel, and a run of which both `!` and `-` remain is a type
/// error.
fn unify_prefixes(tokens: &mut [Token]) {
    let mut follows_operand = false;
    for run in tokens.chunk_by_mut(|one, next| is_unary(one.kind) && is_unary(next.kind)) {
        let last = run[run.len() - 1].kind;
        // After an operand, the first `-` subtracts.
        let prefixes = &mut run[usize::from(follows_operand)..];
        let mut remaining = Vec::new();
        for token in &*prefixes {
            if remaining.pop_if(|kind| *kind == token.kind).is_none() {
                remaining.push(token.kind);
            }
        }
        if remaining.len() <= 1 {
            prefixes.iter_mut().for_each(|token| token.kind = remaining.first().copied().unwrap_or(last));
        }
        follows_operand = ends_operand(last);
    }
}

fn is_unary(kind: TokenKind) -> bool {
    matches!(kind, TokenKind::TokExclamation | TokenKind::TokMinus)
}

fn ends_operand(kind: TokenKind) -> bool {
    use TokenKind::{
        TokBytes, TokFalse, TokFloat, TokIdent, TokInt, TokNull, TokReservedWord, TokRightBrace,
        TokRightBracket, TokRightParen, TokString, TokTrue, TokUint,
    };
    matches!(kind, TokNull | TokFalse | TokTrue | TokInt | TokUint | TokFloat | TokString | TokBytes)
        || matches!(kind, TokIdent | TokReservedWord | TokRightParen | TokRightBracket | TokRightBrace)
}
