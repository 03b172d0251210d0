//! Name server requests: topic routes, cluster info, topic lists and topic creation.

use serde_json::json;
use weir_wire::rocketmq::Frame;
use weir_wire::rocketmq::body::{BrokerData, ClusterInfo, KeyFormat, QueueData, RouteData};
use weir_wire::rocketmq::header::{CreateTopic, Header, RouteRequest};

use super::delay;
use super::errors::{ErrorKind, RequestError};
use super::peer::{Peer, Response};
use crate::retry_properties::RETRY_PREFIX;

/// The template topic for auto-creation. It holds no messages.
pub(super) const DEFAULT_TOPIC: &str = "TBW102";

/// Permission bits of a readable and writable topic.
pub(super) const READ_WRITE: i32 = 6;

/// Permission bits of a readable and writable topic that can also serve as a template.
const READ_WRITE_INHERIT: i32 = 7;

/// The topic attributes that are accepted, because every weir topic satisfies them.
const SUPPORTED_ATTRIBUTES: [&str; 7] = [
    "+message.type=UNSPECIFIED",
    "+message.type=NORMAL",
    "+message.type=FIFO",
    "+message.type=DELAY",
    "+message.type=MIXED",
    "+queue.type=SimpleCQ",
    "+cleanup.policy=DELETE",
];

impl Peer {
    /// Returns a topic's route, which always names this broker.
    pub(super) fn route(&self, frame: &Frame) -> Result<Response, RequestError> {
        let header = RouteRequest::read(&frame.fields)?;
        let service = &self.service;
        let (queues, perm) = match service.queues.topic(&header.topic) {
            Some(topic) => (topic.len(), READ_WRITE),
            None if header.topic == DEFAULT_TOPIC && service.options.auto_create_topics => {
                (service.options.config.default_queues as usize, READ_WRITE_INHERIT)
            }
            // Admin tools locate a group by its retry topic, which a broadcasting group does not have.
            None if self.is_retry_topic_of_online_group(&header.topic) => (1, READ_WRITE),
            None => {
                let topic = header.topic;
                let remark = format!(
                    "No topic route info in name server for the topic: {topic}\n\
                     See http://rocketmq.apache.org/docs/faq/ for further details."
                );
                return Err(RequestError::new(ErrorKind::TopicNotFound, remark));
            }
        };
        let queues = i32::try_from(queues).unwrap_or(i32::MAX);
        let broker = self.broker();
        // The table is keyed by the broker's address, exactly as it appears in the route.
        let filter_server = service.options.filter_server.as_ref().unwrap_or(&service.options.advertised);
        let filter_server = filter_server.address(self.local);
        let filter_servers =
            broker.broker_addrs.values().map(|address| (address.clone(), vec![filter_server.clone()]));
        let route = RouteData {
            filter_server_table: filter_servers.collect(),
            broker_datas: vec![broker],
            queue_datas: vec![QueueData {
                broker_name: service.options.config.broker_name.clone(),
                perm,
                read_queue_nums: queues,
                write_queue_nums: queues,
                topic_sys_flag: 0,
                topic_syn_flag: 0,
            }],
            ..RouteData::default()
        };
        let keys = KeyFormat::for_client(frame.version, header.accept_standard_json_only == Some(true));
        Ok(Response::body(route.to_body(keys)))
    }

    /// Returns the cluster info, which lists only this broker.
    pub(super) fn cluster(&self, frame: &Frame) -> Response {
        let name = &self.service.options.config.broker_name;
        let info = ClusterInfo {
            broker_addr_table: [(name.clone(), self.broker())].into(),
            cluster_addr_table: [(self.service.options.cluster.clone(), vec![name.clone()])].into(),
        };
        Response::body(info.to_body(KeyFormat::for_client(frame.version, false)))
    }

    pub(super) fn topics(&self) -> Response {
        Response::json(&json!({ "topicList": self.service.queues.names() }))
    }

    /// Creates a topic or adds queues to it. Unsupported settings are rejected, because the tools report
    /// success otherwise.
    pub(super) async fn create_topic(&self, frame: &Frame) -> Result<Response, RequestError> {
        let header = CreateTopic::read(&frame.fields)?;
        check_not_reserved(&header.topic)?;
        check_settings(&header).map_err(RequestError::invalid)?;
        let queues = u32::try_from(header.write_queue_nums).unwrap_or(0);
        let existing = self.service.queues.create(&header.topic, queues).await?.len();
        if existing > queues as usize {
            let remark = format!(
                "the topic {} has {existing} queues and cannot be reduced to {queues}: their messages would be lost",
                header.topic
            );
            return Err(RequestError::invalid(remark));
        }
        Ok(Response::success())
    }

    fn is_retry_topic_of_online_group(&self, topic: &str) -> bool {
        let group = topic.strip_prefix(RETRY_PREFIX);
        group.is_some_and(|group| self.service.groups.connections(group).is_some())
    }

    fn broker(&self) -> BrokerData {
        let address = self.service.options.advertised.address(self.local);
        BrokerData {
            broker_addrs: [(0, address)].into(),
            broker_name: self.service.options.config.broker_name.clone(),
            cluster: self.service.options.cluster.clone(),
            ..BrokerData::default()
        }
    }
}

fn check_settings(header: &CreateTopic) -> Result<(), String> {
    let CreateTopic { perm, read_queue_nums: read, write_queue_nums: write, .. } = *header;
    if perm != READ_WRITE {
        return Err(format!(
            "perm is {perm}, expected {READ_WRITE}: topics are always readable and writable"
        ));
    }
    if read != write {
        return Err(format!("readQueueNums is {read} and writeQueueNums is {write}; they must be equal"));
    }
    if let Some(kind) = header.topic_filter_type.as_deref().filter(|kind| !["", "SINGLE_TAG"].contains(kind))
    {
        return Err(format!("topicFilterType is {kind}, expected SINGLE_TAG"));
    }
    if let Some(flag) = header.topic_sys_flag.filter(|flag| *flag != 0) {
        return Err(format!("topicSysFlag is {flag}, expected 0: unit topics are not supported"));
    }
    if header.order == Some(true) {
        return Err("order is true, expected false; every queue is ordered without it".to_owned());
    }
    let mut attributes = header.attributes.as_deref().unwrap_or_default().split(',');
    match attributes.find(|attribute| !attribute.is_empty() && !SUPPORTED_ATTRIBUTES.contains(attribute)) {
        Some(attribute) => Err(format!("attributes contains {attribute}, which is not supported")),
        None => Ok(()),
    }
}

/// Rejects the names of the broker's system topics.
pub(super) fn check_not_reserved(topic: &str) -> Result<(), RequestError> {
    if [DEFAULT_TOPIC, delay::TOPIC].contains(&topic) {
        let remark = format!("the topic[{topic}] is conflict with system reserved words.");
        return Err(RequestError::invalid(remark));
    }
    Ok(())
}
