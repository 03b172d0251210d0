//! The RocketMQ message format, as stored and as returned by a pull, and message IDs.
//!
//! ```text
//! u32 total | u32 magic | u32 crc of the body | i32 queue | i32 flag | i64 queue offset | i64 physical offset
//! | i32 system flags | i64 born at | born host | i64 stored at | store host | i32 reconsume times
//! | i64 prepared transaction offset | i32 length, body | u8 length, topic | i16 length, properties
//! ```
//!
//! All numbers are big-endian. A host is an address of 4 or 16 bytes followed by a 4-byte port. `total`
//! includes its own size. The body of a pull response is a plain concatenation of messages.
//!
//! Source: RocketMQ `MessageDecoder` and `CommitLog`.

mod id;
mod stored_batch;

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use bytes::{BufMut, Bytes, BytesMut};

pub use id::MessageId;
pub use stored_batch::unwrap_batch;

use super::crc31;
use super::properties::MAX_PROPERTIES;

const MAGIC: u32 = 0xdaa3_20a7;

/// The magic number of the 5.x format, which allows longer topic names.
const MAGIC_V2: u32 = 0xdaa3_20ab;

/// Maximum length of a topic name in bytes.
pub const MAX_TOPIC: usize = i8::MAX as usize;

/// Maximum size of a body in bytes. RocketMQ: `maxMessageSize`.
pub const MAX_BODY: usize = 4 * 1024 * 1024;

/// Byte offset of the system flags in an encoded message.
const SYS_FLAG_AT: usize = 36;

/// The system flags of a message.
pub mod sys_flag {
    /// The body is compressed.
    pub const COMPRESSED: i32 = 0x1;
    /// The topic allows several tags. No client acts on it.
    pub const MULTI_TAGS: i32 = 0x2;
    /// The transaction state: 0 none, 4 prepared, 8 committed, 12 rolled back.
    pub const TRANSACTION: i32 = 0xc;
    /// The producer's address is IPv6.
    pub const BORN_HOST_V6: i32 = 0x10;
    /// The broker's address is IPv6.
    pub const STORE_HOST_V6: i32 = 0x20;
    /// The message takes several offsets of its queue.
    pub const INNER_BATCH: i32 = 0x80;
    /// With both of these bits, the body is a [`batch`](crate::rocketmq::batch) that the consumer unwraps.
    pub const STORED_BATCH: i32 = INNER_BATCH | 0x40;
    /// The compression codec; see [`compression`](crate::rocketmq::compression).
    pub const COMPRESSION_TYPE: i32 = 0x700;
}

/// A message that borrows its strings and body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the queue and topic fields need no explanation")]
pub struct Message<'a> {
    pub queue_id: i32,
    /// Application-defined flags.
    pub flag: i32,
    pub queue_offset: i64,
    /// The position in the store.
    pub physical_offset: i64,
    /// See [`sys_flag`]. When encoding, the IPv6 bits are derived from the hosts.
    pub sys_flag: i32,
    /// The producer's creation time, in milliseconds since the Unix epoch.
    pub born_timestamp: i64,
    /// The producer's address.
    pub born_host: SocketAddr,
    /// The store time, in milliseconds since the Unix epoch.
    pub store_timestamp: i64,
    /// The address of the broker that stored the message.
    pub store_host: SocketAddr,
    /// The number of earlier deliveries.
    pub reconsume_times: i32,
    /// The offset of the half message, for a transactional message.
    pub prepared_transaction_offset: i64,
    /// The body as it was sent, compressed if the flags indicate that.
    pub body: &'a [u8],
    pub topic: &'a str,
    /// See [`properties`](super::properties).
    pub properties: &'a str,
}

/// The reason why a message cannot be decoded or encoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum MessageError {
    /// The message is truncated or contains an invalid length.
    #[error("a message is truncated in its {0}")]
    Truncated(&'static str),
    #[error("a message has the magic number {0:08x}; expected {MAGIC:08x} or {MAGIC_V2:08x}")]
    Magic(u32),
    #[error("a message declares {declared} bytes, but its fields have {actual}")]
    Size { declared: usize, actual: usize },
    #[error("a message's body has the checksum {actual:08x}, but the message declares {declared:08x}")]
    Checksum { declared: u32, actual: u32 },
    #[error("the {0} of a message is not UTF-8")]
    NotUtf8(&'static str),
    #[error("a host in a message has the invalid port {0}")]
    Port(u32),
    #[error("the {part} field of a message has {length} bytes; the limit is {limit}")]
    TooLong { part: &'static str, length: usize, limit: usize },
}

impl<'a> Message<'a> {
    /// Byte offset of the queue offset in an encoded message. The physical offset follows it.
    const QUEUE_OFFSET_AT: usize = 20;
    /// Byte offset of the born timestamp.
    const BORN_TIMESTAMP_AT: usize = 40;
    /// Byte offset of the store timestamp, if the producer's address is IPv4.
    const STORE_TIMESTAMP_AT: usize = 56;
    /// Byte offset of the body length, if both addresses are IPv4.
    const BODY_AT: usize = 84;

    /// Returns a message that has only a body. Its hosts are placeholders.
    pub fn with_body(body: &'a [u8]) -> Self {
        let host = ([127, 0, 0, 1], 1).into();
        Self {
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body,
            topic: "",
            properties: "",
        }
    }

    /// Returns the form in which a message that cannot be decoded is copied: all its bytes are the body, so its own
    /// checksum stays with them. It keeps the ID, if that is readable.
    pub fn enclosing(stored: &'a [u8]) -> Self {
        let message = Self::with_body(stored);
        match Self::id_of(stored) {
            Some(MessageId { store_host, physical_offset }) => {
                Self { store_host, physical_offset, ..message }
            }
            None => message,
        }
    }

    /// Removes the first message from `bytes` and verifies its body's checksum.
    ///
    /// # Errors
    /// See [`MessageError`]. `bytes` is then unchanged.
    pub fn decode(bytes: &mut &'a [u8]) -> Result<Self, MessageError> {
        let (message, properties, declared, total) = Self::decode_fields(bytes)?;
        let message = Self { properties: text(properties, "properties")?, ..message };
        verify(message.body, declared)?;
        *bytes = &bytes[total..];
        Ok(message)
    }

    /// Like [`decode`](Self::decode), but replaces invalid UTF-8 in the properties, as a stock consumer does. The
    /// properties are therefore returned separately, and are empty in the message.
    ///
    /// # Errors
    /// See [`MessageError`].
    pub fn decode_leniently(bytes: &'a [u8]) -> Result<(Self, Cow<'a, str>), MessageError> {
        let (message, properties, declared, _) = Self::decode_fields(bytes)?;
        verify(message.body, declared)?;
        Ok((message, lossy_text(properties)))
    }

    /// Like [`decode_leniently`](Self::decode_leniently), but also for a message whose body is damaged. The body is
    /// left empty, because it is not verified.
    ///
    /// # Errors
    /// See [`MessageError`].
    pub fn decode_without_body(bytes: &'a [u8]) -> Result<(Self, Cow<'a, str>), MessageError> {
        let (message, properties, ..) = Self::decode_fields(bytes)?;
        Ok((Self { body: &[], ..message }, lossy_text(properties)))
    }

    /// Returns the message without its properties, then the properties, the declared checksum and the size.
    fn decode_fields(bytes: &'a [u8]) -> Result<(Self, &'a [u8], u32, usize), MessageError> {
        let (total, mut rest) = Reader::sized(bytes)?;
        let long_topic = match rest.u32("magic")? {
            MAGIC => false,
            MAGIC_V2 => true,
            other => return Err(MessageError::Magic(other)),
        };
        let declared = rest.u32("checksum")?;
        let (queue_id, flag) = (rest.i32("queue")?, rest.i32("flag")?);
        let (queue_offset, physical_offset) = (rest.i64("queue offset")?, rest.i64("physical offset")?);
        let sys_flag = rest.i32("system flags")?;
        // The fields are read in the order in which they are written here.
        let message = Self {
            queue_id,
            flag,
            queue_offset,
            physical_offset,
            sys_flag,
            born_timestamp: rest.i64("born timestamp")?,
            born_host: rest.host(sys_flag & sys_flag::BORN_HOST_V6 != 0, "born host")?,
            store_timestamp: rest.i64("store timestamp")?,
            store_host: rest.host(sys_flag & sys_flag::STORE_HOST_V6 != 0, "store host")?,
            reconsume_times: rest.i32("reconsume times")?,
            prepared_transaction_offset: rest.i64("prepared transaction offset")?,
            body: rest.body()?,
            topic: text(rest.topic(long_topic)?, "topic")?,
            properties: "",
        };
        let properties = rest.raw_properties()?;
        rest.end(total)?;
        Ok((message, properties, declared, total))
    }

    /// Returns the encoded size in bytes.
    pub fn encoded_len(&self) -> usize {
        let host = |host: &SocketAddr| if host.is_ipv6() { 20 } else { 8 };
        75 + host(&self.born_host)
            + host(&self.store_host)
            + self.body.len()
            + self.topic.len()
            + self.properties.len()
    }

    /// Encodes the message.
    ///
    /// # Errors
    /// When the topic, properties or body are too long. Nothing is written in that case.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), MessageError> {
        let parts = [
            ("topic", self.topic.len(), MAX_TOPIC),
            ("properties", self.properties.len(), MAX_PROPERTIES),
            ("body", self.body.len(), MAX_BODY),
        ];
        if let Some((part, length, limit)) = parts.into_iter().find(|(_, length, limit)| length > limit) {
            return Err(MessageError::TooLong { part, length, limit });
        }
        let mut flags = self.sys_flag;
        for (host, bit) in
            [(self.born_host, sys_flag::BORN_HOST_V6), (self.store_host, sys_flag::STORE_HOST_V6)]
        {
            flags = if host.is_ipv6() { flags | bit } else { flags & !bit };
        }
        out.reserve(self.encoded_len());
        out.put_u32(self.encoded_len() as u32);
        out.put_u32(MAGIC);
        out.put_u32(crc31(self.body));
        out.put_i32(self.queue_id);
        out.put_i32(self.flag);
        out.put_i64(self.queue_offset);
        out.put_i64(self.physical_offset);
        out.put_i32(flags);
        out.put_i64(self.born_timestamp);
        put_host(&self.born_host, out);
        out.put_i64(self.store_timestamp);
        put_host(&self.store_host, out);
        out.put_i32(self.reconsume_times);
        out.put_i64(self.prepared_transaction_offset);
        out.put_u32(self.body.len() as u32);
        out.put_slice(self.body);
        out.put_u8(self.topic.len() as u8);
        out.put_slice(self.topic.as_bytes());
        out.put_u16(self.properties.len() as u16);
        out.put_slice(self.properties.as_bytes());
        Ok(())
    }

    /// Reads only the queue offset of an encoded message. Returns `None` if the message is truncated.
    pub fn queue_offset_of(bytes: &[u8]) -> Option<i64> {
        i64_at(bytes, Self::QUEUE_OFFSET_AT)
    }

    /// Reads only the queue ID of an encoded message. Returns `None` if the message is truncated.
    pub fn queue_id_of(bytes: &[u8]) -> Option<i32> {
        // The flag is between the two.
        bytes.get(Self::QUEUE_OFFSET_AT - 8..)?.first_chunk().map(|bytes| i32::from_be_bytes(*bytes))
    }

    /// Reads only the number of earlier deliveries of an encoded message. Returns `None` if it is truncated.
    pub fn reconsume_times_of(bytes: &[u8]) -> Option<i32> {
        let host = if Self::sys_flag_of(bytes)? & sys_flag::STORE_HOST_V6 != 0 { 20 } else { 8 };
        bytes
            .get(Self::store_timestamp_at(bytes)? + 8 + host..)?
            .first_chunk()
            .map(|it| i32::from_be_bytes(*it))
    }

    /// Reads only the ID of an encoded message. Returns `None` if the message is truncated.
    pub fn id_of(bytes: &[u8]) -> Option<MessageId> {
        let physical_offset = i64_at(bytes, Self::QUEUE_OFFSET_AT + 8)?;
        let is_v6 = Self::sys_flag_of(bytes)? & sys_flag::STORE_HOST_V6 != 0;
        let mut rest = Reader(bytes.get(Self::store_timestamp_at(bytes)? + 8..)?);
        Some(MessageId { store_host: rest.host(is_v6, "store host").ok()?, physical_offset })
    }

    /// Reads only the store timestamp of an encoded message. Returns `None` if the message is truncated.
    pub fn store_timestamp_of(bytes: &[u8]) -> Option<i64> {
        i64_at(bytes, Self::store_timestamp_at(bytes)?)
    }

    /// Returns the byte offset of the store timestamp in an encoded message.
    fn store_timestamp_at(bytes: &[u8]) -> Option<usize> {
        let flags = Self::sys_flag_of(bytes)?;
        Some(Self::STORE_TIMESTAMP_AT + if flags & sys_flag::BORN_HOST_V6 != 0 { 12 } else { 0 })
    }

    /// Reads only the born timestamp of an encoded message. Returns `None` if the message is truncated.
    pub fn born_timestamp_of(bytes: &[u8]) -> Option<i64> {
        i64_at(bytes, Self::BORN_TIMESTAMP_AT)
    }

    /// Reads only the [`properties`](super::properties) of an encoded message. Returns `None` if they are
    /// truncated or not UTF-8. Nothing else is validated, so the caller must validate the message separately.
    pub fn properties_of(bytes: &[u8]) -> Option<&str> {
        let (_, mut rest) = Self::body_and_rest(bytes)?;
        rest.topic(*bytes.get(4..)?.first_chunk()? == MAGIC_V2.to_be_bytes()).ok()?;
        rest.properties().ok()
    }

    /// Reads only the [flags](Self::sys_flag) and the body of an encoded message, like
    /// [`properties_of`](Self::properties_of).
    pub fn body_of(bytes: &[u8]) -> Option<(i32, &[u8])> {
        Some((Self::sys_flag_of(bytes)?, Self::body_and_rest(bytes)?.0))
    }

    fn body_and_rest(bytes: &[u8]) -> Option<(&[u8], Reader<'_>)> {
        let flags = Self::sys_flag_of(bytes)?;
        let hosts = [sys_flag::BORN_HOST_V6, sys_flag::STORE_HOST_V6];
        let ipv6_extra = 12 * hosts.iter().filter(|v6| flags & **v6 != 0).count();
        let mut rest = Reader(bytes.get(Self::BODY_AT + ipv6_extra..)?);
        Some((rest.body().ok()?, rest))
    }

    /// Reads only the system flags of an encoded message. Returns `None` if it is truncated.
    pub fn sys_flag_of(bytes: &[u8]) -> Option<i32> {
        bytes.get(SYS_FLAG_AT..)?.first_chunk().map(|bytes| i32::from_be_bytes(*bytes))
    }

    /// Overwrites both offsets in an encoded message. Does nothing if the message is truncated.
    pub fn set_offsets(bytes: &mut [u8], queue_offset: i64, physical_offset: i64) {
        if let Some(offsets) = bytes.get_mut(Self::QUEUE_OFFSET_AT..Self::QUEUE_OFFSET_AT + 16) {
            offsets[..8].copy_from_slice(&queue_offset.to_be_bytes());
            offsets[8..].copy_from_slice(&physical_offset.to_be_bytes());
        }
    }

    /// Overwrites the store timestamp in an encoded message. Does nothing if the message is truncated.
    pub fn set_store_timestamp(bytes: &mut [u8], store_timestamp: i64) {
        let field = Self::store_timestamp_at(bytes).and_then(|at| bytes.get_mut(at..at + 8));
        if let Some(field) = field {
            field.copy_from_slice(&store_timestamp.to_be_bytes());
        }
    }
}

/// Splits the body of a pull response into encoded messages, reading only their lengths.
///
/// # Errors
/// When a length is invalid, so that the following messages cannot be located.
pub fn split_messages(mut body: Bytes) -> Result<Vec<Bytes>, MessageError> {
    // RocketMQ brokers send 32 messages per response.
    let mut messages = Vec::with_capacity(32);
    while !body.is_empty() {
        let total = Reader(&body).u32("size")? as usize;
        if total == 0 || total > body.len() {
            return Err(MessageError::Truncated("size"));
        }
        messages.push(body.split_to(total));
    }
    Ok(messages)
}

/// Compares a body with its declared checksum.
///
/// A broker computes the checksum over the body as it stores it: compressed if it is, and with all records of a stored
/// batch. It keeps both when it re-encodes a message for POP. The checksum is 0 where there is none, as in the records
/// of a batch. Source: RocketMQ `CommitLog.asyncPutMessage`, `MessageExtEncoder` and `MessageDecoder.encode`.
fn verify(body: &[u8], declared: u32) -> Result<(), MessageError> {
    let actual = crc31(body);
    if declared == 0 || declared == actual {
        Ok(())
    } else {
        Err(MessageError::Checksum { declared, actual })
    }
}

fn i64_at(bytes: &[u8], at: usize) -> Option<i64> {
    bytes.get(at..)?.first_chunk().map(|bytes| i64::from_be_bytes(*bytes))
}

fn put_host(host: &SocketAddr, out: &mut BytesMut) {
    match host.ip() {
        IpAddr::V4(address) => out.put_slice(&address.octets()),
        IpAddr::V6(address) => out.put_slice(&address.octets()),
    }
    out.put_u32(host.port().into());
}

/// Cursor over the remaining bytes of a message.
pub(super) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Returns the declared size of the first message in `bytes`, and a cursor over its other fields.
    pub(super) fn sized(bytes: &'a [u8]) -> Result<(usize, Self), MessageError> {
        let total = Reader(bytes).u32("size")? as usize;
        Ok((total, Reader(bytes.get(4..total).ok_or(MessageError::Truncated("size"))?)))
    }

    /// Checks that nothing remains of a message that declared `total` bytes.
    pub(super) fn end(&self, total: usize) -> Result<(), MessageError> {
        let actual = total - self.0.len();
        if actual == total { Ok(()) } else { Err(MessageError::Size { declared: total, actual }) }
    }

    pub(super) fn body(&mut self) -> Result<&'a [u8], MessageError> {
        let length = self.i32("body")?;
        self.bytes(length, "body")
    }

    fn topic(&mut self, is_long: bool) -> Result<&'a [u8], MessageError> {
        let length = match is_long {
            false => i8::from_be_bytes(self.take("topic")?).into(),
            true => i16::from_be_bytes(self.take("topic")?).into(),
        };
        self.bytes(length, "topic")
    }

    pub(super) fn properties(&mut self) -> Result<&'a str, MessageError> {
        text(self.raw_properties()?, "properties")
    }

    fn raw_properties(&mut self) -> Result<&'a [u8], MessageError> {
        let length = i16::from_be_bytes(self.take("properties")?);
        self.bytes(length.into(), "properties")
    }

    fn take<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], MessageError> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(MessageError::Truncated(what))?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(super) fn u32(&mut self, what: &'static str) -> Result<u32, MessageError> {
        self.take(what).map(u32::from_be_bytes)
    }

    pub(super) fn i32(&mut self, what: &'static str) -> Result<i32, MessageError> {
        self.take(what).map(i32::from_be_bytes)
    }

    fn i64(&mut self, what: &'static str) -> Result<i64, MessageError> {
        self.take(what).map(i64::from_be_bytes)
    }

    /// Reads `length` bytes. A negative length is an error.
    fn bytes(&mut self, length: i32, what: &'static str) -> Result<&'a [u8], MessageError> {
        let length = usize::try_from(length).map_err(|_negative| MessageError::Truncated(what))?;
        let (taken, rest) = self.0.split_at_checked(length).ok_or(MessageError::Truncated(what))?;
        self.0 = rest;
        Ok(taken)
    }

    fn host(&mut self, v6: bool, what: &'static str) -> Result<SocketAddr, MessageError> {
        let address =
            if v6 { IpAddr::from(self.take::<16>(what)?) } else { IpAddr::from(self.take::<4>(what)?) };
        let port = self.u32(what)?;
        let port = u16::try_from(port).map_err(|_too_large| MessageError::Port(port))?;
        Ok(SocketAddr::new(address, port))
    }
}

fn text<'a>(bytes: &'a [u8], what: &'static str) -> Result<&'a str, MessageError> {
    std::str::from_utf8(bytes).map_err(|_utf8_error| MessageError::NotUtf8(what))
}

fn lossy_text(bytes: &[u8]) -> Cow<'_, str> {
    // `from_utf8` is faster on valid text.
    std::str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

#[cfg(test)]
mod tests;
