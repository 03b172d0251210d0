//! Frames: how requests and responses lie in a stream of bytes.
//!
//! ```text
//! u32 length | u8 encoding | u24 header length | header | body
//! ```
//!
//! All lengths are big-endian; `length` counts what follows it. A header is JSON or RocketMQ's own binary
//! form; both hold the same, and each says by its encoding how it is to be read. Answers go in the
//! encoding of their request.

mod binary;
mod text;

use std::borrow::Cow;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::code::{RequestCode, ResponseCode};
use super::fields::Fields;
use super::json::JsonError;
use super::{MAX_FIELDS, MAX_FRAME, MAX_HEADER, PROTOCOL_VERSION};

/// A request or a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// How its header is written.
    pub encoding: Encoding,
    /// Of a request a [`RequestCode`], of a response a [`ResponseCode`], or a number that neither knows.
    pub code: i32,
    /// What its sender is written in.
    pub language: Language,
    /// Its sender's version, as an ordinal of `MQVersion`; 0 if it did not say.
    pub version: i32,
    /// Which request; a response has that of its request.
    pub opaque: i32,
    /// See [`RESPONSE`](Self::RESPONSE) and [`ONE_WAY`](Self::ONE_WAY).
    pub flag: i32,
    /// A sentence, of a response that failed; or a status.
    pub remark: Option<String>,
    /// What the request or response says.
    pub fields: Fields,
    /// What it carries. Empty and absent are one.
    pub body: Bytes,
}

/// How a header is written: the byte in front of its length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encoding {
    /// As JSON.
    #[default]
    Json,
    /// In RocketMQ's binary form.
    Binary,
}

/// What a peer is written in; answered with, shown, and of no consequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of RocketMQ's LanguageCode")]
pub enum Language {
    #[default]
    Java,
    Cpp,
    Dotnet,
    Python,
    Delphi,
    Erlang,
    Ruby,
    /// Anything else, what nobody knows included.
    Other,
    Http,
    Go,
    Php,
    Oms,
    Rust,
}

impl Language {
    /// All of them, in the order of their numbers, with their names.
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

    fn of_number(number: u8) -> Self {
        Self::ALL.get(usize::from(number)).map_or(Self::Other, |(language, _)| *language)
    }

    fn of_name(name: &str) -> Self {
        Self::ALL.iter().find(|(_, own)| *own == name).map_or(Self::Other, |(language, _)| *language)
    }

    /// Its name, as RocketMQ writes it.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

impl Frame {
    /// The bit of [`flag`](Self::flag) that makes it a response.
    pub const RESPONSE: i32 = 1;
    /// The bit of [`flag`](Self::flag) of a request that wants no response.
    pub const ONE_WAY: i32 = 2;

    /// A request.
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

    /// A request that wants no response.
    pub fn one_way(code: RequestCode, opaque: i32, fields: Fields) -> Self {
        Self { flag: Self::ONE_WAY, ..Self::request(code, opaque, fields) }
    }

    /// The response to this request, in its encoding.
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

    /// Whether it is a response.
    pub fn is_response(&self) -> bool {
        self.flag & Self::RESPONSE != 0
    }

    /// Whether it is a request that wants no response.
    pub fn is_one_way(&self) -> bool {
        self.flag & Self::ONE_WAY != 0
    }
}

/// What a peer may make us hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The largest frame, without its first four bytes.
    pub frame: usize,
    /// The largest header, in bytes.
    pub header: usize,
    /// How many fields a header may have.
    pub fields: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { frame: MAX_FRAME, header: MAX_HEADER, fields: MAX_FIELDS }
    }
}

/// Why bytes are not a frame. The connection cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The peer speaks another protocol.
    #[error("the peer speaks {0}, not the RocketMQ remoting protocol")]
    NotRocketmq(&'static str),
    /// The frame has no room for the length of its header.
    #[error("a frame announces {announced} bytes; the smallest has {LENGTH}")]
    FrameTooSmall {
        /// What it announces.
        announced: usize,
    },
    /// The frame is larger than is taken.
    #[error("a frame announces {announced} bytes; at most {limit} are taken")]
    FrameTooLarge {
        /// What it announces.
        announced: usize,
        /// See [`Limits::frame`].
        limit: usize,
    },
    /// The header is larger than is taken.
    #[error("a header announces {announced} bytes; at most {limit} are taken")]
    HeaderTooLarge {
        /// What it announces.
        announced: usize,
        /// See [`Limits::header`].
        limit: usize,
    },
    /// The header is larger than its frame.
    #[error("a header announces {announced} bytes; its frame has room for {room}")]
    HeaderBeyondFrame {
        /// What it announces.
        announced: usize,
        /// What the frame has left for it.
        room: usize,
    },
    /// The header is in an encoding that is not known.
    #[error("a header has the encoding {0}; expected 0 (JSON) or 1 (binary)")]
    UnknownEncoding(u8),
    /// The header has too many fields.
    #[error("a header has more than {limit} fields")]
    TooManyFields {
        /// See [`Limits::fields`].
        limit: usize,
    },
    /// The header is not JSON.
    #[error("a header is not JSON: {0}")]
    Json(#[from] JsonError),
    /// The header is JSON that does not say what a header says.
    #[error("{name} of a header is {found}, expected {expected}")]
    Member {
        /// Which member.
        name: &'static str,
        /// What it is.
        found: String,
        /// What it should be.
        expected: &'static str,
    },
    /// A binary header ends too early, or a length within it is wrong.
    #[error("a binary header is cut short in its {0}")]
    Cut(&'static str),
    /// A text of a binary header is none.
    #[error("the {0} of a binary header is not UTF-8")]
    NotUtf8(&'static str),
    /// Bytes follow what a binary header holds.
    #[error("{0} bytes follow a binary header within its length")]
    TrailingBytes(usize),
}

/// Why a frame cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the frame would have a header of {header} bytes and a body of {body}; at most {MAX_FRAME} fit")]
pub struct EncodeError {
    /// The size of the header.
    pub header: usize,
    /// The size of the body.
    pub body: usize,
}

/// A length on the wire.
const LENGTH: usize = 4;

/// Room that is made for what comes before a body: most headers have less.
const HEAD_ROOM: usize = 512;

/// Cuts a stream of bytes into frames.
///
/// Announced lengths are checked as soon as they have arrived, and nothing is reserved for them.
#[derive(Clone, Debug, Default)]
pub struct Decoder {
    limits: Limits,
}

impl Decoder {
    /// A decoder with these limits.
    pub fn new(limits: Limits) -> Self {
        Self { limits }
    }

    /// Its limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Takes the next frame off `buffer`. `Ok(None)`: it has not all arrived.
    ///
    /// Bodies share `buffer`'s memory.
    ///
    /// # Errors
    /// See [`DecodeError`]; `buffer` is of no use then.
    pub fn decode(&self, buffer: &mut BytesMut) -> Result<Option<Frame>, DecodeError> {
        self.cut(buffer)?.map(|frame| self.read(frame)).transpose()
    }

    /// Takes the bytes of the next frame off `buffer`, as [`decode`](Self::decode) does, without reading it: they can
    /// be passed on as they are.
    ///
    /// # Errors
    /// When its lengths are wrong, or more than is taken; `buffer` is of no use then, but for a frame that is too large:
    /// see [`head`](Self::head).
    pub fn cut(&self, buffer: &mut BytesMut) -> Result<Option<Bytes>, DecodeError> {
        let Some(total) = word_at(buffer, 0) else { return Ok(None) };
        let total = total as usize;
        if total < LENGTH {
            return Err(DecodeError::FrameTooSmall { announced: total });
        }
        if total > self.limits.frame {
            return Err(match other_protocol(buffer) {
                Some(name) => DecodeError::NotRocketmq(name),
                None => DecodeError::FrameTooLarge { announced: total, limit: self.limits.frame },
            });
        }
        if self.header_length(buffer, total)?.is_none() || buffer.len() < LENGTH + total {
            return Ok(None);
        }
        Ok(Some(buffer.split_to(LENGTH + total).freeze()))
    }

    /// The length of the header of a frame that announces `total` bytes, once that is there.
    fn header_length(&self, buffer: &[u8], total: usize) -> Result<Option<usize>, DecodeError> {
        let Some(word) = word_at(buffer, LENGTH) else { return Ok(None) };
        encoding_of(word)?;
        let (header, room) = ((word & 0x00ff_ffff) as usize, total.saturating_sub(LENGTH));
        if header > room {
            return Err(DecodeError::HeaderBeyondFrame { announced: header, room });
        }
        if header > self.limits.header {
            return Err(DecodeError::HeaderTooLarge { announced: header, limit: self.limits.header });
        }
        Ok(Some(header))
    }

    /// Reads the next frame up to its body, however large that is: gives it back without it, and how many bytes it has
    /// as a whole. `Ok(None)`: the header has not all arrived. Takes nothing off `buffer`.
    ///
    /// # Errors
    /// When its header is too large, or cannot be read.
    pub fn head(&self, buffer: &[u8]) -> Result<Option<(Frame, usize)>, DecodeError> {
        let Some(total) = word_at(buffer, 0).map(|total| total as usize) else { return Ok(None) };
        let header = self.header_length(buffer, total)?;
        let Some(head) = header.and_then(|header| buffer.get(..2 * LENGTH + header)) else { return Ok(None) };
        Ok(Some((self.read(Bytes::copy_from_slice(head))?, LENGTH + total)))
    }

    /// Reads a frame that was [cut](Self::cut) off a stream.
    ///
    /// # Errors
    /// When its header cannot be read.
    pub fn read(&self, frame: Bytes) -> Result<Frame, DecodeError> {
        let mut body = frame;
        let word = word_at(&body, LENGTH).ok_or(DecodeError::Cut("length"))?;
        body.advance(2 * LENGTH);
        let length = (word & 0x00ff_ffff) as usize;
        if length > body.len() {
            return Err(DecodeError::HeaderBeyondFrame { announced: length, room: body.len() });
        }
        let header = body.split_to(length);
        match encoding_of(word)? {
            Encoding::Json => text::decode(&header, body, self.limits.fields),
            Encoding::Binary => binary::decode(&header, body, self.limits.fields),
        }
    }
}

/// The encoding in front of a header's length.
fn encoding_of(word: u32) -> Result<Encoding, DecodeError> {
    match (word >> 24) as u8 {
        0 => Ok(Encoding::Json),
        1 => Ok(Encoding::Binary),
        other => Err(DecodeError::UnknownEncoding(other)),
    }
}

/// Writes a frame. One whose numbers its encoding has no room for (a code above 32767 in the binary one) is
/// written as JSON: whoever reads it looks at the encoding first.
///
/// # Errors
/// When it is larger than clients take; nothing is written then.
pub fn encode(frame: &Frame, out: &mut BytesMut) -> Result<(), EncodeError> {
    encode_head(frame, frame.body.len(), out)?;
    out.put_slice(&frame.body);
    Ok(())
}

/// Writes a frame up to its body, whose `body` bytes the caller writes next; [`Frame::body`] is not looked at.
///
/// # Errors
/// When it is larger than clients take; nothing is written then.
pub fn encode_head(frame: &Frame, body: usize, out: &mut BytesMut) -> Result<(), EncodeError> {
    let start = out.len();
    out.reserve(HEAD_ROOM);
    out.put_bytes(0, 2 * LENGTH);
    let encoding = match frame.encoding {
        Encoding::Binary if binary::encode(frame, out) => 1_u32,
        Encoding::Binary | Encoding::Json => {
            out.truncate(start + 2 * LENGTH);
            text::encode(frame, out);
            0
        }
    };
    let header = out.len() - start - 2 * LENGTH;
    let total = LENGTH + header + body;
    if total > MAX_FRAME || header > 0x00ff_ffff {
        out.truncate(start);
        return Err(EncodeError { header, body });
    }
    out[start..start + LENGTH].copy_from_slice(&(total as u32).to_be_bytes());
    out[start + LENGTH..][..LENGTH].copy_from_slice(&(encoding << 24 | header as u32).to_be_bytes());
    Ok(())
}

/// A text of a header with invalid UTF-8 replaced, as RocketMQ reads it. The C++ client passes on any bytes as properties.
fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    // The strict check is the faster one.
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

fn word_at(buffer: &[u8], at: usize) -> Option<u32> {
    buffer.get(at..)?.first_chunk().map(|bytes| u32::from_be_bytes(*bytes))
}

/// What the first bytes of a stream say, if they are another protocol's.
fn other_protocol(start: &[u8]) -> Option<&'static str> {
    const HTTP: [&[u8]; 6] = [b"GET ", b"PUT ", b"POST", b"HEAD", b"DELE", b"OPTI"];
    if HTTP.iter().any(|method| start.starts_with(method)) {
        return Some("HTTP");
    }
    // A handshake record of any version of TLS.
    start.starts_with(&[0x16, 0x03]).then_some("TLS")
}

#[cfg(test)]
mod tests;
