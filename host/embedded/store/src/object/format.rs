//! Binary encoding of an object. See [`object`](crate::object) for the layout.

use bytes::Bytes;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::codec::Codec;
use super::{MAX_UNCOMPRESSED_BYTES, ObjectError};
use crate::entries::{Counts, TopicId};

/// The object format version that this weir writes and reads.
pub const VERSION: u16 = 1;

pub(super) const MAGIC: [u8; 8] = *b"WEIRLDGR";
const END_MAGIC: [u8; 8] = *b"WEIREND1";

pub(super) const PRELUDE_BYTES: usize = 16;
pub(super) const BLOCK_HEADER_BYTES: usize = 32;
pub(super) const TAIL_BYTES: usize = 48;
/// Size of the header that precedes each entry in a block.
pub(crate) const ENTRY_HEADER_BYTES: usize = 8;
/// Maximum length of a topic name.
pub(super) const MAX_NAME_BYTES: usize = 64 * 1024;
/// Sizes of the index fields before the topic name, and of the index entry for one block.
const METADATA_BYTES: usize = 10 * 8;
const BLOCK_INFO_BYTES: usize = 8 + 4 + 3 * 8;

/// Metadata that identifies the ledger in an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectMetadata {
    /// ID of the topic in the store that wrote the object.
    pub topic: Option<TopicId>,
    /// Topic name, for information only.
    pub name: String,
    /// Ledger ID.
    pub ledger: u64,
    /// Creation time of the ledger, in milliseconds since the Unix epoch.
    pub created_at: u64,
    /// Close time of the ledger, in the same unit.
    pub closed_at: u64,
    /// The topic's cumulative counts before the ledger.
    pub before: Counts,
    /// The ledger's own counts.
    pub contents: Counts,
}

/// Index entry for one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockInfo {
    /// Offset of the block header in the object.
    pub offset: u64,
    /// Size of the block, including its header.
    pub length: u32,
    /// ID of the block's first entry.
    pub first_entry: u64,
    /// Number of the ledger's messages before the block.
    pub messages: u64,
    /// Size of the ledger's entries before the block, in bytes.
    pub bytes: u64,
}

impl BlockInfo {
    /// Returns the offset after the block.
    pub(crate) fn end(&self) -> u64 {
        self.offset + u64::from(self.length)
    }
}

pub(super) fn prelude() -> [u8; PRELUDE_BYTES] {
    let mut bytes = [0; PRELUDE_BYTES];
    bytes[..8].copy_from_slice(&MAGIC);
    bytes[8..10].copy_from_slice(&VERSION.to_le_bytes());
    bytes
}

pub(super) fn check_prelude(bytes: &[u8]) -> Result<(), ObjectError> {
    let mut input = Decoder::new(bytes, 0);
    if input.take::<8>()? != MAGIC {
        return Err(ObjectError::NotAnObject("it does not begin with WEIRLDGR"));
    }
    version(&mut input)
}

fn version(input: &mut Decoder<'_>) -> Result<(), ObjectError> {
    let found = u16::from_le_bytes(input.take()?);
    if found != VERSION {
        return Err(ObjectError::Version { found });
    }
    input.zeros::<6>()
}

/// The header that precedes a block's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockHeader {
    pub(super) first_entry: u64,
    pub(super) entries: u32,
    pub(super) codec: Codec,
    pub(super) uncompressed: u32,
    pub(super) stored: u32,
}

impl BlockHeader {
    /// Encodes the header, including its checksum over `stored`.
    pub(super) fn encode(&self, stored: &[u8]) -> [u8; BLOCK_HEADER_BYTES] {
        let mut bytes = [0; BLOCK_HEADER_BYTES];
        bytes[..8].copy_from_slice(&self.first_entry.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.entries.to_le_bytes());
        bytes[12] = self.codec as u8;
        bytes[16..20].copy_from_slice(&self.uncompressed.to_le_bytes());
        bytes[20..24].copy_from_slice(&self.stored.to_le_bytes());
        let sum = checksum(&bytes[..24], stored);
        bytes[24..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Decodes a complete block at byte offset `at` into its header and stored data.
    pub(super) fn decode(block: &Bytes, at: u64) -> Result<(Self, Bytes), ObjectError> {
        let mut input = Decoder::new(block, at);
        let first_entry = input.u64()?;
        let entries = input.u32()?;
        let [codec] = input.take()?;
        input.zeros::<3>()?;
        let (uncompressed, stored) = (input.u32()?, input.u32()?);
        let sum = input.u64()?;
        if input.rest().len() != stored as usize {
            let problem = format!("a block has {} stored bytes but declares {stored}", input.rest().len());
            return Err(ObjectError::damaged(at, problem));
        }
        if checksum(&block[..24], input.rest()) != sum {
            return Err(ObjectError::damaged(at, "block checksum mismatch"));
        }
        let codec = Codec::from_number(codec).ok_or_else(|| {
            ObjectError::damaged(at, format!("a block has unknown codec {codec}, expected 0, 1 or 2"))
        })?;
        if uncompressed as usize > MAX_UNCOMPRESSED_BYTES {
            return Err(ObjectError::damaged(
                at,
                format!(
                    "a block declares {uncompressed} uncompressed bytes, expected at most \
                     {MAX_UNCOMPRESSED_BYTES}"
                ),
            ));
        }
        let header = Self { first_entry, entries, codec, uncompressed, stored };
        Ok((header, block.slice(BLOCK_HEADER_BYTES..)))
    }
}

fn checksum(header: &[u8], stored: &[u8]) -> u64 {
    let mut sum = Xxh3::new();
    sum.update(header);
    sum.update(stored);
    sum.digest()
}

/// Encodes the index and the tail. The index starts at `offset`.
pub(super) fn encode_index_and_tail(metadata: &ObjectMetadata, blocks: &[BlockInfo], offset: u64) -> Vec<u8> {
    let mut index =
        Vec::with_capacity(METADATA_BYTES + metadata.name.len() + blocks.len() * BLOCK_INFO_BYTES + 64);
    let ObjectMetadata { topic, name, ledger, created_at, closed_at, before, contents } = metadata;
    let put =
        |index: &mut Vec<u8>, numbers: &[u64]| index.extend(numbers.iter().flat_map(|n| n.to_le_bytes()));
    put(&mut index, &[topic.map_or(u64::MAX, |topic| topic.0), *ledger, *created_at, *closed_at]);
    index.extend_from_slice(before.to_le_bytes().as_flattened());
    index.extend_from_slice(contents.to_le_bytes().as_flattened());
    index.extend_from_slice(&length(name.len()).to_le_bytes());
    index.extend_from_slice(name.as_bytes());
    index.extend_from_slice(&length(blocks.len()).to_le_bytes());
    for block in blocks {
        index.extend_from_slice(&block.offset.to_le_bytes());
        index.extend_from_slice(&block.length.to_le_bytes());
        put(&mut index, &[block.first_entry, block.messages, block.bytes]);
    }
    let (bytes, sum) = (index.len() as u64, xxh3_64(&index));
    put(&mut index, &[offset, bytes, sum, offset + bytes + TAIL_BYTES as u64]);
    index.extend_from_slice(&VERSION.to_le_bytes());
    index.extend_from_slice(&[0; 6]);
    index.extend_from_slice(&END_MAGIC);
    index
}

fn length(length: usize) -> u32 {
    u32::try_from(length).expect("the name length is checked, and the block count fits in 32 bits")
}

/// Location and checksum of the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tail {
    pub(super) index: u64,
    pub(super) index_bytes: u64,
    sum: u64,
}

impl Tail {
    /// Decodes the last bytes of an object whose length is `object`.
    pub(super) fn decode(bytes: &[u8], object: u64) -> Result<Self, ObjectError> {
        let at = object.saturating_sub(bytes.len() as u64);
        let mut input = Decoder::new(bytes, at);
        let (index, index_bytes, sum, length) = (input.u64()?, input.u64()?, input.u64()?, input.u64()?);
        let mut end = Decoder::new(input.rest(), at + 32);
        if end.rest().len() != 16 || end.rest()[8..] != END_MAGIC {
            return Err(ObjectError::NotAnObject("it does not end with WEIREND1 (is it truncated?)"));
        }
        version(&mut end)?;
        if length != object {
            let problem = format!("the object has {object} bytes but declares {length}");
            return Err(ObjectError::damaged(at, problem));
        }
        let end = index.checked_add(index_bytes).and_then(|end| end.checked_add(TAIL_BYTES as u64));
        if end != Some(object) || index < PRELUDE_BYTES as u64 {
            return Err(ObjectError::damaged(at, "the index is not located between the blocks and the tail"));
        }
        Ok(Self { index, index_bytes, sum })
    }

    /// Decodes the index, and checks that blocks are contiguous and entries are in order.
    pub(super) fn decode_index(&self, bytes: &[u8]) -> Result<(ObjectMetadata, Vec<BlockInfo>), ObjectError> {
        if xxh3_64(bytes) != self.sum {
            return Err(ObjectError::damaged(self.index, "index checksum mismatch"));
        }
        let mut input = Decoder::new(bytes, self.index);
        let topic = Some(input.u64()?).filter(|topic| *topic != u64::MAX).map(TopicId);
        let (ledger, created_at, closed_at) = (input.u64()?, input.u64()?, input.u64()?);
        let (before, contents) = (input.counts()?, input.counts()?);
        let name = input.text()?;
        let count = input.u32()? as usize;
        if input.rest().len() != count.saturating_mul(BLOCK_INFO_BYTES) {
            let problem =
                format!("the index declares {count} blocks but has {} bytes for them", input.rest().len());
            return Err(ObjectError::damaged(input.at, problem));
        }
        let metadata = ObjectMetadata { topic, name, ledger, created_at, closed_at, before, contents };
        let mut blocks: Vec<BlockInfo> = Vec::with_capacity(count);
        let mut next = PRELUDE_BYTES as u64;
        for _ in 0..count {
            let at = input.at;
            let block = BlockInfo {
                offset: input.u64()?,
                length: input.u32()?,
                first_entry: input.u64()?,
                messages: input.u64()?,
                bytes: input.u64()?,
            };
            let follows = match blocks.last() {
                None => (block.first_entry, block.messages, block.bytes) == (0, 0, 0),
                Some(last) => {
                    last.first_entry < block.first_entry
                        && last.messages <= block.messages
                        && last.bytes <= block.bytes
                }
            };
            let fits = block.offset == next && (block.length as usize) >= BLOCK_HEADER_BYTES;
            let inside = block.first_entry < contents.entries
                && block.messages <= contents.messages
                && block.bytes <= contents.bytes;
            if !(follows && fits && inside) {
                return Err(ObjectError::damaged(
                    at,
                    "a block in the index does not follow the previous block",
                ));
            }
            next += u64::from(block.length);
            blocks.push(block);
        }
        if next != self.index || blocks.is_empty() != (contents.entries == 0) {
            return Err(ObjectError::damaged(self.index, "the blocks in the index do not cover the object"));
        }
        Ok((metadata, blocks))
    }
}

/// Decoder for the remaining bytes, with their offset in the object.
pub(super) struct Decoder<'a> {
    bytes: &'a [u8],
    at: u64,
}

impl<'a> Decoder<'a> {
    pub(super) fn new(bytes: &'a [u8], at: u64) -> Self {
        Self { bytes, at }
    }

    pub(super) fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], ObjectError> {
        Ok(self.slice(N)?.try_into().expect("the slice has N bytes"))
    }

    pub(super) fn u32(&mut self) -> Result<u32, ObjectError> {
        Ok(u32::from_le_bytes(self.take()?))
    }

    fn u64(&mut self) -> Result<u64, ObjectError> {
        Ok(u64::from_le_bytes(self.take()?))
    }

    fn zeros<const N: usize>(&mut self) -> Result<(), ObjectError> {
        let at = self.at;
        if self.take::<N>()? == [0; N] {
            return Ok(());
        }
        Err(ObjectError::damaged(at, "reserved bytes are not zero"))
    }

    pub(super) fn slice(&mut self, bytes: usize) -> Result<&'a [u8], ObjectError> {
        let Some(head) = self.bytes.split_off(..bytes) else {
            let problem = format!("expected {bytes} more bytes, found {}", self.bytes.len());
            return Err(ObjectError::damaged(self.at, problem));
        };
        self.at += bytes as u64;
        Ok(head)
    }

    fn counts(&mut self) -> Result<Counts, ObjectError> {
        Ok(Counts { entries: self.u64()?, messages: self.u64()?, bytes: self.u64()? })
    }

    fn text(&mut self) -> Result<String, ObjectError> {
        let at = self.at;
        let bytes = self.u32()? as usize;
        if bytes > MAX_NAME_BYTES || bytes > self.bytes.len() {
            return Err(ObjectError::damaged(
                at,
                format!("a topic name of {bytes} bytes is too long or truncated"),
            ));
        }
        let text = String::from_utf8(self.slice(bytes)?.to_vec());
        text.map_err(|_not_utf8| ObjectError::damaged(at, "the topic name is not valid UTF-8"))
    }
}

/// Recomputes the checksums of an object that a test has modified.
#[cfg(test)]
pub(super) fn recompute_checksums(object: &mut [u8]) -> Option<()> {
    let number = |object: &[u8], at: usize| -> Option<u64> {
        Some(u64::from_le_bytes(object.get(at..at.checked_add(8)?)?.try_into().ok()?))
    };
    let tail = object.len().checked_sub(TAIL_BYTES)?;
    let index = usize::try_from(number(object, tail)?).ok()?;
    let bytes = usize::try_from(number(object, tail + 8)?).ok()?;
    let sum = xxh3_64(object.get(index..index.checked_add(bytes)?)?);
    let end = object.len() as u64;
    object[tail + 16..tail + 24].copy_from_slice(&sum.to_le_bytes());
    object[tail + 24..tail + 32].copy_from_slice(&end.to_le_bytes());
    let mut at = PRELUDE_BYTES;
    while at.checked_add(BLOCK_HEADER_BYTES)? <= index {
        let stored = u32::from_le_bytes(object.get(at + 20..at + 24)?.try_into().ok()?) as usize;
        let sum = checksum(object.get(at..at + 24)?, object.get(at + 32..(at + 32).checked_add(stored)?)?);
        object[at + 24..at + 32].copy_from_slice(&sum.to_le_bytes());
        at += BLOCK_HEADER_BYTES + stored;
    }
    Some(())
}
