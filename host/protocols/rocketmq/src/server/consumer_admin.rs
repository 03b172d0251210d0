//! Consumer administration requests from the stock admin tools: consumption progress, group membership and
//! offset resets.
//!
//! Source: RocketMQ `AdminBrokerProcessor`, `Broker2Client.resetOffset`. RocketMQ's tables use queue objects
//! as keys. That is not valid JSON, but it is what the tools parse.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

use serde_json::{Value, json};
use weir_broker::queues::{Queue, Queues};
use weir_wire::rocketmq::header::{
    GetConsumeStats, GetConsumerRunningInfo, Group, Header, ResetOffset, Topic,
};
use weir_wire::rocketmq::json::to_body;
use weir_wire::rocketmq::{Frame, Language, Message, RequestCode};

use super::errors::{ErrorKind, RequestError};
use super::peer::{Peer, Response};
use super::storage::signed;

/// Builder for a table whose keys are queues.
struct OffsetTable {
    broker: String,
    text: String,
}

impl OffsetTable {
    fn put(&mut self, topic: &str, queue: usize, row: &Value) {
        let key = json!({ "brokerName": self.broker, "queueId": queue, "topic": topic });
        let comma = if self.text.is_empty() { "" } else { "," };
        write!(self.text, "{comma}{key}:{row}").expect("writing to a String cannot fail");
    }

    /// Returns the response body: the fields in `prefix`, followed by the table.
    fn body(self, prefix: &str) -> Vec<u8> {
        format!("{{{prefix}\"offsetTable\":{{{}}}}}", self.text).into_bytes()
    }
}

/// Returns the store time of the message before an offset, or 0 if it has been deleted. Blocks on the disk.
fn stored_before(queue: &Queue, offset: u64) -> Result<i64, weir_broker::BrokerError> {
    let Some(last) = offset.checked_sub(1).filter(|last| *last >= queue.begin()) else { return Ok(0) };
    let read = queue.read(last, 1, 0)?;
    Ok(read.first().and_then(|entry| Message::store_timestamp_of(&entry.bytes)).unwrap_or(0))
}

fn queues_of(all: &Queues, topic: &str) -> Vec<(usize, Arc<Queue>)> {
    let Some(topic) = all.topic(topic) else { return Vec::new() };
    (0..topic.len()).filter_map(|number| Some((number, Arc::clone(topic.queue(number)?)))).collect()
}

impl Peer {
    fn rows(&self) -> OffsetTable {
        OffsetTable { broker: self.service.options.config.broker_name.clone(), text: String::new() }
    }

    /// Returns the minimum and maximum offsets of a topic's queues (request 202).
    pub(super) async fn topic_stats(&self, frame: &Frame) -> Result<Response, RequestError> {
        let Topic { topic } = Topic::read(&frame.fields)?;
        let queues = queues_of(&self.service.queues, &topic);
        if queues.is_empty() {
            return Err(RequestError::topic_not_found(&topic));
        }
        let mut rows = self.rows();
        let fill = move || {
            for (number, queue) in queues {
                let (begin, end) = (queue.begin(), queue.end());
                let last = stored_before(&queue, end)?;
                let row = json!({ "lastUpdateTimestamp": last, "maxOffset": signed(end), "minOffset": signed(begin) });
                rows.put(&topic, number, &row);
            }
            Ok(rows.body(""))
        };
        self.read_store(fill).await.map(Response::body)
    }

    /// Returns a group's consumption progress (request 208). Without a topic, covers all topics in which the
    /// group has offsets.
    pub(super) async fn consume_stats(&self, frame: &Frame) -> Result<Response, RequestError> {
        let GetConsumeStats { consumer_group: group, topic, topic_list } =
            GetConsumeStats::read(&frame.fields)?;
        let (all, mut rows) = (Arc::clone(&self.service.queues), self.rows());
        let mut topics = all.topics_of(&group);
        if let Some(requested) =
            [topic_list, topic].into_iter().flatten().find(|requested| !requested.is_empty())
        {
            let requested: BTreeSet<&str> = requested.split(';').collect();
            topics.retain(|topic| requested.contains(topic.as_str()));
        }
        let rate = topics.iter().fold(0.0, |rate, topic| rate + self.service.traffic.get_rate(topic, &group));
        let fill = move || {
            for topic in topics {
                // The group has an offset in this topic, so a queue without one counts as entirely
                // unconsumed.
                for (number, queue) in queues_of(&all, &topic) {
                    let committed = all.offset(&group, &queue).unwrap_or(0).max(queue.begin());
                    let row = json!({
                        "brokerOffset": signed(queue.end()), "consumerOffset": signed(committed),
                        "lastTimestamp": stored_before(&queue, committed)?, "pullOffset": signed(committed),
                    });
                    rows.put(&topic, number, &row);
                }
            }
            Ok(rows.body(&format!("\"consumeTps\":{rate:.2},")))
        };
        self.read_store(fill).await.map(Response::body)
    }

    /// Returns the groups that have an offset in a topic or subscribe to it (request 300).
    pub(super) fn groups_of(&self, frame: &Frame) -> Result<Response, RequestError> {
        let Topic { topic } = Topic::read(&frame.fields)?;
        let all = &self.service.queues;
        let mut groups: BTreeSet<String> = self.service.groups.subscribed_to(&topic).into_iter().collect();
        for (_, queue) in queues_of(all, &topic) {
            groups.extend(all.offsets(&queue).into_iter().map(|(group, _)| group.to_string()));
        }
        Ok(Response::json(&json!({ "groupList": groups })))
    }

    /// Returns a group's members and subscriptions (request 203).
    pub(super) fn connections(&self, frame: &Frame) -> Result<Response, RequestError> {
        let Group { consumer_group: group } = Group::read(&frame.fields)?;
        let (members, heartbeat) =
            self.service.groups.connections(&group).ok_or_else(|| not_online(&group))?;
        let connections = members.iter().map(|(client, peer)| peer.describe(client));
        let topics = heartbeat.subscription_data_set.iter().map(|data| (data.topic.clone(), json!(data)));
        let body = json!({
            "connectionSet": connections.collect::<Vec<_>>(),
            "subscriptionTable": topics.collect::<serde_json::Map<_, _>>(),
            "consumeType": heartbeat.consume_type, "messageModel": heartbeat.message_model,
            "consumeFromWhere": heartbeat.consume_from_where,
        });
        Ok(Response::json(&body))
    }

    /// Resets a group's offsets to a time, or one queue to an offset, and notifies the members (request 222).
    /// For a reset by time of a group without members, the tools set the offsets themselves after the "not
    /// online" error.
    pub(super) async fn reset_offsets(&self, frame: &Frame) -> Result<Response, RequestError> {
        let header = ResetOffset::read(&frame.fields)?;
        let ResetOffset { topic, group, timestamp, is_force, queue_id, offset } = header.clone();
        let (queue_id, offset) =
            (queue_id.and_then(|id| usize::try_from(id).ok()), offset.filter(|at| *at != -1));
        let members = self.service.groups.connections(&group).map(|(members, _)| members);
        if members.is_none() && offset.is_none() {
            return Err(not_online(&group));
        }
        let mut queues = queues_of(&self.service.queues, &topic);
        if queues.is_empty() {
            return Err(RequestError::topic_not_found(&topic));
        }
        queues.retain(|(number, _)| queue_id.is_none_or(|id| id == *number));
        let reject = |remark| Err(RequestError::invalid(remark));
        let offsets = match (queue_id, offset, &queues[..]) {
            (Some(id), _, []) => return reject(format!("topic {topic} has no queue {id}")),
            (Some(id), Some(offset), [(_, queue), ..]) => {
                let (begin, end) = (signed(queue.begin()), signed(queue.end()));
                if !(begin..=end).contains(&offset) {
                    return reject(format!("offset is {offset}, expected {begin} to {end}"));
                }
                self.store_offset(&group, &topic, queue, offset)?;
                vec![(id, offset)]
            }
            (None, Some(offset), _) => return reject(format!("offset is {offset}, which needs a queueId")),
            (_, None, _) => {
                let all = Arc::clone(&self.service.queues);
                let is_before = move |stored: &bytes::Bytes| {
                    timestamp < 0
                        || Message::store_timestamp_of(stored).is_some_and(|stored| stored < timestamp)
                };
                let find = move |(number, queue): (usize, Arc<Queue>)| {
                    let (target, committed) = (queue.find(is_before)?, all.offset(&group, &queue));
                    let offset =
                        committed.filter(|_| !is_force).map_or(target, |committed| target.min(committed));
                    Ok((number, signed(offset)))
                };
                self.read_store(move || queues.into_iter().map(find).collect()).await?
            }
        };
        for member in members.unwrap_or_default().values() {
            let body = self.offset_table(&topic, &offsets, *member.language.lock());
            member.notify(RequestCode::ResetConsumerClientOffset, &header, body.into());
        }
        Ok(Response::body(self.offset_table(&topic, &offsets, Language::Java)))
    }

    /// Encodes offsets by queue. The C++ client cannot parse objects as keys and expects a list.
    fn offset_table(&self, topic: &str, offsets: &[(usize, i64)], language: Language) -> Vec<u8> {
        let mut rows = self.rows();
        if language == Language::Cpp {
            let row = |(queue, offset): &(usize, i64)| json!({ "brokerName": rows.broker, "queueId": queue, "topic": topic, "offset": offset });
            return to_body(&json!({ "offsetTable": offsets.iter().map(row).collect::<Vec<_>>() }));
        }
        offsets.iter().for_each(|(queue, offset)| rows.put(topic, *queue, &json!(offset)));
        rows.body("")
    }

    /// Forwards a running-info request to a consumer and returns its response (request 307).
    pub(super) async fn running_info(&self, frame: &Frame) -> Result<Response, RequestError> {
        let header = GetConsumerRunningInfo::read(&frame.fields)?;
        let GetConsumerRunningInfo { consumer_group: group, client_id: client, .. } = &header;
        let reject = |what| RequestError::invalid(format!("The Consumer <{group}> <{client}> {what}"));
        let members = self.service.groups.connections(group);
        let member = members.and_then(|(members, _)| members.get(client).cloned());
        let member = member.ok_or_else(|| reject("not online".to_owned()))?;
        match member.call(RequestCode::GetConsumerRunningInfo, &header).await {
            Some(response) if response.code == 0 => Ok(Response::body(response.body)),
            Some(response) => Err(reject(response.remark.unwrap_or_default())),
            None => Err(reject("did not respond".to_owned())),
        }
    }
}

fn not_online(group: &str) -> RequestError {
    RequestError::new(ErrorKind::NotOnline, format!("the consumer group[{group}] not online"))
}
