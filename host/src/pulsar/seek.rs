//! SEEK, GET_LAST_MESSAGE_ID and CONSUMER_STATS: where a subscription is, and moving it.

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
    /// The broker closes the consumers of the subscription first; their clients are told, and come again.
    ///
    /// That comes before the answer, as Pulsar's: a client that hears of the end of its consumer after the
    /// end of its seek takes it for any other end, and goes on behind what it had read.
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

    /// What is given back resolves when the client has been told of the end of its consumer.
    async fn seek_to(&mut self, request: &CommandSeek) -> Result<impl Future<Output = ()> + use<>, Refused> {
        let consuming = self.consumers.get_mut(&request.consumer_id).ok_or_else(Refused::no_consumer)?;
        let to = match (&request.message_id, request.message_publish_time) {
            (Some(id), _) => match place(id) {
                Place::Earliest => SeekTo::Earliest,
                Place::Latest => SeekTo::Latest,
                // Java names the messages from its target on in an `ack_set`; others skip by themselves.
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

    /// The last message of the topic, −1:−1 while there is none, and how far the subscription has come: at
    /// its beginning, to the entry −1 before the topic's first. Without that, clients say after a seek that
    /// there is nothing to read.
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
            // What is rejected behind the last message is passed: a client that asks for that one takes it for read else.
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
        // It may wait for what is judged: that needs the permits that come behind this, and is not what other requests
        // are to wait for.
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

/// The index of the last message of a stored entry; `None` if it is not a batch.
pub(crate) fn last_batch_index(entry: &Bytes) -> Option<u32> {
    // What is stored was read once before, when it was taken.
    Entry::parse(entry)
        .ok()
        .filter(|entry| entry.messages_in_batch().is_some())
        .map(|entry| entry.messages() - 1)
}
