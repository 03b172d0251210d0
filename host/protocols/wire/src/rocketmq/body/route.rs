//! Topic route and cluster info bodies (requests 105 and 106).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::rocketmq::json::to_body;

/// A topic's route: the brokers that host its queues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteData {
    pub broker_datas: Vec<BrokerData>,
    /// The filter servers of each broker, by broker address.
    pub filter_server_table: BTreeMap<String, Vec<String>>,
    /// The number of queues on each broker.
    pub queue_datas: Vec<QueueData>,
    /// Other members from the name server, such as the queue order and, since 5.x, queue mappings.
    #[serde(flatten)]
    pub others: Map<String, Value>,
}

/// A broker with its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerData {
    /// Addresses by broker ID; 0 is the master.
    pub broker_addrs: BTreeMap<i64, String>,
    pub broker_name: String,
    #[serde(default)]
    pub cluster: String,
    /// Other members, which exist since 5.x.
    #[serde(flatten)]
    pub others: Map<String, Value>,
}

/// The queues of a topic on one broker.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueData {
    pub broker_name: String,
    /// Permission bits: 4 read, 2 write, 1 inherit (serve as a template for other topics).
    pub perm: i32,
    pub read_queue_nums: i32,
    pub write_queue_nums: i32,
    /// The topic's system flags under the name used since 4.9. weir does not interpret them.
    #[serde(default)]
    pub topic_sys_flag: i32,
    /// The same flags under their older name. Both names are written, and both are read when weir proxies
    /// another weir.
    #[serde(default)]
    pub topic_syn_flag: i32,
}

/// The list of all brokers (request 106).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterInfo {
    /// The brokers, by name.
    pub broker_addr_table: BTreeMap<String, BrokerData>,
    /// The broker names, by cluster.
    pub cluster_addr_table: BTreeMap<String, Vec<String>>,
}

/// The format of broker IDs that are used as JSON object keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyFormat {
    /// `"0"`: standard JSON, which every Java client reads.
    Quoted,
    /// `0`: the format of name servers before 4.9.4, which old Go clients parse by hand.
    Bare,
}

impl KeyFormat {
    /// The first client version that is known to read standard JSON: 4.9.4.
    const FIRST_STANDARD_JSON_VERSION: i32 = 401;

    /// Returns the format that a name server uses for a client of this version. `standard_only` is set if the
    /// client requested standard JSON.
    pub fn for_client(version: i32, standard_only: bool) -> Self {
        if standard_only || version >= Self::FIRST_STANDARD_JSON_VERSION { Self::Quoted } else { Self::Bare }
    }
}

impl RouteData {
    /// Encodes the route as a response body.
    pub fn to_body(&self, keys: KeyFormat) -> Vec<u8> {
        let brokers: Vec<String> = self.broker_datas.iter().map(|broker| broker.to_json(keys)).collect();
        let queues: Vec<String> = self.queue_datas.iter().map(QueueData::to_json).collect();
        let (filter_servers, others) = (json(&self.filter_server_table), members(&self.others));
        let (brokers, queues) = (brokers.join(","), queues.join(","));
        let tables = format!(r#""filterServerTable":{filter_servers},"queueDatas":[{queues}]"#);
        format!(r#"{{"brokerDatas":[{brokers}],{tables}{others}}}"#).into_bytes()
    }
}

impl ClusterInfo {
    /// Encodes the cluster info as a response body.
    pub fn to_body(&self, keys: KeyFormat) -> Vec<u8> {
        let brokers = self.broker_addr_table.iter();
        let brokers: Vec<String> =
            brokers.map(|(name, broker)| format!("{}:{}", json(name), broker.to_json(keys))).collect();
        let clusters = json(&self.cluster_addr_table);
        let brokers = brokers.join(",");
        format!("{{\"brokerAddrTable\":{{{brokers}}},\"clusterAddrTable\":{clusters}}}").into_bytes()
    }
}

impl BrokerData {
    fn to_json(&self, keys: KeyFormat) -> String {
        let quote = if keys == KeyFormat::Quoted { "\"" } else { "" };
        let addresses = self.broker_addrs.iter();
        let addresses: Vec<String> =
            addresses.map(|(id, address)| format!("{quote}{id}{quote}:{}", json(address))).collect();
        let (addresses, name, cluster) = (addresses.join(","), json(&self.broker_name), json(&self.cluster));
        let others = members(&self.others);
        format!("{{\"brokerAddrs\":{{{addresses}}},\"brokerName\":{name},\"cluster\":{cluster}{others}}}")
    }
}

impl QueueData {
    fn to_json(&self) -> String {
        let Self { broker_name, perm, read_queue_nums, write_queue_nums, .. } = self;
        let (name, flag) = (json(broker_name), self.topic_sys_flag | self.topic_syn_flag);
        format!(
            "{{\"brokerName\":{name},\"perm\":{perm},\"readQueueNums\":{read_queue_nums},\
             \"topicSynFlag\":{flag},\"topicSysFlag\":{flag},\
             \"writeQueueNums\":{write_queue_nums}}}"
        )
    }
}

/// Formats members to append to a non-empty JSON object.
fn members(others: &Map<String, Value>) -> String {
    others.iter().map(|(name, value)| format!(",{}:{value}", json(name))).collect()
}

fn json<T: Serialize>(value: &T) -> String {
    String::from_utf8(to_body(value)).expect("JSON is valid UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocketmq::json::from_body;

    fn route() -> RouteData {
        let broker_addrs = [(0, "127.0.0.1:20911".to_owned())].into();
        let cluster = "DefaultCluster".to_owned();
        RouteData {
            broker_datas: vec![BrokerData {
                broker_addrs,
                broker_name: "broker-a".into(),
                cluster,
                others: Map::new(),
            }],
            filter_server_table: [("127.0.0.1:20911".into(), vec!["127.0.0.1:41145".into()])].into(),
            queue_datas: vec![QueueData {
                broker_name: "broker-a".into(),
                perm: 6,
                read_queue_nums: 4,
                write_queue_nums: 4,
                topic_sys_flag: 0,
                topic_syn_flag: 0,
            }],
            others: Map::new(),
        }
    }

    #[test]
    fn route_of_4_2_0_round_trips() {
        let text = r#"{"brokerDatas":[{"brokerAddrs":{0:"127.0.0.1:20911"},"brokerName":"broker-a","cluster":"DefaultCluster"}],"filterServerTable":{"127.0.0.1:20911":["127.0.0.1:41145"]},"queueDatas":[{"brokerName":"broker-a","perm":6,"readQueueNums":4,"topicSynFlag":0,"writeQueueNums":4}]}"#;
        assert_eq!(from_body::<RouteData>(text.as_bytes()).unwrap(), route());
        let written = String::from_utf8(route().to_body(KeyFormat::Bare)).unwrap();
        assert_eq!(written.replace(",\"topicSysFlag\":0", ""), text);
    }

    #[test]
    fn quoted_keys_produce_standard_json() {
        let body = route().to_body(KeyFormat::Quoted);
        let value: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(value["brokerDatas"][0]["brokerAddrs"]["0"], "127.0.0.1:20911");
        assert_eq!(value["queueDatas"][0]["topicSysFlag"], 0);
        // Another weir instance must be able to read it.
        assert_eq!(from_body::<RouteData>(&body).unwrap(), route());
    }

    #[test]
    fn unknown_members_are_preserved() {
        let text = r#"{"brokerDatas":[{"brokerAddrs":{"0":"a:1"},"brokerName":"b","cluster":"C","enableActingMaster":false}],"filterServerTable":{},"queueDatas":[],"orderTopicConf":"b:4"}"#;
        let written = from_body::<RouteData>(text.as_bytes()).unwrap().to_body(KeyFormat::Quoted);
        assert_eq!(String::from_utf8(written).unwrap(), text);
    }

    #[test]
    fn key_format_depends_on_client_version() {
        assert_eq!(KeyFormat::for_client(252, false), KeyFormat::Bare);
        assert_eq!(KeyFormat::for_client(252, true), KeyFormat::Quoted);
        assert_eq!(KeyFormat::for_client(401, false), KeyFormat::Quoted);
    }

    #[test]
    fn cluster_info_round_trips() {
        let text = br#"{"brokerAddrTable":{"broker-a":{"brokerAddrs":{0:"ip:port"},"brokerName":"broker-a","cluster":"C"}},"clusterAddrTable":{"C":["broker-a"]}}"#;
        let info: ClusterInfo = from_body(text).unwrap();
        assert_eq!(info.to_body(KeyFormat::Bare), text);
    }
}
