//! Broker requests for the retry queue: sending messages to another topic, pulling them, and locking the
//! queue for one instance.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use tracing::{error, warn};
use weir_wire::rocketmq::body::{ConsumerConnection, LockRequest, LockResponse, MessageModel, MessageQueue};
use weir_wire::rocketmq::header::{
    Group, Header, Offset, PullMessage, QueryConsumerOffset, SendMessage, UpdateConsumerOffset,
};
use weir_wire::rocketmq::json::{from_body, to_body};
use weir_wire::rocketmq::message::sys_flag;
use weir_wire::rocketmq::{Fields, Frame, Message, RequestCode, ResponseCode, properties};

use super::Subscriber;
use crate::rocketmq::doors::Door;
use crate::rocketmq::marks::{self, GATEWAY_GROUP as GROUP, RETRY};
use crate::rocketmq::remote::{Remote, Unanswered};

/// Property that names the group whose filter must evaluate the message again.
pub(super) const FOR: &str = "WEIR_GROUP";

/// Timeout for a broker request other than a long poll.
const PATIENCE: Duration = Duration::from_secs(5);

/// Long-poll timeout of a pull on the retry queue.
const SUSPEND: Duration = Duration::from_secs(15);

/// Maximum number of messages pulled from the retry queue at once.
const MAX_OUT: i32 = 32;

/// Reconsume count and maximum that make the broker dead-letter a message, because the count exceeds the
/// maximum.
const TOO_OFTEN: (i32, i32) = (1, 0);

/// The reason why the broker did not store a message.
#[derive(Debug, thiserror::Error)]
pub(in crate::rocketmq) enum NotTaken {
    #[error("the broker request failed: {0}")]
    Unanswered(#[from] Unanswered),
    #[error("the broker responded with code {code}: {remark}")]
    Refused { code: i32, remark: String },
    #[error("cannot decode the message: {0}")]
    Message(#[from] weir_wire::rocketmq::message::MessageError),
}

impl NotTaken {
    /// Returns whether a retry cannot succeed: the message is invalid or too large with its retry properties,
    /// or its group does not exist.
    fn is_for_good(&self) -> bool {
        match self {
            Self::Unanswered(unanswered) => *unanswered == Unanswered::TooLarge,
            Self::Refused { code, .. } => matches!(
                ResponseCode::of(*code),
                Some(ResponseCode::MessageIllegal | ResponseCode::SubscriptionGroupNotExist)
            ),
            Self::Message(_) => true,
        }
    }
}

fn waiting_topic() -> String {
    marks::GATEWAY_RETRY_TOPIC.to_owned()
}

impl Door {
    /// Sends a message to the retry queue with a delay level, for another evaluation by its group's filter.
    pub(super) async fn wait(
        &self,
        of: Subscriber<'_>,
        message: &Message<'_>,
        text: &str,
        level: usize,
    ) -> Result<(), NotTaken> {
        let mut text = marks::with(&marks::judged_in(text, of.topic, message.physical_offset), FOR, of.group);
        text = marks::with(&text, properties::DELAY, &level.to_string());
        text = marks::named(&text, of.class.map(weir_extension::ClassName::as_str));
        if properties::get(&text, properties::RETRY_TOPIC).is_none() {
            properties::push(&mut text, properties::RETRY_TOPIC, of.topic);
        }
        self.store(of, message, &waiting_topic(), text, (message.reconsume_times, i32::MAX)).await
    }

    /// Moves a message to its group's dead-letter queue.
    pub(super) async fn bury(
        &self,
        of: Subscriber<'_>,
        message: &Message<'_>,
        reason: &impl Display,
    ) -> Result<(), NotTaken> {
        let Subscriber { topic, group, .. } = of;
        warn!(topic, group, %reason, "dead-lettering a message on which the filter reached no verdict");
        let properties = marks::buried(&as_it_was(message.properties), reason);
        self.store(of, message, &format!("{RETRY}{group}"), properties, TOO_OFTEN).await
    }

    /// Stores a message in another topic. A permanently rejected message must not block later ones, so it is
    /// dead-lettered with its original properties, or skipped if that is rejected too.
    pub(super) async fn store(
        &self,
        of: Subscriber<'_>,
        message: &Message<'_>,
        to: &str,
        properties: String,
        times: (i32, i32),
    ) -> Result<(), NotTaken> {
        let Subscriber { topic, group, .. } = of;
        let reason = match self.send(message, to, properties, times).await {
            Err(reason) if reason.is_for_good() => reason,
            sent => return sent,
        };
        error!(topic, group, to, %reason, "the broker permanently rejected a message; dead-lettering it");
        let properties = marks::unmarked(&as_it_was(message.properties));
        match self.send(message, &format!("{RETRY}{group}"), properties, TOO_OFTEN).await {
            Err(reason) if reason.is_for_good() => {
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
        times: (i32, i32),
    ) -> Result<(), NotTaken> {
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
            reconsume_times: Some(times.0),
            unit_mode: Some(false),
            max_reconsume_times: Some(times.1),
            batch: Some(false),
        };
        let (fields, body) = (header.write_letters(), Bytes::copy_from_slice(message.body));
        let remote = self.remote().ok_or(Unanswered::Gone)?;
        let response = ask(&remote, RequestCode::SendMessageV2, fields, body, PATIENCE).await?;
        match response.code {
            // Stored. Codes 10 to 12 only report that flushing or replication is behind.
            0 | 10..=12 => Ok(()),
            code => Err(NotTaken::Refused { code, remark: response.remark.unwrap_or_default() }),
        }
    }

    /// Acquires or renews the lock on the broker's retry queue and returns whether this instance holds it.
    /// The lock expires after a minute.
    pub(super) async fn is_ours(&self, remote: &Remote, client_id: &str) -> Result<bool, NotTaken> {
        let (topic, broker_name) = (waiting_topic(), self.broker.0.clone());
        let request = LockRequest {
            consumer_group: GROUP.to_owned(),
            client_id: client_id.to_owned(),
            mq_set: vec![MessageQueue { topic, broker_name, queue_id: 0 }],
        };
        let body = to_body(&request).into();
        let response = ask(remote, RequestCode::LockBatchMq, Fields::new(), body, PATIENCE).await?;
        let locked = from_body::<LockResponse>(&response.body);
        Ok(locked.is_ok_and(|response| !response.locked.is_empty()))
    }

    /// Returns whether the group uses broadcasting, as its members reported to the broker.
    pub(in crate::rocketmq) async fn broadcasts(&self, group: &str) -> bool {
        let Some(remote) = self.remote() else { return false };
        let header = Group { consumer_group: group.to_owned() };
        let code = RequestCode::GetConsumerConnectionList;
        let response = ask(&remote, code, header.write(), Bytes::new(), PATIENCE).await;
        // Without an answer, the group has no member at this broker. Assume clustering, which is the default.
        let told = response.ok().and_then(|response| from_body::<ConsumerConnection>(&response.body).ok());
        told.is_some_and(|told| told.message_model == MessageModel::Broadcasting)
    }
}

/// Removes the properties that the broker and weir add to a message in the retry queue.
pub(super) fn as_it_was(text: &str) -> String {
    let own = [FOR, properties::DELAY, properties::REAL_TOPIC, properties::REAL_QUEUE_ID];
    own.iter().fold(text.to_owned(), |text, name| properties::without(&text, name))
}

async fn ask(
    remote: &Remote,
    code: RequestCode,
    fields: Fields,
    body: Bytes,
    patience: Duration,
) -> Result<Frame, Unanswered> {
    remote.request(code, fields, body, patience).await.map(|response| response.frame)
}

pub(super) async fn pull(remote: &Remote, at: i64) -> Result<Frame, Unanswered> {
    let fields = PullMessage {
        consumer_group: GROUP.to_owned(),
        topic: waiting_topic(),
        queue_id: 0,
        queue_offset: at,
        max_msg_nums: MAX_OUT,
        sys_flag: PullMessage::SUSPEND | PullMessage::SUBSCRIPTION,
        commit_offset: 0,
        suspend_timeout_millis: i64::try_from(SUSPEND.as_millis()).unwrap_or(i64::MAX),
        subscription: Some("*".to_owned()),
        sub_version: 0,
        expression_type: Some("TAG".to_owned()),
        max_msg_bytes: None,
    };
    // Brokers may respond up to five seconds after the requested long-poll timeout.
    ask(remote, RequestCode::PullMessage, fields.write(), Bytes::new(), SUSPEND + 2 * PATIENCE).await
}

/// Returns the committed offset of the retry queue.
pub(super) async fn reached(remote: &Remote) -> Result<i64, Unanswered> {
    let header = QueryConsumerOffset {
        consumer_group: GROUP.to_owned(),
        topic: waiting_topic(),
        queue_id: 0,
        set_zero_if_not_found: Some(true),
    };
    let response =
        ask(remote, RequestCode::QueryConsumerOffset, header.write(), Bytes::new(), PATIENCE).await?;
    // No offset exists before the first commit. The pull response then reports the start of the queue.
    Ok(Offset::read(&response.fields).map_or(0, |header| header.offset))
}

pub(super) async fn commit(remote: &Remote, offset: i64) -> Result<(), Unanswered> {
    let header = UpdateConsumerOffset {
        consumer_group: GROUP.to_owned(),
        topic: waiting_topic(),
        queue_id: 0,
        commit_offset: offset,
    };
    ask(remote, RequestCode::UpdateConsumerOffset, header.write(), Bytes::new(), PATIENCE).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_message_specific_errors_are_permanent() {
        let refused = |code| NotTaken::Refused { code, remark: String::new() };
        for code in [13, 26] {
            assert!(refused(code).is_for_good(), "{code}");
        }
        // System error, busy, shutting down, no disk, or temporarily not writable.
        for code in [1, 2, 14, 16, 17] {
            assert!(!refused(code).is_for_good(), "{code}");
        }
        assert!(!NotTaken::from(Unanswered::Gone).is_for_good());
        assert!(!NotTaken::from(Unanswered::Late).is_for_good());
        assert!(NotTaken::from(Unanswered::TooLarge).is_for_good());
    }
}
