//! The messages of a broker's pull response, as a stock consumer would see them.

use std::error::Error;

use bytes::{Bytes, BytesMut};
use weir_wire::rocketmq::message::{split_messages, sys_flag, unwrap_batch};
use weir_wire::rocketmq::{Frame, Message};

use crate::gateway::Gateway;

/// The messages of a static topic have the offsets of another queue. This field has the difference to the client's.
pub(super) const OFFSET_DELTA: &str = "offsetDelta";

/// Returns the offset after the first of these messages. A whole batch takes all offsets up to the next message.
pub(super) fn offset_after(messages: &[Bytes]) -> Option<i64> {
    let first = messages.first()?;
    match messages.get(1) {
        Some(next) if Message::sys_flag_of(first)? & sys_flag::INNER_BATCH != 0 => {
            Message::queue_offset_of(next)
        }
        _ => Message::queue_offset_of(first)?.checked_add(1),
    }
}

impl Gateway {
    /// Returns the messages of the response to a pull at offset `from`, with stored batches unwrapped and the client's
    /// offsets. A batch that cannot be unwrapped stays whole, even if it begins before `from`.
    pub(in crate::gateway) fn pulled_messages(
        &self,
        response: &Frame,
        from: i64,
    ) -> Result<Vec<Bytes>, Box<dyn Error>> {
        let delta = response.fields.read::<Option<i64>>(OFFSET_DELTA)?.unwrap_or(0);
        let stored = split_messages(response.body.clone())?;
        let mut messages = Vec::with_capacity(stored.len());
        for mut message in stored {
            if delta != 0
                && let Some((offset, id)) = Message::queue_offset_of(&message).zip(Message::id_of(&message))
            {
                let mut moved = BytesMut::from(&message[..]);
                Message::set_offsets(&mut moved, offset.saturating_add(delta), id.physical_offset);
                message = moved.freeze();
            }
            let Some(inner) = unwrap_batch(&message, self.options.limits.max_decompressed_size) else {
                messages.push(message);
                continue;
            };
            // The broker returns the whole batch for any offset in it.
            let is_new = |it: &Bytes| Message::queue_offset_of(it).is_none_or(|offset| offset >= from);
            messages.extend(inner.into_iter().filter(is_new));
        }
        Ok(messages)
    }
}
