//! Object reader, based on ranged reads. It treats all input as untrusted.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use weir_types::{Position, StoredEntry};

use super::format::{
    BlockHeader, BlockInfo, Decoder, ENTRY_HEADER_BYTES, ObjectMetadata, PRELUDE_BYTES, TAIL_BYTES, Tail,
};
use super::{ObjectError, codec};
use crate::entries::Counts;

/// Size of the first read. It covers the tail and, except for large ledgers, the index.
const INITIAL_READ_BYTES: u64 = 64 * 1024;

/// Random-access storage of an object. All methods block.
pub trait ObjectSource {
    /// Returns the length of the object in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Reads a byte range that is within the object. A short read is an error.
    fn read(&self, range: Range<u64>) -> io::Result<Bytes>;
}

impl ObjectSource for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        let length = usize::try_from(range.end.saturating_sub(range.start)).map_err(io::Error::other)?;
        let mut bytes = vec![0; length];
        self.read_exact_at(&mut bytes, range.start)?;
        Ok(bytes.into())
    }
}

impl ObjectSource for Bytes {
    fn length(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        let at = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
        let range = at(range.start)..at(range.end);
        match self.get(range.clone()) {
            Some(_) => Ok(self.slice(range)),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

/// An object's metadata and block locations, which is all that is needed to read from it. Uses 40 bytes of
/// memory per block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectIndex {
    metadata: ObjectMetadata,
    blocks: Vec<BlockInfo>,
    object_bytes: u64,
}

/// One ranged read and the blocks that it covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadPlan {
    /// Byte range in the object.
    pub bytes: Range<u64>,
    /// Indexes of the blocks in that range.
    pub blocks: Range<usize>,
}

impl ObjectIndex {
    /// Reads the index with one read, or two if it is larger than 64 KiB.
    ///
    /// # Errors
    /// Fails if the source cannot be read or is not a valid object.
    pub fn open(source: &impl ObjectSource) -> Result<Self, ObjectError> {
        let length = source.length()?;
        let min_length = (PRELUDE_BYTES + TAIL_BYTES) as u64;
        if length < min_length {
            return Err(ObjectError::NotAnObject("it is too short"));
        }
        let from = length.saturating_sub(INITIAL_READ_BYTES);
        let end = read(source, from..length)?;
        let tail = Tail::decode(&end[end.len() - TAIL_BYTES..], length)?;
        let index = tail.index..tail.index + tail.index_bytes;
        let (metadata, blocks) = if index.start >= from {
            let at =
                |at: u64| usize::try_from(at - from).expect("the index is within the bytes that were read");
            tail.decode_index(&end[at(index.start)..at(index.end)])?
        } else {
            tail.decode_index(&read(source, index)?)?
        };
        Ok(Self { metadata, blocks, object_bytes: length })
    }

    /// Returns the ledger's metadata.
    pub fn metadata(&self) -> &ObjectMetadata {
        &self.metadata
    }

    /// Returns the blocks, in order.
    pub fn blocks(&self) -> &[BlockInfo] {
        &self.blocks
    }

    /// Returns the size of the object in bytes.
    pub fn object_bytes(&self) -> u64 {
        self.object_bytes
    }

    /// Returns the ledger's counts before a block. For an index past the last block, returns the ledger's
    /// totals.
    pub(crate) fn counts_before_block(&self, block: usize) -> Counts {
        let counts = |block: &BlockInfo| Counts {
            entries: block.first_entry,
            messages: block.messages,
            bytes: block.bytes,
        };
        self.blocks.get(block).map_or(self.metadata.contents, counts)
    }

    pub(crate) fn counts_of_blocks(&self, blocks: Range<usize>) -> Counts {
        self.counts_before_block(blocks.end).since(self.counts_before_block(blocks.start))
    }

    /// Plans one ranged read starting at entry `from`. It covers the block of that entry, and further blocks
    /// as long as each starts within `max_entries` entries of `from` and the total stored size is at most
    /// `max_bytes`. Returns `None` if `from` is past the last entry.
    pub fn plan(&self, from: u64, max_entries: usize, max_bytes: usize) -> Option<ReadPlan> {
        if from >= self.metadata.contents.entries || max_entries == 0 {
            return None;
        }
        let first = self.blocks.partition_point(|block| block.first_entry <= from).checked_sub(1)?;
        let begin = self.blocks[first].offset;
        let entry_limit = from.saturating_add(max_entries as u64);
        let mut end = first + 1;
        while let Some(block) = self.blocks.get(end)
            && block.first_entry < entry_limit
            && block.end() - begin <= max_bytes as u64
        {
            end += 1;
        }
        Some(ReadPlan { bytes: begin..self.blocks[end - 1].end(), blocks: first..end })
    }

    /// Decodes all entries in the bytes read for a [`plan`](Self::plan). Each entry shares the memory of its
    /// block.
    ///
    /// # Errors
    /// Fails if a block is corrupt.
    pub fn decode(&self, plan: &ReadPlan, bytes: &Bytes) -> Result<Vec<StoredEntry>, ObjectError> {
        let mut entries = Vec::new();
        for number in plan.blocks.clone() {
            self.decode_block(number, self.checked_block(plan, bytes, number)?, &mut entries)?;
        }
        Ok(entries)
    }

    /// Returns the topic's cumulative counts before `entry`, given the entries of its block from
    /// [`decode`](Self::decode).
    pub fn before(&self, block: usize, entries: &[StoredEntry], entry: u64) -> Option<Counts> {
        self.blocks.get(block)?;
        let mut counts = self.metadata.before.plus(self.counts_before_block(block));
        for one in entries.iter().take_while(|one| one.position.entry < entry) {
            counts = counts.plus(Counts::of_entry(one.messages, &one.bytes));
        }
        Some(counts)
    }

    /// Returns one block of a planned read, still compressed, after checking its checksum and that its header
    /// matches the index.
    pub(super) fn checked_block(
        &self,
        plan: &ReadPlan,
        bytes: &Bytes,
        number: usize,
    ) -> Result<(BlockHeader, Bytes), ObjectError> {
        let Some(info) = self.blocks.get(number) else {
            return Err(ObjectError::damaged(plan.bytes.start, "the read plan belongs to another object"));
        };
        let from = info.offset.checked_sub(plan.bytes.start).and_then(|from| usize::try_from(from).ok());
        let block = from
            .and_then(|from| Some(from..from.checked_add(info.length as usize)?))
            .filter(|range| range.end <= bytes.len())
            .map(|range| bytes.slice(range));
        let block = block.ok_or_else(|| {
            ObjectError::damaged(info.offset, "the read returned fewer bytes than requested")
        })?;
        let after = self.counts_before_block(number + 1);
        let at = info.offset;
        let (header, stored) = BlockHeader::decode(&block, at)?;
        let end = header.first_entry.checked_add(u64::from(header.entries));
        if header.first_entry != info.first_entry || end != Some(after.entries) {
            return Err(ObjectError::damaged(at, "a block's entry range does not match the index"));
        }
        // Check this before decompressing: callers rely on the index to budget memory.
        let contents = after.since(self.counts_before_block(number));
        let expected = contents
            .entries
            .checked_mul(ENTRY_HEADER_BYTES as u64)
            .and_then(|headers| headers.checked_add(contents.bytes));
        if expected != Some(header.uncompressed.into()) {
            return Err(ObjectError::damaged(at, "a block's uncompressed size does not match the index"));
        }
        Ok((header, stored))
    }

    fn decode_block(
        &self,
        number: usize,
        (header, stored): (BlockHeader, Bytes),
        entries: &mut Vec<StoredEntry>,
    ) -> Result<(), ObjectError> {
        let (at, after) = (self.blocks[number].offset, self.counts_before_block(number + 1));
        let uncompressed = codec::decompress(header.codec, &stored, header.uncompressed as usize, at)?;
        let mut input = Decoder::new(&uncompressed, 0);
        let mut totals = self.counts_before_block(number);
        for _ in 0..header.entries {
            let entry = |input: &mut Decoder<'_>| {
                let (messages, length) = (input.u32()?, input.u32()? as usize);
                let from = uncompressed.len() - input.rest().len();
                input.slice(length)?;
                Ok::<_, ObjectError>((messages, uncompressed.slice(from..from + length)))
            };
            let (messages, bytes) = entry(&mut input)
                .map_err(|_short| ObjectError::damaged(at, "a block ends in the middle of an entry"))?;
            let position = Position { ledger: self.metadata.ledger, entry: totals.entries };
            totals = totals
                .checked_plus(Counts::of_entry(messages, &bytes))
                .ok_or_else(|| ObjectError::damaged(at, "entry counts overflow 64 bits"))?;
            entries.push(StoredEntry { position, messages, bytes });
        }
        if !input.rest().is_empty() || totals != after {
            return Err(ObjectError::damaged(at, "a block's contents do not match the index"));
        }
        Ok(())
    }
}

/// Reads a range and checks that the result has the requested length.
pub(super) fn read(source: &impl ObjectSource, range: Range<u64>) -> Result<Bytes, ObjectError> {
    let (from, expected) = (range.start, range.end - range.start);
    let bytes = source.read(range)?;
    if bytes.len() as u64 != expected {
        return Err(ObjectError::damaged(from, format!("requested {expected} bytes, got {}", bytes.len())));
    }
    Ok(bytes)
}
