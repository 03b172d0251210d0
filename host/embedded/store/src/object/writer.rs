//! Single-pass object writer.

use std::io::Write;

use super::codec::{self, Compression};
use super::format::{
    self, BLOCK_HEADER_BYTES, BlockHeader, BlockInfo, ENTRY_HEADER_BYTES, MAX_NAME_BYTES, ObjectMetadata,
};
use super::{MAX_UNCOMPRESSED_BYTES, ObjectError};
use crate::entries::Counts;

/// Size at which a block is closed. Compressing a block or reading one entry processes the whole block and
/// occupies a CPU for that time. LZ4's window is no larger than this either.
pub const BLOCK_BYTES: usize = 64 * 1024;

/// Writes an object. It holds one block in memory, plus 36 bytes of index per block.
pub struct ObjectWriter<W> {
    out: W,
    offset: u64,
    metadata: ObjectMetadata,
    compression: Compression,
    blocks: Vec<BlockInfo>,
    open_block: Block,
}

/// Summary of a finished object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteSummary {
    /// Size of the object in bytes.
    pub object_bytes: u64,
    /// Counts of the entries in the object.
    pub contents: Counts,
}

/// Entries that are compressed together.
#[derive(Default)]
pub(crate) struct Block {
    bytes: Vec<u8>,
    /// The ledger's counts before this block.
    before: Counts,
    /// The ledger's counts including this block.
    through: Counts,
}

/// An encoded block, ready to be written.
pub(crate) struct CompressedBlock {
    header: [u8; BLOCK_HEADER_BYTES],
    stored: Vec<u8>,
    /// The same counts as in [`Block`].
    before: Counts,
    pub(crate) through: Counts,
}

impl Block {
    /// Creates an empty block, given the ledger's counts before it.
    pub(crate) fn after(before: Counts) -> Self {
        Self { bytes: Vec::with_capacity(BLOCK_BYTES), before, through: before }
    }

    /// Returns whether an entry of `entry` bytes fits into a block that already has `uncompressed` bytes.
    pub(crate) fn fits(uncompressed: usize, entry: usize) -> bool {
        uncompressed == 0 || uncompressed + ENTRY_HEADER_BYTES + entry <= BLOCK_BYTES
    }

    pub(crate) fn push(&mut self, messages: u32, bytes: &[u8]) -> Result<(), ObjectError> {
        let limit = MAX_UNCOMPRESSED_BYTES - ENTRY_HEADER_BYTES;
        let Some(length) = u32::try_from(bytes.len()).ok().filter(|_| bytes.len() <= limit) else {
            return Err(ObjectError::TooLarge { what: "an entry", bytes: bytes.len(), limit });
        };
        self.bytes.extend_from_slice(&messages.to_le_bytes());
        self.bytes.extend_from_slice(&length.to_le_bytes());
        self.bytes.extend_from_slice(bytes);
        self.through = self.through.plus(Counts::of_entry(messages, bytes));
        Ok(())
    }

    /// Compresses the block. This is the most expensive step, and it is independent of other blocks, so it
    /// can run in parallel.
    pub(crate) fn compress(self, compression: Compression) -> Result<CompressedBlock, ObjectError> {
        let Self { bytes, before, through } = self;
        let (uncompressed, entries) = (to_u32(bytes.len()), through.entries - before.entries);
        let (codec, stored) = codec::compress(bytes, compression)?;
        let header = BlockHeader {
            first_entry: before.entries,
            entries: u32::try_from(entries).expect("the entry count is bounded by the block size"),
            codec,
            uncompressed,
            stored: to_u32(stored.len()),
        };
        Ok(CompressedBlock { header: header.encode(&stored), stored, before, through })
    }
}

fn to_u32(length: usize) -> u32 {
    u32::try_from(length).expect("a block has at most MAX_UNCOMPRESSED_BYTES")
}

impl<W: Write> ObjectWriter<W> {
    /// Starts the object for a ledger. The `contents` of `metadata` are ignored and recomputed.
    ///
    /// # Errors
    /// Fails if `out` cannot be written or the topic name is longer than 64 KiB.
    pub fn new(mut out: W, metadata: ObjectMetadata, compression: Compression) -> Result<Self, ObjectError> {
        let bytes = metadata.name.len();
        if bytes > MAX_NAME_BYTES {
            return Err(ObjectError::TooLarge { what: "the topic name", bytes, limit: MAX_NAME_BYTES });
        }
        let prelude = format::prelude();
        out.write_all(&prelude)?;
        Ok(Self {
            out,
            offset: prelude.len() as u64,
            metadata: ObjectMetadata { contents: Counts::default(), ..metadata },
            compression,
            blocks: Vec::new(),
            open_block: Block::default(),
        })
    }

    /// Appends an entry with its message count and payload.
    ///
    /// # Errors
    /// Fails if `out` cannot be written or the entry exceeds the size limit.
    pub fn push(&mut self, messages: u32, bytes: &[u8]) -> Result<(), ObjectError> {
        if !Block::fits(self.open_block.bytes.len(), bytes.len()) {
            self.close_block()?;
        }
        self.open_block.push(messages, bytes)
    }

    /// Writes the last block, the index and the tail. Returns `out` without flushing it.
    ///
    /// # Errors
    /// Fails if `out` cannot be written.
    pub fn finish(mut self) -> Result<(W, WriteSummary), ObjectError> {
        if !self.open_block.bytes.is_empty() {
            self.close_block()?;
        }
        let end = format::encode_index_and_tail(&self.metadata, &self.blocks, self.offset);
        self.out.write_all(&end)?;
        let summary =
            WriteSummary { object_bytes: self.offset + end.len() as u64, contents: self.metadata.contents };
        Ok((self.out, summary))
    }

    fn close_block(&mut self) -> Result<(), ObjectError> {
        let next = Block::after(self.open_block.through);
        let compressed = std::mem::replace(&mut self.open_block, next).compress(self.compression)?;
        self.append(&compressed)
    }

    /// Appends a block that the caller has already compressed.
    pub(crate) fn append(&mut self, block: &CompressedBlock) -> Result<(), ObjectError> {
        self.out.write_all(&block.header)?;
        self.out.write_all(&block.stored)?;
        let length = to_u32(block.header.len() + block.stored.len());
        let Counts { entries: first_entry, messages, bytes } = block.before;
        self.blocks.push(BlockInfo { offset: self.offset, length, first_entry, messages, bytes });
        self.offset += u64::from(length);
        self.metadata.contents = block.through;
        Ok(())
    }
}
