//! The tokens of a JSON text.

use std::borrow::Cow;

use crate::decode::{Decoded, Undecodable, Value};

/// A position in a JSON text. Each method first skips white space.
#[derive(Clone, Copy)]
pub(super) struct Scanner<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    pub(super) fn offset(&self) -> usize {
        self.at
    }

    /// Returns the first byte of the next token, or 0 at the end.
    #[inline(always)]
    pub(super) fn peek(&mut self) -> u8 {
        loop {
            match self.byte() {
                byte @ b'!'.. => return byte,
                b' ' | b'\n' | b'\t' | b'\r' => self.at += 1,
                byte => return byte,
            }
        }
    }

    #[inline(always)]
    fn byte(&self) -> u8 {
        self.text.as_bytes().get(self.at).copied().unwrap_or(0)
    }

    #[inline(always)]
    fn eat(&mut self, expected: u8) -> bool {
        let is_found = self.byte() == expected || self.peek() == expected;
        self.at += usize::from(is_found);
        is_found
    }

    /// Passes an opening bracket, and returns whether an item follows.
    #[inline(always)]
    pub(super) fn open(&mut self, close: u8) -> bool {
        self.at += 1;
        !self.eat(close)
    }

    /// Passes what follows an item, and returns whether that was a comma.
    #[inline(always)]
    pub(super) fn next(&mut self, close: u8) -> Decoded<bool> {
        if self.eat(b',') {
            Ok(true)
        } else if self.eat(close) {
            Ok(false)
        } else {
            Err(self.expected("a comma or a closing bracket"))
        }
    }

    pub(super) fn end(&mut self) -> Decoded<()> {
        self.peek();
        if self.at == self.text.len() { Ok(()) } else { Err(self.expected("the end")) }
    }

    /// Returns the name of a member, and passes its colon.
    #[inline(always)]
    pub(super) fn name(&mut self) -> Decoded<Cow<'a, str>> {
        let name = if self.peek() == b'"' { self.string()? } else { self.bare_name()?.into() };
        self.colon().map(|()| name)
    }

    /// fastjson writes the keys of a `Map<Long, …>` without quotes.
    #[inline(always)]
    fn bare_name(&mut self) -> Decoded<&'a str> {
        if matches!(self.peek(), b'-' | b'0'..=b'9') { self.number() } else { Err(self.expected("a string")) }
    }

    #[inline(always)]
    fn colon(&mut self) -> Decoded<()> {
        if self.eat(b':') { Ok(()) } else { Err(self.expected("a colon")) }
    }

    #[inline(always)]
    pub(super) fn string(&mut self) -> Decoded<Cow<'a, str>> {
        self.peek();
        let start = self.at;
        if !self.skip_string()? {
            return Ok(Cow::Borrowed(&self.text[start + 1..self.at - 1]));
        }
        let unescaped = serde_json::from_str(&self.text[start..self.at]);
        unescaped.map(Cow::Owned).map_err(|_unpaired| self.expected("a string without a lone surrogate"))
    }

    /// Returns whether the string has an escape.
    #[inline(always)]
    fn skip_string(&mut self) -> Decoded<bool> {
        if !self.eat(b'"') {
            return Err(self.expected("a string"));
        }
        let mut has_escape = false;
        loop {
            self.at += plain_length(&self.text.as_bytes()[self.at..]);
            if self.byte() == b'"' {
                self.at += 1;
                return Ok(has_escape);
            }
            self.at += self.escape_length()?;
            has_escape = true;
        }
    }

    fn escape_length(self) -> Decoded<usize> {
        Ok(match &self.text.as_bytes()[self.at..] {
            [b'\\', b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 2,
            [b'\\', b'u', a, b, c, d, ..] if [a, b, c, d].into_iter().all(u8::is_ascii_hexdigit) => 6,
            [b'\\', ..] => return Err(self.expected("a valid escape")),
            _ => return Err(self.expected("the end of the string")),
        })
    }

    /// Returns the value that is written as a word, if one follows.
    #[inline(always)]
    pub(super) fn word(&mut self) -> Option<Value<'a>> {
        let (word, value) = match self.peek() {
            b'n' => ("null", Value::Null),
            b't' => ("true", Value::Bool(true)),
            b'f' => ("false", Value::Bool(false)),
            b'N' => ("NaN", Value::Double(f64::NAN)),
            b'I' => ("Infinity", Value::Double(f64::INFINITY)),
            b'-' => ("-Infinity", Value::Double(f64::NEG_INFINITY)),
            _ => return None,
        };
        let is_found = self.text.as_bytes()[self.at..].starts_with(word.as_bytes());
        self.at += if is_found { word.len() } else { 0 };
        is_found.then_some(value)
    }

    /// Returns the text of a number. White space must have been skipped.
    #[inline(always)]
    pub(super) fn number(&mut self) -> Decoded<&'a str> {
        let start = self.at;
        self.at += usize::from(self.byte() == b'-');
        match self.byte() {
            b'0' => self.at += 1,
            _ => self.digits("a value")?,
        }
        if self.byte() == b'.' {
            self.at += 1;
            self.digits("a digit")?;
        }
        if matches!(self.byte(), b'e' | b'E') {
            self.at += 1;
            self.at += usize::from(matches!(self.byte(), b'+' | b'-'));
            self.digits("a digit")?;
        }
        Ok(&self.text[start..self.at])
    }

    #[inline(always)]
    fn digits(&mut self, expected: &str) -> Decoded<()> {
        let count = self.text.as_bytes()[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        if count > 0 { Ok(()) } else { Err(self.expected(expected)) }
    }

    /// Returns whether the object in which it stands, before a member, has a member with this name from there on.
    #[cold]
    pub(super) fn has_member(mut self, name: &str) -> bool {
        while let Ok(found) = self.name() {
            if found == name {
                return true;
            }
            if self.skip().is_err() || !self.eat(b',') {
                break;
            }
        }
        false
    }

    /// Passes a value of any depth.
    #[inline(always)]
    pub(super) fn skip(&mut self) -> Decoded<()> {
        if self.byte() == b'"' {
            return self.skip_string().map(drop);
        }
        self.at = self.end_of_value()?;
        Ok(())
    }

    /// Takes a copy, so that the position can stay in a register.
    fn end_of_value(mut self) -> Decoded<usize> {
        let mut open = Brackets::default();
        loop {
            let mut has_item = match self.peek() {
                b'"' => self.skip_string().map(|_| false)?,
                b'0'..=b'9' => self.number().map(|_| false)?,
                bracket @ (b'{' | b'[') => {
                    let has_item = self.open(bracket + 2);
                    if has_item {
                        open.push(bracket == b'{');
                    }
                    has_item
                }
                _ if self.word().is_some() => false,
                _ => self.number().map(|_| false)?,
            };
            while !has_item {
                if open.depth == 0 {
                    return Ok(self.at);
                }
                has_item = self.next(if open.is_object() { b'}' } else { b']' })?;
                if !has_item {
                    open.pop();
                }
            }
            if open.is_object() {
                match self.peek() {
                    b'"' => drop(self.skip_string()?),
                    _ => drop(self.bare_name()?),
                }
                self.colon()?;
            }
        }
    }

    #[cold]
    fn expected(self, what: &str) -> Undecodable {
        match self.at < self.text.len() {
            true => format!("expected {what} at byte {}", self.at + 1).into(),
            false => format!("expected {what} at the end, after {} bytes", self.at).into(),
        }
    }
}

/// A stack of open brackets, with a set bit for an object. Up to 64 need no allocation.
#[derive(Default)]
struct Brackets {
    depth: usize,
    innermost: u64,
    outer: Vec<u64>,
}

impl Brackets {
    #[inline(always)]
    fn push(&mut self, is_object: bool) {
        if self.depth > 0 && self.depth.is_multiple_of(64) {
            self.outer.push(self.innermost);
        }
        (self.depth, self.innermost) = (self.depth + 1, self.innermost << 1 | u64::from(is_object));
    }

    #[inline(always)]
    fn pop(&mut self) {
        (self.depth, self.innermost) = (self.depth - 1, self.innermost >> 1);
        if self.depth.is_multiple_of(64) {
            self.innermost = self.outer.pop().unwrap_or(0);
        }
    }

    #[inline(always)]
    fn is_object(&self) -> bool {
        self.innermost & 1 == 1
    }
}

/// Returns the number of bytes before the first quote, backslash or control character. It tests eight at a time.
/// Vector instructions are no faster on the short strings of typical messages.
#[inline(always)]
fn plain_length(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // Sets the high bit of the first byte that is below `limit`, and of no earlier byte.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7);
    let mut length = 0;
    while let Some(chunk) = bytes[length..].first_chunk() {
        let word = u64::from_le_bytes(*chunk);
        // Flipping the second bit moves the quote next to the control characters.
        let found = below(word ^ (ONES * 2), 0x21) | below(word ^ (ONES * u64::from(b'\\')), 1);
        if found != 0 {
            return length + found.trailing_zeros() as usize / 8;
        }
        length += 8;
    }
    length + bytes[length..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | ..0x20)).count()
}
