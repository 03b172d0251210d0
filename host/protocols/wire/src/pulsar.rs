//! The Pulsar binary protocol: frames, commands and stored entries.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`frame`] | Splits a byte stream into frames, and encodes frames |
//! | [`command`] | The commands that frames carry |
//! | [`metadata`] | Producer metadata of entries and messages |
//! | [`entry`] | Reads the messages of a stored entry, rewrites filtered batches, and builds new entries |
//! | [`codec`] | The four compression codecs, with size limits |
//! | [`ack_set`] | Bit set of the unacknowledged messages of a batch |
//!
//! This module only defines [`ServerError`]. The server decides which code to use for which failure.

pub mod ack_set;
pub mod codec;
pub mod command;
pub mod entry;
pub mod frame;
pub mod metadata;
mod protobuf_reader;

pub use command::{Command, ServerError};
pub use entry::{Entry, EntryError, OpenEntry};
pub use frame::{DecodeError, Decoder, Frame, Limits};
pub use metadata::{MessageMetadata, SingleMessageMetadata};

/// The supported protocol version. A server responds with the lower of its own version and the client's.
pub const PROTOCOL_VERSION: i32 = 21;

/// Default maximum size in bytes of a payload with its metadata. Pulsar: `maxMessageSize`.
pub const DEFAULT_MAX_MESSAGE_SIZE: usize = 5 * 1024 * 1024;

/// Allowance for a frame's command and length fields on top of the maximum message size.
///
/// Source: Pulsar `Commands.MESSAGE_SIZE_FRAME_PADDING`.
pub const FRAME_PADDING: usize = 10 * 1024;

/// The request ID of a command that responds to no request: −1 as an unsigned number.
pub const NO_REQUEST: u64 = u64::MAX;
