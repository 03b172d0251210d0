//! Message body compression, with limits on the decompressed size.
//!
//! Source: RocketMQ `MessageSysFlag`, and `CompressionType` of 5.x. Earlier versions use only zlib.

use std::io::{self, Read};

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::ZlibDecoder;
use flate2::read::ZlibEncoder;
use lz4_flex::frame::FrameDecoder;

use super::message::{MAX_BODY, sys_flag};

/// The default zlib level of producers.
const ZLIB_LEVEL: u32 = 5;

/// The reason why a body cannot be decompressed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum CompressionError {
    #[error("the decompressed body exceeds {limit} bytes")]
    TooLarge { limit: usize },
    #[error("the body is not valid {codec} data")]
    Corrupt { codec: &'static str, source: io::Error },
    #[error("the body uses unknown compression codec {0}; expected zlib (0, 3), LZ4 (1) or zstd (2)")]
    Unknown(i32),
}

/// Decompresses the body of a message with these flags, to at most `limit` bytes. An uncompressed or empty body is
/// returned unchanged.
pub fn decompress(flags: i32, body: &Bytes, limit: usize) -> Result<Bytes, CompressionError> {
    if flags & sys_flag::COMPRESSED == 0 || body.is_empty() {
        return Ok(body.clone());
    }
    let (decoder, codec) = decoder(flags, body)?;
    let mut decompressed = Vec::new();
    // Read one byte more than the limit, to detect excess data.
    let read = decoder.take(limit as u64 + 1).read_to_end(&mut decompressed);
    read.map_err(|source| CompressionError::Corrupt { codec, source })?;
    if decompressed.len() > limit {
        return Err(CompressionError::TooLarge { limit });
    }
    Ok(decompressed.into())
}

/// Checks that the first `limit` bytes of a compressed body can be decompressed, without retaining them.
///
/// # Errors
/// When the codec is unknown or the body is corrupt.
pub fn verify(flags: i32, body: &[u8], limit: usize) -> Result<(), CompressionError> {
    let (decoder, codec) = decoder(flags, body)?;
    let copied = io::copy(&mut decoder.take(limit as u64), &mut io::sink());
    copied.map(drop).map_err(|source| CompressionError::Corrupt { codec, source })
}

/// Converts a compressed body for a client that supports only zlib. Returns the new body and whether it is
/// compressed, which it is only if it would otherwise exceed [`MAX_BODY`]. A result that still exceeds it is
/// truncated just above that size.
pub(super) fn to_plain_or_zlib(
    flags: i32,
    body: &[u8],
    limit: usize,
) -> Result<(Vec<u8>, bool), CompressionError> {
    const TOO_LARGE: u64 = MAX_BODY as u64 + 1;
    let (decoder, codec) = decoder(flags, body)?;
    let corrupt = |source| CompressionError::Corrupt { codec, source };
    let mut decoder = decoder.take(limit as u64 + 1);
    let mut body = Vec::new();
    (&mut decoder).take(TOO_LARGE).read_to_end(&mut body).map_err(corrupt)?;
    let is_compressed = body.len() > MAX_BODY;
    if is_compressed {
        let plain = io::Cursor::new(std::mem::take(&mut body)).chain(&mut decoder);
        let encoder = ZlibEncoder::new(plain, Compression::new(ZLIB_LEVEL));
        encoder.take(TOO_LARGE).read_to_end(&mut body).map_err(corrupt)?;
    }
    if decoder.limit() == 0 {
        return Err(CompressionError::TooLarge { limit });
    }
    Ok((body, is_compressed))
}

/// Returns a reader for the decompressed body, and the name of its codec.
fn decoder(flags: i32, body: &[u8]) -> Result<(Box<dyn Read + '_>, &'static str), CompressionError> {
    match (flags & sys_flag::COMPRESSION_TYPE) >> 8 {
        0 | 3 => Ok((Box::new(ZlibDecoder::new(body)), "zlib")),
        1 => Ok((Box::new(FrameDecoder::new(body)), "LZ4")),
        2 => match zstd::stream::read::Decoder::with_buffer(body) {
            Ok(decoder) => Ok((Box::new(decoder), "zstd")),
            Err(source) => Err(CompressionError::Corrupt { codec: "zstd", source }),
        },
        other => Err(CompressionError::Unknown(other)),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::io::Write as _;

    use super::*;

    /// Compresses a body with zlib, as a producer does.
    pub(in crate::rocketmq) fn compress(body: &[u8]) -> Bytes {
        let mut compressed = Vec::new();
        ZlibEncoder::new(body, Compression::new(ZLIB_LEVEL)).read_to_end(&mut compressed).unwrap();
        compressed.into()
    }

    const COMPRESSED: i32 = sys_flag::COMPRESSED;

    #[test]
    fn compression_round_trips() {
        let body = Bytes::from("a weir ".repeat(1000));
        let compressed = compress(&body);
        assert_eq!(compressed[0], 0x78, "expected a zlib header, not raw deflate");
        for flags in [COMPRESSED, COMPRESSED | 0x300] {
            assert_eq!(decompress(flags, &compressed, 7000).unwrap(), body);
        }
        let compressed = Bytes::from(zstd::bulk::compress(&body, 3).unwrap());
        assert_eq!(decompress(COMPRESSED | 0x200, &compressed, 7000).unwrap(), body);
        assert_eq!(
            decompress(0, &compressed, 1).unwrap(),
            compressed,
            "an uncompressed body is returned unchanged"
        );
        assert_eq!(decompress(COMPRESSED | 0x100, &lz4(&body), 7000).unwrap(), body);
    }

    fn lz4(body: &[u8]) -> Bytes {
        let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
        encoder.write_all(body).unwrap();
        encoder.finish().unwrap().into()
    }

    #[test]
    fn corrupt_and_truncated_bodies_fail_verification() {
        let body: Vec<u8> = (0..5_000_u32).flat_map(u32::to_be_bytes).collect();
        let zstd = Bytes::from(zstd::bulk::compress(&body, 3).unwrap());
        for (flags, compressed) in
            [(COMPRESSED, compress(&body)), (COMPRESSED | 0x100, lz4(&body)), (COMPRESSED | 0x200, zstd)]
        {
            assert!(verify(flags, &compressed, usize::MAX).is_ok(), "{flags:#x}");
            assert!(verify(flags, &compressed, 100).is_ok(), "{flags:#x}: the limit only ends the check");
            // The last four bytes of an LZ4 frame are its end mark, without which the Java client refuses it too.
            let [half, unfinished] =
                [compressed.len() / 2, compressed.len() - 4].map(|end| &compressed[..end]);
            for bad in [half, unfinished, b"not compressed"] {
                let error = verify(flags, bad, usize::MAX).unwrap_err();
                assert!(matches!(error, CompressionError::Corrupt { .. }), "{flags:#x}: {error:?}");
            }
        }
    }

    #[test]
    fn oversized_corrupt_and_unknown_bodies_are_rejected() {
        let compressed = compress(&[0; 100_000]);
        let error = decompress(COMPRESSED, &compressed, 99_999).unwrap_err();
        assert!(matches!(error, CompressionError::TooLarge { limit: 99_999 }), "{error:?}");
        let error = decompress(COMPRESSED, &Bytes::from_static(b"not zlib"), 100).unwrap_err();
        assert!(matches!(error, CompressionError::Corrupt { codec: "zlib", .. }), "{error:?}");
        let error = decompress(COMPRESSED | 0x400, &compressed, 100).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the body uses unknown compression codec 4; expected zlib (0, 3), LZ4 (1) or zstd (2)"
        );
    }

    #[test]
    fn fuzz_decompressed_size_stays_within_limit() {
        let body = b"a weir ".repeat(100);
        let seeds = [compress(&body).to_vec(), lz4(&body).to_vec(), zstd::bulk::compress(&body, 3).unwrap()];
        weir_fuzz::fuzz(&seeds, |bytes, _| {
            for flags in [COMPRESSED, COMPRESSED | 0x100, COMPRESSED | 0x200] {
                if verify(flags, bytes, 1 << 20).is_ok()
                    && let Ok(decompressed) = decompress(flags, &Bytes::copy_from_slice(bytes), 1 << 20)
                {
                    assert!(decompressed.len() <= 1 << 20);
                }
            }
        });
    }
}
