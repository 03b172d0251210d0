//! The RocketMQ remoting protocol: frames, headers, bodies and stored messages.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`frame`] | Splits a byte stream into frames, and encodes frames, in both header encodings |
//! | [`code`] | Request and response codes |
//! | [`requests`] | Which requests can deliver messages or list topics |
//! | [`fields`] | The string fields of a header, with typed access |
//! | [`header`] | Typed request and response headers |
//! | [`body`] | JSON bodies: heartbeats, routes and group members |
//! | [`json`] | RocketMQ's non-standard JSON dialect |
//! | [`message`] | The stored message format and message IDs |
//! | [`batch`] | The records of a batch send request |
//! | [`properties`] | The encoding of message properties as one string |
//! | [`compression`] | Body compression, with size limits |
//! | [`legacy`] | Converts stored messages for older clients |
//!
//! This module only defines [`ResponseCode`]. The server decides which code to use for which failure.

pub mod batch;
pub mod body;
pub mod code;
pub mod compression;
pub mod fields;
pub mod frame;
pub mod header;
pub mod json;
pub mod legacy;
pub mod message;
pub mod properties;
pub mod requests;

pub use code::{RequestCode, ResponseCode};
pub use fields::{FieldError, Fields};
pub use frame::{Decoder, Encoding, Frame, Language};
pub use message::{Message, MessageId};

/// The reported protocol version: the `MQVersion` ordinal of RocketMQ 4.2.0. Consumers with an SQL92
/// expression require at least 232 in the heartbeat response.
pub const PROTOCOL_VERSION: i32 = 252;

/// Maximum frame size, excluding the four-byte length prefix. RocketMQ: `frameMaxLength`.
pub const MAX_FRAME: usize = 16 * 1024 * 1024;

/// Maximum header size: enough for the longest message properties with every byte escaped, plus the other
/// fields.
pub const MAX_HEADER: usize = 256 * 1024;

/// Maximum number of header fields. RocketMQ's largest header has about twenty.
pub const MAX_FIELDS: usize = 128;

/// Computes the checksum that RocketMQ uses everywhere: CRC-32 with the highest bit cleared. Empty input
/// gives 0.
pub fn crc31(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes) & 0x7fff_ffff
}

#[cfg(test)]
mod golden;
#[cfg(test)]
mod tests {
    use super::crc31;

    #[test]
    fn checksums_match_rocketmq() {
        assert_eq!(crc31(b"123456789"), 1_274_296_614);
        assert_eq!(crc31(b"hello 0"), 552_077_809);
        assert_eq!(crc31(b""), 0);
    }
}
