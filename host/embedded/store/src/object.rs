//! Object format of an offloaded ledger, in an object store or in a file.
//!
//! An object is self-describing. The index is at the end, so an object is written in one pass and opened with
//! one read of its last bytes. With the index, any entry or range of entries takes one ranged read.
//!
//! ```text
//! object = prelude block* index tail          numbers are little-endian
//!
//! prelude (16)  "WEIRLDGR", u16 version, 6 zero bytes
//! block         u64 first entry, u32 entry count, u8 codec, 3 zero bytes, u32 uncompressed size,
//!               u32 stored size, u64 checksum of the preceding 24 bytes and the stored data; then the
//!               stored data, which decompresses to, for each entry: u32 messages, u32 size, the payload
//! index         u64 topic, u64 ledger, u64 creation time, u64 close time (ms since the Unix epoch);
//!               the topic's entries, messages and bytes (u64 each) before the ledger; the same three
//!               counts for the ledger; u32 length and text of the topic name; u32 block count; then for
//!               each block: u64 offset in the object, u32 length including its header, u64 first entry,
//!               u64 messages and u64 bytes of the ledger before the block
//! tail (48)     u64 index offset, u64 index length, u64 index checksum, u64 object length,
//!               u16 version, 6 zero bytes, "WEIREND1"
//! ```
//!
//! Checksums are 64-bit XXH3. Blocks are contiguous from byte 16 to the index. Entry IDs count from 0 without
//! gaps, and no entry spans two blocks. The codecs are 0 (uncompressed), 1 (LZ4 block format) and 2
//! (Zstandard). A block that does not shrink is stored uncompressed, so data that producers have already
//! compressed needs no decompression.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`mod@format`] | Encoding of the prelude, block header, index and tail |
//! | [`codec`] | Block compression and decompression |
//! | [`writer`] | Writing entries to an object |
//! | [`reader`] | Reading entries with ranged reads |
//! | [`mod@verify`] | Integrity check of a whole object |
//!
//! # Choice of compression
//!
//! These results are from `make bench` (`--bench object`): 32 MiB of data, medians of seven rounds on a
//! shared two-core machine. Compare the rows only with each other. Each cell shows the relative size, then
//! the write and verify throughput in MB of entries per second.
//!
//! | Codec | One 200 B event per entry | Batches of 100 | Batches compressed by the producer |
//! | --- | --- | --- | --- |
//! | none | 1.05x, 2300, 6100 | 1.00x, 1800, 5200 | 1.00x, 3500, 4700 |
//! | LZ4 | 0.38x, 600, 2200 | 0.36x, 610, 3300 | 1.00x, 1600, 4800 |
//! | Zstandard 1 | 0.23x, 370, 950 | 0.22x, 400, 1600 | 1.00x, 940, 4700 |
//! | Zstandard 3 | 0.23x, 260, 970 | 0.22x, 270, 1200 | 1.00x, 490, 4400 |
//! | Zstandard 6 | 0.21x, 81, 1100 | 0.20x, 87, 1300 | 1.00x, 140, 7300 |
//! | Zstandard 9 | 0.20x, 49, 1200 | 0.19x, 54, 1500 | 1.00x, 140, 8900 |
//!
//! LZ4 is the default because catch-up reads wait for decompression, and LZ4 decompresses twice as fast as
//! Zstandard. Use Zstandard 1 if storage cost matters more than speed. Higher levels are not worth their CPU
//! time.

pub mod codec;
pub mod format;
pub mod reader;
pub mod verify;
pub mod writer;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

pub use codec::Compression;
pub use format::{BlockInfo, ObjectMetadata, VERSION};
pub use reader::{ObjectIndex, ObjectSource, ReadPlan};
pub use verify::{VerifiedObject, verify};
pub use writer::{ObjectWriter, WriteSummary};

/// Maximum uncompressed size of a block: the largest entry that any weir configuration accepts, plus its
/// header.
pub const MAX_UNCOMPRESSED_BYTES: usize = (1 << 30) + (1 << 20);

/// An error in writing or reading an object.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the messages describe the fields")]
pub enum ObjectError {
    /// The data is not a weir ledger object.
    #[error("not a weir ledger object: {0}")]
    NotAnObject(&'static str),
    /// The object has an unsupported format version.
    #[error("object has format version {found}, but this weir reads version {VERSION}")]
    Version { found: u16 },
    /// The object is corrupt.
    #[error("object is damaged at byte {at}: {what}")]
    Damaged { what: String, at: u64 },
    /// An entry or a name exceeds the limit of the format.
    #[error("{what} has {bytes} bytes, but the limit in an object is {limit}")]
    TooLarge { what: &'static str, bytes: usize, limit: usize },
    /// An I/O error occurred in the underlying storage.
    #[error("cannot read or write the object: {0}")]
    Io(Arc<io::Error>),
}

impl ObjectError {
    pub(crate) fn damaged(at: u64, what: impl Into<String>) -> Self {
        Self::Damaged { what: what.into(), at }
    }
}

impl From<io::Error> for ObjectError {
    fn from(error: io::Error) -> Self {
        Self::Io(Arc::new(error))
    }
}
