//! Handlers for ACK and REDELIVER_UNACKNOWLEDGED_MESSAGES.

use tracing::{debug, warn};
use weir_broker::{Ack, AckKind, is_alias};
use weir_pulsar_common::{ConnectionError, RequestError, frames};
use weir_types::Position;
use weir_wire::pulsar::ack_set;
use weir_wire::pulsar::command::{
    AckType, CommandAck, CommandAckResponse, CommandRedeliverUnacknowledgedMessages, MessageIdData,
};

use super::Connection;
use super::consumer::NO_EPOCH;
use crate::errors::refusal;
use crate::outbox::OutboundFrame;

impl Connection<'_> {
    /// Handles ACK. Responds only if the command has a request ID. An unknown consumer was closed while the
    /// command was in flight, and the messages that it acknowledged will be redelivered.
    pub(super) async fn acknowledge(&self, request: CommandAck) -> Result<(), ConnectionError> {
        if request.txnid_least_bits() != 0 || request.txnid_most_bits() != 0 {
            return self.send_ack_response(&request, Some(RequestError::transactions())).await;
        }
        let kind = match request.ack_type() {
            AckType::Individual => AckKind::Individual,
            AckType::Cumulative if request.message_id.len() == 1 => AckKind::Cumulative,
            AckType::Cumulative => {
                let n = request.message_id.len();
                let reason = format!("a cumulative ACK has {n} message ids, expected one");
                return Err(ConnectionError::Violation(reason));
            }
        };
        let Some(handle) = self.consumers.get(&request.consumer_id) else {
            debug!(consumer = request.consumer_id, "ACK for an unknown consumer");
            return self.send_ack_response(&request, None).await;
        };
        if let Some(error) = request.validation_error {
            warn!(topic = %handle.topic, error, "a client acknowledged a message that it could not read");
        }
        if !request.properties.is_empty() {
            warn!(topic = %handle.topic, "rejected an acknowledgement with cursor properties");
            let text = "cursor properties are not supported: acknowledge without properties";
            return self.send_ack_response(&request, Some(RequestError::not_allowed(text))).await;
        }
        // An alias sorts before its whole ledger, although its messages may come after the seek's position.
        let is_unseen =
            |id: Position| is_alias(id) && handle.discards_below.is_some_and(|at| at.ledger >= id.ledger);
        let acks = request.message_id.iter().filter_map(|id| to_ack(id, kind));
        let acks: Vec<Ack> = acks.filter(|ack| !is_unseen(ack.position)).collect();
        if request.validation_error.is_some() {
            handle.consumer.mark_unseen(&acks);
        }
        let acknowledged = handle.consumer.acknowledge(kind, &acks);
        if let (consumer_id, Some(request_id)) = (request.consumer_id, request.request_id) {
            let respond = async move {
                Some(ack_response(consumer_id, request_id, acknowledged.await.err().map(refusal)))
            };
            return Ok(self.responses.push(respond).await?);
        }
        let written = async move {
            if let Err(error) = acknowledged.await {
                warn!(%error, "cannot persist an acknowledgement; its messages will be redelivered after a restart");
            }
            None
        };
        Ok(self.acks.push(written).await?)
    }

    async fn send_ack_response(
        &self,
        request: &CommandAck,
        error: Option<RequestError>,
    ) -> Result<(), ConnectionError> {
        let Some(request_id) = request.request_id else { return Ok(()) };
        Ok(self.responses.push_ready(ack_response(request.consumer_id, request_id, error)).await?)
    }

    /// Handles REDELIVER_UNACKNOWLEDGED_MESSAGES. Without message IDs, redelivers all unacknowledged messages
    /// of the consumer.
    pub(super) fn redeliver(&self, request: &CommandRedeliverUnacknowledgedMessages) {
        let Some(handle) = self.consumers.get(&request.consumer_id) else { return };
        let position = |id: &MessageIdData| Position { ledger: id.ledger_id, entry: id.entry_id };
        let positions: Vec<Position> = request.message_ids.iter().map(position).collect();
        match request.consumer_epoch {
            _ if !positions.is_empty() => handle.consumer.redeliver(Some(&positions)),
            None | Some(NO_EPOCH) => handle.consumer.redeliver(None),
            Some(epoch) => handle.consumer.begin_epoch(epoch),
        }
    }
}

/// Converts a message ID to an acknowledgement. An ack set lists the messages that are *not* acknowledged, so
/// an absent or all-zero set acknowledges the whole entry.
///
/// A client that cumulatively acknowledges part of a ledger's first batch without ack sets names the
/// preceding entry, −1. That stands for the end of the previous ledger, if there is one.
fn to_ack(id: &MessageIdData, kind: AckKind) -> Option<Ack> {
    if id.entry_id == u64::MAX {
        let ledger = id.ledger_id.checked_sub(1).filter(|_| id.ledger_id != u64::MAX)?;
        let position = Position { ledger, entry: u64::MAX };
        return (kind == AckKind::Cumulative).then_some(Ack { position, unacked: None, batch_size: None });
    }
    let batch_size = id.batch_size.and_then(|size| u32::try_from(size).ok()).filter(|size| *size > 0);
    // The length of the set bounds the work, whatever batch size the client claims.
    let bits = u32::try_from(id.ack_set.len().saturating_mul(64)).unwrap_or(u32::MAX);
    let unacked = ack_set::unacked(&id.ack_set, batch_size.map_or(bits, |size| size.min(bits)));
    let position = Position { ledger: id.ledger_id, entry: id.entry_id };
    Some(Ack { position, unacked: (!unacked.is_empty()).then_some(unacked), batch_size })
}

fn ack_response(consumer_id: u64, request_id: u64, error: Option<RequestError>) -> OutboundFrame {
    let (error, message) = error.map(|error| (error.code as i32, error.text)).unzip();
    let request_id = Some(request_id);
    frames::simple(CommandAckResponse { consumer_id, request_id, error, message, ..Default::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(words: &[i64], batch_size: Option<i32>, unacked: Option<&[u32]>) {
        let id = MessageIdData {
            ledger_id: 1,
            entry_id: 2,
            ack_set: words.to_vec(),
            batch_size,
            ..MessageIdData::default()
        };
        assert_eq!(to_ack(&id, AckKind::Individual).unwrap().unacked.as_deref(), unacked);
    }

    #[test]
    fn entry_minus_one_acks_previous_ledger() {
        let up_to = |ledger_id| {
            let id = MessageIdData { ledger_id, entry_id: u64::MAX, ..MessageIdData::default() };
            assert!(to_ack(&id, AckKind::Individual).is_none());
            to_ack(&id, AckKind::Cumulative).map(|ack| ack.position)
        };
        assert_eq!(up_to(7), Some(Position { ledger: 6, entry: u64::MAX }));
        assert_eq!((up_to(0), up_to(u64::MAX)), (None, None));
    }

    #[test]
    fn ack_set_lists_unacknowledged_indices() {
        check(&[0b110], Some(3), Some(&[1, 2]));
        check(&[0b110], None, Some(&[1, 2]));
        check(&[], Some(3), None);
        check(&[0], Some(3), None);
    }

    #[test]
    fn claimed_batch_size_does_not_increase_work() {
        check(&[1], Some(i32::MAX), Some(&[0]));
        check(&[1], Some(-1), Some(&[0]));
    }
}
