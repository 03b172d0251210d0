//! Topic and group listings for the RocketMQ dashboard, the exporter and `mqadmin`.
//!
//! Lists are returned whole. Clients that request a page accept this when the response has no total.
//!
//! Source: RocketMQ `AdminBrokerProcessor`, `RouteInfoManager`.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::{Value, json};
use weir_broker::queues::check_group_name;
use weir_wire::rocketmq::Frame;
use weir_wire::rocketmq::header::{Cluster, Header, NamedGroup, Topic};

use super::delay::{self, MAX_RECONSUME_TIMES};
use super::errors::RequestError;
use super::peer::{Peer, Response};
use super::route::{DEFAULT_TOPIC, READ_WRITE};
use super::storage::now;

impl Peer {
    /// Returns a topic's configuration, including its number of queues (request 351). 5.x tools request it
    /// first.
    pub(super) fn topic_config(&self, frame: &Frame) -> Result<Response, RequestError> {
        let Topic { topic } = Topic::read(&frame.fields)?;
        Ok(Response::json(&topic_config(&topic, self.service.topic(&topic)?.len())))
    }

    /// Returns the configuration of all topics (request 21).
    pub(super) fn all_topic_configs(&self) -> Response {
        let queues = &self.service.queues;
        let configs = queues.names().into_iter().filter_map(|name| {
            let config = topic_config(&name, queues.topic(&name)?.len());
            Some((name, config))
        });
        table("topicConfigTable", configs)
    }

    /// Returns the topics of a cluster (request 224): all topics for this cluster, and none for any other.
    pub(super) fn topics_of_cluster(&self, frame: &Frame) -> Result<Response, RequestError> {
        let Cluster { cluster } = Cluster::read(&frame.fields)?;
        let is_this_cluster = cluster == self.service.options.cluster;
        Ok(if is_this_cluster { self.topics() } else { Response::json(&json!({ "topicList": [] })) })
    }

    /// Returns the broker's system topics (requests 304 and 305).
    pub(super) fn system_topics(&self) -> Response {
        Response::json(&json!({ "topicList": [DEFAULT_TOPIC, delay::TOPIC] }))
    }

    /// Returns the configuration of all groups that have subscriptions or offsets (request 201).
    pub(super) fn all_group_configs(&self) -> Response {
        let mut groups: BTreeSet<String> = self.service.groups.names().into_iter().collect();
        groups.extend(self.service.queues.groups().iter().map(ToString::to_string));
        table("subscriptionGroupTable", groups.into_iter().map(|group| (group.clone(), group_config(&group))))
    }

    /// Returns the configuration of a group (request 352). Groups are created on first use, so every valid
    /// name has one.
    pub(super) fn group_config(frame: &Frame) -> Result<Response, RequestError> {
        let NamedGroup { group } = NamedGroup::read(&frame.fields)?;
        check_group_name(&group)?;
        Ok(Response::json(&group_config(&group)))
    }

    /// Returns the topics in which a group has offsets (request 343).
    pub(super) fn topics_of_group(&self, frame: &Frame) -> Result<Response, RequestError> {
        let NamedGroup { group } = NamedGroup::read(&frame.fields)?;
        let (topics, address) =
            (self.service.queues.topics_of(&group), self.service.options.advertised.address(self.local));
        Ok(Response::json(&json!({ "topicList": topics, "brokerAddr": address })))
    }

    /// Returns a group's subscription to a topic, or `null` if it has none (request 345).
    pub(super) fn subscription_of_group(&self, frame: &Frame) -> Result<Response, RequestError> {
        let (NamedGroup { group }, Topic { topic }) =
            (NamedGroup::read(&frame.fields)?, Topic::read(&frame.fields)?);
        let data =
            self.service.groups.subscription(&group, &topic).ok().map(|subscription| subscription.data);
        Ok(Response::json(&json!({ "group": group, "topic": topic, "subscriptionData": data.as_deref() })))
    }
}

fn topic_config(topic: &str, queues: usize) -> Value {
    json!({
        "topicName": topic, "readQueueNums": queues, "writeQueueNums": queues, "perm": READ_WRITE,
        "topicFilterType": "SINGLE_TAG", "topicSysFlag": 0, "order": false,
    })
}

/// Returns the settings that apply to every group.
fn group_config(group: &str) -> Value {
    json!({
        "groupName": group, "consumeEnable": true, "consumeFromMinEnable": true, "consumeBroadcastEnable": true,
        "retryQueueNums": 1, "retryMaxTimes": MAX_RECONSUME_TIMES, "brokerId": 0, "whichBrokerWhenConsumeSlowly": 0,
        "notifyConsumerIdsChangedEnable": true,
    })
}

/// Builds a body with one table. It is written row by row, because a JSON tree of all rows would use ten
/// times the memory.
fn table(name: &str, rows: impl Iterator<Item = (String, Value)>) -> Response {
    let mut body = format!(r#"{{"dataVersion":{{"counter":0,"timestamp":{}}},"{name}":{{"#, now());
    for (index, (key, row)) in rows.enumerate() {
        let comma = if index == 0 { "" } else { "," };
        write!(body, "{comma}{}:{row}", Value::from(key)).expect("writing to a String cannot fail");
    }
    body.push_str("}}");
    Response::body(body)
}
