//! The rights that each request needs, in the embedded broker and in the gateway.

use weir_wire::rocketmq::body::{CheckClient, Heartbeat, LockRequest};
use weir_wire::rocketmq::json::{JsonError, from_body};
use weir_wire::rocketmq::{Frame, RequestCode};

use super::accounts::{Account, group_of};

/// Maximum number of characters of a request that a reason quotes. No valid name is longer.
const MAX_QUOTED_CHARS: usize = 255;

/// What a request needs. An admin may send any request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// Not even a signature.
    Open,
    /// Each of these rights, on the topic or group in the header field of that name.
    Fields(&'static [(Right, &'static str)]),
    /// `SUB` on the consumer group, if the header names one.
    OptionalGroup,
    /// `SUB` on every consumer group and topic in the body of a heartbeat.
    Heartbeat,
    /// The same for a request to lock or unlock queues.
    Locks,
    /// The same for a request to check an expression.
    Expression,
    Admin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Right {
    Publish,
    Subscribe,
    /// `PUB` or `SUB` on a topic.
    Inspect,
    /// `SUB` on a group.
    Join,
}

/// Returns the rule for a request code.
#[deny(clippy::wildcard_enum_match_arm, reason = "a new request must get a rule")]
pub(super) fn rule(code: i32) -> Rule {
    use RequestCode as Code;
    use Right::{Inspect, Join, Publish, Subscribe};
    let Some(code) = RequestCode::of(code) else { return Rule::Admin };
    match code {
        Code::GetRouteInfoByTopic
        | Code::GetBrokerClusterInfo
        | Code::GetAllTopicListFromNameServer
        | Code::GetTopicsByCluster
        | Code::GetSystemTopicListFromNameServer => Rule::Open,
        Code::SendMessage | Code::SendReplyMessage => Rule::Fields(&[(Publish, "topic")]),
        Code::SendMessageV2 | Code::SendBatchMessage | Code::SendReplyMessageV2 => {
            Rule::Fields(&[(Publish, "b")])
        }
        // It names a message by its offset, which only the broker can resolve.
        Code::EndTransaction => Rule::Fields(&[]),
        Code::PullMessage
        | Code::LitePullMessage
        | Code::QueryConsumerOffset
        | Code::UpdateConsumerOffset
        | Code::RegisterMessageFilterClass => Rule::Fields(&[(Subscribe, "topic"), (Join, "consumerGroup")]),
        Code::QueryMessage => Rule::Fields(&[(Subscribe, "topic")]),
        Code::SearchOffsetByTimestamp
        | Code::GetMaxOffset
        | Code::GetMinOffset
        | Code::GetEarliestMsgStoreTime
        | Code::GetTopicStatsInfo
        | Code::GetTopicConfig => Rule::Fields(&[(Inspect, "topic")]),
        Code::GetConsumerListByGroup | Code::GetConsumerConnectionList | Code::GetConsumeStats => {
            Rule::Fields(&[(Join, "consumerGroup")])
        }
        // For a send-back, the embedded broker also checks the topic of the message once it has read it.
        Code::ConsumerSendMsgBack
        | Code::QueryTopicsByConsumer
        | Code::QuerySubscriptionByConsumer
        | Code::GetSubscriptionGroupConfig => Rule::Fields(&[(Join, "group")]),
        Code::UnregisterClient => Rule::OptionalGroup,
        Code::HeartBeat => Rule::Heartbeat,
        Code::LockBatchMq | Code::UnlockBatchMq => Rule::Locks,
        Code::CheckClientConfig => Rule::Expression,
        // `ViewMessageById` returns a message of any topic.
        Code::ViewMessageById
        | Code::UpdateAndCreateTopic
        | Code::DeleteTopicInBroker
        | Code::DeleteTopicInNameServer
        | Code::DeleteKvConfig
        | Code::DeleteSubscriptionGroup
        | Code::InvokeBrokerToResetOffset
        | Code::RegisterFilterServer
        | Code::GetAllTopicConfig
        | Code::GetAllSubscriptionGroupConfig
        | Code::GetAllProducerInfo
        | Code::GetBrokerRuntimeInfo
        | Code::GetConsumerRunningInfo
        | Code::GetProducerConnectionList
        | Code::GetSystemTopicListFromBroker
        | Code::QueryTopicConsumeByWho
        | Code::ViewBrokerStatsData
        | Code::PopMessage
        | Code::AckMessage
        | Code::NotifyConsumerIdsChanged
        | Code::ResetConsumerClientOffset => Rule::Admin,
    }
}

impl Rule {
    /// Checks a request of an account. The error is the reason, which is for the log only.
    pub(super) fn check(self, account: &Account, request: &Frame) -> Result<(), String> {
        let invalid = |error: JsonError| format!("cannot decode the body: {}", shortened(&error.to_string()));
        let consume = |group: &str, topics: &mut dyn Iterator<Item = &String>| {
            Right::Join.check(account, group)?;
            topics.map(|topic| Right::Subscribe.check(account, topic)).find(Result::is_err).unwrap_or(Ok(()))
        };
        match self {
            _ if account.is_admin => Ok(()),
            Self::Open => Ok(()),
            Self::Fields(rights) => rights.iter().try_for_each(|&(right, field)| {
                let name =
                    request.fields.get(field).ok_or_else(|| format!("header field {field} is missing"))?;
                right.check(account, name)
            }),
            Self::OptionalGroup => match request.fields.get("consumerGroup") {
                None | Some("") => Ok(()),
                Some(group) => Right::Join.check(account, group),
            },
            Self::Heartbeat => {
                let Heartbeat { consumer_data_set, .. } = from_body(&request.body).map_err(invalid)?;
                consumer_data_set.iter().try_for_each(|group| {
                    consume(
                        &group.group_name,
                        &mut group.subscription_data_set.iter().map(|data| &data.topic),
                    )
                })
            }
            Self::Locks => {
                let LockRequest { consumer_group, mq_set, .. } = from_body(&request.body).map_err(invalid)?;
                consume(&consumer_group, &mut mq_set.iter().map(|queue| &queue.topic))
            }
            Self::Expression => {
                let CheckClient { group, subscription_data, .. } =
                    from_body(&request.body).map_err(invalid)?;
                consume(&group, &mut [&subscription_data.topic].into_iter())
            }
            Self::Admin => Err("only an admin may send this request".to_owned()),
        }
    }
}

impl Right {
    /// Checks that an account has this right on a topic or group. The error is the reason, for the log only.
    pub(super) fn check(self, account: &Account, name: &str) -> Result<(), String> {
        let on_topic = || account.on_topic(name);
        let (is_granted, missing) = match self {
            Self::Publish => (on_topic().publish, "PUB on topic"),
            Self::Subscribe => (on_topic().subscribe, "SUB on topic"),
            Self::Inspect => (on_topic().publish || on_topic().subscribe, "PUB or SUB on topic"),
            Self::Join => (account.may_join(name), "SUB on group"),
        };
        match group_of(name).filter(|_| self != Self::Join) {
            _ if is_granted || account.is_admin => Ok(()),
            Some(group) => Err(format!("the account lacks SUB on group {}", shortened(group))),
            None => Err(format!("the account lacks {missing} {}", shortened(name))),
        }
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_QUOTED_CHARS).collect()
}

#[cfg(test)]
mod tests;
