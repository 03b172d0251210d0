//! Encoding of outbound commands as frames.

use bytes::{Bytes, BytesMut};
use weir_wire::pulsar::command::{Command, CommandError, CommandMessage, CommandSuccess, KeyValue};
use weir_wire::pulsar::{FRAME_PADDING, ServerError, frame};

use std::collections::BTreeMap;

use super::Service;
use super::outbox::Outgoing;
use crate::kept::keeping;

/// Returns the maximum frame size that clients accept, including the length field. They close the connection
/// on a larger frame.
pub(super) fn max_frame_bytes(service: &Service) -> usize {
    service.limits.max_message_size.bytes() + FRAME_PADDING
}

/// Encodes a command without a payload.
pub(super) fn simple(command: impl Into<Command>) -> Outgoing {
    let mut head = BytesMut::new();
    frame::encode(&command.into(), &mut head);
    Outgoing::from(head.freeze())
}

/// Attaches `guard` to a frame, to be dropped once the frame has been written.
pub(super) fn holding(frame: Outgoing, kept: impl Send + 'static) -> Outgoing {
    Outgoing { head: keeping(frame.head, kept), body: frame.body }
}

/// Encodes a command with `names` in field `tag` of its body, without an intermediate copy. `guard` is
/// dropped once the frame has been written.
pub(super) fn with_names<'n>(
    command: impl Into<Command>,
    tag: u32,
    names: impl Iterator<Item = &'n str> + Clone,
    kept: impl Send + 'static,
) -> Outgoing {
    let mut head = BytesMut::new();
    frame::encode_with_texts(&command.into(), tag, names, &mut head);
    Outgoing::from(keeping(head.freeze(), kept))
}

/// Encodes a delivery. The entry is shared, not copied.
pub(super) fn message(command: CommandMessage, entry: Bytes) -> Outgoing {
    let mut head = BytesMut::new();
    frame::encode_header(&command.into(), entry.len(), &mut head);
    Outgoing { head: head.freeze(), body: entry }
}

/// Encodes a SUCCESS response.
pub(super) fn success(request_id: u64) -> Outgoing {
    simple(CommandSuccess { request_id, schema: None })
}

/// Encodes an ERROR response.
pub(super) fn error(request_id: u64, error: ServerError, message: String) -> Outgoing {
    simple(CommandError { request_id, error: error as i32, message })
}

/// Converts protocol properties to a map. The last value of a duplicate name wins, as in Pulsar.
pub(super) fn properties(pairs: Vec<KeyValue>) -> BTreeMap<String, String> {
    pairs.into_iter().map(|pair| (pair.key, pair.value)).collect()
}
