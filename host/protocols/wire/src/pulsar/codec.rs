//! Payload compression codecs, with limits on the decompressed size.
//!
//! LZ4 and Snappy payloads are raw blocks without framing, except for the Rust client's Snappy. ZLIB has its
//! header, and ZSTD is one frame.
//!
//! Source: Pulsar `org.apache.pulsar.common.compression`.

use std::cell::RefCell;
use std::io::{Read, Write};

use bytes::Bytes;
use flate2::write::ZlibEncoder;
use flate2::{Compression, Decompress, FlushDecompress, Status};
use zstd::bulk::{Compressor, Decompressor};

use super::command::CompressionType;

/// Default maximum size in bytes of a decompressed payload. It exceeds the maximum message size, because
/// producers compress before the size is checked.
pub const MAX_UNCOMPRESSED_SIZE: usize = 64 * 1024 * 1024;

/// Maximum expansion ratio of LZ4 and Snappy, which need the whole output allocated in advance. One byte of
/// LZ4 copies at most 255 bytes, and three bytes of Snappy copy 64, so a larger declared size must be wrong.
const MAX_BLOCK_GROWTH: usize = 256;

/// The same for ZLIB, in which two bits copy at most 258 bytes.
const MAX_ZLIB_GROWTH: usize = 1032;

/// ZSTD's level 3, the default of all clients.
const ZSTD_LEVEL: i32 = 3;

thread_local! {
    // Creating a context takes longer than a small message does. None retains any data that affects the next.
    static ZLIB_READER: RefCell<Decompress> = RefCell::new(Decompress::new(true));
    static ZSTD_READER: RefCell<Decompressor<'static>> = RefCell::default();
    static ZSTD_WRITER: RefCell<Compressor<'static>> =
        RefCell::new(Compressor::new(ZSTD_LEVEL).expect("the level is valid"));
}

/// The reason why a payload cannot be compressed or decompressed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the message of each variant describes its fields")]
pub enum CodecError {
    /// The declared size exceeds the limit.
    #[error("the decompressed payload has {declared} bytes; the limit is {limit}")]
    TooLarge { declared: usize, limit: usize },
    /// The decompressed size differs from the declared size. `actual` may be only a bound on it.
    #[error("the decompressed payload has {actual} bytes, but its metadata declares {declared}")]
    Size { declared: usize, actual: usize },
    /// The payload is not valid for its declared codec.
    #[error("the payload is not valid {compression:?} data")]
    Corrupt { compression: CompressionType, source: Box<dyn std::error::Error + Send + Sync> },
}

/// Decompresses a payload whose metadata declares `size` bytes, up to `limit`. An uncompressed payload is
/// returned unchanged and `size` is ignored, because not all clients set it.
pub fn decompress(
    compression: CompressionType,
    compressed: Bytes,
    size: usize,
    limit: usize,
) -> Result<Bytes, CodecError> {
    let decompressed = match compression {
        CompressionType::None => return Ok(compressed),
        _ if size > limit => return Err(CodecError::TooLarge { declared: size, limit }),
        CompressionType::Lz4 => lz4(&compressed, size)?,
        CompressionType::Snappy => snappy(&compressed, size)?,
        CompressionType::Zlib => ZLIB_READER.with_borrow_mut(|reader| zlib(reader, &compressed, size))?,
        CompressionType::Zstd => ZSTD_READER
            .with_borrow_mut(|reader| reader.decompress(&compressed, size))
            .map_err(corrupt(compression))?,
    };
    match decompressed.len() {
        actual if actual == size => Ok(decompressed.into()),
        actual => Err(CodecError::Size { declared: size, actual }),
    }
}

/// Compresses the filtered part of a payload in the same format as the `original`.
///
/// # Errors
/// When the payload is too large for the codec.
pub fn compress_as(
    compression: CompressionType,
    original: &[u8],
    payload: &Bytes,
) -> Result<Bytes, CodecError> {
    if compression != CompressionType::Snappy || !original.starts_with(SNAPPY_STREAM_MAGIC) {
        return compress(compression, payload);
    }
    let mut compressed = Vec::new();
    let mut encoder = snap::write::FrameEncoder::new(&mut compressed);
    encoder.write_all(payload).and_then(|()| encoder.flush()).map_err(corrupt(compression))?;
    drop(encoder);
    Ok(compressed.into())
}

/// Compresses a payload.
///
/// # Errors
/// When the payload is too large for the codec.
pub fn compress(compression: CompressionType, payload: &Bytes) -> Result<Bytes, CodecError> {
    Ok(match compression {
        CompressionType::None => payload.clone(),
        CompressionType::Lz4 => {
            lz4::block::compress(payload, None, false).map_err(corrupt(compression))?.into()
        }
        CompressionType::Snappy => {
            snap::raw::Encoder::new().compress_vec(payload).map_err(corrupt(compression))?.into()
        }
        CompressionType::Zlib => {
            // The default level takes six times as long, for a sixth fewer bytes.
            let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(payload).and_then(|()| encoder.finish()).map_err(corrupt(compression))?.into()
        }
        CompressionType::Zstd => ZSTD_WRITER
            .with_borrow_mut(|writer| writer.compress(payload))
            .map_err(corrupt(compression))?
            .into(),
    })
}

fn lz4(compressed: &[u8], size: usize) -> Result<Vec<u8>, CodecError> {
    check_growth(compressed, size)?;
    let mut decompressed = vec![0; size];
    let actual = lz4_flex::block::decompress_into(compressed, &mut decompressed)
        .map_err(corrupt(CompressionType::Lz4))?;
    decompressed.truncate(actual);
    Ok(decompressed)
}

/// The magic bytes of the Snappy frame format. The Rust client sends and reads only this format; all other
/// clients use a raw block.
const SNAPPY_STREAM_MAGIC: &[u8] = b"\xff\x06\0\0sNaPpY";

fn snappy(compressed: &[u8], size: usize) -> Result<Vec<u8>, CodecError> {
    if compressed.starts_with(SNAPPY_STREAM_MAGIC) {
        let mut decompressed = Vec::new();
        let mut stream = snap::read::FrameDecoder::new(compressed).take(size as u64 + 1);
        stream.read_to_end(&mut decompressed).map_err(corrupt(CompressionType::Snappy))?;
        return Ok(decompressed);
    }
    check_growth(compressed, size)?;
    // The block declares its own size, and the decoder allocates that much.
    let actual = snap::raw::decompress_len(compressed).map_err(corrupt(CompressionType::Snappy))?;
    if actual != size {
        return Err(CodecError::Size { declared: size, actual });
    }
    snap::raw::Decoder::new().decompress_vec(compressed).map_err(corrupt(CompressionType::Snappy))
}

fn zlib(reader: &mut Decompress, compressed: &[u8], size: usize) -> Result<Vec<u8>, CodecError> {
    reader.reset(true);
    // One byte more than declared detects excess data.
    let mut decompressed = vec![0; size.min(compressed.len().saturating_mul(MAX_ZLIB_GROWTH)) + 1];
    let progress = |reader: &Decompress| (reader.total_in() as usize, reader.total_out() as usize);
    loop {
        let (read, written) = progress(reader);
        let status = reader
            .decompress(&compressed[read..], &mut decompressed[written..], FlushDecompress::None)
            .map_err(corrupt(CompressionType::Zlib))?;
        let after = progress(reader);
        // The Java client flushes its streams but never finishes them. The size check detects truncation.
        if status == Status::StreamEnd || after == (read, written) || after.1 == decompressed.len() {
            decompressed.truncate(after.1);
            return Ok(decompressed);
        }
    }
}

fn check_growth(compressed: &[u8], size: usize) -> Result<(), CodecError> {
    let max_size = compressed.len().saturating_mul(MAX_BLOCK_GROWTH);
    if size > max_size {
        return Err(CodecError::Size { declared: size, actual: max_size });
    }
    Ok(())
}

fn corrupt<E>(compression: CompressionType) -> impl FnOnce(E) -> CodecError
where
    E: std::error::Error + Send + Sync + 'static,
{
    move |source| CodecError::Corrupt { compression, source: Box::new(source) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODECS: [CompressionType; 4] =
        [CompressionType::Lz4, CompressionType::Zlib, CompressionType::Zstd, CompressionType::Snappy];

    fn text() -> Bytes {
        "a weir lets the right water through; ".repeat(100).into()
    }

    #[test]
    fn compression_round_trips() {
        for compression in CODECS {
            for payload in [Bytes::new(), text(), text().repeat(100).into(), vec![0; 1 << 20].into()] {
                let compressed = compress(compression, &payload).unwrap();
                let decompressed =
                    decompress(compression, compressed.clone(), payload.len(), 1 << 20).unwrap();
                assert_eq!(decompressed, payload, "{compression:?}");
            }
        }
    }

    #[test]
    fn zlib_stream_may_be_unfinished_but_not_truncated() {
        let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&text()).unwrap();
        encoder.flush().unwrap();
        let flushed = Bytes::copy_from_slice(encoder.get_ref());
        assert_eq!(
            decompress(CompressionType::Zlib, flushed.clone(), text().len(), 1 << 20).unwrap(),
            text()
        );
        let truncated = flushed.slice(..flushed.len() / 2);
        assert!(decompress(CompressionType::Zlib, truncated, text().len(), 1 << 20).is_err());
    }

    #[test]
    fn snappy_frame_format_is_preserved() {
        let stream = compress_as(CompressionType::Snappy, SNAPPY_STREAM_MAGIC, &text()).unwrap();
        assert!(stream.starts_with(SNAPPY_STREAM_MAGIC));
        assert_eq!(
            decompress(CompressionType::Snappy, stream.clone(), text().len(), 1 << 20).unwrap(),
            text()
        );
        assert!(decompress(CompressionType::Snappy, stream.clone(), text().len() - 1, 1 << 20).is_err());
        let block = compress(CompressionType::Snappy, &text()).unwrap();
        assert_eq!(compress_as(CompressionType::Snappy, &block, &text()).unwrap(), block);
    }

    #[test]
    fn declared_size_over_limit_is_rejected() {
        for compression in CODECS {
            let compressed = compress(compression, &text()).unwrap();
            let error = decompress(compression, compressed.clone(), text().len(), 100).unwrap_err();
            assert!(matches!(error, CodecError::TooLarge { declared: 3700, limit: 100 }), "{error:?}");
        }
    }

    #[test]
    fn size_mismatch_is_rejected() {
        for compression in CODECS {
            let compressed = compress(compression, &text()).unwrap();
            for declared in [0, 10, 3699, 3701] {
                assert!(
                    decompress(compression, compressed.clone(), declared, 1 << 20).is_err(),
                    "{compression:?}"
                );
            }
        }
    }

    #[test]
    fn random_bytes_are_rejected() {
        let noise = Bytes::from_static(&[0xc3, 0x91, 0x17, 0xfe, 0x00, 0x42, 0x99]);
        for compression in CODECS {
            let error = decompress(compression, noise.clone(), 1000, 1 << 20).unwrap_err();
            assert!(matches!(error, CodecError::Corrupt { .. } | CodecError::Size { .. }), "{error:?}");
        }
    }

    #[test]
    fn payload_after_a_damaged_one_is_read() {
        for compression in CODECS {
            let (compressed, size) = (compress(compression, &text()).unwrap(), text().len());
            for (damaged, declared) in
                [(compressed.slice(..compressed.len() / 2), size), (compressed.clone(), 10)]
            {
                assert!(decompress(compression, damaged, declared, 1 << 20).is_err(), "{compression:?}");
                assert_eq!(decompress(compression, compressed.clone(), size, 1 << 20).unwrap(), text());
            }
            assert_eq!(compress(compression, &text()).unwrap(), compressed, "{compression:?}");
        }
    }

    #[test]
    fn small_block_cannot_cause_large_allocation() {
        let compressed = Bytes::from_static(&[0x1f, 0x61]);
        for compression in [CompressionType::Lz4, CompressionType::Snappy] {
            let error = decompress(compression, compressed.clone(), 1 << 25, 1 << 26).unwrap_err();
            assert!(matches!(error, CodecError::Size { actual: 512, .. }), "{error:?}");
        }
    }

    #[test]
    fn size_is_ignored_without_compression() {
        assert_eq!(decompress(CompressionType::None, text(), 0, 1).unwrap(), text());
    }
}
