//! Broker requests that copy a message to a retry or dead-letter topic.

use std::time::Duration;

use bytes::Bytes;
use tracing::error;
use weir_wire::rocketmq::body::{ConsumeType, ConsumerConnection, MessageModel};
use weir_wire::rocketmq::header::{Group, Header, SendMessage};
use weir_wire::rocketmq::json::from_body;
use weir_wire::rocketmq::message::sys_flag;
use weir_wire::rocketmq::{Fields, Frame, Message, MessageId, RequestCode, ResponseCode, properties};

use crate::gateway::broker_proxies::BrokerProxy;
use crate::gateway::upstream::{RequestError, Upstream};
use crate::retry::Subscriber;
use crate::retry_properties::{
    GATEWAY_GROUP as GROUP, GATEWAY_RETRY_TOPIC, GROUP as GROUP_PROPERTY, OWNER, RETRY_PREFIX,
    for_dead_letter, origin, strip, with_property, without_all,
};

/// Timeout for a broker request other than a long poll or a write.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Time without the confirmation of a write or of an earlier one, after which it fails and is repeated.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Properties with which the broker would hide a copy as half of a transaction, refuse it as a batch, or dispatch it to
/// light message queues again.
const NOT_COPIED: [&str; 6] = [
    properties::TRANSACTION_PREPARED,
    properties::POP_RECEIPT,
    "INNER_NUM",
    "INNER_BASE",
    "INNER_MULTI_DISPATCH",
    "INNER_MULTI_QUEUE_OFFSET",
];

/// Reconsume count and maximum that make the broker dead-letter a message, because the count exceeds the
/// maximum.
const DEAD_LETTER_RECONSUME: (i32, i32) = (1, 0);

/// A message to copy.
pub(super) struct Original<'a> {
    pub(super) message: Message<'a>,
    /// Contains the message's body. The request shares it, because a slow broker would keep a second one in memory.
    pub(super) stored: &'a Bytes,
}

/// The reason why the broker did not store a message.
#[derive(Debug, thiserror::Error)]
pub(in crate::gateway) enum StoreError {
    #[error("the broker request failed: {0}")]
    Request(#[from] RequestError),
    #[error("the broker responded with code {code}: {remark}")]
    Rejected { code: i32, remark: String },
    #[error("the master of the broker {0} is not reachable, and a replica stores no messages")]
    NoMaster(String),
    #[error("cannot decode the message: {0}")]
    Message(#[from] weir_wire::rocketmq::message::MessageError),
}

impl From<Frame> for StoreError {
    fn from(response: Frame) -> Self {
        Self::Rejected { code: response.code, remark: response.remark.unwrap_or_default() }
    }
}

impl StoreError {
    /// Returns whether a retry cannot succeed: the message is invalid or too large with its retry properties.
    fn is_permanent(&self) -> bool {
        match self {
            Self::Request(error) => *error == RequestError::TooLarge,
            Self::Rejected { code, .. } => *code == ResponseCode::MessageIllegal.number(),
            Self::NoMaster(_) => false,
            Self::Message(_) => true,
        }
    }
}

impl BrokerProxy {
    /// Sends a message to the retry queue with a delay level, for another evaluation by its group's filter.
    pub(super) async fn schedule_retry(
        &self,
        subscriber: Subscriber<'_>,
        original: &Original<'_>,
        text: &str,
        level: usize,
    ) -> Result<(), StoreError> {
        let text = with_property(text, properties::DELAY, &level.to_string());
        self.store(
            subscriber,
            original,
            GATEWAY_RETRY_TOPIC,
            text,
            (original.message.reconsume_times, i32::MAX),
        )
        .await
    }

    /// Moves a message to its group's dead-letter queue, with the properties `text`.
    pub(super) async fn dead_letter(
        &self,
        subscriber: Subscriber<'_>,
        original: &Original<'_>,
        text: &str,
    ) -> Result<(), StoreError> {
        let to = format!("{RETRY_PREFIX}{}", subscriber.group);
        self.store(subscriber, original, &to, strip_delay_properties(text), DEAD_LETTER_RECONSUME).await
    }

    /// Moves a message that passed its filter on a retry to its group's retry topic.
    pub(super) async fn redeliver(
        &self,
        subscriber: Subscriber<'_>,
        original: &Original<'_>,
    ) -> Result<(), StoreError> {
        let to = format!("{RETRY_PREFIX}{}", subscriber.group);
        let text = strip(&strip_delay_properties(original.message.properties));
        self.store(subscriber, original, &to, text, (original.message.reconsume_times, i32::MAX)).await
    }

    /// Stores a message in another topic. A permanently rejected message must not block later ones, so it is
    /// dead-lettered with its original properties, or as much of it as the broker takes.
    async fn store(
        &self,
        subscriber: Subscriber<'_>,
        original: &Original<'_>,
        to: &str,
        properties: String,
        reconsume: (i32, i32),
    ) -> Result<(), StoreError> {
        let Subscriber { topic, group, .. } = subscriber;
        let reason = match self.send(original, to, properties, reconsume).await {
            Err(reason) if reason.is_permanent() => reason,
            sent => return sent,
        };
        error!(topic, group, to, %reason, "the broker permanently rejected a message; dead-lettering it");
        let message = &original.message;
        let physical_offset = origin(message.properties).unwrap_or(message.physical_offset);
        let id = MessageId { store_host: message.store_host, physical_offset };
        let note = format!("the broker refused a full copy of message {id} of {topic}: {reason}");
        let to = format!("{RETRY_PREFIX}{group}");
        for properties in [strip(&strip_delay_properties(message.properties)), for_dead_letter("", &note)] {
            match self.send(original, &to, properties, DEAD_LETTER_RECONSUME).await {
                Err(reason) if reason.is_permanent() => {}
                sent => return sent,
            }
        }
        let body = Bytes::from(note.clone());
        let only_note = Original { message: Message::with_body(&body), stored: &body };
        self.send(&only_note, &to, for_dead_letter("", &note), DEAD_LETTER_RECONSUME).await
    }

    /// Sends a message to `topic`. `reconsume` is the reconsume count and its maximum.
    async fn send(
        &self,
        original: &Original<'_>,
        topic: &str,
        properties: String,
        reconsume: (i32, i32),
    ) -> Result<(), StoreError> {
        let Original { message, stored } = original;
        let header = SendMessage {
            producer_group: GROUP.to_owned(),
            topic: topic.to_owned(),
            default_topic: String::new(),
            default_topic_queue_nums: 1,
            queue_id: 0,
            sys_flag: message.sys_flag & (sys_flag::COMPRESSED | sys_flag::COMPRESSION_TYPE),
            born_timestamp: message.born_timestamp,
            flag: message.flag,
            properties: Some(without_all(&properties, &NOT_COPIED)),
            reconsume_times: Some(reconsume.0),
            unit_mode: Some(false),
            max_reconsume_times: Some(reconsume.1),
            batch: Some(false),
        };
        let (fields, body) = (header.write_short_names(), stored.slice_ref(message.body));
        let upstream = self.session().ok_or(RequestError::ConnectionClosed)?;
        let response =
            upstream.request_among_writes(RequestCode::SendMessageV2, fields, body, WRITE_TIMEOUT).await?;
        match response.code {
            // Stored. Codes 10 to 12 only report that flushing or replication is behind.
            0 | 10..=12 => Ok(()),
            _ => Err(response.into()),
        }
    }

    /// Returns whether a group's members have reported to the broker that they read its retry topic, or `None` if it does not answer.
    pub(in crate::gateway) async fn has_retries(&self, group: &str) -> Option<bool> {
        let header = Group { consumer_group: group.to_owned() };
        let (session, code) = (self.session()?, RequestCode::GetConsumerConnectionList);
        let response = session.request(code, header.write(), Bytes::new(), REQUEST_TIMEOUT).await.ok()?;
        Some(from_body::<ConsumerConnection>(&response.body).is_ok_and(|members| {
            members.message_model == MessageModel::Clustering
                && members.consume_type == Some(ConsumeType::Push)
        }))
    }
}

/// Removes the properties that the broker and weir add to a message in the retry queue.
fn strip_delay_properties(text: &str) -> String {
    without_all(
        text,
        &[OWNER, GROUP_PROPERTY, properties::DELAY, properties::REAL_TOPIC, properties::REAL_QUEUE_ID],
    )
}

/// Sends a request that has no body, for a reader of the retry queue.
pub(super) async fn call(
    upstream: &Upstream,
    code: RequestCode,
    fields: Fields,
) -> Result<Frame, RequestError> {
    upstream.request_among_writes(code, fields, Bytes::new(), REQUEST_TIMEOUT).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_message_specific_errors_are_permanent() {
        let rejected = |code| StoreError::Rejected { code, remark: String::new() };
        assert!(rejected(13).is_permanent());
        // System error, busy, shutting down, no disk, temporarily not writable, or a group that can be created.
        for code in [1, 2, 14, 16, 17, 26] {
            assert!(!rejected(code).is_permanent(), "{code}");
        }
        assert!(!StoreError::from(RequestError::ConnectionClosed).is_permanent());
        assert!(!StoreError::from(RequestError::Timeout).is_permanent());
        assert!(StoreError::from(RequestError::TooLarge).is_permanent());
    }
}
