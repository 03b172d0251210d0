//! Commands to frames on their way out.

use bytes::{Bytes, BytesMut};
use weir_wire::pulsar::command::{Command, CommandError, CommandMessage, CommandSuccess, KeyValue};
use weir_wire::pulsar::{FRAME_PADDING, ServerError, frame};

use std::collections::BTreeMap;

use super::Service;
use super::outbox::Outgoing;
use crate::kept::keeping;

/// The largest frame that clients accept, its length field included. They close a connection that sends a larger one.
pub(super) fn max_frame_bytes(service: &Service) -> usize {
    service.limits.max_message_size.bytes() + FRAME_PADDING
}

/// The frame of a command alone.
pub(super) fn simple(command: impl Into<Command>) -> Outgoing {
    let mut head = BytesMut::new();
    frame::encode(&command.into(), &mut head);
    Outgoing::from(head.freeze())
}

/// The same frame, which now holds `kept` until it has been written.
pub(super) fn holding(frame: Outgoing, kept: impl Send + 'static) -> Outgoing {
    Outgoing { head: keeping(frame.head, kept), body: frame.body }
}

/// The frame of a command with names in the field `tag` of its body, written once from where they lie. It keeps
/// `kept` until it is written.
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

/// The frame of a delivery; the entry is shared, not copied.
pub(super) fn message(command: CommandMessage, entry: Bytes) -> Outgoing {
    let mut head = BytesMut::new();
    frame::encode_header(&command.into(), entry.len(), &mut head);
    Outgoing { head: head.freeze(), body: entry }
}

/// "Done."
pub(super) fn success(request_id: u64) -> Outgoing {
    simple(CommandSuccess { request_id, schema: None })
}

/// "No", for one request.
pub(super) fn error(request_id: u64, error: ServerError, message: String) -> Outgoing {
    simple(CommandError { request_id, error: error as i32, message })
}

/// Properties as the rooms below take them; the last one of a name stands, as in Pulsar.
pub(super) fn properties(pairs: Vec<KeyValue>) -> BTreeMap<String, String> {
    pairs.into_iter().map(|pair| (pair.key, pair.value)).collect()
}
