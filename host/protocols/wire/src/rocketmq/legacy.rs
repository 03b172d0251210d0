//! Conversion of stored messages for older clients.
//!
//! A client that cannot decode a message silently drops it and the rest of the pull response. Clients before
//! 5.0 support only zlib, and clients before 4.6 cannot decode IPv6 addresses.

use std::net::{Ipv4Addr, SocketAddr};

use bytes::{Bytes, BytesMut};

use super::compression::{CompressionError, to_plain_or_zlib};
use super::message::{Message, MessageError, sys_flag};

/// The first version that decodes IPv6 addresses: 4.6.0.
const IPV6_VERSION: i32 = 333;

/// The first version that decodes LZ4 and zstd: 5.0.0.
const CODECS_VERSION: i32 = 413;

/// The reason why a message cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// The body cannot be decompressed.
    #[error(transparent)]
    Compression(#[from] CompressionError),
    /// The message is corrupt, or too large after the conversion.
    #[error(transparent)]
    Message(#[from] MessageError),
}

/// Returns whether a client of this version needs the stored message to be [converted](convert).
pub fn needs_conversion(stored: &[u8], version: i32) -> bool {
    Message::sys_flag_of(stored).is_some_and(|flags| {
        let has_ipv6 = flags & (sys_flag::BORN_HOST_V6 | sys_flag::STORE_HOST_V6) != 0;
        lacks_codec(flags, version) || (has_ipv6 && version < IPV6_VERSION)
    })
}

/// Converts a stored message for a client of this version. `limit` is the maximum decompressed size of its
/// body in bytes.
pub fn convert(stored: &[u8], version: i32, limit: usize) -> Result<Bytes, ConversionError> {
    let mut message = Message::decode(&mut &*stored)?;
    let converted;
    if lacks_codec(message.sys_flag, version) {
        converted = to_plain_or_zlib(message.sys_flag, message.body, limit)?;
        let (body, is_compressed) = &converted;
        message.body = body;
        message.sys_flag &= !(sys_flag::COMPRESSED | sys_flag::COMPRESSION_TYPE);
        message.sys_flag |= if *is_compressed { sys_flag::COMPRESSED } else { 0 };
    }
    for host in [&mut message.born_host, &mut message.store_host] {
        if host.is_ipv6() && version < IPV6_VERSION {
            let ip = Some(host.ip().to_canonical()).filter(std::net::IpAddr::is_ipv4);
            *host = SocketAddr::new(ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), host.port());
        }
    }
    let mut out = BytesMut::new();
    message.encode(&mut out)?;
    Ok(out.freeze())
}

fn lacks_codec(flags: i32, version: i32) -> bool {
    let is_new = matches!((flags & sys_flag::COMPRESSION_TYPE) >> 8, 1 | 2);
    version < CODECS_VERSION && flags & sys_flag::COMPRESSED != 0 && is_new
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::rocketmq::compression::decompress;
    use crate::rocketmq::compression::tests::compress;
    use crate::rocketmq::message::MAX_BODY;

    const V4_2_0: i32 = 252;
    const V4_9_8: i32 = 409;
    const LZ4: i32 = 0x101;
    const ZSTD: i32 = 0x201;

    fn stored(host: &str, sys_flag: i32, body: &[u8]) -> Bytes {
        let host = host.parse().unwrap();
        let message = Message {
            queue_id: 3,
            flag: 4,
            queue_offset: 5,
            physical_offset: 6,
            sys_flag,
            born_timestamp: 7,
            born_host: host,
            store_timestamp: 8,
            store_host: host,
            reconsume_times: 9,
            prepared_transaction_offset: 0,
            body,
            topic: "T",
            properties: "a\u{1}1\u{2}",
        };
        let mut out = BytesMut::new();
        message.encode(&mut out).unwrap();
        out.freeze()
    }

    #[test]
    fn newer_codecs_are_decompressed() {
        let (host, body) = ("127.0.0.1:1", b"a weir ".repeat(1000));
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        lz4.write_all(&body).unwrap();
        let plain = stored(host, 0, &body);
        for (flags, compressed) in
            [(LZ4, lz4.finish().unwrap()), (ZSTD, zstd::bulk::compress(&body, 3).unwrap())]
        {
            let message = stored(host, flags, &compressed);
            assert!(needs_conversion(&message, V4_9_8) && !needs_conversion(&message, CODECS_VERSION));
            assert_eq!(convert(&message, V4_9_8, 7000).unwrap(), plain);
            let error = convert(&message, V4_9_8, 6999).unwrap_err();
            assert_eq!(error.to_string(), "the decompressed body exceeds 6999 bytes");
        }
        let zlib = compress(&body);
        for readable in [plain, stored(host, 1, &zlib), stored(host, 0x301, &zlib), Bytes::from("short")] {
            assert!(!needs_conversion(&readable, V4_2_0));
        }
    }

    #[test]
    fn body_too_large_to_send_uncompressed_becomes_zlib() {
        let body = vec![7; MAX_BODY + 1];
        let message = stored("127.0.0.1:1", ZSTD, &zstd::bulk::compress(&body, 3).unwrap());
        let converted = convert(&message, V4_9_8, body.len()).unwrap();
        let (flags, compressed) = Message::body_of(&converted).unwrap();
        assert_eq!(flags, sys_flag::COMPRESSED);
        assert!(decompress(flags, &converted.slice_ref(compressed), body.len()).unwrap() == body);
        assert!(convert(&message, V4_9_8, body.len() - 1).is_err());
    }

    #[test]
    fn ipv6_hosts_become_ipv4() {
        for (host, expected) in [("[::1]:9", "0.0.0.0:9"), ("[::ffff:10.0.0.1]:9", "10.0.0.1:9")] {
            let message = stored(host, 0, b"x");
            assert_eq!(Message::id_of(&message).unwrap().store_host, host.parse().unwrap());
            assert!(needs_conversion(&message, V4_2_0) && !needs_conversion(&message, V4_9_8));
            assert_eq!(convert(&message, V4_2_0, 1).unwrap(), stored(expected, 0, b"x"));
        }
    }

    #[test]
    fn fuzz_converted_messages_need_no_further_conversion() {
        let compressed = zstd::bulk::compress(&b"a weir ".repeat(100), 3).unwrap();
        let seeds =
            [stored("[::1]:1", ZSTD, &compressed).to_vec(), stored("127.0.0.1:1", LZ4, b"none").to_vec()];
        weir_fuzz::fuzz(&seeds, |bytes, _| {
            if needs_conversion(bytes, V4_2_0)
                && let Ok(converted) = convert(bytes, V4_2_0, 4096)
            {
                assert!(!needs_conversion(&converted, V4_2_0));
            }
        });
    }
}
