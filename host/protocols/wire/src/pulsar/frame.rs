//! Pulsar framing: the layout of commands and entries in a byte stream.
//!
//! ```text
//! u32 total | u32 command length | command                            a simple command
//! u32 total | u32 command length | command | stored entry             SEND and MESSAGE
//! ```
//!
//! All lengths are big-endian and count the bytes that follow them. The entry is opaque here; `entry.rs`
//! parses it.

mod scalable;
mod usual_message;

use bytes::{BufMut, Bytes, BytesMut};

pub use self::scalable::{Layout, layout_in, refuse_scalable, topic_of_layout_request};
use super::command::{AckType, Command, CommandAck, CommandMessage, name_of};
use super::protobuf_reader::{Field, FieldError, Value, fields, put_bytes_key, varint_len};
use super::{DEFAULT_MAX_MESSAGE_SIZE, FRAME_PADDING};
use crate::{be_u32, other_protocol};

/// A decoded frame.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    /// A command without a payload.
    Simple(Command),
    /// SEND or MESSAGE with its entry, exactly as it is stored and delivered.
    Payload(Command, Bytes),
    /// A well-formed frame with an unsupported command type.
    Unknown(i32),
}

/// Limits on the frames that a peer may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum frame size, excluding the four-byte length prefix.
    pub frame: usize,
    /// Maximum number of fields in a command, including those of nested messages. An acknowledgement of n
    /// entries has about 3n. A decoded field uses at most about 40 bytes plus its string; packed numbers use
    /// eight times their encoded size.
    pub fields: usize,
}

impl Limits {
    /// The field limit for a server. Clients acknowledge thousands of entries at once, not millions.
    pub const MAX_REQUEST_FIELDS: usize = 256 * 1024;
    /// The field limit for a client, whose server may list a very large namespace.
    pub const MAX_RESPONSE_FIELDS: usize = 16 * 1024 * 1024;

    /// Returns the limits for a server that accepts `max_message_size` bytes of payload with metadata.
    pub const fn server(max_message_size: usize) -> Self {
        Self { frame: max_message_size + FRAME_PADDING, fields: Self::MAX_REQUEST_FIELDS }
    }

    /// Returns the limits for a client whose server accepts `max_message_size` bytes of payload with
    /// metadata.
    pub const fn client(max_message_size: usize) -> Self {
        Self { frame: max_message_size + FRAME_PADDING, fields: Self::MAX_RESPONSE_FIELDS }
    }
}

impl Default for Limits {
    /// Returns a server's limits for Pulsar's default message size.
    fn default() -> Self {
        Self::server(DEFAULT_MAX_MESSAGE_SIZE)
    }
}

/// The reason why bytes are not a valid frame. The connection must be closed, because the next frame boundary
/// is unknown or the peer violates the protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the message of each variant describes its fields")]
pub enum DecodeError {
    /// The peer uses another protocol.
    #[error("the peer uses {0}, not the Pulsar binary protocol")]
    NotPulsar(&'static str),
    /// The frame is too small to hold a command.
    #[error("a frame declares {declared} bytes; the minimum is {MIN_FRAME}")]
    FrameTooSmall { declared: usize },
    /// The frame exceeds [`Limits::frame`].
    #[error("a frame declares {declared} bytes; the limit is {limit}")]
    FrameTooLarge { declared: usize, limit: usize },
    /// The command is larger than its frame.
    #[error("a command declares {declared} bytes, but its frame has only {available}")]
    CommandTooLarge { declared: usize, available: usize },
    /// A command other than SEND or MESSAGE is followed by more bytes.
    #[error("the command {command} has no payload, but is followed by trailing data (bytes: {bytes})")]
    TrailingBytes { command: &'static str, bytes: usize },
    /// A command has a type but no body.
    #[error("the command {command} has no body")]
    NoBody { command: &'static str },
    /// A required field is missing.
    #[error("{message} is missing its required field {field}")]
    MissingField { message: &'static str, field: &'static str },
    /// An enum field that affects the command's behaviour has an unknown value.
    #[error("field {field} of {message} has the unknown value {value}")]
    UnknownValue { message: &'static str, field: &'static str, value: u64 },
    /// The command has more fields than [`Limits::fields`] allows.
    #[error("{message} exceeds the limit on the number of fields in a command")]
    TooManyFields { message: &'static str },
    /// Messages are nested too deeply.
    #[error("{message} is nested too deeply")]
    TooDeep { message: &'static str },
    /// The bytes are not valid protobuf fields.
    #[error("cannot decode {message}: {source}")]
    Fields { message: &'static str, source: FieldError },
    /// A field does not have the type that its message defines. `source` names the field.
    #[error("cannot decode the command {command}")]
    Malformed { command: &'static str, source: prost::DecodeError },
}

/// Minimum frame size: the command length and a command with only its type.
const MIN_FRAME: usize = LENGTH_BYTES + 2;

/// Size of a length field.
const LENGTH_BYTES: usize = 4;

/// The sizes of a frame's parts, counted from its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lengths {
    /// The length fields and the command.
    pub header: usize,
    /// The whole frame.
    pub frame: usize,
}

/// The start of a frame whose command has arrived but has not been decoded. A proxy routes frames by it.
#[derive(Clone, Copy, Debug)]
pub struct Header<'a> {
    /// The command's type number, such as [`CommandMessage::TYPE`].
    pub number: i32,
    /// The part of the entry that has arrived.
    pub entry: &'a [u8],
    /// The size of the whole entry.
    pub entry_len: usize,
    body: &'a [u8],
}

impl<'a> Header<'a> {
    /// Reads the start of the frame with these lengths. Returns `None` if the command is incomplete.
    ///
    /// # Errors
    /// When the command has no type.
    #[inline]
    pub fn read(buffer: &'a [u8], lengths: Lengths) -> Result<Option<Self>, DecodeError> {
        let Some(command) = buffer.get(2 * LENGTH_BYTES..lengths.header) else { return Ok(None) };
        let (number, body) = base_command(command)?;
        let entry = &buffer[lengths.header..lengths.frame.min(buffer.len())];
        Ok(Some(Self {
            number,
            entry,
            entry_len: lengths.frame - lengths.header,
            body: body.unwrap_or_default(),
        }))
    }

    /// Decodes the command if it is a well-formed MESSAGE.
    #[inline]
    pub fn message(&self) -> Option<CommandMessage> {
        if self.number != CommandMessage::TYPE {
            return None;
        }
        usual_message::decode(self.body).or_else(|| usual_message::decode_any(self.body))
    }

    /// Returns the consumer of an ACK, without decoding its message ids.
    pub fn acknowledging_consumer(&self) -> Option<u64> {
        if self.number != CommandAck::TYPE || self.entry_len > 0 {
            return None;
        }
        let mut consumer = None;
        for field in fields(self.body) {
            if let Field { tag: 1, value, .. } = field.ok()? {
                let Value::Varint(id) = value else { return None };
                consumer = Some(id);
            }
        }
        consumer
    }

    /// Returns whether the command is a cumulative ACK that ends within a batch, outside a transaction.
    pub fn acknowledges_into_batch(&self) -> bool {
        let values = |message, tag| {
            fields(message)
                .map_while(Result::ok)
                .filter(move |field| field.tag == tag)
                .map(|field| field.value)
        };
        let has_ack_set = |id| values(id, 5).any(|words| !matches!(words, Value::Bytes([], _)));
        self.number == CommandAck::TYPE
            && values(self.body, 2).next() == Some(Value::Varint(AckType::Cumulative as u64))
            && values(self.body, 3).any(|id| matches!(id, Value::Bytes(id, _) if has_ack_set(id)))
            && values(self.body, 7).next().is_none()
    }
}

/// Splits a byte stream into frames.
///
/// Declared lengths are checked as soon as they arrive, and no memory is reserved for them. A connection
/// holds only the bytes that it has received, plus what its reader reserves for the next read.
#[derive(Clone, Debug)]
pub struct Decoder {
    limits: Limits,
}

impl Decoder {
    /// Creates a decoder with these limits.
    pub fn new(limits: Limits) -> Self {
        Self { limits }
    }

    /// Replaces the limits, for example after a client has learned those of its server.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Removes the next frame from `buffer`. Returns `Ok(None)` if the frame is incomplete.
    ///
    /// Payloads share the memory of `buffer`.
    ///
    /// # Errors
    /// See [`DecodeError`]. The contents of `buffer` are then unusable.
    pub fn decode(&self, buffer: &mut BytesMut) -> Result<Option<Frame>, DecodeError> {
        match self.lengths(buffer)? {
            Some(lengths) if buffer.len() >= lengths.frame => {
                self.decode_complete(&buffer.split_to(lengths.frame).freeze(), lengths).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Returns the lengths of the frame at the start of `buffer`, or `None` if they have not arrived yet.
    ///
    /// # Errors
    /// When they exceed the limit or contradict each other.
    #[inline]
    pub fn lengths(&self, buffer: &[u8]) -> Result<Option<Lengths>, DecodeError> {
        let Some(total) = length_at(buffer, 0) else { return Ok(None) };
        self.check_total(total, buffer)?;
        let Some(command) = length_at(buffer, LENGTH_BYTES) else { return Ok(None) };
        let available = total - LENGTH_BYTES;
        if command > available {
            return Err(DecodeError::CommandTooLarge { declared: command, available });
        }
        Ok(Some(Lengths { frame: LENGTH_BYTES + total, header: 2 * LENGTH_BYTES + command }))
    }

    /// Decodes a complete frame that has these [lengths](Self::lengths).
    ///
    /// # Errors
    /// See [`DecodeError`].
    pub fn decode_complete(&self, frame: &Bytes, lengths: Lengths) -> Result<Frame, DecodeError> {
        self.frame(&frame.slice(2 * LENGTH_BYTES..lengths.header), frame.slice(lengths.header..))
    }

    #[inline]
    fn check_total(&self, total: usize, buffer: &[u8]) -> Result<(), DecodeError> {
        if total < MIN_FRAME {
            return Err(DecodeError::FrameTooSmall { declared: total });
        }
        if total > self.limits.frame {
            return Err(match other_protocol(buffer) {
                Some(name) => DecodeError::NotPulsar(name),
                None => DecodeError::FrameTooLarge { declared: total, limit: self.limits.frame },
            });
        }
        Ok(())
    }

    fn frame(&self, command: &Bytes, payload: Bytes) -> Result<Frame, DecodeError> {
        let (number, body) = base_command(command)?;
        let Some(name) = name_of(number) else { return Ok(Frame::Unknown(number)) };
        let body = match body {
            Some(body) => command.slice_ref(body),
            // These are the only commands that need no body.
            None if name == "PING" || name == "PONG" => Bytes::new(),
            None => return Err(DecodeError::NoBody { command: name }),
        };
        match Command::decode(number, body, self.limits.fields)? {
            Some(command @ (Command::Send(_) | Command::Message(_))) => Ok(Frame::Payload(command, payload)),
            Some(command) if payload.is_empty() => Ok(Frame::Simple(command)),
            Some(_) => Err(DecodeError::TrailingBytes { command: name, bytes: payload.len() }),
            None => Ok(Frame::Unknown(number)),
        }
    }
}

impl Default for Decoder {
    fn default() -> Self {
        Self::new(Limits::default())
    }
}

/// Returns the type number of a command, and its body if it has one.
fn base_command(command: &[u8]) -> Result<(i32, Option<&[u8]>), DecodeError> {
    const MESSAGE: &str = "BaseCommand";
    // Frequent commands have this form: the type, and then a short body in the field of that number.
    if let [8, number @ 2..16, key, length @ 0..0x80, body @ ..] = command
        && *key == number << 3 | 2
        && body.len() == usize::from(*length)
    {
        return Ok((i32::from(*number), Some(body)));
    }
    let mut number = None;
    for field in fields(command) {
        let field = field.map_err(|source| DecodeError::Fields { message: MESSAGE, source })?;
        if let (1, Value::Varint(value)) = (field.tag, &field.value) {
            // As in protobuf, an enum value is the low 32 bits of the varint.
            number = Some(*value as i32);
        }
    }
    let number = number.ok_or(DecodeError::MissingField { message: MESSAGE, field: "type" })?;
    let body = fields(command).flatten().filter(|field| i32::try_from(field.tag) == Ok(number)).last();
    Ok((
        number,
        body.and_then(|field| match field.value {
            Value::Bytes(body, _) => Some(body),
            Value::Varint(_) | Value::Fixed => None,
        }),
    ))
}

#[inline]
fn length_at(buffer: &[u8], at: usize) -> Option<usize> {
    be_u32(buffer, at).map(|length| length as usize)
}

/// Encodes the frame of a command without a payload.
pub fn encode(command: &Command, out: &mut BytesMut) {
    encode_header(command, 0, out);
}

/// Encodes the frame of a command without a payload, appending `strings` as field `tag` of its body, which
/// must be empty. This avoids copying a long list into the command first.
pub fn encode_with_strings<'t>(
    command: &Command,
    tag: u32,
    strings: impl Iterator<Item = &'t str> + Clone,
    out: &mut BytesMut,
) {
    let key = varint_len(u64::from(tag) << 3);
    let extra = strings.clone().map(|text| key + varint_len(text.len() as u64) + text.len()).sum();
    let command_len = command.encoded_len_with(extra);
    out.reserve(2 * LENGTH_BYTES + command_len);
    out.put_u32((LENGTH_BYTES + command_len) as u32);
    out.put_u32(command_len as u32);
    command.encode_with_extra(extra, out);
    for text in strings {
        put_bytes_key(tag, text.len(), out);
        out.put_slice(text.as_bytes());
    }
}

/// Encodes the frame of SEND or MESSAGE, copying its entry unchanged.
pub fn encode_with_payload(command: &Command, entry: &[u8], out: &mut BytesMut) {
    encode_header(command, entry.len(), out);
    out.put_slice(entry);
}

/// Encodes the frame of SEND or MESSAGE up to its entry. The caller writes the `entry_len` bytes of the entry
/// next, which avoids a copy with vectored writes.
pub fn encode_header(command: &Command, entry_len: usize, out: &mut BytesMut) {
    let command_len = command.encoded_len();
    out.reserve(2 * LENGTH_BYTES + command_len + entry_len.min(MAX_INLINE_BYTES));
    out.put_u32((LENGTH_BYTES + command_len + entry_len) as u32);
    out.put_u32(command_len as u32);
    command.encode(out);
}

/// Entries up to this size are likely to be copied after their header.
const MAX_INLINE_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests;
