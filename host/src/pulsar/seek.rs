//! Handlers for SEEK, GET_LAST_MESSAGE_ID and CONSUMER_STATS.

use bytes::Bytes;
use weir_broker::{Ends, Last, MessagePlace, SeekTo};
use weir_wire::pulsar::command::{
    CommandConsumerStats, CommandConsumerStatsResponse, CommandGetLastMessageId,
    CommandGetLastMessageIdResponse, CommandSeek, MessageIdData,
};
use weir_wire::pulsar::entry::Entry;
use weir_wire::pulsar::{ServerError, ack_set};

use super::client_kind::ClientKind;
use super::connection::{Connection, Ended};
use super::consumer::{Place, place};
use super::errors::Refused;
use super::frames;

impl Connection<'_> {
    /// Handles SEEK. The broker first closes the subscription's consumers, and their clients reconnect.
    ///
    /// As in Pulsar, CLOSE_CONSUMER precedes the response. A client that received it after the response would
    /// treat it as an ordinary close and resume after its last read message.
    pub(super) async fn seek(&mut self, request: CommandSeek) -> Result<(), Ended> {
        let told = match self.seek_to(&request).await {
            Ok(told) => told,
            Err(refused) => return self.refuse(request.request_id, refused).await,
        };
        let success = frames::success(request.request_id);
        let answer = async move {
            told.await;
            Some(success)
        };
        Ok(self.answers.push(answer).await?)
    }

    /// Performs the seek. The returned future completes once the client has been notified that its consumer
    /// was closed.
    async fn seek_to(&mut self, request: &CommandSeek) -> Result<impl Future<Output = ()> + use<>, Refused> {
        let consuming = self.consumers.get_mut(&request.consumer_id).ok_or_else(Refused::no_consumer)?;
        let to = match (&request.message_id, request.message_publish_time) {
            (Some(id), _) => match place(id) {
                Place::Earliest => SeekTo::Earliest,
                Place::Latest => SeekTo::Latest,
                // The Java client lists the target message and those after it in an `ack_set`. Other clients
                // skip earlier messages themselves.
                Place::At(position) => match ack_set::first_unacked(&id.ack_set) {
                    Some(index) if position.entry == id.entry_id => {
                        SeekTo::Message(MessagePlace { position, index })
                    }
                    _ => SeekTo::Position(position),
                },
            },
            (None, Some(time)) => SeekTo::PublishTime(time),
            (None, None) => {
                let text = "Message id and message publish time were not present";
                return Err(Refused::new(ServerError::MetadataError, text));
            }
        };
        consuming.consumer.seek(to).await?;
        if let (ClientKind::Go(_), Some(id)) = (self.kind, &request.message_id) {
            consuming.discards_below =
                if let Place::At(position) = place(id) { Some(position) } else { None };
        }
        Ok(consuming.told())
    }

    /// Handles GET_LAST_MESSAGE_ID. Returns the topic's last message (−1:−1 if there is none) and the
    /// mark-delete position. At the start of the topic, that position is the entry before the first one;
    /// without it, clients report after a seek that no message is available.
    pub(super) async fn last_message_id(&self, request: CommandGetLastMessageId) -> Result<(), Ended> {
        let Some(consuming) = self.consumers.get(&request.consumer_id) else {
            return self.refuse(request.request_id, Refused::no_consumer()).await;
        };
        let partition = consuming.topic.partition().and_then(|index| i32::try_from(index).ok()).unwrap_or(-1);
        let id = move |ledger_id, entry_id, batch_index| MessageIdData {
            ledger_id,
            entry_id,
            partition: Some(partition),
            batch_index: Some(batch_index),
            ..MessageIdData::default()
        };
        let mark_delete = consuming.consumer.mark_delete();
        let ends = consuming.consumer.ends();
        let answer = async move {
            let (last, beginning) = match ends.await {
                Ok(None) => (None, None),
                Ok(Some(Ends { first, last })) => {
                    (last, Some(id(first.ledger, first.entry.wrapping_sub(1), -1)))
                }
                Err(error) => {
                    let refused = Refused::from(error);
                    return Some(frames::error(request.request_id, refused.code, refused.text));
                }
            };
            // Filtered-out messages can move the mark-delete position past the last message. Cap it, or a
            // client would assume that it had already read that message.
            let passed = last.as_ref().map(|last| last.position);
            let mark_delete = mark_delete.map(|at| passed.map_or(at, |passed| passed.min(at)));
            let mark_delete = mark_delete.map(|at| id(at.ledger, at.entry, -1));
            let last = last.map(|Last { position, messages, entry }| {
                let is_batch = last_batch_index(&entry).is_some();
                let index = if is_batch { i32::try_from(messages).unwrap_or(i32::MAX) - 1 } else { -1 };
                id(position.ledger, position.entry, index)
            });
            Some(frames::simple(CommandGetLastMessageIdResponse {
                last_message_id: last.unwrap_or_else(|| id(u64::MAX, u64::MAX, -1)),
                request_id: request.request_id,
                consumer_mark_delete_position: mark_delete.or(beginning),
            }))
        };
        // Use the unordered queue: the result may wait for filter evaluation, which needs permits from later
        // FLOW commands and must not delay other responses.
        Ok(self.last_messages.push(answer).await?)
    }

    pub(super) async fn consumer_stats(&self, request: CommandConsumerStats) -> Result<(), Ended> {
        let mut answer = CommandConsumerStatsResponse {
            request_id: request.request_id,
            ..CommandConsumerStatsResponse::default()
        };
        match self.stats_of(request.consumer_id, &mut answer).await {
            Ok(()) => {}
            Err(refused) => {
                answer.error_code = Some(refused.code as i32);
                answer.error_message = Some(refused.text);
            }
        }
        Ok(self.answers.answer(frames::simple(answer)).await?)
    }

    async fn stats_of(
        &self,
        consumer_id: u64,
        answer: &mut CommandConsumerStatsResponse,
    ) -> Result<(), Refused> {
        let not_found =
            || Refused::new(ServerError::ConsumerNotFound, format!("Consumer {consumer_id} not found"));
        let consuming = self.consumers.get(&consumer_id).ok_or_else(not_found)?;
        let topic = self.service.broker.topic(&consuming.topic, false).await?;
        let stats = topic.stats().await?;
        let subscription = stats.subscriptions.get(&consuming.subscription).ok_or_else(not_found)?;
        answer.consumer_name = Some(consuming.consumer.name().to_owned());
        answer.consumer_type = Some(subscription.kind.to_owned());
        answer.msg_backlog = Some(subscription.msg_backlog);
        let of_name = |c: &&weir_broker::ConsumerStats| c.consumer_name == consuming.consumer.name();
        if let Some(consumer) = subscription.consumers.iter().find(of_name) {
            answer.available_permits = Some(u64::try_from(consumer.available_permits).unwrap_or(0));
            answer.unacked_messages = Some(consumer.unacked_messages);
            answer.address = Some(consumer.origin.address.clone());
            answer.connected_since = Some(consumer.connected_since.clone());
        }
        Ok(())
    }
}

/// Returns the index of the last message of a stored entry, or `None` if it is not a batch.
pub(crate) fn last_batch_index(entry: &Bytes) -> Option<u32> {
    // The entry was validated when it was published.
    Entry::parse(entry)
        .ok()
        .filter(|entry| entry.messages_in_batch().is_some())
        .map(|entry| entry.messages() - 1)
}
