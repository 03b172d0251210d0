//! SQL92 lexer. Tokens are produced on demand, so text that the parser never reaches is never rejected.

use super::Sql92Error;

/// A syntax error and its byte offset.
pub(super) struct SyntaxError {
    at: usize,
    pub(super) reason: String,
}

impl SyntaxError {
    pub(super) fn new(at: usize, reason: impl Into<String>) -> Self {
        Self { at, reason: reason.into() }
    }

    /// Converts the byte offset to a character position in `text`.
    pub(super) fn locate(self, text: &str) -> Sql92Error {
        Sql92Error::At { position: text[..self.at].chars().count() + 1, reason: self.reason }
    }
}

#[derive(PartialEq)]
pub(super) enum Token<'a> {
    /// One of [`KEYWORDS`].
    Keyword(&'static str),
    /// The name of a property.
    Name(&'a str),
    /// An integer literal, without its suffix.
    Integer(&'a str),
    /// A literal with a decimal point or an exponent.
    Decimal(&'a str),
    /// A string literal, without its quotes.
    Text(String),
    /// An operator, a parenthesis, or a comma.
    Symbol(&'static str),
    End,
}

impl std::fmt::Display for Token<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        /// Number of characters of a token that are shown in an error.
        const MAX_SHOWN_CHARS: usize = 40;
        let visible = |c: char| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c };
        let truncate = |text: &str| text.chars().take(MAX_SHOWN_CHARS).map(visible).collect::<String>();
        match self {
            Self::Keyword(keyword) => f.write_str(keyword),
            Self::Name(name) => write!(f, "the name {}", truncate(name)),
            Self::Integer(number) | Self::Decimal(number) => write!(f, "the number {}", truncate(number)),
            Self::Text(text) => write!(f, "the string '{}'", truncate(text)),
            Self::Symbol(symbol) => write!(f, "`{symbol}`"),
            Self::End => f.write_str("the end"),
        }
    }
}

const KEYWORDS: [&str; 12] = [
    "NOT",
    "AND",
    "OR",
    "BETWEEN",
    "IN",
    "TRUE",
    "FALSE",
    "NULL",
    "IS",
    "CONTAINS",
    "STARTSWITH",
    "ENDSWITH",
];

/// A symbol comes before any other that is a prefix of it.
const SYMBOLS: [&str; 11] = ["<>", ">=", "<=", "=", ">", "<", "+", "-", "(", ")", ","];

pub(super) struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// Returns the next token and its byte offset.
    pub(super) fn next(&mut self) -> Result<(Token<'a>, usize), SyntaxError> {
        self.skip_space();
        let at = self.at;
        let rest = &self.text[at..];
        let Some(first) = rest.bytes().next() else { return Ok((Token::End, at)) };
        if let Some((token, length)) = number(rest) {
            self.at += length;
            return Ok((token, at));
        }
        if first == b'\'' {
            return self.quoted().map(|token| (token, at));
        }
        if let Some(symbol) = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
            self.at += symbol.len();
            return Ok((Token::Symbol(symbol), at));
        }
        let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$');
        let length = rest.bytes().take_while(is_name).count();
        if length == 0 {
            let found = rest.chars().next().unwrap_or(char::REPLACEMENT_CHARACTER);
            let hint = match found {
                '!' => "; use <> for inequality",
                '"' => "; use single quotes for strings",
                '&' => "; use AND",
                '|' => "; use OR",
                _ => "",
            };
            let reason = format!("expected a name, a literal or an operator, found {found:?}{hint}");
            return Err(SyntaxError { at, reason });
        }
        let word = &rest[..length];
        self.at += length;
        let keyword = KEYWORDS.into_iter().find(|keyword| keyword.eq_ignore_ascii_case(word));
        Ok((keyword.map_or(Token::Name(word), Token::Keyword), at))
    }

    /// Skips white space and comments. An unterminated comment is not skipped, so its opening characters
    /// become tokens.
    fn skip_space(&mut self) {
        loop {
            let rest = &self.text[self.at..];
            let skipped = if let Some(comment) = rest.strip_prefix("--") {
                comment.find(['\n', '\r']).map(|end| end + 3)
            } else if let Some(comment) = rest.strip_prefix("/*") {
                comment.find("*/").map(|end| end + 4)
            } else {
                let space = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0c);
                Some(rest.bytes().take_while(space).count()).filter(|space| *space > 0)
            };
            let Some(skipped) = skipped else { return };
            self.at += skipped;
        }
    }

    /// Reads a quoted string. A doubled quote stands for one quote.
    fn quoted(&mut self) -> Result<Token<'a>, SyntaxError> {
        let start = self.at;
        let mut text = String::new();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let Some(end) = rest.find('\'') else {
                return Err(SyntaxError::new(
                    start,
                    "expected a closing quote for this string, found the end",
                ));
            };
            text.push_str(&rest[..end]);
            self.at += end + 1;
            if !self.text[self.at..].starts_with('\'') {
                return Ok(Token::Text(text));
            }
            text.push('\'');
            self.at += 1;
        }
    }
}

/// Reads a number at the start of `rest`. Returns the token and its length in bytes.
fn number(rest: &str) -> Option<(Token<'_>, usize)> {
    let bytes = rest.as_bytes();
    let digits = |from: usize| bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let exponent = |from: usize| {
        let sign = usize::from(matches!(bytes.get(from + 1), Some(b'+' | b'-')));
        let n = match bytes.get(from) {
            Some(b'e' | b'E') => digits((from + 1 + sign).min(bytes.len())),
            _ => 0,
        };
        if n == 0 { 0 } else { 1 + sign + n }
    };
    let integer_digits = digits(0);
    let point = bytes.get(integer_digits) == Some(&b'.');
    let fraction = if point { digits(integer_digits + 1) } else { 0 };
    if point && integer_digits + fraction > 0 {
        let end = integer_digits + 1 + fraction;
        let end = end + exponent(end);
        return Some((Token::Decimal(&rest[..end]), end));
    }
    if integer_digits == 0 {
        return None;
    }
    match exponent(integer_digits) {
        // `05` is the two tokens 0 and 5.
        0 if bytes[0] == b'0' => Some((Token::Integer("0"), 1)),
        0 => {
            let long = usize::from(matches!(bytes.get(integer_digits), Some(b'l' | b'L')));
            Some((Token::Integer(&rest[..integer_digits]), integer_digits + long))
        }
        exponent => Some((Token::Decimal(&rest[..integer_digits + exponent]), integer_digits + exponent)),
    }
}
