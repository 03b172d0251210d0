//! Handler for SEND: validates the entry, publishes it, and sends the receipt once it is durable.

use std::sync::Arc;

use bytes::Bytes;
use weir_broker::{BrokerError, Published};
use weir_pulsar_common::{ClientKind, ConnectionError, RequestError, frames};
use weir_types::Position;
use weir_wire::pulsar::command::{CommandSend, CommandSendError, CommandSendReceipt, MessageIdData};
use weir_wire::pulsar::entry::{Entry, EntryError, verify_checksum};
use weir_wire::pulsar::{FRAME_PADDING, ServerError};

use super::Connection;
use super::producer::ProducerHandle;
use crate::errors::send_refusal;
use crate::outbox::{Closed, OutboundFrame};

/// Maximum number of messages that a batch may declare. Each costs the consumer a permit, and weir a row and
/// an index when the batch is filtered. Clients limit a batch to 1,000 by default.
const MAX_MESSAGES_IN_BATCH: u32 = 100_000;

/// Maximum bytes that a MESSAGE frame adds to an entry, excluding its `ack_set`: two lengths, the command
/// with every number at its widest, and a checksum if the producer sent none.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// Maximum encoded size of one `ack_set` word: a tag and a ten-byte varint.
const ACK_SET_WORD_BYTES: usize = 11;

impl Connection<'_> {
    pub(super) async fn send(&mut self, send: &CommandSend, entry: Bytes) -> Result<(), ConnectionError> {
        let Some(producer) = self.producers.get(&send.producer_id).and_then(ProducerHandle::sender) else {
            // SEND has no request ID to reject. The client resends messages that were in flight when the
            // producer was closed; any other case is a client bug.
            let id = send.producer_id;
            if self.producers.contains_key(&id) || self.closed_producers.contains(&id) {
                return Ok(());
            }
            return Err(ConnectionError::Violation(format!("SEND for unknown producer {id}")));
        };
        let ids = SendIds::new(send, self.kind);
        let messages = match validate(send, &entry, self.service.limits.max_message_size.bytes()) {
            Ok(messages) => messages,
            Err(error) => return Ok(self.receipts.push_ready(ids.error(error)).await?),
        };
        let size = entry.len();
        let limit = self.service.limits.pending_publish.bytes();
        let permits = u32::try_from(size.clamp(1, limit.max(1))).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.publish_permits)
            .acquire_many_owned(permits)
            .await
            .map_err(|_never_closed| Closed)?;
        // The total publish budget is smaller than the sum of the per-connection limits, so connections may
        // wait for each other.
        let reservation = producer.reserve(size).await;
        // The publish order is the call order, regardless of the order in which the futures are polled.
        let published = producer.publish_reserved(reservation, entry, messages);
        // Clone the service rather than its metrics, which would clone sixteen counters per message.
        let service = Arc::clone(self.service);
        let receipt = async move {
            let published = published.await;
            drop(permit);
            match published {
                Ok(Published { position: None }) => Some(ids.receipt(None)),
                Ok(Published { position }) => {
                    service.metrics.published_messages.inc_by(u64::from(messages));
                    service.metrics.published_bytes.inc_by(size as u64);
                    Some(ids.receipt(position))
                }
                // The client gets CLOSE_PRODUCER and resends the message through a new producer.
                Err(BrokerError::Closing(_)) => None,
                Err(error) => Some(ids.error(send_refusal(error))),
            }
        };
        Ok(self.receipts.push(receipt).await?)
    }
}

/// Checks that the entry can be stored and that consumers can receive it. Returns its number of messages.
fn validate(send: &CommandSend, entry: &Bytes, max_message_size: usize) -> Result<u32, RequestError> {
    if send.txnid_least_bits() != 0 || send.txnid_most_bits() != 0 {
        return Err(RequestError::transactions());
    }
    if send.marker() {
        return Err(marker_error());
    }
    if send.message_id.is_some() {
        return Err(RequestError::not_allowed(
            "a SEND with a message_id is for shadow topics, which are not supported",
        ));
    }
    let (parsed, messages) = parse_entry(entry)?;
    // The Java and C++ clients acknowledge such a message as corrupt, without delivering it.
    let payload = parsed.payload().len();
    if payload > max_message_size && !parsed.is_chunk() {
        return Err(RequestError::not_allowed(format!(
            "a payload of {payload} bytes exceeds the maximum message size of {max_message_size} \
             (limits.max-message-size)"
        )));
    }
    let overhead = MESSAGE_OVERHEAD_BYTES + messages.div_ceil(64) as usize * ACK_SET_WORD_BYTES;
    let (size, max) = (entry.len(), (max_message_size + FRAME_PADDING).saturating_sub(overhead));
    if size > max {
        return Err(RequestError::not_allowed(format!(
            "an entry of {size} bytes, metadata included, exceeds the maximum message size: consumers can receive at \
             most {max} bytes in an entry of {messages} message(s) (limits.max-message-size)"
        )));
    }
    Ok(messages)
}

fn marker_error() -> RequestError {
    RequestError::not_allowed(
        "marker messages belong to geo-replication and transactions, which are not supported",
    )
}

/// Verifies the checksum and parses the entry. Returns it with the number of messages that a consumer will
/// count.
fn parse_entry(entry: &Bytes) -> Result<(Entry, u32), RequestError> {
    let unreadable = |error| RequestError::not_allowed(format!("the message cannot be read: {error}"));
    match verify_checksum(entry) {
        Ok(_) => {}
        Err(EntryError::Checksum { .. }) => {
            return Err(RequestError::new(ServerError::ChecksumError, "Checksum failed on the broker"));
        }
        Err(error) => return Err(unreadable(error)),
    }
    let entry = Entry::parse(entry).map_err(unreadable)?;
    if entry.is_marker() {
        return Err(marker_error());
    }
    // The presence of the field makes the entry a batch, whatever its value.
    let declared = entry.messages_in_batch().unwrap_or(1);
    let Ok(messages @ 1..=MAX_MESSAGES_IN_BATCH) = u32::try_from(declared) else {
        let text = format!("the batch declares {declared} messages; expected 1 to {MAX_MESSAGES_IN_BATCH}");
        return Err(RequestError::not_allowed(text));
    };
    Ok((entry, messages))
}

/// The fields of a SEND that its response repeats.
#[derive(Clone, Copy)]
struct SendIds {
    producer_id: u64,
    sequence_id: u64,
    highest_sequence_id: Option<u64>,
    /// The sequence ID by which the client finds the SEND that an error is for.
    id_in_error: u64,
}

impl SendIds {
    /// The Java client ignores an error unless it has the batch's highest sequence ID. Others expect the lowest.
    ///
    /// Source: Pulsar `ProducerImpl.recoverNotAllowedError`.
    fn new(send: &CommandSend, client: ClientKind) -> Self {
        let CommandSend { producer_id, sequence_id, highest_sequence_id, .. } = *send;
        let id_in_error = match client {
            ClientKind::Java(_) => sequence_id.max(send.highest_sequence_id()),
            _ => sequence_id,
        };
        Self { producer_id, sequence_id, highest_sequence_id, id_in_error }
    }

    /// Encodes the receipt. Without a position it has the ID −1:−1, which tells the client that the message
    /// was a duplicate.
    fn receipt(self, position: Option<Position>) -> OutboundFrame {
        let Position { ledger, entry } = position.unwrap_or(Position { ledger: u64::MAX, entry: u64::MAX });
        let message_id = Some(MessageIdData { ledger_id: ledger, entry_id: entry, ..Default::default() });
        let Self { producer_id, sequence_id, highest_sequence_id, .. } = self;
        frames::simple(CommandSendReceipt { producer_id, sequence_id, message_id, highest_sequence_id })
    }

    fn error(self, error: RequestError) -> OutboundFrame {
        frames::simple(CommandSendError {
            producer_id: self.producer_id,
            sequence_id: self.id_in_error,
            error: error.code as i32,
            message: error.text,
        })
    }
}

#[cfg(test)]
mod tests {
    use weir_wire::pulsar::ack_set;
    use weir_wire::pulsar::command::CommandMessage;

    use super::*;

    #[test]
    fn overhead_covers_widest_message_command() {
        const CHECKSUM_BYTES: usize = 6;
        for messages in [1_u32, 64, 65, MAX_MESSAGES_IN_BATCH] {
            let command = CommandMessage {
                consumer_id: u64::MAX,
                message_id: MessageIdData {
                    ledger_id: u64::MAX,
                    entry_id: u64::MAX,
                    partition: Some(-1),
                    batch_index: Some(-1),
                    batch_size: Some(-1),
                    ..MessageIdData::default()
                },
                redelivery_count: Some(u32::MAX),
                ack_set: ack_set::from_unacked(0..messages.next_multiple_of(64)),
                consumer_epoch: Some(u64::MAX),
            };
            let allowed = MESSAGE_OVERHEAD_BYTES + command.ack_set.len() * ACK_SET_WORD_BYTES;
            let actual = frames::simple(command).head.len() + CHECKSUM_BYTES;
            assert!(actual <= allowed, "{messages} messages: {actual} bytes");
        }
    }
}
