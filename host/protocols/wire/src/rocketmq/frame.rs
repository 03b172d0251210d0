//! RocketMQ framing: the layout of requests and responses in a byte stream.
//!
//! ```text
//! u32 length | u8 encoding | u24 header length | header | body
//! ```
//!
//! All lengths are big-endian, and `length` counts the bytes that follow it. A header is encoded as JSON or
//! in RocketMQ's binary format. Both carry the same data, and the encoding byte selects between them. A
//! response uses the encoding of its request.

mod binary;
mod text;

use std::borrow::Cow;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::code::{RequestCode, ResponseCode};
use super::fields::Fields;
use super::json::JsonError;
use super::{MAX_FIELDS, MAX_FRAME, MAX_HEADER, PROTOCOL_VERSION};
use crate::{be_u32, other_protocol};

/// A request or a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The header encoding.
    pub encoding: Encoding,
    /// A [`RequestCode`] in a request, a [`ResponseCode`] in a response, or an unknown code.
    pub code: i32,
    /// The sender's implementation language.
    pub language: Language,
    /// The sender's version as an `MQVersion` ordinal; 0 if absent.
    pub version: i32,
    /// The request ID. A response has the ID of its request.
    pub opaque: i32,
    /// See [`RESPONSE`](Self::RESPONSE) and [`ONE_WAY`](Self::ONE_WAY).
    pub flag: i32,
    /// The error message of a failed response, or a status.
    pub remark: Option<String>,
    /// The header fields.
    pub fields: Fields,
    /// The body. An empty body and an absent one are equivalent.
    pub body: Bytes,
}

/// The header encoding, given by the byte before the header length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// JSON.
    #[default]
    Json,
    /// RocketMQ's binary format.
    Binary,
}

/// A peer's implementation language, as reported in its frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "variant names follow RocketMQ's LanguageCode")]
pub enum Language {
    #[default]
    Java,
    Cpp,
    Dotnet,
    Python,
    Delphi,
    Erlang,
    Ruby,
    /// Any other language, including unknown ones.
    Other,
    Http,
    Go,
    Php,
    Oms,
    Rust,
}

impl Language {
    /// All languages with their names, in the order of their codes.
    const ALL: [(Self, &'static str); 13] = [
        (Self::Java, "JAVA"),
        (Self::Cpp, "CPP"),
        (Self::Dotnet, "DOTNET"),
        (Self::Python, "PYTHON"),
        (Self::Delphi, "DELPHI"),
        (Self::Erlang, "ERLANG"),
        (Self::Ruby, "RUBY"),
        (Self::Other, "OTHER"),
        (Self::Http, "HTTP"),
        (Self::Go, "GO"),
        (Self::Php, "PHP"),
        (Self::Oms, "OMS"),
        (Self::Rust, "RUST"),
    ];

    fn from_number(number: u8) -> Self {
        Self::ALL.get(usize::from(number)).map_or(Self::Other, |(language, _)| *language)
    }

    fn from_name(name: &str) -> Self {
        Self::ALL.iter().find(|(_, known)| *known == name).map_or(Self::Other, |(language, _)| *language)
    }

    /// Returns RocketMQ's name for the language.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

impl Frame {
    /// The bit in [`flag`](Self::flag) that marks a response.
    pub const RESPONSE: i32 = 1;
    /// The bit in [`flag`](Self::flag) that marks a one-way request, which gets no response.
    pub const ONE_WAY: i32 = 2;

    /// Creates a request.
    pub fn request(code: RequestCode, opaque: i32, fields: Fields) -> Self {
        Self {
            encoding: Encoding::Json,
            code: code.number(),
            language: Language::Java,
            version: PROTOCOL_VERSION,
            opaque,
            flag: 0,
            remark: None,
            fields,
            body: Bytes::new(),
        }
    }

    /// Creates the response to this request, in the same encoding.
    pub fn response(&self, code: ResponseCode, remark: Option<String>) -> Self {
        Self {
            encoding: self.encoding,
            code: code.number(),
            language: Language::Java,
            version: PROTOCOL_VERSION,
            opaque: self.opaque,
            flag: Self::RESPONSE,
            remark,
            fields: Fields::new(),
            body: Bytes::new(),
        }
    }

    /// Returns whether the frame is a response.
    pub fn is_response(&self) -> bool {
        self.flag & Self::RESPONSE != 0
    }

    /// Returns whether the frame is a one-way request.
    pub fn is_one_way(&self) -> bool {
        self.flag & Self::ONE_WAY != 0
    }
}

/// The reason why bytes are not a valid frame. The connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum DecodeError {
    #[error("the peer uses {0}, not the RocketMQ remoting protocol")]
    NotRocketmq(&'static str),
    #[error("a frame declares {declared} bytes; the minimum is {LENGTH_BYTES}")]
    FrameTooSmall { declared: usize },
    #[error("a frame declares {declared} bytes; the limit is {limit}")]
    FrameTooLarge { declared: usize, limit: usize },
    #[error("a header declares {declared} bytes; the limit is {limit}")]
    HeaderTooLarge { declared: usize, limit: usize },
    #[error("a header declares {declared} bytes, but its frame has only {available}")]
    HeaderBeyondFrame { declared: usize, available: usize },
    #[error("unknown header encoding {0}; expected 0 (JSON) or 1 (binary)")]
    UnknownEncoding(u8),
    #[error("a header has more than {MAX_FIELDS} fields")]
    TooManyFields,
    #[error("a header is not valid JSON: {0}")]
    Json(#[from] JsonError),
    /// The header is valid JSON, but a member is missing or has the wrong type.
    #[error("invalid header: {name} is {found}, expected {expected}")]
    Member { name: &'static str, found: String, expected: &'static str },
    /// A binary header is truncated or contains an invalid length.
    #[error("a binary header is truncated in its {0}")]
    Truncated(&'static str),
    #[error("the {0} of a binary header is not UTF-8")]
    NotUtf8(&'static str),
    #[error("a binary header has {0} trailing bytes")]
    TrailingBytes(usize),
}

/// Error returned when a frame is too large to encode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the frame would have a header of {header} bytes and a body of {body}; the limit is {MAX_FRAME} in \
     total"
)]
pub struct EncodeError {
    header: usize,
    body: usize,
}

const LENGTH_BYTES: usize = 4;

/// Capacity reserved for the lengths and the header, which is enough for most frames.
const HEAD_CAPACITY: usize = 512;

/// Splits a byte stream into frames.
///
/// Declared lengths are checked as soon as they arrive, and no memory is reserved for them.
#[derive(Clone, Debug)]
pub struct Decoder {
    /// Maximum frame size, excluding the four-byte length prefix.
    pub max_frame: usize,
    /// Maximum header size in bytes.
    pub max_header: usize,
}

impl Default for Decoder {
    fn default() -> Self {
        Self { max_frame: MAX_FRAME, max_header: MAX_HEADER }
    }
}

impl Decoder {
    /// Removes the next frame from `buffer` and decodes it. Returns `Ok(None)` if the frame is incomplete.
    ///
    /// Bodies share the memory of `buffer`.
    ///
    /// # Errors
    /// See [`DecodeError`]. The contents of `buffer` are then unusable.
    pub fn decode(&self, buffer: &mut BytesMut) -> Result<Option<Frame>, DecodeError> {
        self.split_frame(buffer)?.map(Self::read).transpose()
    }

    /// Removes the next frame from `buffer` like [`decode`](Self::decode), but returns its raw bytes, which
    /// can be forwarded unchanged.
    ///
    /// # Errors
    /// When a length is invalid or exceeds a limit. The contents of `buffer` are then unusable, except after
    /// a frame that is too large: see [`peek_head`](Self::peek_head).
    pub fn split_frame(&self, buffer: &mut BytesMut) -> Result<Option<Bytes>, DecodeError> {
        let Some(total) = be_u32(buffer, 0) else { return Ok(None) };
        let total = total as usize;
        if total < LENGTH_BYTES {
            return Err(DecodeError::FrameTooSmall { declared: total });
        }
        if total > self.max_frame {
            return Err(match other_protocol(buffer) {
                Some(name) => DecodeError::NotRocketmq(name),
                None => DecodeError::FrameTooLarge { declared: total, limit: self.max_frame },
            });
        }
        if self.header_length(buffer, total)?.is_none() || buffer.len() < LENGTH_BYTES + total {
            return Ok(None);
        }
        Ok(Some(buffer.split_to(LENGTH_BYTES + total).freeze()))
    }

    /// Returns the header length of a frame that declares `total` bytes, or `None` if it has not arrived yet.
    fn header_length(&self, buffer: &[u8], total: usize) -> Result<Option<usize>, DecodeError> {
        let Some(word) = be_u32(buffer, LENGTH_BYTES) else { return Ok(None) };
        encoding_of(word)?;
        let (header, available) = ((word & 0x00ff_ffff) as usize, total.saturating_sub(LENGTH_BYTES));
        if header > available {
            return Err(DecodeError::HeaderBeyondFrame { declared: header, available });
        }
        if header > self.max_header {
            return Err(DecodeError::HeaderTooLarge { declared: header, limit: self.max_header });
        }
        Ok(Some(header))
    }

    /// Decodes the header of the next frame, whatever the size of its body, without consuming `buffer`.
    /// Returns the frame without its body and its total size, or `Ok(None)` if the header is incomplete.
    ///
    /// # Errors
    /// When the header is too large or invalid.
    pub fn peek_head(&self, buffer: &[u8]) -> Result<Option<(Frame, usize)>, DecodeError> {
        let Some(total) = be_u32(buffer, 0).map(|total| total as usize) else { return Ok(None) };
        let header = self.header_length(buffer, total)?;
        let Some(bytes) = header.and_then(|header| buffer.get(..2 * LENGTH_BYTES + header)) else {
            return Ok(None);
        };
        Ok(Some((Self::read(Bytes::copy_from_slice(bytes))?, LENGTH_BYTES + total)))
    }

    /// Decodes a raw frame returned by [`split_frame`](Self::split_frame).
    ///
    /// # Errors
    /// When the header is invalid.
    pub fn read(frame: Bytes) -> Result<Frame, DecodeError> {
        let mut body = frame;
        let word = be_u32(&body, LENGTH_BYTES).ok_or(DecodeError::Truncated("length"))?;
        body.advance(2 * LENGTH_BYTES);
        let length = (word & 0x00ff_ffff) as usize;
        if length > body.len() {
            return Err(DecodeError::HeaderBeyondFrame { declared: length, available: body.len() });
        }
        let header = body.split_to(length);
        match encoding_of(word)? {
            Encoding::Json => text::decode(&header, body),
            Encoding::Binary => binary::decode(&header, body),
        }
    }
}

/// Returns the encoding in the high byte of the header length word.
fn encoding_of(word: u32) -> Result<Encoding, DecodeError> {
    match (word >> 24) as u8 {
        0 => Ok(Encoding::Json),
        1 => Ok(Encoding::Binary),
        other => Err(DecodeError::UnknownEncoding(other)),
    }
}

/// Encodes a frame. Falls back to JSON if its numbers do not fit the binary encoding, such as a code
/// above 32767. The receiver selects its decoder by the encoding byte.
///
/// # Errors
/// When the frame is larger than clients accept. Nothing is written in that case.
pub fn encode(frame: &Frame, out: &mut BytesMut) -> Result<(), EncodeError> {
    encode_head(frame, frame.body.len(), out)?;
    out.put_slice(&frame.body);
    Ok(())
}

/// Encodes a frame up to its body. The caller writes the `body` bytes next; [`Frame::body`] is ignored.
///
/// # Errors
/// When the frame is larger than clients accept. Nothing is written in that case.
pub fn encode_head(frame: &Frame, body: usize, out: &mut BytesMut) -> Result<(), EncodeError> {
    let start = out.len();
    out.reserve(HEAD_CAPACITY);
    out.put_bytes(0, 2 * LENGTH_BYTES);
    let encoding = match frame.encoding {
        Encoding::Binary if binary::encode(frame, out) => 1_u32,
        Encoding::Binary | Encoding::Json => {
            out.truncate(start + 2 * LENGTH_BYTES);
            text::encode(frame, out);
            0
        }
    };
    let header = out.len() - start - 2 * LENGTH_BYTES;
    let total = LENGTH_BYTES + header + body;
    if total > MAX_FRAME || header > 0x00ff_ffff {
        out.truncate(start);
        return Err(EncodeError { header, body });
    }
    out[start..start + LENGTH_BYTES].copy_from_slice(&(total as u32).to_be_bytes());
    out[start + LENGTH_BYTES..][..LENGTH_BYTES]
        .copy_from_slice(&(encoding << 24 | header as u32).to_be_bytes());
    Ok(())
}

/// Decodes header text, replacing invalid UTF-8 as RocketMQ does. The C++ client sends arbitrary bytes as
/// properties.
fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    // Strict validation is faster, so try it first.
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

#[cfg(test)]
mod tests;
