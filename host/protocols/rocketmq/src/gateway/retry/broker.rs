//! Broker requests for the retry queue: sending messages to another topic, pulling them, and locking the
//! queue for one instance.

use std::time::Duration;

use bytes::Bytes;
use tracing::error;
use weir_wire::rocketmq::body::{
    ConsumeType, ConsumerConnection, LockRequest, LockResponse, MessageModel, MessageQueue,
};
use weir_wire::rocketmq::header::{
    Group, Header, Offset, PullMessage, QueryConsumerOffset, SendMessage, UpdateConsumerOffset,
};
use weir_wire::rocketmq::json::{from_body, to_body};
use weir_wire::rocketmq::message::sys_flag;
use weir_wire::rocketmq::{Fields, Frame, Message, RequestCode, ResponseCode, properties};

use crate::gateway::broker_proxies::BrokerProxy;
use crate::gateway::upstream::{RequestError, Upstream};
use crate::retry::Subscriber;
use crate::retry_properties::{
    GATEWAY_GROUP as GROUP, GATEWAY_RETRY_TOPIC, GROUP as GROUP_PROPERTY, RETRY_PREFIX, strip, with_property,
    without_all,
};

/// Timeout for a broker request other than a long poll.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum number of messages pulled from the retry queue at once.
const MAX_PULL_MESSAGES: i32 = 32;

/// Reconsume count and maximum that make the broker dead-letter a message, because the count exceeds the
/// maximum.
const DEAD_LETTER_RECONSUME: (i32, i32) = (1, 0);

/// The reason why the broker did not store a message.
#[derive(Debug, thiserror::Error)]
pub(in crate::gateway) enum StoreError {
    #[error("the broker request failed: {0}")]
    Request(#[from] RequestError),
    #[error("the broker responded with code {code}: {remark}")]
    Rejected { code: i32, remark: String },
    #[error("cannot decode the message: {0}")]
    Message(#[from] weir_wire::rocketmq::message::MessageError),
}

impl StoreError {
    /// Returns whether a retry cannot succeed: the message is invalid or too large with its retry properties,
    /// or its group does not exist.
    fn is_permanent(&self) -> bool {
        match self {
            Self::Request(error) => *error == RequestError::TooLarge,
            Self::Rejected { code, .. } => matches!(
                ResponseCode::of(*code),
                Some(ResponseCode::MessageIllegal | ResponseCode::SubscriptionGroupNotExist)
            ),
            Self::Message(_) => true,
        }
    }
}

impl BrokerProxy {
    /// Sends a message to the retry queue with a delay level, for another evaluation by its group's filter.
    pub(super) async fn schedule_retry(
        &self,
        subscriber: Subscriber<'_>,
        message: &Message<'_>,
        text: &str,
        level: usize,
    ) -> Result<(), StoreError> {
        let text = with_property(text, GROUP_PROPERTY, subscriber.group);
        let text = with_property(&text, properties::DELAY, &level.to_string());
        self.store(subscriber, message, GATEWAY_RETRY_TOPIC, text, (message.reconsume_times, i32::MAX)).await
    }

    /// Moves a message to its group's dead-letter queue, with the properties `text`.
    pub(super) async fn dead_letter(
        &self,
        subscriber: Subscriber<'_>,
        message: &Message<'_>,
        text: &str,
    ) -> Result<(), StoreError> {
        let to = format!("{RETRY_PREFIX}{}", subscriber.group);
        self.store(subscriber, message, &to, strip_delay_properties(text), DEAD_LETTER_RECONSUME).await
    }

    /// Moves a message that passed its filter on a retry to its group's retry topic.
    pub(super) async fn redeliver(
        &self,
        subscriber: Subscriber<'_>,
        message: &Message<'_>,
    ) -> Result<(), StoreError> {
        let to = format!("{RETRY_PREFIX}{}", subscriber.group);
        let text = strip(&strip_delay_properties(message.properties));
        self.store(subscriber, message, &to, text, (message.reconsume_times, i32::MAX)).await
    }

    /// Stores a message in another topic. A permanently rejected message must not block later ones, so it is
    /// dead-lettered with its original properties, or skipped if that is rejected too.
    async fn store(
        &self,
        subscriber: Subscriber<'_>,
        message: &Message<'_>,
        to: &str,
        properties: String,
        reconsume: (i32, i32),
    ) -> Result<(), StoreError> {
        let Subscriber { topic, group, .. } = subscriber;
        let reason = match self.send(message, to, properties, reconsume).await {
            Err(reason) if reason.is_permanent() => reason,
            sent => return sent,
        };
        error!(topic, group, to, %reason, "the broker permanently rejected a message; dead-lettering it");
        let properties = strip(&strip_delay_properties(message.properties));
        match self.send(message, &format!("{RETRY_PREFIX}{group}"), properties, DEAD_LETTER_RECONSUME).await {
            Err(reason) if reason.is_permanent() => {
                error!(topic, group, %reason, "the broker also rejected the dead letter; skipping the message");
                Ok(())
            }
            sent => sent,
        }
    }

    /// Sends a message to `topic`. `reconsume` is the reconsume count and its maximum.
    async fn send(
        &self,
        message: &Message<'_>,
        topic: &str,
        properties: String,
        reconsume: (i32, i32),
    ) -> Result<(), StoreError> {
        let header = SendMessage {
            producer_group: GROUP.to_owned(),
            topic: topic.to_owned(),
            default_topic: String::new(),
            default_topic_queue_nums: 1,
            queue_id: 0,
            sys_flag: message.sys_flag & (sys_flag::COMPRESSED | sys_flag::COMPRESSION_TYPE),
            born_timestamp: message.born_timestamp,
            flag: message.flag,
            properties: Some(properties),
            reconsume_times: Some(reconsume.0),
            unit_mode: Some(false),
            max_reconsume_times: Some(reconsume.1),
            batch: Some(false),
        };
        let (fields, body) = (header.write_short_names(), Bytes::copy_from_slice(message.body));
        let upstream = self.session().ok_or(RequestError::ConnectionClosed)?;
        let response = upstream.request(RequestCode::SendMessageV2, fields, body, REQUEST_TIMEOUT).await?;
        match response.code {
            // Stored. Codes 10 to 12 only report that flushing or replication is behind.
            0 | 10..=12 => Ok(()),
            code => Err(StoreError::Rejected { code, remark: response.remark.unwrap_or_default() }),
        }
    }

    /// Acquires or renews the lock on the broker's retry queue and returns whether this instance holds it.
    /// The lock expires after a minute.
    pub(super) async fn lock_retry_queue(
        &self,
        upstream: &Upstream,
        client_id: &str,
    ) -> Result<bool, StoreError> {
        let (topic, broker_name) = (GATEWAY_RETRY_TOPIC.to_owned(), self.broker.0.clone());
        let request = LockRequest {
            consumer_group: GROUP.to_owned(),
            client_id: client_id.to_owned(),
            mq_set: vec![MessageQueue { topic, broker_name, queue_id: 0 }],
        };
        let body = to_body(&request).into();
        let response =
            upstream.request(RequestCode::LockBatchMq, Fields::new(), body, REQUEST_TIMEOUT).await?;
        let locked = from_body::<LockResponse>(&response.body);
        Ok(locked.is_ok_and(|response| !response.locked.is_empty()))
    }

    /// Returns whether a subscriber reads its group's retry topic, from what the members reported to the broker,
    /// or `None` if that is unknown. `own_type` is what the subscriber has reported to this instance.
    pub(in crate::gateway) async fn has_retries(
        &self,
        subscriber: Subscriber<'_>,
        own_type: Option<ConsumeType>,
    ) -> Option<bool> {
        let describe = async {
            let header = Group { consumer_group: subscriber.group.to_owned() };
            let response =
                call(&*self.session()?, RequestCode::GetConsumerConnectionList, header.write()).await;
            from_body::<ConsumerConnection>(&response.ok()?.body).ok()
        };
        // Without an answer, the group has no member at this broker. Assume clustering, which is the default.
        let members = describe.await;
        let broadcasts = members.as_ref().is_some_and(|it| it.message_model == MessageModel::Broadcasting);
        let reported = own_type.or(members.and_then(|it| it.consume_type));
        let is_push_consumer = subscriber.is_push_consumer(reported);
        (is_push_consumer || reported.is_some()).then_some(is_push_consumer && !broadcasts)
    }
}

/// Removes the properties that the broker and weir add to a message in the retry queue.
fn strip_delay_properties(text: &str) -> String {
    without_all(text, &[GROUP_PROPERTY, properties::DELAY, properties::REAL_TOPIC, properties::REAL_QUEUE_ID])
}

/// Sends a request that has no body.
async fn call(upstream: &Upstream, code: RequestCode, fields: Fields) -> Result<Frame, RequestError> {
    upstream.request(code, fields, Bytes::new(), REQUEST_TIMEOUT).await
}

pub(super) async fn pull(upstream: &Upstream, offset: i64) -> Result<Frame, RequestError> {
    let fields = PullMessage {
        consumer_group: GROUP.to_owned(),
        topic: GATEWAY_RETRY_TOPIC.to_owned(),
        queue_offset: offset,
        max_msg_nums: MAX_PULL_MESSAGES,
        sys_flag: PullMessage::SUSPEND | PullMessage::SUBSCRIPTION,
        suspend_timeout_millis: i64::try_from(LONG_POLL_TIMEOUT.as_millis()).unwrap_or(i64::MAX),
        subscription: Some("*".to_owned()),
        expression_type: Some("TAG".to_owned()),
        ..PullMessage::default()
    };
    // Brokers may respond up to five seconds after the requested long-poll timeout.
    let timeout = LONG_POLL_TIMEOUT + 2 * REQUEST_TIMEOUT;
    upstream.request(RequestCode::PullMessage, fields.write(), Bytes::new(), timeout).await
}

pub(super) async fn committed_offset(upstream: &Upstream) -> Result<i64, RequestError> {
    let header = QueryConsumerOffset {
        consumer_group: GROUP.to_owned(),
        topic: GATEWAY_RETRY_TOPIC.to_owned(),
        queue_id: 0,
        set_zero_if_not_found: Some(true),
    };
    let response = call(upstream, RequestCode::QueryConsumerOffset, header.write()).await?;
    // No offset exists before the first commit. The pull response then reports the start of the queue.
    Ok(Offset::read(&response.fields).map_or(0, |header| header.offset))
}

pub(super) async fn commit(upstream: &Upstream, offset: i64) -> Result<(), RequestError> {
    let header = UpdateConsumerOffset {
        consumer_group: GROUP.to_owned(),
        topic: GATEWAY_RETRY_TOPIC.to_owned(),
        queue_id: 0,
        commit_offset: offset,
    };
    call(upstream, RequestCode::UpdateConsumerOffset, header.write()).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_message_specific_errors_are_permanent() {
        let rejected = |code| StoreError::Rejected { code, remark: String::new() };
        for code in [13, 26] {
            assert!(rejected(code).is_permanent(), "{code}");
        }
        // System error, busy, shutting down, no disk, or temporarily not writable.
        for code in [1, 2, 14, 16, 17] {
            assert!(!rejected(code).is_permanent(), "{code}");
        }
        assert!(!StoreError::from(RequestError::ConnectionClosed).is_permanent());
        assert!(!StoreError::from(RequestError::Timeout).is_permanent());
        assert!(StoreError::from(RequestError::TooLarge).is_permanent());
    }
}
