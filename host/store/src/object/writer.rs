//! Single-pass object writer.

use std::io::Write;

use super::codec::{self, Compression};
use super::format::{self, BLOCK_HEAD_BYTES, BlockHead, BlockInfo, ENTRY_HEAD_BYTES, Head, MAX_NAME_BYTES};
use super::{MAX_UNPACKED_BYTES, ObjectError};
use crate::entries::Counts;

/// Size at which a block is closed. Compressing a block or reading one entry processes the whole block and
/// occupies a CPU for that time. LZ4's window is no larger than this either.
pub const BLOCK_BYTES: usize = 64 * 1024;

/// Writes an object. It holds one block in memory, plus 36 bytes of index per block.
pub struct Writer<W> {
    out: W,
    at: u64,
    head: Head,
    compression: Compression,
    blocks: Vec<BlockInfo>,
    open: Block,
}

/// Summary of a finished object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// Size of the object in bytes.
    pub object_bytes: u64,
    /// Counts of the entries in the object.
    pub holds: Counts,
}

/// Entries that are compressed together.
#[derive(Default)]
pub(crate) struct Block {
    bytes: Vec<u8>,
    /// The ledger's counts before this block.
    before: Counts,
    /// The ledger's counts including this block.
    holds: Counts,
}

/// An encoded block, ready to be written.
pub(crate) struct Packed {
    head: [u8; BLOCK_HEAD_BYTES],
    stored: Vec<u8>,
    /// The same counts as in [`Block`].
    before: Counts,
    pub(crate) holds: Counts,
}

impl Block {
    /// Creates an empty block, given the ledger's counts before it.
    pub(crate) fn behind(before: Counts) -> Self {
        Self { bytes: Vec::with_capacity(BLOCK_BYTES), before, holds: before }
    }

    /// Returns whether an entry of `entry` bytes fits into a block that already has `uncompressed` bytes.
    pub(crate) fn takes(unpacked: usize, entry: usize) -> bool {
        unpacked == 0 || unpacked + ENTRY_HEAD_BYTES + entry <= BLOCK_BYTES
    }

    /// Appends an entry.
    pub(crate) fn push(&mut self, messages: u32, bytes: &[u8]) -> Result<(), ObjectError> {
        let limit = MAX_UNPACKED_BYTES - ENTRY_HEAD_BYTES;
        let Some(length) = u32::try_from(bytes.len()).ok().filter(|_| bytes.len() <= limit) else {
            return Err(ObjectError::TooLarge { what: "an entry", bytes: bytes.len(), limit });
        };
        self.bytes.extend_from_slice(&messages.to_le_bytes());
        self.bytes.extend_from_slice(&length.to_le_bytes());
        self.bytes.extend_from_slice(bytes);
        let entry = Counts { entries: 1, messages: u64::from(messages), bytes: u64::from(length) };
        self.holds = self.holds.plus(entry);
        Ok(())
    }

    /// Compresses the block. This is the most expensive step, and it is independent of other blocks, so it
    /// can run in parallel.
    pub(crate) fn pack(self, compression: Compression) -> Result<Packed, ObjectError> {
        let Self { bytes, before, holds } = self;
        let (unpacked, entries) = (short(bytes.len()), holds.entries - before.entries);
        let (codec, stored) = codec::pack(bytes, compression)?;
        let head = BlockHead {
            first_entry: before.entries,
            entries: u32::try_from(entries).expect("the entry count is bounded by the block size"),
            codec,
            unpacked,
            stored: short(stored.len()),
        };
        Ok(Packed { head: head.encode(&stored), stored, before, holds })
    }
}

fn short(length: usize) -> u32 {
    u32::try_from(length).expect("a block has at most MAX_UNCOMPRESSED_BYTES")
}

impl<W: Write> Writer<W> {
    /// Starts the object for a ledger. The `contents` of `metadata` are ignored and recomputed.
    ///
    /// # Errors
    /// Fails if `out` cannot be written or the topic name is longer than 64 KiB.
    pub fn new(mut out: W, head: Head, compression: Compression) -> Result<Self, ObjectError> {
        let bytes = head.name.len();
        if bytes > MAX_NAME_BYTES {
            return Err(ObjectError::TooLarge { what: "the topic name", bytes, limit: MAX_NAME_BYTES });
        }
        let prelude = format::prelude();
        out.write_all(&prelude)?;
        Ok(Self {
            out,
            at: prelude.len() as u64,
            head: Head { holds: Counts::default(), ..head },
            compression,
            blocks: Vec::new(),
            open: Block::default(),
        })
    }

    /// Appends an entry with its message count and payload.
    ///
    /// # Errors
    /// Fails if `out` cannot be written or the entry exceeds the size limit.
    pub fn push(&mut self, messages: u32, bytes: &[u8]) -> Result<(), ObjectError> {
        if !Block::takes(self.open.bytes.len(), bytes.len()) {
            self.close_block()?;
        }
        self.open.push(messages, bytes)
    }

    /// Writes the last block, the index and the tail. Returns `out` without flushing it.
    ///
    /// # Errors
    /// Fails if `out` cannot be written.
    pub fn finish(mut self) -> Result<(W, Written), ObjectError> {
        if !self.open.bytes.is_empty() {
            self.close_block()?;
        }
        let end = format::encode_end(&self.head, &self.blocks, self.at);
        self.out.write_all(&end)?;
        let written = Written { object_bytes: self.at + end.len() as u64, holds: self.head.holds };
        Ok((self.out, written))
    }

    /// Returns the output, so that the caller can drain what has been written so far.
    pub fn out(&mut self) -> &mut W {
        &mut self.out
    }

    fn close_block(&mut self) -> Result<(), ObjectError> {
        let next = Block::behind(self.open.holds);
        let packed = std::mem::replace(&mut self.open, next).pack(self.compression)?;
        self.append(&packed)
    }

    /// Appends a block that the caller has already compressed.
    pub(crate) fn append(&mut self, block: &Packed) -> Result<(), ObjectError> {
        self.out.write_all(&block.head)?;
        self.out.write_all(&block.stored)?;
        let length = short(block.head.len() + block.stored.len());
        let Counts { entries: first_entry, messages, bytes } = block.before;
        self.blocks.push(BlockInfo { offset: self.at, length, first_entry, messages, bytes });
        self.at += u64::from(length);
        self.head.holds = block.holds;
        Ok(())
    }
}
