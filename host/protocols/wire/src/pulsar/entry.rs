//! Stored entries: the bytes that a producer sent, from the checksum on, read message by message.
//!
//! ```text
//! [0x0e02, u32 n, n bytes of broker metadata]   added by a broker with interceptors; skipped
//! [0x0e01, u32 CRC32C of all that follows]
//! u32 metadata length | metadata | payload
//! ```
//!
//! If the metadata has a message count, the decompressed payload is a batch: for each message a u32 length,
//! its metadata and its payload.
//!
//! An entry is never re-encoded from its decoded metadata, because unknown fields would be lost. Instead,
//! [`OpenEntry::keep`] (`entry/rewrite.rs`) and [`OpenEntry::edit`] change the bytes. `entry/message.rs` reads single messages,
//! `entry/run.rs` reads many unbatched entries at once, and `entry/build.rs` builds entries.

mod build;
mod edit;
mod message;
mod metadata_view;
mod origin;
mod rewrite;
mod run;

use std::ops::Range;

use bytes::Bytes;
use prost::Message as _;

pub use build::{BatchBuilder, single, write};
pub use edit::Edit;
pub use message::Message;
pub use origin::Origin;
pub use run::OpenRun;

use super::codec::{CodecError, MAX_UNCOMPRESSED_SIZE, decompress};
use super::command::{CompressionType, validate};
use super::metadata::MessageMetadata;
use super::protobuf_reader::{Field, Value, fields};
use crate::be_u32;
use message::{BATCHED_FIELDS, Holder, ParsedMessage, StringTable, parse};
use metadata_view::{MetadataView, tag};

/// Magic number that precedes the checksum.
const CHECKSUM_MAGIC: u16 = 0x0e01;

/// Magic number that precedes broker entry metadata.
const BROKER_MAGIC: u16 = 0x0e02;

/// Maximum number of metadata fields that [`Entry::metadata`] decodes, including those of properties. A
/// decoded field uses at most about 40 bytes, so this is 2.5 MiB plus the strings.
/// An admin call reports an entry with more as unreadable.
const MAX_METADATA_FIELDS: usize = 64 * 1024;

/// The reason why an entry cannot be read or rewritten.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the message of each variant describes its fields")]
pub enum EntryError {
    /// The entry is truncated.
    #[error("the entry is truncated in its {0}")]
    Truncated(&'static str),
    /// The checksum does not match.
    #[error("the entry's crc32c is {actual:08x}, but its producer wrote {declared:08x}, so it is damaged")]
    Checksum { declared: u32, actual: u32 },
    /// The metadata is invalid.
    #[error("invalid entry metadata: {0}")]
    Metadata(String),
    /// The entry is encrypted with its producer's key.
    #[error("the entry is encrypted")]
    Encrypted,
    /// The compression type is unknown.
    #[error("the entry has unknown compression type {0}")]
    Compression(i32),
    /// The payload cannot be compressed or decompressed.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The message count in the metadata is impossible for the size of the decompressed payload.
    #[error("invalid batch size: {declared} messages in {bytes} bytes")]
    BatchSize { declared: i32, bytes: usize },
    /// A message in the batch is invalid.
    #[error("message {index} of the batch: {reason}")]
    BatchedMessage { index: usize, reason: String },
    /// The payload continues after the last message.
    #[error("the batch has trailing data after its last message (bytes: {bytes})")]
    TrailingBytes { bytes: usize },
    /// The entries are not the complete, ordered chunks of one message.
    #[error("the entries are not the complete, ordered chunks of one message")]
    InvalidChunks,
    /// Messages cannot be removed from this entry.
    #[error("cannot remove messages from the entry: {0}")]
    NotDivisible(&'static str),
    /// The messages of this entry cannot be changed.
    #[error("cannot change the entry: {0}")]
    NotEditable(&'static str),
}

/// The metadata of an entry that affects how it is dispatched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DispatchMetadata {
    /// The earliest delivery time, in milliseconds since the Unix epoch.
    pub deliver_at: Option<u64>,
    /// Set if the entry is one of several chunks of a message.
    pub chunk: Option<Chunk>,
}

/// One chunk of a message that is too large for a single entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The ID that all chunks of the message share: UTF-8, sliced from the entry.
    pub uuid: Bytes,
    /// The index of this chunk.
    pub index: u64,
    /// The total number of chunks.
    pub total: u64,
}

/// The first key bytes of the fields `deliver_at_time` and `uuid`. Field numbers above 15 have two-byte keys.
const DELIVER_AT_TIME_KEY: u8 = (tag::DELIVER_AT_TIME << 3 | 0x80) as u8;
const UUID_KEY: u8 = (tag::UUID << 3 | 2 | 0x80) as u8;

/// Returns the dispatch metadata of an entry, or the default if the entry is invalid. Decodes no other field.
pub fn dispatch_metadata(stored: &Bytes) -> DispatchMetadata {
    let Ok(layout) = Layout::parse(stored) else { return DispatchMetadata::default() };
    // Most entries have neither field, which one search for their key bytes shows.
    if memchr::memchr2(DELIVER_AT_TIME_KEY, UUID_KEY, &stored[layout.metadata.clone()]).is_none() {
        return DispatchMetadata::default();
    }
    let (mut deliver_at, mut uuid, mut index, mut total) = (None, None, 0, 0);
    for field in fields(&stored[layout.metadata]).map_while(Result::ok) {
        match (field.tag, field.value) {
            // A negative time is in the past.
            (tag::DELIVER_AT_TIME, Value::Varint(time)) => {
                deliver_at = i64::try_from(time).is_ok().then_some(time);
            }
            (tag::UUID, Value::Bytes(text, _)) => uuid = Some(stored.slice_ref(text)),
            (tag::NUM_CHUNKS_FROM_MSG, Value::Varint(n)) => total = n,
            (tag::CHUNK_ID, Value::Varint(n)) => index = n,
            _ => {}
        }
    }
    let chunk = uuid.filter(|_| total > 1).map(|uuid| Chunk { uuid, index, total });
    DispatchMetadata { deliver_at, chunk }
}

const NUM_MESSAGES_KEY: u8 = (tag::NUM_MESSAGES_IN_BATCH << 3) as u8;

/// Returns the number of messages that an entry declares, which is at least 1, or `None` if its metadata is
/// incomplete. The payload need not be present.
pub fn declared_messages(start: &[u8]) -> Option<u32> {
    let metadata = &start[Layout::parse(start).ok()?.metadata];
    let mut messages = 1;
    // Without the first byte of its key, the field is absent. A varint may be longer than it has to be.
    if memchr::memchr2(NUM_MESSAGES_KEY, NUM_MESSAGES_KEY | 0x80, metadata).is_none() {
        return Some(messages);
    }
    for field in fields(metadata) {
        match field {
            Ok(Field { tag: tag::NUM_MESSAGES_IN_BATCH, value: Value::Varint(count), .. }) => {
                messages = (count as i32).max(1).cast_unsigned();
            }
            Ok(Field { tag: tag::NUM_MESSAGES_IN_BATCH, .. }) => messages = 1,
            _ => {}
        }
    }
    Some(messages)
}

/// Returns the broker entry metadata at the start of an entry, with its magic number and length. It is empty
/// if there is none.
pub fn broker_metadata(stored: &[u8]) -> &[u8] {
    let length = be_u32(stored, 2).filter(|_| be_u16(stored, 0) == Some(BROKER_MAGIC));
    length.and_then(|length| stored.get(..6 + length as usize)).unwrap_or_default()
}

/// A stored entry whose payload has not been decompressed.
#[derive(Clone, Debug)]
pub struct Entry {
    stored: Bytes,
    layout: Layout,
    metadata_view: MetadataView,
    /// The message fields of the entry's metadata, used if it is not a batch.
    single: ParsedMessage,
    /// The strings of that message.
    strings: StringTable,
}

impl Entry {
    /// Parses an entry's metadata in place, without verifying the checksum or reading the payload.
    ///
    /// # Errors
    /// When the entry is truncated or its metadata is invalid.
    #[inline]
    pub fn parse(stored: &Bytes) -> Result<Self, EntryError> {
        let layout = Layout::parse(stored).map_err(EntryError::Truncated)?;
        let mut strings = StringTable::default();
        let metadata = &stored[layout.metadata.clone()];
        let (metadata_view, single) =
            MetadataView::read(metadata, 0..metadata.len(), &mut strings).map_err(EntryError::Metadata)?;
        Ok(Self { stored: stored.clone(), layout, metadata_view, single, strings })
    }

    /// Like [`parse`](Self::parse), after verifying the checksum if the entry has one. Use it for an entry that is
    /// evaluated, shown or re-encoded: a rebuilt entry gets a new checksum, which would hide the damage.
    ///
    /// # Errors
    /// As for [`parse`](Self::parse), and when the checksum does not match.
    #[inline]
    pub fn parse_verified(stored: &Bytes) -> Result<Self, EntryError> {
        verify_checksum(stored)?;
        Self::parse(stored)
    }

    /// Decodes the complete metadata. Frequently used fields have their own accessors, which need no
    /// decoding.
    ///
    /// # Errors
    /// When the metadata has too many fields, or a field without an accessor is invalid.
    pub fn metadata(&self) -> Result<MessageMetadata, EntryError> {
        let bytes = self.stored.slice(self.layout.metadata.clone());
        let invalid = |error: &dyn std::error::Error| EntryError::Metadata(error.to_string());
        validate::MESSAGE_METADATA
            .check(&bytes, &mut { MAX_METADATA_FIELDS })
            .map_err(|error| invalid(&error))?;
        // Take the key from the in-place parse, which has repaired invalid UTF-8.
        let others = fields(&bytes).flatten().filter(|field| field.tag != tag::PARTITION_KEY);
        let others: Bytes = others.flat_map(|field| &bytes[field.range]).copied().collect();
        let metadata = MessageMetadata::decode(others).map_err(|error| invalid(&error))?;
        Ok(MessageMetadata { partition_key: self.key().map(str::to_owned), ..metadata })
    }

    #[inline]
    fn metadata_bytes(&self) -> &[u8] {
        &self.stored[self.layout.metadata.clone()]
    }

    /// Returns the producer name.
    pub fn producer_name(&self) -> &str {
        self.metadata_view.producer_name.map_or("", |name| self.strings.get(self.metadata_bytes(), name))
    }

    /// Returns the publish time, in milliseconds since the Unix epoch.
    pub fn publish_time(&self) -> u64 {
        self.metadata_view.publish_time.unwrap_or(0)
    }

    /// Returns the cluster from which the entry was replicated.
    pub fn replicated_from(&self) -> Option<&str> {
        str::from_utf8(self.metadata_view.replicated_from?.slice(self.metadata_bytes())).ok()
    }

    /// Returns the time until which the producer has delayed it, in milliseconds since the Unix epoch.
    pub fn deliver_at_time(&self) -> Option<i64> {
        self.metadata_view.deliver_at_time
    }

    /// Returns the sequence ID. For a batch, it is that of the first message.
    pub fn sequence_id(&self) -> u64 {
        self.single.sequence_id.unwrap_or(0)
    }

    /// Returns the sequence ID of the last message.
    pub fn last_sequence_id(&self) -> u64 {
        self.sequence_id().max(self.metadata_view.highest_sequence_id.unwrap_or(0))
    }

    /// Returns the partition key as the producer wrote it: in base64 if [`Entry::key_is_base64`].
    pub fn key(&self) -> Option<&str> {
        self.single.key.map(|key| self.strings.get(self.metadata_bytes(), key))
    }

    /// Returns whether the partition key is base64-encoded bytes.
    pub fn key_is_base64(&self) -> bool {
        self.single.key_is_base64
    }

    /// Returns the ordering key.
    pub fn ordering_key(&self) -> Option<&[u8]> {
        self.single.ordering_key.map(|key| key.slice(self.metadata_bytes()))
    }

    /// Returns the version of the schema that the messages were written with, if any.
    pub fn schema_version(&self) -> Option<u64> {
        self.metadata_view.schema_version?.try_into().ok()
    }

    /// Returns the stored size in bytes.
    pub fn stored_bytes(&self) -> usize {
        self.stored.len()
    }

    /// Returns the payload as it was sent, possibly compressed or encrypted.
    pub fn payload(&self) -> Bytes {
        self.stored.slice(self.layout.metadata.end..)
    }

    /// Returns the message count in the metadata. Its presence makes the entry a batch.
    pub fn messages_in_batch(&self) -> Option<i32> {
        self.metadata_view.messages_in_batch
    }

    /// Returns the number of messages, which is also the number of permits that the entry costs: at least 1.
    pub fn messages(&self) -> u32 {
        self.messages_in_batch().and_then(|messages| u32::try_from(messages).ok()).unwrap_or(1).max(1)
    }

    /// Returns whether opening the entry yields at most one message.
    pub fn is_single(&self) -> bool {
        !self.is_batch() || (self.messages() == 1 && self.metadata_view.compacted <= 1)
    }

    /// Returns whether the entry is a batch, even of one message. Markers and chunks are not batches.
    pub fn is_batch(&self) -> bool {
        self.messages_in_batch().is_some() && !self.is_marker() && !self.is_chunk()
    }

    /// Returns whether the entry is a broker's internal marker for transactions or replication.
    pub fn is_marker(&self) -> bool {
        self.metadata_view.is_marker
    }

    /// Returns whether the entry is one of several chunks of a message, which was compressed before it was
    /// split.
    pub fn is_chunk(&self) -> bool {
        self.metadata_view.chunks > 1
    }

    /// Returns whether the entry is the last chunk of a message, or is not chunked.
    pub fn is_last_chunk(&self) -> bool {
        !self.is_chunk() || self.metadata_view.chunk.checked_add(1) == Some(self.metadata_view.chunks)
    }

    /// Returns whether the payload is compressed.
    pub fn is_compressed(&self) -> bool {
        !matches!(self.compression(), Ok(CompressionType::None))
    }

    /// Returns whether the payload is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.metadata_view.is_encrypted
    }

    /// Decompresses the payload to at most `limit` bytes and indexes its messages. This costs the
    /// decompression, one pass over the result, and about 100 bytes per message.
    ///
    /// The payload of a chunk or marker is returned unchanged.
    ///
    /// # Errors
    /// When the entry is encrypted, corrupt, larger than `limit`, or not the batch that its metadata
    /// declares.
    #[inline]
    pub fn open(self, limit: usize) -> Result<OpenEntry, EntryError> {
        let body = self.decompressed_payload(limit)?;
        if !self.is_batch() {
            return Ok(self.open_single(body));
        }
        let mut open = OpenEntry::new(self, true, body);
        open.find_messages()?;
        Ok(open)
    }

    /// Opens a non-batch entry with an empty payload, which is possible because its metadata is neither
    /// compressed nor encrypted. Returns `None` for a batch, whose message metadata is in the payload.
    pub fn open_without_payload(self) -> Option<OpenEntry> {
        (!self.is_batch()).then(|| self.open_single(Bytes::new()))
    }

    /// Opens the entry as a single message with the payload `body`.
    #[inline]
    fn open_single(mut self, body: Bytes) -> OpenEntry {
        (self.single.payload, self.single.record) = (0..body.len(), 0..body.len());
        OpenEntry::new(self, false, body)
    }

    /// Reassembles a chunked message from this first chunk and the `others`, in order. It is decompressed to
    /// at most `limit` bytes per chunk and [`MAX_UNCOMPRESSED_SIZE`] in total. Duplicate chunks, which a
    /// producer resends after a lost receipt, are skipped.
    ///
    /// # Errors
    /// As for [`open`](Self::open), and when a chunk is missing or belongs to another message.
    pub fn open_with(self, others: &[Self], limit: usize) -> Result<OpenEntry, EntryError> {
        fn chunk_identity(entry: &Entry) -> (Option<&[u8]>, i32) {
            let view = &entry.metadata_view;
            (view.uuid.map(|uuid| uuid.slice(entry.metadata_bytes())), view.chunks)
        }
        let mut chunks = Vec::with_capacity(others.len() + 1);
        for chunk in std::iter::once(&self).chain(others) {
            match usize::try_from(chunk.metadata_view.chunk) {
                _ if chunk_identity(chunk) != chunk_identity(&self) => return Err(EntryError::InvalidChunks),
                Ok(index) if index == chunks.len() => chunks.push(chunk),
                Ok(index) if index < chunks.len() => {}
                _ => return Err(EntryError::InvalidChunks),
            }
        }
        if usize::try_from(self.metadata_view.chunks) != Ok(chunks.len()) {
            return Err(EntryError::InvalidChunks);
        }
        if chunks.iter().any(|chunk| chunk.is_encrypted()) {
            return Err(EntryError::Encrypted);
        }
        let compressed: Vec<u8> = chunks.iter().flat_map(|chunk| chunk.payload()).collect();
        let size = self.metadata_view.uncompressed_size as usize;
        let limit = limit.saturating_mul(chunks.len()).min(MAX_UNCOMPRESSED_SIZE);
        let body = decompress(self.compression()?, compressed.into(), size, limit)?;
        Ok(self.open_single(body))
    }

    /// Returns the payload, decompressed to at most `limit` bytes. The payload of a chunk or marker is
    /// returned unchanged.
    ///
    /// # Errors
    /// When the entry is encrypted, corrupt, or larger than `limit`.
    pub fn decompressed_payload(&self, limit: usize) -> Result<Bytes, EntryError> {
        if self.is_encrypted() {
            return Err(EntryError::Encrypted);
        }
        let compression = self.compression()?;
        if self.is_chunk() || self.is_marker() {
            return Ok(self.payload());
        }
        Ok(decompress(compression, self.payload(), self.metadata_view.uncompressed_size as usize, limit)?)
    }

    fn compression(&self) -> Result<CompressionType, EntryError> {
        let Some(number) = self.metadata_view.compression else { return Ok(CompressionType::None) };
        // The prost getter would map an unknown value to `None`.
        CompressionType::try_from(number).map_err(|_unknown| EntryError::Compression(number))
    }
}

/// An entry whose messages can be accessed individually.
#[derive(Clone, Debug)]
pub struct OpenEntry {
    entry: Entry,
    batch: bool,
    /// The decompressed payload.
    body: Bytes,
    /// The messages of a batch. A single message is stored in `entry` instead.
    messages: Vec<ParsedMessage>,
    /// The strings of the batch's messages.
    strings: StringTable,
}

impl OpenEntry {
    #[inline]
    fn new(entry: Entry, batch: bool, body: Bytes) -> Self {
        Self { entry, batch, body, messages: Vec::new(), strings: StringTable::default() }
    }

    /// Returns the number of messages: at least 1, except for a batch that compaction has emptied.
    #[inline]
    pub fn len(&self) -> usize {
        self.parsed().len()
    }

    /// Returns whether the entry has no messages.
    pub fn is_empty(&self) -> bool {
        self.parsed().is_empty()
    }

    /// Returns the memory use in bytes: the decompressed payload and the index of its messages.
    pub fn decompressed_bytes(&self) -> usize {
        self.body.len() + size_of_val(self.parsed()) + self.strings().size()
    }

    /// Returns whether the entry is a batch, from which messages can be removed.
    pub fn is_batch(&self) -> bool {
        self.batch
    }

    /// Returns the stored entry.
    pub fn entry(&self) -> &Entry {
        &self.entry
    }

    /// Returns the message at `index`, or `None` if it is out of range.
    pub fn message(&self, index: usize) -> Option<Message<'_>> {
        self.parsed().get(index).map(self.viewer())
    }

    /// Returns all messages in order.
    #[inline]
    pub fn messages(&self) -> impl ExactSizeIterator<Item = Message<'_>> + Clone {
        self.parsed().iter().map(self.viewer())
    }

    #[inline]
    fn viewer<'a>(&'a self) -> impl Fn(&'a ParsedMessage) -> Message<'a> + Clone {
        let (text, strings) = (self.text(), self.strings());
        move |parsed| Message { text, strings, body: &self.body, parsed, holder: Holder::Entry(&self.entry) }
    }

    #[inline]
    fn parsed(&self) -> &[ParsedMessage] {
        if self.batch { &self.messages } else { std::slice::from_ref(&self.entry.single) }
    }

    /// Returns the bytes that the spans of the messages refer to.
    #[inline]
    fn text(&self) -> &[u8] {
        if self.batch { &self.body } else { self.entry.metadata_bytes() }
    }

    #[inline]
    fn strings(&self) -> &StringTable {
        if self.batch { &self.strings } else { &self.entry.strings }
    }

    fn find_messages(&mut self) -> Result<(), EntryError> {
        /// Minimum size of a batched message: a length, and metadata with only the payload size.
        const MIN_MESSAGE_BYTES: usize = 4 + 2;
        let declared = self.entry.messages_in_batch().unwrap_or(1);
        let compacted = self.entry.metadata_view.compacted;
        let bytes = self.body.len();
        let number = if compacted == 0 { usize::try_from(declared).ok() } else { Some(compacted) }
            .filter(|number| *number > 0 && *number <= bytes / MIN_MESSAGE_BYTES)
            .ok_or(EntryError::BatchSize { declared, bytes })?;
        self.messages.reserve_exact(number);
        let body = self.body.clone();
        let mut at = 0;
        // Compaction may remove messages from the payload, but Pulsar's own leaves an empty slot for each.
        for index in 0..number.max(self.entry.messages() as usize) {
            if index == number && at == bytes {
                break;
            }
            let parsed = parse_batched(&body, at, &mut self.strings)
                .map_err(|reason| EntryError::BatchedMessage { index, reason })?;
            at = parsed.record.end;
            self.messages.push(parsed);
        }
        if at < bytes {
            return Err(EntryError::TrailingBytes { bytes: bytes - at });
        }
        Ok(())
    }
}

/// Parses the batched message that starts at offset `at`.
fn parse_batched(body: &[u8], at: usize, strings: &mut StringTable) -> Result<ParsedMessage, String> {
    let truncated = |what: &str| format!("the payload is truncated in the message's {what}");
    let length = be_u32(body, at).ok_or_else(|| truncated("length"))? as usize;
    let start = at + 4;
    if length > body.len() - start {
        return Err(truncated("metadata"));
    }
    let mut parsed = parse(body, start..start + length, &BATCHED_FIELDS, strings, |_, _| Ok(()))?;
    let size = parsed.payload_size.ok_or("its metadata has no payload size")?;
    let size = usize::try_from(size).map_err(|_negative| format!("invalid payload size {size}"))?;
    let start = start + length;
    if size > body.len() - start {
        return Err(truncated("payload"));
    }
    parsed.payload = start..start + size;
    parsed.record = at..start + size;
    Ok(parsed)
}

/// Verifies the checksum of a stored entry and returns it, or `None` if the producer wrote none.
///
/// # Errors
/// When the checksum does not match, or the entry is truncated.
#[inline]
pub fn verify_checksum(stored: &[u8]) -> Result<Option<u32>, EntryError> {
    let layout = Layout::parse(stored).map_err(EntryError::Truncated)?;
    let Some(declared) = layout.checksum else { return Ok(None) };
    let actual = crc_fast::crc32_iscsi(&stored[layout.checksum_start..]);
    if actual != declared {
        return Err(EntryError::Checksum { declared, actual });
    }
    Ok(Some(actual))
}

/// Returns whether an entry is truncated or does not match its checksum. Its metadata may then be wrong too.
pub fn is_damaged(stored: &[u8]) -> bool {
    verify_checksum(stored).is_err()
}

/// Returns the entry in the form that every client can read: with a checksum and without broker metadata. An
/// entry already in that form is returned as it is. Otherwise, its metadata and payload are kept byte for
/// byte.
///
/// Not all clients check whether a checksum is present. One would misread the first bytes of the metadata as
/// the checksum.
///
/// # Errors
/// When the entry is truncated.
pub fn deliverable(stored: &Bytes) -> Result<Bytes, EntryError> {
    let layout = Layout::parse(stored).map_err(EntryError::Truncated)?;
    match layout.checksum {
        Some(_) if layout.checksum_start == CHECKSUM_LEN => Ok(stored.clone()),
        Some(_) => Ok(stored.slice(layout.checksum_start - CHECKSUM_LEN..)),
        None => Ok(build::frame(&stored[layout.metadata.clone()], &stored[layout.metadata.end..])),
    }
}

/// Size of the magic number and the checksum.
const CHECKSUM_LEN: usize = 6;

/// The byte offsets of the parts of a stored entry.
#[derive(Clone, Debug)]
struct Layout {
    checksum: Option<u32>,
    /// The start of the bytes that the checksum covers.
    checksum_start: usize,
    metadata: Range<usize>,
}

impl Layout {
    /// The error is the part in which the entry ends.
    #[inline]
    fn parse(stored: &[u8]) -> Result<Self, &'static str> {
        let mut at = 0;
        if be_u16(stored, at) == Some(BROKER_MAGIC) {
            let length = be_u32(stored, at + 2).ok_or("broker metadata")?;
            at = 6 + length as usize;
        }
        let mut checksum = None;
        if be_u16(stored, at) == Some(CHECKSUM_MAGIC) {
            checksum = Some(be_u32(stored, at + 2).ok_or("checksum")?);
            at += CHECKSUM_LEN;
        }
        let length = be_u32(stored, at).ok_or("metadata length")? as usize;
        let metadata = at + 4..(at + 4).saturating_add(length);
        if metadata.end > stored.len() {
            return Err("metadata");
        }
        Ok(Self { checksum, checksum_start: at, metadata })
    }
}

fn be_u16(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().map(|chunk| u16::from_be_bytes(*chunk))
}

#[cfg(test)]
mod tests;
