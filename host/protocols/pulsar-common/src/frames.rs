//! Encoding of outbound commands as frames.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use weir_net::Limits;
use weir_net::memory::with_guard;
use weir_net::outbox::OutboundFrame;
use weir_pipeline::ConsumerEntry;
use weir_wire::pulsar::command::{Command, CommandError, CommandMessage, CommandSuccess, KeyValue};
use weir_wire::pulsar::entry::deliverable;
use weir_wire::pulsar::{FRAME_PADDING, ServerError, frame};

/// Returns the maximum frame size that clients accept, including the length field. They close the connection
/// on a larger frame.
pub fn max_frame_bytes(limits: &Limits) -> usize {
    limits.max_message_size.bytes() + FRAME_PADDING
}

/// Encodes a command without a payload.
pub fn simple(command: impl Into<Command>) -> OutboundFrame {
    let mut head = BytesMut::new();
    frame::encode(&command.into(), &mut head);
    OutboundFrame::from(head.freeze())
}

/// Attaches `guard` to a frame, to be dropped once the frame has been written.
pub fn attach_guard(frame: OutboundFrame, guard: impl Send + 'static) -> OutboundFrame {
    OutboundFrame { head: with_guard(frame.head, guard), body: frame.body }
}

/// Encodes a command with `names` in field `tag` of its body, without an intermediate copy. `guard` is
/// dropped once the frame has been written.
pub fn with_names<'n>(
    command: impl Into<Command>,
    tag: u32,
    names: impl Iterator<Item = &'n str> + Clone,
    guard: impl Send + 'static,
) -> OutboundFrame {
    let mut head = BytesMut::new();
    frame::encode_with_strings(&command.into(), tag, names, &mut head);
    OutboundFrame::from(with_guard(head.freeze(), guard))
}

/// Encodes a delivery. The entry is shared, not copied.
pub fn message(command: CommandMessage, entry: &ConsumerEntry) -> OutboundFrame {
    // Some clients interpret the first bytes of every entry as a checksum.
    let entry = deliverable(entry).unwrap_or_else(|_truncated| Bytes::clone(entry));
    let mut head = BytesMut::new();
    frame::encode_header(&command.into(), entry.len(), &mut head);
    OutboundFrame { head: head.freeze(), body: entry }
}

/// Encodes the response to a request that has succeeded.
pub fn success(request_id: u64) -> OutboundFrame {
    simple(CommandSuccess { request_id, schema: None })
}

/// Encodes the response to a request that has failed.
pub fn error(request_id: u64, error: ServerError, message: String) -> OutboundFrame {
    simple(CommandError { request_id, error: error as i32, message })
}

/// Converts protocol properties to a map. The last value of a duplicate name wins, as in Pulsar.
pub fn properties(pairs: Vec<KeyValue>) -> BTreeMap<String, String> {
    pairs.into_iter().map(|pair| (pair.key, pair.value)).collect()
}
