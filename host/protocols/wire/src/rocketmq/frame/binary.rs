//! RocketMQ's binary header encoding.
//!
//! ```text
//! i16 code | u8 language | i16 version | i32 opaque | i32 flag
//! | i32 length, remark | i32 length, fields: (i16 length, name | i32 length, value) …
//! ```

use bytes::{BufMut, Bytes, BytesMut};

use super::{DecodeError, Encoding, Frame, Language};
use crate::rocketmq::{Fields, MAX_FIELDS};

pub(super) fn decode(header: &[u8], body: Bytes) -> Result<Frame, DecodeError> {
    let mut rest = Reader(header);
    let code = i16::from_be_bytes(rest.take("code")?).into();
    let [language] = rest.take("language")?;
    let version = i16::from_be_bytes(rest.take("version")?).into();
    let opaque = i32::from_be_bytes(rest.take("opaque")?);
    let flag = i32::from_be_bytes(rest.take("flag")?);
    let remark = match rest.length_prefixed("remark")? {
        [] => None,
        bytes => Some(text(bytes, "remark")?.to_owned()),
    };
    let mut pairs = Reader(rest.length_prefixed("fields")?);
    if !rest.0.is_empty() {
        return Err(DecodeError::TrailingBytes(rest.0.len()));
    }
    let mut fields = Fields::new();
    while !pairs.0.is_empty() {
        if fields.len() == MAX_FIELDS {
            return Err(DecodeError::TooManyFields);
        }
        let length = i16::from_be_bytes(pairs.take("field name")?);
        let name = text(pairs.bytes(length.into(), "field name")?, "field name")?;
        let value = text(pairs.length_prefixed("field")?, "field")?;
        fields.push(name, value);
    }
    let language = Language::from_number(language);
    Ok(Frame { encoding: Encoding::Binary, code, language, version, opaque, flag, remark, fields, body })
}

/// Cursor over the remaining bytes of a header.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], DecodeError> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(DecodeError::Truncated(what))?;
        self.0 = rest;
        Ok(*taken)
    }

    fn bytes(&mut self, length: i32, what: &'static str) -> Result<&'a [u8], DecodeError> {
        let length = usize::try_from(length).map_err(|_negative| DecodeError::Truncated(what))?;
        let (taken, rest) = self.0.split_at_checked(length).ok_or(DecodeError::Truncated(what))?;
        self.0 = rest;
        Ok(taken)
    }

    fn length_prefixed(&mut self, what: &'static str) -> Result<&'a [u8], DecodeError> {
        let length = i32::from_be_bytes(self.take(what)?);
        self.bytes(length, what)
    }
}

fn text<'a>(bytes: &'a [u8], what: &'static str) -> Result<&'a str, DecodeError> {
    std::str::from_utf8(bytes).map_err(|_utf8_error| DecodeError::NotUtf8(what))
}

/// Encodes a header. Returns `false` if its numbers or names are too large for this encoding.
pub(super) fn encode(frame: &Frame, out: &mut BytesMut) -> bool {
    let (Ok(code), Ok(version)) = (i16::try_from(frame.code), i16::try_from(frame.version)) else {
        return false;
    };
    out.put_i16(code);
    out.put_u8(frame.language as u8);
    out.put_i16(version);
    out.put_i32(frame.opaque);
    out.put_i32(frame.flag);
    let remark = frame.remark.as_deref().unwrap_or_default();
    let length: usize = frame.fields.iter().map(|(name, text)| 2 + name.len() + 4 + text.len()).sum();
    let (Ok(remark_length), Ok(length)) = (i32::try_from(remark.len()), i32::try_from(length)) else {
        return false;
    };
    out.put_i32(remark_length);
    out.put_slice(remark.as_bytes());
    out.put_i32(length);
    for (name, text) in frame.fields.iter() {
        let Ok(name_length) = i16::try_from(name.len()) else { return false };
        out.put_i16(name_length);
        out.put_slice(name.as_bytes());
        // The cast is safe, because the total length of all fields was checked above.
        out.put_u32(text.len() as u32);
        out.put_slice(text.as_bytes());
    }
    true
}
