//! A ledger as one object: how an offloaded ledger lies in an object store, or in a file.
//!
//! An object says all that is needed to read it. Its end holds the index, so it is written in one pass and opened
//! with one read of its last bytes; with the index in hand, an entry, or any run of entries, is one ranged read.
//!
//! ```text
//! object = prelude block* index tail          numbers are little-endian
//!
//! prelude (16)  "WEIRLDGR", u16 version, 6 zero bytes
//! block         u64 first entry, u32 entries, u8 codec, 3 zero bytes, u32 bytes unpacked, u32 bytes stored,
//!               u64 checksum of the 24 bytes before it and of what is stored; then what is stored, which unpacks
//!               to: for each entry u32 messages, u32 bytes, the producer's bytes
//! index         u64 topic, u64 ledger, u64 begun, u64 closed (milliseconds since 1970), entries, messages and bytes
//!               (u64 each) that the topic took before the ledger, the same of what the ledger holds,
//!               u32 length and text of the topic's name; then u32 blocks, and for each block
//!               u64 offset in the object, u32 length with its head, u64 first entry, and u64 messages and u64 bytes
//!               of the ledger before it
//! tail (48)     u64 offset of the index, u64 its length, u64 its checksum, u64 length of the object,
//!               u16 version, 6 zero bytes, "WEIREND1"
//! ```
//!
//! Checksums are XXH3 with 64 bits. Blocks lie back to back from byte 16 to the index. Entries count from 0 without
//! gaps, and no entry lies in two blocks. Codecs: 0 as it is, 1 LZ4 (block), 2 Zstandard. A block that does not
//! get smaller is stored as it is, so what producers have compressed costs no time to read.
//!
//! | file | holds |
//! | --- | --- |
//! | [`mod@format`] | the layout: bytes of prelude, block head, index and tail |
//! | [`codec`] | packing and unpacking a block |
//! | [`writer`] | entries → object |
//! | [`reader`] | object → entries, by ranges |
//! | [`mod@verify`] | whether all of an object is as it was written |
//!
//! # Which compression
//!
//! Of 32 MiB, part of `make bench` (`--bench object`), medians of seven turns on a shared machine with two cores, so
//! compare the rows and not with elsewhere: size, then MB of entries a second, written and verified.
//!
//! | | events of 200 B, one an entry | batches of 100 | batches that their producer packed |
//! | --- | --- | --- | --- |
//! | none | 1.05x, 2300, 6100 | 1.00x, 1800, 5200 | 1.00x, 3500, 4700 |
//! | LZ4 | 0.38x, 600, 2200 | 0.36x, 610, 3300 | 1.00x, 1600, 4800 |
//! | Zstandard 1 | 0.23x, 370, 950 | 0.22x, 400, 1600 | 1.00x, 940, 4700 |
//! | Zstandard 3 | 0.23x, 260, 970 | 0.22x, 270, 1200 | 1.00x, 490, 4400 |
//! | Zstandard 6 | 0.21x, 81, 1100 | 0.20x, 87, 1300 | 1.00x, 140, 7300 |
//! | Zstandard 9 | 0.20x, 49, 1200 | 0.19x, 54, 1500 | 1.00x, 140, 8900 |
//!
//! LZ4 is the default: a consumer that catches up waits for unpacking, which is twice as fast as
//! Zstandard's. Zstandard 1 is for those whom bytes cost more than time; higher levels are not worth theirs.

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
pub use format::{BlockInfo, Head, VERSION};
pub use reader::{Index, Plan, Source};
pub use verify::{Verified, verify};
pub use writer::{Writer, Written};

/// The most that a block unpacks to: the largest entry that any weir takes, and its head.
pub const MAX_UNPACKED_BYTES: usize = (1 << 30) + (1 << 20);

/// Why an object cannot be written or read.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ObjectError {
    /// It is something else.
    #[error("this is no ledger of weir's: {0}")]
    NotAnObject(&'static str),
    /// It is of a layout that this weir does not know.
    #[error("object has layout {found}, this weir reads layout {VERSION}")]
    Version {
        /// What it says of itself.
        found: u16,
    },
    /// What is there is not what was written.
    #[error("object is damaged at byte {at}: {what}")]
    Damaged {
        /// What is wrong, and what was expected.
        what: String,
        /// Where, in the object.
        at: u64,
    },
    /// An entry, or a name, is larger than the layout takes.
    #[error("{what} has {bytes} bytes, an object takes {limit}")]
    TooLarge {
        /// What.
        what: &'static str,
        /// Its bytes.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// It could not be read from where it lies, or written there.
    #[error("object cannot be read or written: {0}")]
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
