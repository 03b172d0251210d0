//! Parser for RocketMQ's JSON dialect. Keys may be unquoted numbers (`{0:"127.0.0.1:10911"}`), objects, or
//! unquoted or single-quoted names, and trailing commas are allowed.
//!
//! Parsing is lenient and output is strict: everything written here is standard JSON, except where old
//! clients expect unquoted keys (see [`body`](super::body)).
//!
//! Source: fastjson 1.2.29, which RocketMQ 4.2.0 uses for all JSON.

use std::borrow::Cow;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Number, Value};

/// Maximum nesting depth of values.
pub const MAX_DEPTH: usize = 32;

/// Maximum number of values in a document, excluding keys. A value uses about 32 bytes of memory plus its
/// key.
pub const MAX_VALUES: usize = 256 * 1024;

/// The reason why a document is not valid in RocketMQ's JSON dialect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum JsonError {
    #[error("invalid UTF-8 at byte {at}")]
    NotUtf8 { at: usize },
    #[error("at byte {at}: expected {expected}, found {found}")]
    Unexpected { at: usize, expected: &'static str, found: String },
    #[error("at byte {at}: values are nested more than {MAX_DEPTH} levels deep")]
    TooDeep { at: usize },
    #[error("the document has more than {limit} values")]
    TooMany { limit: usize },
    /// The document is valid, but does not match the expected type.
    #[error("{0}")]
    Shape(String),
}

/// Parses a document of at most `limit` values.
fn parse(text: &[u8], limit: usize) -> Result<Value, JsonError> {
    let text = std::str::from_utf8(text).map_err(|error| JsonError::NotUtf8 { at: error.valid_up_to() })?;
    let mut reader = Reader::new(text, limit);
    let value = reader.value(0)?;
    reader.end()?;
    Ok(value)
}

/// Parses a body. A member whose value is `null` is treated as absent.
///
/// # Errors
/// When the body is not valid JSON or does not match `T`. The error names the key.
pub fn from_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, JsonError> {
    let mut value = parse(body, MAX_VALUES)?;
    remove_nulls(&mut value);
    serde_json::from_value(value).map_err(|error| JsonError::Shape(error.to_string()))
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

/// Serialises a body as standard JSON.
pub fn to_body<T: Serialize>(body: &T) -> Vec<u8> {
    serde_json::to_vec(body).expect("bodies have string keys, and writing to memory cannot fail")
}

pub(super) struct Reader<'a> {
    text: &'a str,
    position: usize,
    remaining_values: usize,
    limit: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader for a document of at most `limit` values.
    pub(super) fn new(text: &'a str, limit: usize) -> Self {
        Self { text, position: 0, remaining_values: limit, limit }
    }

    /// Checks that only whitespace remains.
    pub(super) fn end(&mut self) -> Result<(), JsonError> {
        self.skip_space();
        if self.peek().is_some() { Err(self.unexpected("end of input")) } else { Ok(()) }
    }

    /// Parses the next value, at nesting depth `depth`.
    pub(super) fn value(&mut self, depth: usize) -> Result<Value, JsonError> {
        if depth > MAX_DEPTH {
            return Err(JsonError::TooDeep { at: self.position });
        }
        self.remaining_values =
            self.remaining_values.checked_sub(1).ok_or(JsonError::TooMany { limit: self.limit })?;
        self.skip_space();
        match self.peek() {
            Some(b'{') => {
                let mut map = Map::new();
                self.members(depth, |name, reader| {
                    map.insert(name.into_owned(), reader.value(depth + 1)?);
                    Ok::<_, JsonError>(())
                })?;
                Ok(Value::Object(map))
            }
            Some(b'[') => {
                let mut values = Vec::new();
                self.items(b']', "a comma or the end of the array", |reader| {
                    reader.value(depth + 1).map(|value| values.push(value))
                })?;
                Ok(Value::Array(values))
            }
            Some(quote @ (b'"' | b'\'')) => {
                self.string(quote).map(|string| Value::String(string.into_owned()))
            }
            Some(b'-' | b'+' | b'.' | b'0'..=b'9') => self.number(),
            Some(b'a'..=b'z' | b'A'..=b'Z') => self.word(),
            _ => Err(self.unexpected("a value")),
        }
    }

    /// Parses the next value if it is a string.
    pub(super) fn text(&mut self) -> Result<Option<Cow<'a, str>>, JsonError> {
        self.skip_space();
        match self.peek() {
            Some(quote @ (b'"' | b'\'')) => self.string(quote).map(Some),
            _ => Ok(None),
        }
    }

    pub(super) fn is_at_object(&mut self) -> bool {
        self.skip_space();
        self.peek() == Some(b'{')
    }

    /// Parses the next object, calling `member` with each name to consume its value.
    pub(super) fn members<E: From<JsonError>>(
        &mut self,
        depth: usize,
        mut member: impl FnMut(Cow<'a, str>, &mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.items(b'}', "a comma or the end of the object", |reader| {
            let key = reader.key(depth)?;
            reader.skip_space();
            if reader.peek() != Some(b':') {
                return Err(reader.unexpected("a colon").into());
            }
            reader.position += 1;
            member(key, reader)
        })
    }

    /// Parses an object or array up to the bracket `close`, calling `item` to consume each element.
    fn items<E: From<JsonError>>(
        &mut self,
        close: u8,
        expected: &'static str,
        mut item: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.position += 1;
        loop {
            self.skip_space();
            match self.peek() {
                Some(byte) if byte == close => {
                    self.position += 1;
                    return Ok(());
                }
                // fastjson accepts trailing and repeated commas.
                Some(b',') => self.position += 1,
                _ => {
                    item(self)?;
                    self.skip_space();
                    if !self.peek().is_some_and(|byte| byte == b',' || byte == close) {
                        return Err(self.unexpected(expected).into());
                    }
                }
            }
        }
    }

    /// Parses a key as a string: a string in either kind of quotes, a name, a number, or an object, which is
    /// taken verbatim.
    fn key(&mut self, depth: usize) -> Result<Cow<'a, str>, JsonError> {
        match self.peek() {
            Some(quote @ (b'"' | b'\'')) => return self.string(quote),
            Some(b'{') => {
                let start = self.position;
                self.value(depth + 1)?;
                return Ok(self.text[start..self.position].into());
            }
            _ => {}
        }
        let rest = &self.text[self.position..];
        let end = rest.find(|c: char| !(c.is_alphanumeric() || matches!(c, '_' | '$' | '-' | '.')));
        let key = &rest[..end.unwrap_or(rest.len())];
        if key.is_empty() {
            return Err(self.unexpected("a key"));
        }
        self.position += key.len();
        Ok(key.into())
    }

    fn string(&mut self, quote: u8) -> Result<Cow<'a, str>, JsonError> {
        self.position += 1;
        let mut string = Cow::Borrowed("");
        loop {
            let rest = &self.text.as_bytes()[self.position..];
            let Some(end) = memchr::memchr2(quote, b'\\', rest) else {
                self.position = self.text.len();
                return Err(self.unexpected("a closing quote"));
            };
            // Quotes and backslashes are single bytes, so both ends are character boundaries.
            string += &self.text[self.position..self.position + end];
            self.position += end + 1;
            if rest[end] == quote {
                return Ok(string);
            }
            let escaped = self.escape()?;
            string.to_mut().push(escaped);
        }
    }

    fn escape(&mut self) -> Result<char, JsonError> {
        let Some(kind) = self.text[self.position..].chars().next() else {
            return Err(self.unexpected("an escaped character"));
        };
        let plain = match kind {
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            '0' => '\0',
            '"' | '\'' | '\\' | '/' => kind,
            'u' => return self.unicode(),
            _ => return Err(self.unexpected("a valid escape")),
        };
        self.position += 1;
        Ok(plain)
    }

    /// Parses `uXXXX`, and the second half of a surrogate pair. A lone surrogate becomes U+FFFD.
    fn unicode(&mut self) -> Result<char, JsonError> {
        let first = self.unit()?;
        if let 0xd800..0xdc00 = first
            && self.text[self.position..].starts_with("\\u")
        {
            let before = self.position;
            self.position += 1;
            let second = self.unit()?;
            if let 0xdc00..0xe000 = second {
                let code = 0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00);
                return Ok(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER));
            }
            self.position = before;
        }
        Ok(char::from_u32(first).unwrap_or(char::REPLACEMENT_CHARACTER))
    }

    fn unit(&mut self) -> Result<u32, JsonError> {
        self.position += 1;
        let digits = self.text.as_bytes().get(self.position..self.position + 4);
        let digits = digits.filter(|digits| digits.iter().all(u8::is_ascii_hexdigit));
        let Some(digits) = digits else { return Err(self.unexpected("four hexadecimal digits")) };
        self.position += 4;
        Ok(digits.iter().fold(0, |unit, digit| unit * 16 + char::from(*digit).to_digit(16).unwrap_or(0)))
    }

    fn number(&mut self) -> Result<Value, JsonError> {
        let rest = &self.text[self.position..];
        let end = rest.find(|c: char| !matches!(c, '-' | '+' | '.' | 'e' | 'E' | '0'..='9'));
        let token = &rest[..end.unwrap_or(rest.len())];
        let number = token.parse::<i64>().ok().map(Number::from);
        let number = number.or_else(|| token.parse::<u64>().ok().map(Number::from));
        let number = number.or_else(|| token.parse::<f64>().ok().and_then(Number::from_f64));
        let Some(number) = number else { return Err(self.unexpected("a number")) };
        self.position += token.len();
        Ok(Value::Number(number))
    }

    fn word(&mut self) -> Result<Value, JsonError> {
        let rest = &self.text[self.position..];
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(rest.len());
        let value = match &rest[..end] {
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            "null" => Value::Null,
            _ => return Err(self.unexpected("a value")),
        };
        self.position += end;
        Ok(value)
    }

    fn skip_space(&mut self) {
        let space = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c | 0x08);
        self.position += self.text.as_bytes()[self.position..].iter().take_while(space).count();
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }

    fn unexpected(&self, expected: &'static str) -> JsonError {
        let found = match self.text.get(self.position..).and_then(|rest| rest.chars().next()) {
            Some(found) => format!("{found:?}"),
            None => "end of input".to_owned(),
        };
        JsonError::Unexpected { at: self.position, expected, found }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(text: &str, value: &Value) {
        assert_eq!(parse(text.as_bytes(), 100).as_ref(), Ok(value), "{text}");
    }

    #[track_caller]
    fn assert_rejected(text: &str, reason: &str) {
        assert_eq!(parse(text.as_bytes(), 100).unwrap_err().to_string(), reason, "{text}");
    }

    #[test]
    fn parses_standard_json() {
        let text = r#" {"a":[1,-2,3.5,1e3,true,false,null,"x"],"b":{},"c":[]} "#;
        check(text, &serde_json::from_str(text).unwrap());
        check("18446744073709551615", &json!(u64::MAX));
        check(r#""\u0041\/\n\ud83d\ude00 \u4e2d""#, &json!("A/\n😀 中"));
    }

    #[test]
    fn parses_fastjson_extensions() {
        check(r#"{0:"a",1:"b"}"#, &json!({ "0": "a", "1": "b" }));
        check("{code:1,'two':2,\"three\":'it',}", &json!({ "code": 1, "two": 2, "three": "it" }));
        check("[1,2,]", &json!([1, 2]));
        check(r#"{{"queueId":0}:{"a":1}}"#, &json!({ r#"{"queueId":0}"#: { "a": 1 } }));
        check("{\"i\":\"KEYS\u{1}0\u{2}\"}", &json!({ "i": "KEYS\u{1}0\u{2}" }));
        check(r#""\ud83dx""#, &json!("\u{fffd}x"));
        check(r#""\ud83d\u0041""#, &json!("\u{fffd}A"));
    }

    #[test]
    fn syntax_errors_report_their_position() {
        assert_rejected(
            "{\"a\":1",
            "at byte 6: expected a comma or the end of the object, found end of input",
        );
        assert_rejected("{\"a\" 1}", "at byte 5: expected a colon, found '1'");
        assert_rejected("{[]:1}", "at byte 1: expected a key, found '['");
        assert_rejected("\"a", "at byte 2: expected a closing quote, found end of input");
        assert_rejected("\"\\x\"", "at byte 2: expected a valid escape, found 'x'");
        assert_rejected("\"\\u12\"", "at byte 3: expected four hexadecimal digits, found '1'");
        assert_rejected("\"\\", "at byte 2: expected an escaped character, found end of input");
        assert_rejected("nul", "at byte 0: expected a value, found 'n'");
        assert_rejected("1-", "at byte 0: expected a number, found '1'");
        assert_rejected("{} x", "at byte 3: expected end of input, found 'x'");
        assert_rejected("", "at byte 0: expected a value, found end of input");
        assert_eq!(parse(b"\"\xff\"", 9), Err(JsonError::NotUtf8 { at: 1 }));
    }

    #[test]
    fn depth_and_value_count_are_bounded() {
        let deep = "[".repeat(MAX_DEPTH + 2);
        assert_rejected(&deep, "at byte 33: values are nested more than 32 levels deep");
        assert_rejected(&format!("[{}]", "1,".repeat(100)), "the document has more than 100 values");
        let key = format!("{}}}{}", "{".repeat(MAX_DEPTH), ":1}".repeat(MAX_DEPTH - 1));
        check(&format!("{{{key}:1}}"), &json!({ key: 1 }));
    }

    #[test]
    fn type_mismatch_is_reported() {
        let error = from_body::<Vec<u32>>(b"[1,\"x\"]").unwrap_err();
        assert_eq!(error.to_string(), "invalid type: string \"x\", expected u32");
    }
}
