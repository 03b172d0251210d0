//! Stored batches. A topic with `queue.type=BatchCQ` stores a producer's batch as the body of one message.
//!
//! Source: RocketMQ 5 `MessageDecoder.decodeMessage`.

use bytes::{BufMut, Bytes, BytesMut};

use super::{Message, Reader, SYS_FLAG_AT, sys_flag, verify};
use crate::rocketmq::compression::decompress;
use crate::rocketmq::crc31;

/// Returns the messages of a stored batch as ordinary ones, with the fields that a consumer would give them.
///
/// Returns `None` if this is no stored batch, if it is corrupt, or if its messages exceed `limit` bytes.
pub fn unwrap_batch(stored: &Bytes, limit: usize) -> Option<Vec<Bytes>> {
    let flags =
        Message::sys_flag_of(stored).filter(|it| it & sys_flag::STORED_BATCH == sys_flag::STORED_BATCH)?;
    let (envelope, own_properties, declared, total) = Message::decode_fields(stored).ok()?;
    // Each message gets a new checksum below.
    verify(envelope.body, declared).ok()?;
    let topic_at = stored.len() - Message::body_and_rest(stored)?.1.0.len();
    // From the born timestamp to the body's length, and the topic with its length.
    let shared = &stored[SYS_FLAG_AT + 4..topic_at - envelope.body.len() - 4];
    let topic = &stored[topic_at..total - own_properties.len() - 2];
    let batch = decompress(flags, &stored.slice_ref(envelope.body), limit).ok()?;
    let (mut records, mut messages, mut remaining) = (Reader(&batch), Vec::new(), limit);
    while !records.0.is_empty() {
        // Consumers ignore the size, the magic number and the checksum.
        records.bytes(12, "record").ok()?;
        let (flag, body) = (records.i32("flag").ok()?, records.body().ok()?);
        let properties = records.raw_properties().ok()?;
        let size = SYS_FLAG_AT + 4 + shared.len() + 4 + body.len() + topic.len() + 2 + properties.len();
        remaining = remaining.checked_sub(size)?;
        let mut out = BytesMut::with_capacity(size);
        out.put_u32(size as u32);
        out.put_slice(&stored[4..8]);
        out.put_u32(crc31(body));
        out.put_i32(envelope.queue_id);
        out.put_i32(flag);
        out.put_i64(envelope.queue_offset.checked_add(messages.len() as i64)?);
        out.put_i64(envelope.physical_offset);
        out.put_i32(flags & !(sys_flag::STORED_BATCH | sys_flag::COMPRESSED));
        out.put_slice(shared);
        out.put_u32(body.len() as u32);
        out.put_slice(body);
        out.put_slice(topic);
        out.put_u16(properties.len() as u16);
        out.put_slice(properties);
        messages.push(out.freeze());
    }
    Some(messages)
}
