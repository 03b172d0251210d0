//! Helpers for storing and reading messages.
//!
//! Each queue entry is one message, in the wire format of a pull response. Its queue offset and physical
//! offset are not known when it is stored, and are written into a copy of the bytes when it is read.

use bytes::{Bytes, BytesMut};
use weir_broker::BrokerError;
use weir_broker::queues::{Queue, QueueEntry};
use weir_wire::rocketmq::Message;

use super::errors::{ErrorKind, RequestError};
use crate::evaluate::Encoded;

/// Runs disk I/O on a blocking thread.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BrokerError> + Send + 'static,
) -> Result<T, RequestError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => Ok(done?),
        Err(panicked) if panicked.is_panic() => {
            tracing::error!(%panicked, "a blocking task panicked");
            Err(RequestError::internal(&panicked))
        }
        Err(_cancelled) => Err(RequestError::new(ErrorKind::Unavailable, "the broker is stopping")),
    }
}

/// Converts an offset to `i64`. Offsets count messages, so they never reach 2^63.
pub(super) fn signed(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}

pub(super) fn encode(message: &Message<'_>) -> Result<Bytes, RequestError> {
    let mut out = BytesMut::with_capacity(message.encoded_len());
    message.encode(&mut out)?;
    Ok(out.freeze())
}

/// A stored message with its physical offset.
pub(super) struct LocatedEntry {
    pub(super) entry: QueueEntry,
    pub(super) locator: i64,
}

impl LocatedEntry {
    pub(super) fn all(queue: &Queue, entries: Vec<QueueEntry>) -> Vec<Self> {
        entries.into_iter().map(|entry| Self { locator: queue.locator(entry.offset), entry }).collect()
    }
}

impl Encoded for LocatedEntry {
    fn bytes(&self) -> &Bytes {
        &self.entry.bytes
    }

    fn offsets(&self) -> Option<(i64, i64)> {
        Some((signed(self.entry.offset), self.locator))
    }
}

/// Appends a stored message in wire format, filling in the offsets that were unknown when it was stored.
pub(super) fn append_message(queue: &Queue, entry: &QueueEntry, body: &mut BytesMut) {
    let start = body.len();
    body.extend_from_slice(&entry.bytes);
    Message::set_offsets(&mut body[start..], signed(entry.offset), queue.locator(entry.offset));
}

/// Returns the current time in milliseconds since the Unix epoch.
pub(super) fn now() -> i64 {
    signed(weir_model::timestamp(std::time::SystemTime::now()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_is_not_reported_as_a_shutdown() {
        let remark = blocking::<()>(|| panic!("on purpose")).await.unwrap_err().remark;
        assert!(remark.starts_with("the request was aborted: ") && remark.contains("panicked"), "{remark}");
    }
}
