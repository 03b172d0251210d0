//! The RocketMQ remoting protocol: frames, headers, bodies, stored messages.
//!
//! | module | does |
//! | --- | --- |
//! | [`frame`] | cuts a stream of bytes into frames, and writes frames; both header encodings |
//! | [`code`] | the numbers of requests and responses |
//! | [`fields`] | the named texts of a header, and reading typed values from them |
//! | [`header`] | the typed headers of requests and responses |
//! | [`body`] | bodies in JSON: heartbeats, routes, members of a group |
//! | [`json`] | the JSON that RocketMQ writes, which is not always JSON |
//! | [`message`] | a stored message, and the ids that are made of it |
//! | [`batch`] | the records of a batch of messages that is sent |
//! | [`properties`] | the properties of a message, in one text |
//! | [`compression`] | packed bodies, with bounds |
//! | [`legacy`] | converts stored messages for older clients |
//!
//! Which code stands for which failure is the server's business: here is only [`ResponseCode`].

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

pub use code::{RequestCode, ResponseCode};
pub use fields::{FieldError, Fields};
pub use frame::{Decoder, Encoding, Frame, Language, Limits};
pub use message::{Message, MessageId};

/// The version that is spoken here, as an ordinal of RocketMQ's `MQVersion`: that of 4.2.0. Consumers with an
/// SQL92 expression want at least 232 in the answer to their heartbeat.
pub const PROTOCOL_VERSION: i32 = 252;

/// The largest frame, without its first four bytes. RocketMQ: `frameMaxLength`.
pub const MAX_FRAME: usize = 16 * 1024 * 1024;

/// The largest header: the longest properties of a message, with each byte escaped, and room for the rest.
pub const MAX_HEADER: usize = 256 * 1024;

/// The most fields of a header. The longest that RocketMQ knows has about twenty.
pub const MAX_FIELDS: usize = 128;

/// The checksum that RocketMQ uses everywhere: CRC-32 without its highest bit. Nothing has 0.
pub fn crc31(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes) & 0x7fff_ffff
}

#[cfg(test)]
mod golden;
#[cfg(test)]
mod tests {
    use super::crc31;

    #[test]
    fn checksums_are_those_of_rocketmq() {
        assert_eq!(crc31(b"123456789"), 1_274_296_614);
        assert_eq!(crc31(b"hello 0"), 552_077_809);
        assert_eq!(crc31(b""), 0);
    }
}
