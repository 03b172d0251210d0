//! Reads a [`Sample`] or the start of a backlog from the brokers, as the filter servers' group and without committing an offset.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::Deserialize;
use weir_filter::sql92::Sql92;
use weir_filter::tag::TagExpression;
use weir_types::ClassName;
use weir_wire::rocketmq::body::{RouteData, SubscriptionData};
use weir_wire::rocketmq::header::{Group, Header, PullMessage};
use weir_wire::rocketmq::json::from_body;
use weir_wire::rocketmq::{Fields, Frame, Message, RequestCode, ResponseCode, properties};

use super::check::successful;
use super::name_servers::REQUEST_TIMEOUT;
use super::upstream::{DedicatedConnection, ServerKind, Upstream};
use super::{Gateway, WaitingRetries};
use crate::retry_properties::GATEWAY_GROUP;
use crate::sample::{Sample, Selection, store_time};

/// The messages that a broker returns for one pull by default. RocketMQ: `maxTransferCountOnMessageInMemory`.
const SAMPLE_PULL_MESSAGES: i32 = 32;

pub(super) type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Reads samples through a gateway, while that serves.
#[derive(Clone, Default)]
pub struct Sampler(pub(super) Arc<OnceLock<Weak<Gateway>>>);

impl Sampler {
    /// Reads up to `count` messages, or none if the topic does not exist yet.
    ///
    /// # Errors
    /// Fails if no gateway serves, or the cluster fails a request.
    pub fn sample<'a>(
        &'a self,
        topic: &'a str,
        group: &'a str,
        count: usize,
    ) -> BoxFuture<'a, Result<Sample>> {
        Box::pin(async move { self.gateway()?.sample(topic, group, count).await })
    }

    /// Returns the store time of the oldest message that a group has not consumed, if there is one.
    ///
    /// # Errors
    /// As [`sample`](Self::sample).
    pub fn backlog_time<'a>(&'a self, topic: &'a str, group: &'a str) -> BoxFuture<'a, Result<Option<u64>>> {
        Box::pin(async move { self.gateway()?.backlog_time(topic, group).await })
    }

    /// Returns the messages that wait for a retry, on any instance.
    pub fn waiting_retries(&self) -> BoxFuture<'_, WaitingRetries> {
        Box::pin(async move {
            match self.gateway() {
                Ok(gateway) => gateway.waiting_retries().await,
                Err(error) => WaitingRetries { errors: vec![error.to_string()], ..WaitingRetries::default() },
            }
        })
    }

    fn gateway(&self) -> Result<Arc<Gateway>> {
        Ok(self.0.get().and_then(Weak::upgrade).ok_or("the RocketMQ gateway is not serving")?)
    }
}

struct Queue {
    broker: Arc<Upstream>,
    id: i32,
    begin: i64,
    end: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Consumers {
    subscription_table: BTreeMap<String, SubscriptionData>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupList {
    group_list: Vec<String>,
}

impl Gateway {
    /// Returns the queues of a topic, and the connections that they need. A topic that does not exist has none.
    async fn queues(&self, topic: &str) -> Result<(Vec<Queue>, Vec<DedicatedConnection>)> {
        let (mut queues, mut connections) = (Vec::new(), Vec::new());
        let route =
            self.query_name_servers(RequestCode::GetRouteInfoByTopic, fields(&[("topic", topic)])).await?;
        if route.code == ResponseCode::TopicNotExist.number() {
            return Ok((queues, connections));
        }
        let route: RouteData = from_body(&successful(route)?.body)?;
        for data in &route.queue_datas {
            let listed = route.broker_datas.iter().find(|it| it.broker_name == data.broker_name);
            let address = listed.and_then(|it| it.broker_addrs.values().next());
            let address = address.ok_or_else(|| format!("broker {} has no address", data.broker_name))?;
            let connection = Upstream::connect_dedicated(ServerKind::Broker, address, &self.options).await?;
            let broker = Arc::clone(&connection.upstream);
            connections.push(connection);
            for id in 0..data.read_queue_nums {
                let begin = offset(&broker, RequestCode::GetMinOffset, topic, id).await?;
                let end = offset(&broker, RequestCode::GetMaxOffset, topic, id).await?;
                queues.push(Queue { broker: Arc::clone(&broker), id, begin, end });
            }
        }
        Ok((queues, connections))
    }

    async fn backlog_time(&self, topic: &str, group: &str) -> Result<Option<u64>> {
        let (queues, _connections) = self.queues(topic).await?;
        let mut oldest = Vec::new();
        for queue in queues {
            let query =
                fields(&[("consumerGroup", group), ("topic", topic), ("queueId", &queue.id.to_string())]);
            let response = call(&queue.broker, RequestCode::QueryConsumerOffset, query).await?;
            let begin = match ResponseCode::of(response.code) {
                Some(ResponseCode::QueryNotFound) => queue.begin,
                _ => successful(response)?.fields.read::<i64>("offset")?.max(queue.begin),
            };
            let first = Queue { begin, end: queue.end.min(begin.saturating_add(1)), ..queue };
            oldest
                .extend(self.read_last(topic, &first, 1, 1).await?.iter().map(|message| store_time(message)));
        }
        Ok(oldest.into_iter().min())
    }

    async fn sample(&self, topic: &str, group: &str, count: usize) -> Result<Sample> {
        let mut sample = Sample::new(topic, group, self.evaluator.max_decompressed_size);
        let (mut queues, connections) = self.queues(topic).await?;
        if connections.is_empty() {
            return Ok(sample);
        }
        let mut subscription = None;
        for connection in &connections {
            // The broker answers with an error if the group has no consumer.
            let header = Group { consumer_group: group.to_owned() };
            let members =
                call(&connection.upstream, RequestCode::GetConsumerConnectionList, header.write()).await?;
            subscription = subscription
                .or_else(|| from_body::<Consumers>(&members.body).ok()?.subscription_table.remove(topic));
        }
        // Short queues leave the rest of their share to the longer ones.
        queues.sort_by_key(|queue| queue.end.saturating_sub(queue.begin));
        for (index, queue) in queues.iter().enumerate() {
            let (share, bytes) = sample.share(count, queues.len() - index);
            sample.messages.extend(self.read_last(topic, queue, share, bytes).await?);
        }
        sample.has_topic = true;
        // A group whose consumers are stopped may still have a backlog.
        sample.exists = true;
        sample.is_unlisted = subscription.is_none() && is_unlisted(&connections, topic, group).await;
        sample.selection = subscription.map(|it| select(&it, &mut sample.messages)).transpose()?;
        Ok(sample)
    }

    async fn read_last(
        &self,
        topic: &str,
        queue: &Queue,
        count: usize,
        mut room: usize,
    ) -> Result<Vec<Bytes>> {
        let (mut next, mut messages) =
            (queue.begin.max(queue.end.saturating_sub(count.try_into()?)), Vec::new());
        while next < queue.end && room > 0 {
            let pull = PullMessage {
                consumer_group: GATEWAY_GROUP.to_owned(),
                topic: topic.to_owned(),
                queue_id: queue.id,
                queue_offset: next,
                max_msg_nums: SAMPLE_PULL_MESSAGES,
                sys_flag: PullMessage::SUBSCRIPTION,
                subscription: Some("*".to_owned()),
                expression_type: Some("TAG".to_owned()),
                ..PullMessage::default()
            };
            let response = successful(call(&queue.broker, RequestCode::PullMessage, pull.write()).await?)?;
            let pulled = self.pulled_messages(&response, next).map_err(|error| error.to_string())?;
            room = room.saturating_sub(pulled.iter().map(Bytes::len).sum());
            messages.extend(pulled);
            next = response.fields.read::<i64>("nextBeginOffset")?.max(next + 1);
        }
        messages.truncate(count);
        Ok(messages)
    }
}

/// Keeps the messages that the broker would pass on to the gateway for a subscription.
fn select(subscription: &SubscriptionData, messages: &mut Vec<Bytes>) -> Result<Selection> {
    fn property<'a>(message: &'a [u8], name: &str) -> Option<&'a str> {
        properties::get(Message::properties_of(message)?, name)
    }
    if subscription.class_filter_mode {
        return Ok(Selection::Class(ClassName::new(&subscription.sub_string).ok()));
    }
    if subscription.expression_type.as_deref() == Some("SQL92") {
        let sql92 = Sql92::new(&subscription.sub_string)?;
        messages.retain(|message| sql92.matches(|index| property(message, &sql92.properties()[index])));
    } else {
        let tags = TagExpression::new(&subscription.sub_string)?;
        messages.retain(|message| tags.is_all() || tags.matches(property(message, properties::TAGS)));
    }
    Ok(Selection::Expression)
}

pub(super) async fn offset(broker: &Upstream, code: RequestCode, topic: &str, queue: i32) -> Result<i64> {
    let response = call(broker, code, fields(&[("topic", topic), ("queueId", &queue.to_string())])).await?;
    Ok(successful(response)?.fields.read::<i64>("offset")?.max(0))
}

/// Returns whether every broker says that a group has neither consumers nor offsets on a topic. It is only for advice,
/// so a failure is no error.
async fn is_unlisted(brokers: &[DedicatedConnection], topic: &str, group: &str) -> bool {
    for broker in brokers {
        let response =
            call(&broker.upstream, RequestCode::QueryTopicConsumeByWho, fields(&[("topic", topic)])).await;
        let groups = response.ok().and_then(|response| from_body::<GroupList>(&response.body).ok());
        if groups.is_none_or(|groups| groups.group_list.iter().any(|name| name == group)) {
            return false;
        }
    }
    true
}

async fn call(broker: &Upstream, code: RequestCode, fields: Fields) -> Result<Frame> {
    Ok(broker.request(code, fields, Bytes::new(), REQUEST_TIMEOUT).await?)
}

fn fields(pairs: &[(&str, &str)]) -> Fields {
    let mut fields = Fields::new();
    pairs.iter().for_each(|(name, value)| fields.push(name, value));
    fields
}
