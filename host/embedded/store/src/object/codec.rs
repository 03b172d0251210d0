//! Block compression and decompression.

use std::fmt;
use std::io::Read;
use std::str::FromStr;

use bytes::Bytes;

use super::ObjectError;

/// Compression setting for writing blocks. Readers use the codec recorded in each block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    None,
    /// LZ4. See [`object`](crate::object) for the measurements that make it the default.
    #[default]
    Lz4,
    /// Zstandard at the given level, from 1 to 19.
    Zstd(i32),
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::Lz4 => f.write_str("lz4"),
            Self::Zstd(level) => write!(f, "zstd:{level}"),
        }
    }
}

impl FromStr for Compression {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let zstd = |level: &str| level.parse().ok().filter(|level| (1..=19).contains(level)).map(Self::Zstd);
        let parsed = match text {
            "none" => Some(Self::None),
            "lz4" => Some(Self::Lz4),
            "zstd" => Some(Self::Zstd(1)),
            _ => text.strip_prefix("zstd:").and_then(zstd),
        };
        let expected = r#""none", "lz4", or "zstd" with a level from 1 to 19, as in "zstd:1""#;
        parsed.ok_or_else(|| format!("unknown compression {text:?}; expected {expected}"))
    }
}

/// The codec of a stored block, with its number in the block header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Codec {
    Uncompressed = 0,
    Lz4 = 1,
    Zstd = 2,
}

impl Codec {
    pub(super) fn from_number(number: u8) -> Option<Self> {
        [Self::Uncompressed, Self::Lz4, Self::Zstd].into_iter().find(|codec| *codec as u8 == number)
    }
}

/// Compresses a block. Returns it uncompressed if compression saves less than one sixteenth.
pub(super) fn compress(
    uncompressed: Vec<u8>,
    compression: Compression,
) -> Result<(Codec, Vec<u8>), ObjectError> {
    let (codec, compressed) = match compression {
        Compression::None => return Ok((Codec::Uncompressed, uncompressed)),
        Compression::Lz4 => (Codec::Lz4, lz4::block::compress(&uncompressed, None, false)?),
        Compression::Zstd(level) => (Codec::Zstd, zstd::bulk::compress(&uncompressed, level)?),
    };
    let saves_enough = compressed.len() <= uncompressed.len() - uncompressed.len() / 16;
    Ok(if saves_enough { (codec, compressed) } else { (Codec::Uncompressed, uncompressed) })
}

/// Decompresses the block at byte offset `at`, which must yield `length` bytes. Memory use is bounded by the
/// actual data, whatever length the block declares.
pub(super) fn decompress(codec: Codec, stored: &[u8], length: usize, at: u64) -> Result<Bytes, ObjectError> {
    let damaged = |problem: String| ObjectError::damaged(at, problem);
    let uncompressed = match codec {
        // Copy the block, because a slice would keep the whole read buffer alive.
        Codec::Uncompressed => Bytes::copy_from_slice(stored),
        Codec::Lz4 => {
            // An LZ4 block expands by a factor of at most 255.
            let Some(length) =
                i32::try_from(length).ok().filter(|_| length <= stored.len().saturating_mul(255))
            else {
                return Err(damaged(format!("{} bytes of LZ4 cannot decompress to {length}", stored.len())));
            };
            let uncompressed = lz4::block::decompress(stored, Some(length));
            uncompressed.map_err(|error| damaged(format!("invalid LZ4 block: {error}")))?.into()
        }
        Codec::Zstd => {
            let mut uncompressed = Vec::with_capacity(length.min(stored.len().saturating_mul(64)));
            let decoder = zstd::Decoder::with_buffer(stored);
            let read =
                decoder.and_then(|decoder| decoder.take(length as u64 + 1).read_to_end(&mut uncompressed));
            read.map_err(|error| damaged(format!("invalid Zstandard block: {error}")))?;
            uncompressed.into()
        }
    };
    if uncompressed.len() != length {
        return Err(damaged(format!(
            "expected a block to decompress to {length} bytes, but got {} or more",
            uncompressed.len()
        )));
    }
    Ok(uncompressed)
}
