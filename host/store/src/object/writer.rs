//! Entries → object, in one pass.

use std::io::Write;

use super::codec::{self, Compression};
use super::format::{self, BLOCK_HEAD_BYTES, BlockHead, BlockInfo, ENTRY_HEAD_BYTES, Head, MAX_NAME_BYTES};
use super::{MAX_UNPACKED_BYTES, ObjectError};
use crate::entries::Counts;

/// A block is closed once it has so many bytes. Packing one, or reading one entry, takes the time of all of them, and whoever
/// waits for that processor waits as long; LZ4 looks no further back than that.
pub const BLOCK_BYTES: usize = 64 * 1024;

/// Writes an object. Holds one block in memory, and the index: 36 bytes a block.
pub struct Writer<W> {
    out: W,
    at: u64,
    head: Head,
    compression: Compression,
    blocks: Vec<BlockInfo>,
    open: Block,
}

/// What has been written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// Bytes of the object.
    pub object_bytes: u64,
    /// What is in it.
    pub holds: Counts,
}

/// Entries that are packed together.
#[derive(Default)]
pub(crate) struct Block {
    bytes: Vec<u8>,
    /// What the ledger holds in front of them …
    before: Counts,
    /// … and with them.
    holds: Counts,
}

/// A block as it is written.
pub(crate) struct Packed {
    head: [u8; BLOCK_HEAD_BYTES],
    stored: Vec<u8>,
    /// As [`Block`] has them.
    before: Counts,
    pub(crate) holds: Counts,
}

impl Block {
    /// One that is empty, behind so much.
    pub(crate) fn behind(before: Counts) -> Self {
        Self { bytes: Vec::with_capacity(BLOCK_BYTES), before, holds: before }
    }

    /// Whether an entry of so many bytes goes into a block that unpacks to so many, and not into the next.
    pub(crate) fn takes(unpacked: usize, entry: usize) -> bool {
        unpacked == 0 || unpacked + ENTRY_HEAD_BYTES + entry <= BLOCK_BYTES
    }

    /// Adds the next entry.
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

    /// Takes most of an object's time, and nothing of other blocks: several may be packed at once.
    pub(crate) fn pack(self, compression: Compression) -> Result<Packed, ObjectError> {
        let Self { bytes, before, holds } = self;
        let (unpacked, entries) = (short(bytes.len()), holds.entries - before.entries);
        let (codec, stored) = codec::pack(bytes, compression)?;
        let head = BlockHead {
            first_entry: before.entries,
            entries: u32::try_from(entries).expect("each has a head, and all fit into a block"),
            codec,
            unpacked,
            stored: short(stored.len()),
        };
        Ok(Packed { head: head.encode(&stored), stored, before, holds })
    }
}

fn short(length: usize) -> u32 {
    u32::try_from(length).expect("a block has at most MAX_UNPACKED_BYTES")
}

impl<W: Write> Writer<W> {
    /// Begins the object of a ledger. What `head` says of what it holds is counted anew.
    ///
    /// # Errors
    /// When `out` cannot be written, or the topic's name is longer than 64 KiB.
    pub fn new(mut out: W, head: Head, compression: Compression) -> Result<Self, ObjectError> {
        let bytes = head.name.len();
        if bytes > MAX_NAME_BYTES {
            return Err(ObjectError::TooLarge { what: "a topic's name", bytes, limit: MAX_NAME_BYTES });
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

    /// Adds the next entry: its number of messages and the producer's bytes.
    ///
    /// # Errors
    /// When `out` cannot be written, or the entry is larger than an object takes.
    pub fn push(&mut self, messages: u32, bytes: &[u8]) -> Result<(), ObjectError> {
        if !Block::takes(self.open.bytes.len(), bytes.len()) {
            self.close_block()?;
        }
        self.open.push(messages, bytes)
    }

    /// Writes the rest. Gives back `out`, which is not flushed.
    ///
    /// # Errors
    /// When `out` cannot be written.
    pub fn finish(mut self) -> Result<(W, Written), ObjectError> {
        if !self.open.bytes.is_empty() {
            self.close_block()?;
        }
        let end = format::encode_end(&self.head, &self.blocks, self.at);
        self.out.write_all(&end)?;
        let written = Written { object_bytes: self.at + end.len() as u64, holds: self.head.holds };
        Ok((self.out, written))
    }

    /// What has been written so far, for whoever passes it on and empties it.
    pub fn out(&mut self) -> &mut W {
        &mut self.out
    }

    fn close_block(&mut self) -> Result<(), ObjectError> {
        let next = Block::behind(self.open.holds);
        let packed = std::mem::replace(&mut self.open, next).pack(self.compression)?;
        self.append(&packed)
    }

    /// Adds the next block, for whoever has them packed himself.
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
