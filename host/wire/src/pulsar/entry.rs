//! Stored entries: what a producer sent, from the checksum on, read message by message.
//!
//! ```text
//! [0x0e02, u32 n, n bytes of broker metadata]   what a broker with interceptors adds; skipped
//! [0x0e01, u32 CRC32C of all that follows]
//! u32 metadata length | metadata | payload
//! ```
//!
//! If the metadata have a number of messages, the payload, unpacked, is a batch: for each message a u32
//! length, its metadata, its payload.
//!
//! An entry is never encoded anew from its decoded metadata: fields that we do not know would be lost.
//! [`OpenEntry::keep`] (`entry/rewrite.rs`) edits the bytes. `entry/message.rs` reads single messages,
//! `entry/build.rs` makes entries.

mod build;
mod message;
mod outline;
mod rewrite;

use std::ops::Range;

use bytes::Bytes;
use prost::Message as _;

pub use build::{BatchBuilder, single, write};
pub use message::Message;

use super::codec::{CodecError, MAX_UNCOMPRESSED_SIZE, decompress};
use super::command::{CompressionType, shape};
use super::fields::{Value, fields};
use super::metadata::MessageMetadata;
use message::{BATCHED, Parsed, Span, Texts, parse};
use outline::{Outline, tag};

/// Announces the checksum.
const CHECKSUM_MAGIC: u16 = 0x0e01;

/// Announces a broker's metadata.
const BROKER_MAGIC: u16 = 0x0e02;

/// How many fields the metadata of an entry may have for [`Entry::metadata`], those of its properties included. A field
/// takes at most some 40 bytes when it is decoded, so this is 2.5 MiB beside the texts themselves.
const MAX_METADATA_FIELDS: usize = 64 * 1024;

/// Why an entry cannot be read or rewritten.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EntryError {
    /// It ends too early.
    #[error("the entry ends within its {0}")]
    Cut(&'static str),
    /// Its checksum is another one.
    #[error("the entry has crc32c {actual:08x}, its producer wrote {announced:08x}")]
    Checksum {
        /// What the entry says.
        announced: u32,
        /// What its bytes give.
        actual: u32,
    },
    /// Its metadata cannot be read.
    #[error("the entry's metadata cannot be read: {0}")]
    Metadata(String),
    /// Its producer's key is needed to read it.
    #[error("the entry is encrypted")]
    Encrypted,
    /// A compression that is not known.
    #[error("the entry has the unknown compression {0}")]
    Compression(i32),
    /// It cannot be unpacked.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// Its metadata give a number of messages that cannot be.
    #[error("a batch of {announced} messages cannot lie in {bytes} bytes")]
    BatchSize {
        /// What its metadata say.
        announced: i32,
        /// The size of its unpacked payload.
        bytes: usize,
    },
    /// A message of its batch cannot be read.
    #[error("message {index} of the batch: {reason}")]
    Batched {
        /// Which message, from 0.
        index: usize,
        /// What is wrong with it.
        reason: String,
    },
    /// Its payload goes on after its last message.
    #[error("the last message of the batch is followed by more (bytes: {bytes})")]
    AfterBatch {
        /// How many bytes.
        bytes: usize,
    },
    /// What is given as the parts of a message is something else.
    #[error("the entries are not all parts of one message, in order")]
    Parts,
    /// It was asked to leave out messages, and is not a batch that can do so.
    #[error("a part of the entry cannot be kept: {0}")]
    NotDivisible(&'static str),
}

/// What an entry's producer wants of those who deliver it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The time before which it is not to be delivered, in milliseconds since 1970.
    pub deliver_at: Option<u64>,
    /// It is one of several chunks of a message.
    pub chunk: Option<Chunk>,
}

/// A part of a message that is larger than an entry may be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// What all chunks of the message say, and no other one's: UTF-8, where it lies in the entry.
    pub uuid: Bytes,
    /// Its number, from 0.
    pub nth: u64,
    /// How many there are.
    pub chunks: u64,
}

/// What the field `deliver_at_time` begins with, and `uuid`: a number of more than 15 has two bytes, and here is the first.
const DELIVER_AT_TIME_KEY: u8 = (tag::DELIVER_AT_TIME << 3 | 0x80) as u8;
const UUID_KEY: u8 = (tag::UUID << 3 | 2 | 0x80) as u8;

/// The head of an entry; that of one that cannot be read is empty. Looks at its metadata only, and decodes nothing else of
/// them.
pub fn head(stored: &Bytes) -> Head {
    let Ok(layout) = Layout::of(stored) else { return Head::default() };
    // Most have neither, and one look for the first bytes of those fields says so.
    if memchr::memchr2(DELIVER_AT_TIME_KEY, UUID_KEY, &stored[layout.metadata.clone()]).is_none() {
        return Head::default();
    }
    let (mut deliver_at, mut uuid, mut nth, mut chunks) = (None, None, 0, 0);
    for field in fields(&stored[layout.metadata]).map_while(Result::ok) {
        match (field.tag, field.value) {
            // Below 0 it is of long ago.
            (tag::DELIVER_AT_TIME, Value::Varint(time)) => {
                deliver_at = i64::try_from(time).is_ok().then_some(time);
            }
            (tag::UUID, Value::Bytes(text, _)) => uuid = Some(stored.slice_ref(text)),
            (tag::NUM_CHUNKS_FROM_MSG, Value::Varint(n)) => chunks = n,
            (tag::CHUNK_ID, Value::Varint(n)) => nth = n,
            _ => {}
        }
    }
    let chunk = uuid.filter(|_| chunks > 1).map(|uuid| Chunk { uuid, nth, chunks });
    Head { deliver_at, chunk }
}

/// A stored entry, not unpacked yet.
#[derive(Clone, Debug)]
pub struct Entry {
    stored: Bytes,
    layout: Layout,
    outline: Outline,
    /// What the metadata say of its message, if it has only one.
    only: Parsed,
    /// The texts of that one.
    texts: Texts,
}

impl Entry {
    /// Reads an entry's metadata in place. Neither verifies its checksum nor looks at its payload.
    ///
    /// # Errors
    /// When it is cut short, or its metadata are not those of an entry.
    pub fn parse(stored: &Bytes) -> Result<Self, EntryError> {
        let layout = Layout::of(stored)?;
        let mut texts = Texts::default();
        let (outline, only) =
            Outline::read(&stored[layout.metadata.clone()], &mut texts).map_err(EntryError::Metadata)?;
        Ok(Self { stored: stored.clone(), layout, outline, only, texts })
    }

    /// All that its producer says of it, decoded. What is needed of each entry has methods of its own, which cost nothing.
    ///
    /// # Errors
    /// When there are too many, or one is broken that no such method gives.
    pub fn metadata(&self) -> Result<MessageMetadata, EntryError> {
        let bytes = self.stored.slice(self.layout.metadata.clone());
        let broken = |error: &dyn std::error::Error| EntryError::Metadata(error.to_string());
        shape::MESSAGE_METADATA
            .check(&bytes, &mut { MAX_METADATA_FIELDS })
            .map_err(|error| broken(&error))?;
        // The key is taken from the outline, which has repaired it if it is not UTF-8.
        let others = fields(&bytes).flatten().filter(|field| field.tag != tag::PARTITION_KEY);
        let others: Bytes = others.flat_map(|field| &bytes[field.range]).copied().collect();
        let metadata = MessageMetadata::decode(others).map_err(|error| broken(&error))?;
        Ok(MessageMetadata { partition_key: self.key().map(str::to_owned), ..metadata })
    }

    fn metadata_bytes(&self) -> &[u8] {
        &self.stored[self.layout.metadata.clone()]
    }

    /// Who published it.
    pub fn producer_name(&self) -> &str {
        self.outline.producer_name.map_or("", |name| self.texts.get(self.metadata_bytes(), name))
    }

    /// When it was published, in milliseconds since 1970.
    pub fn publish_time(&self) -> u64 {
        self.outline.publish_time.unwrap_or(0)
    }

    /// Its number among those of its producer; of a batch, that of the first message.
    pub fn sequence_id(&self) -> u64 {
        self.only.sequence_id.unwrap_or(0)
    }

    /// The number of its last message.
    pub fn last_sequence_id(&self) -> u64 {
        self.sequence_id().max(self.outline.highest_sequence_id.unwrap_or(0))
    }

    /// Its partition key, as the producer wrote it: in base 64 if [`Entry::key_is_base64`].
    pub fn key(&self) -> Option<&str> {
        self.only.key.map(|key| self.texts.get(self.metadata_bytes(), key))
    }

    /// Whether its partition key is bytes, written in base 64.
    pub fn key_is_base64(&self) -> bool {
        self.only.key_is_base64
    }

    /// Its ordering key.
    pub fn ordering_key(&self) -> Option<&[u8]> {
        self.only.ordering_key.map(|key| key.of(self.metadata_bytes()))
    }

    /// Its size as it is stored.
    pub fn stored_bytes(&self) -> usize {
        self.stored.len()
    }

    /// The checksum that its producer wrote; `None` if it wrote none.
    pub fn checksum(&self) -> Option<u32> {
        self.layout.checksum
    }

    /// The payload as it was sent: packed, or encrypted.
    pub fn payload(&self) -> Bytes {
        self.stored.slice(self.layout.metadata.end..)
    }

    /// How many messages its producer says that it has, if it says so; that makes it a batch.
    pub fn messages_in_batch(&self) -> Option<i32> {
        self.outline.messages_in_batch
    }

    /// How many messages it holds, and how many permits it costs: at least 1.
    pub fn messages(&self) -> u32 {
        self.messages_in_batch().and_then(|messages| u32::try_from(messages).ok()).unwrap_or(1).max(1)
    }

    /// Whether opening it finds one message at most.
    pub fn is_single(&self) -> bool {
        !self.is_batch() || (self.messages() == 1 && self.outline.compacted <= 1)
    }

    /// Whether it is a batch, be it of one message. A marker or a part of a larger message is none.
    pub fn is_batch(&self) -> bool {
        self.messages_in_batch().is_some() && !self.is_marker() && !self.is_chunk()
    }

    /// Whether it was written by a broker for brokers, to mark a point of a transaction or replication.
    pub fn is_marker(&self) -> bool {
        self.outline.is_marker
    }

    /// Whether it is one of several parts of a message, packed before it was cut.
    pub fn is_chunk(&self) -> bool {
        self.outline.chunks > 1
    }

    /// Whether it is the last part of a message, or all of it.
    pub fn is_last_chunk(&self) -> bool {
        !self.is_chunk() || self.outline.chunk.checked_add(1) == Some(self.outline.chunks)
    }

    /// Whether its payload is compressed.
    pub fn is_packed(&self) -> bool {
        !matches!(self.compression(), Ok(CompressionType::None))
    }

    /// Whether its payload cannot be read without its producer's key.
    pub fn is_encrypted(&self) -> bool {
        self.outline.is_encrypted
    }

    /// Unpacks it, to at most `limit` bytes, and finds its messages. Costs the unpacking, one walk over
    /// what came out, and a row of some 100 bytes for each message.
    ///
    /// The part of a chunked message and the content of a marker are given as they are.
    ///
    /// # Errors
    /// When it is encrypted, corrupt, larger than `limit`, or not the batch that its metadata announce.
    pub fn open(self, limit: usize) -> Result<OpenEntry, EntryError> {
        let body = self.unpacked(limit)?;
        if !self.is_batch() {
            return Ok(self.of_one(body));
        }
        let mut open =
            OpenEntry { batch: true, entry: self, body, messages: Vec::new(), texts: Texts::default() };
        open.find_messages()?;
        Ok(open)
    }

    /// Opens an entry that is not a batch with an empty payload: its metadata are neither compressed nor encrypted.
    /// `None` for a batch, whose messages have their metadata in the payload.
    pub fn open_without_payload(self) -> Option<OpenEntry> {
        (!self.is_batch()).then(|| self.of_one(Bytes::new()))
    }

    /// Opens it with its only message, whose payload this is.
    fn of_one(mut self, body: Bytes) -> OpenEntry {
        (self.only.payload, self.only.record) = (0..body.len(), 0..body.len());
        OpenEntry { batch: false, entry: self, body, messages: Vec::new(), texts: Texts::default() }
    }

    /// The whole message of which this is the first part, and `others` are the rest, in order; unpacked to at most `limit`
    /// bytes for each part, and [`MAX_UNCOMPRESSED_SIZE`] in all. A part that comes once more, as its producer was not told
    /// that it had come, is passed over.
    ///
    /// # Errors
    /// As [`open`](Self::open), and when a part is missing or of another message.
    pub fn open_with(self, others: &[Self], limit: usize) -> Result<OpenEntry, EntryError> {
        fn said(of: &Entry) -> (Option<&[u8]>, i32) {
            (of.outline.uuid.map(|uuid| uuid.of(of.metadata_bytes())), of.outline.chunks)
        }
        let mut parts = Vec::with_capacity(others.len() + 1);
        for part in std::iter::once(&self).chain(others) {
            match usize::try_from(part.outline.chunk) {
                Ok(nth) if nth == parts.len() && said(part) == said(&self) => parts.push(part),
                Ok(nth) if nth < parts.len() && said(part) == said(&self) => {}
                _ => return Err(EntryError::Parts),
            }
        }
        if usize::try_from(self.outline.chunks) != Ok(parts.len()) {
            return Err(EntryError::Parts);
        }
        if parts.iter().any(|part| part.is_encrypted()) {
            return Err(EntryError::Encrypted);
        }
        let packed: Vec<u8> = parts.iter().flat_map(|part| part.payload()).collect();
        let size = self.outline.uncompressed_size as usize;
        let limit = limit.saturating_mul(parts.len()).min(MAX_UNCOMPRESSED_SIZE);
        let body = decompress(self.compression()?, packed.into(), size, limit)?;
        Ok(self.of_one(body))
    }

    /// Its payload, unpacked to at most `limit` bytes. The part of a chunked message and the content of a marker are given
    /// as they are.
    ///
    /// # Errors
    /// When it is encrypted, corrupt, or larger than `limit`.
    pub fn unpacked(&self, limit: usize) -> Result<Bytes, EntryError> {
        if self.is_encrypted() {
            return Err(EntryError::Encrypted);
        }
        let compression = self.compression()?;
        if self.is_chunk() || self.is_marker() {
            return Ok(self.payload());
        }
        Ok(decompress(compression, self.payload(), self.outline.uncompressed_size as usize, limit)?)
    }

    fn compression(&self) -> Result<CompressionType, EntryError> {
        match self.outline.compression {
            None => Ok(CompressionType::None),
            // The getter would take what it does not know for none.
            Some(number) => CompressionType::try_from(number)
                .map_err(|_says_the_number_too| EntryError::Compression(number)),
        }
    }
}

/// An entry whose messages can be seen one by one.
#[derive(Clone, Debug)]
pub struct OpenEntry {
    entry: Entry,
    batch: bool,
    /// The payload, unpacked.
    body: Bytes,
    /// Those of a batch. What is noted of one alone is noted in the entry.
    messages: Vec<Parsed>,
    /// The texts of those.
    texts: Texts,
}

impl OpenEntry {
    /// How many messages it holds. At least 1, but for a batch that a compaction has emptied.
    pub fn len(&self) -> usize {
        self.parsed().len()
    }

    /// Whether it holds no message.
    pub fn is_empty(&self) -> bool {
        self.parsed().is_empty()
    }

    /// The bytes that it holds in memory: its payload unpacked, and what was noted of each message.
    pub fn unpacked_bytes(&self) -> usize {
        self.body.len() + size_of_val(self.parsed()) + self.texts().size()
    }

    /// Whether it is a batch, so that single messages can be left out.
    pub fn is_batch(&self) -> bool {
        self.batch
    }

    /// The entry as it is stored.
    pub fn entry(&self) -> &Entry {
        &self.entry
    }

    /// The message at `index`; `None` if there are fewer.
    pub fn message(&self, index: usize) -> Option<Message<'_>> {
        self.parsed().get(index).map(|parsed| Message::new(self, parsed))
    }

    /// All messages, in order.
    pub fn messages(&self) -> impl ExactSizeIterator<Item = Message<'_>> + Clone {
        self.parsed().iter().map(|parsed| Message::new(self, parsed))
    }

    /// What was noted of its messages.
    fn parsed(&self) -> &[Parsed] {
        if self.batch { &self.messages } else { std::slice::from_ref(&self.entry.only) }
    }

    /// Where the texts of its messages lie.
    fn text(&self) -> &[u8] {
        if self.batch { &self.body } else { self.entry.metadata_bytes() }
    }

    #[inline]
    fn texts(&self) -> &Texts {
        if self.batch { &self.texts } else { &self.entry.texts }
    }

    #[inline]
    fn text_at(&self, span: Span) -> &str {
        self.texts().get(self.text(), span)
    }

    fn find_messages(&mut self) -> Result<(), EntryError> {
        /// A length, and metadata that hold at least the size of the payload.
        const SMALLEST: usize = 4 + 2;
        let announced = self.entry.messages_in_batch().unwrap_or(1);
        let compacted = self.entry.outline.compacted;
        let bytes = self.body.len();
        let number = if compacted == 0 { usize::try_from(announced).ok() } else { Some(compacted) }
            .filter(|number| *number > 0 && *number <= bytes / SMALLEST)
            .ok_or(EntryError::BatchSize { announced, bytes })?;
        self.messages.reserve_exact(number);
        let body = self.body.clone();
        let mut at = 0;
        for index in 0..number {
            let parsed = batched(&body, at, &mut self.texts)
                .map_err(|reason| EntryError::Batched { index, reason })?;
            at = parsed.record.end;
            self.messages.push(parsed);
        }
        if at < bytes {
            return Err(EntryError::AfterBatch { bytes: bytes - at });
        }
        Ok(())
    }
}

/// Reads the message of a batch that begins at `at`.
fn batched(body: &[u8], at: usize, texts: &mut Texts) -> Result<Parsed, String> {
    let cut = |what: &str| format!("the payload ends within its {what}");
    let length = be_u32(body, at).ok_or_else(|| cut("length"))? as usize;
    let start = at + 4;
    if length > body.len() - start {
        return Err(cut("metadata"));
    }
    let mut parsed = parse(body, start..start + length, &BATCHED, texts, |_, _| Ok(()))?;
    let size = parsed.payload_size.ok_or("its metadata lack the size of its payload")?;
    let size = usize::try_from(size).map_err(|_negative| format!("its payload has a size of {size}"))?;
    let start = start + length;
    if size > body.len() - start {
        return Err(cut("payload"));
    }
    parsed.payload = start..start + size;
    parsed.record = at..start + size;
    Ok(parsed)
}

/// Verifies the checksum of a stored entry; gives it back, or `None` if the producer wrote none.
///
/// # Errors
/// When it is another one than the entry says, or the entry is cut short.
pub fn verify_checksum(stored: &[u8]) -> Result<Option<u32>, EntryError> {
    let layout = Layout::of(stored)?;
    let Some(announced) = layout.checksum else { return Ok(None) };
    let actual = crc_fast::crc32_iscsi(&stored[layout.covered..]);
    if actual != announced {
        return Err(EntryError::Checksum { announced, actual });
    }
    Ok(Some(actual))
}

/// The entry as it may be delivered to any client: with a checksum, without a broker's metadata. One
/// that is so already is given back as it is; all others have their metadata and payload copied as they are.
///
/// Not all clients look whether there is a checksum; one takes the first bytes of the metadata for it.
///
/// # Errors
/// When the entry is cut short.
pub fn deliverable(stored: &Bytes) -> Result<Bytes, EntryError> {
    let layout = Layout::of(stored)?;
    match layout.checksum {
        Some(_) if layout.covered == CHECKSUM_LEN => Ok(stored.clone()),
        Some(_) => Ok(stored.slice(layout.covered - CHECKSUM_LEN..)),
        None => {
            let metadata = &stored[layout.metadata.clone()];
            Ok(build::frame(metadata, &stored[layout.metadata.end..]))
        }
    }
}

/// The magic and the checksum.
const CHECKSUM_LEN: usize = 6;

/// Where the parts of a stored entry lie.
#[derive(Clone, Debug)]
struct Layout {
    checksum: Option<u32>,
    /// Where what the checksum covers begins.
    covered: usize,
    metadata: Range<usize>,
}

impl Layout {
    fn of(stored: &[u8]) -> Result<Self, EntryError> {
        let mut at = 0;
        if be_u16(stored, at) == Some(BROKER_MAGIC) {
            let length = be_u32(stored, at + 2).ok_or(EntryError::Cut("broker metadata"))?;
            at = 6 + length as usize;
        }
        let mut checksum = None;
        if be_u16(stored, at) == Some(CHECKSUM_MAGIC) {
            checksum = Some(be_u32(stored, at + 2).ok_or(EntryError::Cut("checksum"))?);
            at += CHECKSUM_LEN;
        }
        let length = be_u32(stored, at).ok_or(EntryError::Cut("metadata length"))? as usize;
        let metadata = at + 4..(at + 4).saturating_add(length);
        if metadata.end > stored.len() {
            return Err(EntryError::Cut("metadata"));
        }
        Ok(Self { checksum, covered: at, metadata })
    }
}

fn be_u16(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().map(|chunk| u16::from_be_bytes(*chunk))
}

fn be_u32(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|chunk| u32::from_be_bytes(*chunk))
}

#[cfg(test)]
mod tests;
