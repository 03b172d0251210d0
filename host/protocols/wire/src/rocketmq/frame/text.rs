//! RocketMQ's JSON header encoding.

use bytes::{BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde_json::Value;

use super::{DecodeError, Encoding, Frame, Language, lossy};
use crate::rocketmq::json::{JsonError, Reader};
use crate::rocketmq::{Fields, MAX_FIELDS};

/// Allowance for the members of a header other than its fields, including unknown ones.
const MAX_EXTRA_MEMBERS: usize = 64;

/// Decodes a header. Unknown members are ignored. Language, version, flag, remark and fields are optional.
pub(super) fn decode(header: &[u8], body: Bytes) -> Result<Frame, DecodeError> {
    let too_many = |error| match error {
        DecodeError::Json(JsonError::TooMany { .. }) => DecodeError::TooManyFields,
        other => other,
    };
    let header = lossy(header);
    let mut reader = Reader::new(&header, MAX_FIELDS + MAX_EXTRA_MEMBERS);
    if !reader.is_at_object() {
        return Err(invalid_member("the top-level value", &reader.value(0)?, "an object"));
    }
    let (mut code, mut opaque) = (None, None);
    let (mut version, mut flag, mut language, mut remark) = (None, None, Language::Java, None);
    let mut fields = Fields::new();
    let read = reader.members(0, |name, reader| {
        match &*name {
            "code" => code = number("code", &reader.value(1)?)?,
            "opaque" => opaque = number("opaque", &reader.value(1)?)?,
            "version" => version = number("version", &reader.value(1)?)?,
            "flag" => flag = number("flag", &reader.value(1)?)?,
            "language" => {
                language = match reader.value(1)? {
                    Value::Null => Language::Java,
                    Value::String(name) => Language::from_name(&name),
                    _ => Language::Other,
                }
            }
            "remark" => {
                remark = match reader.value(1)? {
                    Value::Null => None,
                    Value::String(text) => Some(text),
                    other => return Err(invalid_member("remark", &other, "a string")),
                }
            }
            "extFields" => fields = read_fields(reader)?,
            _ => drop(reader.value(1)?),
        }
        Ok(())
    });
    read.and_then(|()| Ok(reader.end()?)).map_err(too_many)?;
    let missing = |name| DecodeError::Member { name, found: "missing".to_owned(), expected: "a number" };
    Ok(Frame {
        encoding: Encoding::Json,
        code: code.ok_or_else(|| missing("code"))?,
        language,
        version: version.unwrap_or(0),
        opaque: opaque.ok_or_else(|| missing("opaque"))?,
        flag: flag.unwrap_or(0),
        remark,
        fields,
        body,
    })
}

fn read_fields(reader: &mut Reader<'_>) -> Result<Fields, DecodeError> {
    let mut fields = Fields::new();
    if !reader.is_at_object() {
        return match reader.value(1)? {
            Value::Null => Ok(fields),
            other => Err(invalid_member("extFields", &other, "an object")),
        };
    }
    reader.members(1, |name, reader| {
        let text = match reader.text()? {
            Some(text) => text,
            None => match reader.value(2)? {
                Value::String(text) => text.into(),
                Value::Number(number) => number.to_string().into(),
                Value::Bool(flag) => flag.to_string().into(),
                Value::Null => {
                    fields.remove(&name);
                    return Ok(());
                }
                other @ (Value::Array(_) | Value::Object(_)) => {
                    return Err(invalid_member("extFields", &other, "an object of strings"));
                }
            },
        };
        if fields.len() == MAX_FIELDS {
            return Err(DecodeError::TooManyFields);
        }
        fields.push(&name, &text);
        Ok(())
    })?;
    Ok(fields)
}

/// Parses a 32-bit integer member. Returns `None` for `null`.
fn number(name: &'static str, value: &Value) -> Result<Option<i32>, DecodeError> {
    let number = match value {
        Value::Null => return Ok(None),
        Value::Number(number) => number.as_i64().and_then(|number| i32::try_from(number).ok()),
        Value::String(text) => text.parse().ok(),
        _ => None,
    };
    number.map(Some).ok_or_else(|| invalid_member(name, value, "a 32-bit integer"))
}

fn invalid_member(name: &'static str, found: &Value, expected: &'static str) -> DecodeError {
    let found = found.to_string().chars().take(100).collect();
    DecodeError::Member { name, found, expected }
}

/// Encodes a header with its members in alphabetical order, as 4.2.0 does.
pub(super) fn encode(frame: &Frame, out: &mut BytesMut) {
    out.put_slice(b"{\"code\":");
    put(&frame.code, out);
    if !frame.fields.is_empty() {
        out.put_slice(b",\"extFields\":{");
        for (at, (name, text)) in frame.fields.iter().enumerate() {
            if at > 0 {
                out.put_u8(b',');
            }
            put_text(name, out);
            out.put_u8(b':');
            put_text(text, out);
        }
        out.put_u8(b'}');
    }
    out.put_slice(b",\"flag\":");
    put(&frame.flag, out);
    out.put_slice(b",\"language\":");
    put_text(frame.language.name(), out);
    out.put_slice(b",\"opaque\":");
    put(&frame.opaque, out);
    if let Some(remark) = &frame.remark {
        out.put_slice(b",\"remark\":");
        put_text(remark, out);
    }
    out.put_slice(b",\"version\":");
    put(&frame.version, out);
    out.put_u8(b'}');
}

fn put_text(text: &str, out: &mut BytesMut) {
    // Fast path for strings that need no escaping, such as names and numbers.
    if text.bytes().all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\') {
        out.reserve(text.len() + 2);
        out.put_u8(b'"');
        out.put_slice(text.as_bytes());
        out.put_u8(b'"');
    } else {
        put(text, out);
    }
}

fn put(value: &(impl Serialize + ?Sized), out: &mut BytesMut) {
    serde_json::to_writer(out.writer(), value).expect("serialising a string or number to memory cannot fail");
}
