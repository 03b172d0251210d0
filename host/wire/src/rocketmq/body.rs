//! Bodies in JSON. Members that are not listed are passed over; what clients may leave out has a default.
//!
//! Source: RocketMQ's classes of the same names, as 4.2.0 writes them; what later versions add or rename is
//! said where it is.

mod heartbeat;
mod route;

use serde::{Deserialize, Serialize};

pub use heartbeat::{
    ConsumeFrom, ConsumeType, ConsumerData, ConsumerRunningInfo, Heartbeat, MessageModel, ProducerData,
    SubscriptionData,
};
pub use route::{BrokerData, ClusterInfo, Keys, QueueData, RouteData};

/// The members of a group of consumers (38).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerList {
    /// Their client ids, in any order: clients sort them.
    pub consumer_id_list: Vec<String>,
}

/// What a broker knows of a group that has members (203); of its members, nothing is read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerConnection {
    /// Whether they share the messages.
    pub message_model: MessageModel,
}

/// All topics (206).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicList {
    /// Their names.
    pub topic_list: Vec<String>,
}

/// A queue of a topic on a broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageQueue {
    /// The topic.
    pub topic: String,
    /// The broker, by its name.
    pub broker_name: String,
    /// The queue.
    pub queue_id: i32,
}

/// Queues that one consumer wants for itself alone (41), or gives back (42).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LockRequest {
    /// The consumer's group.
    pub consumer_group: String,
    /// The consumer.
    pub client_id: String,
    /// The queues.
    #[serde(default)]
    pub mq_set: Vec<MessageQueue>,
}

/// The queues that the consumer has for itself now (41).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockResponse {
    /// The queues.
    #[serde(rename = "lockOKMQSet")]
    pub locked: Vec<MessageQueue>,
}

/// Whether an expression can be used (46).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckClient {
    /// The client.
    pub client_id: String,
    /// Its group.
    pub group: String,
    /// The subscription with the expression.
    pub subscription_data: SubscriptionData,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::rocketmq::json::{from_body, to_body};

    #[test]
    fn names_are_those_of_rocketmq() {
        let queue = MessageQueue { topic: "T".into(), broker_name: "b".into(), queue_id: 0 };
        let text =
            r#"{"clientId":"c","consumerGroup":"g","mqSet":[{"brokerName":"b","queueId":0,"topic":"T"}]}"#;
        let request: LockRequest = from_body(text.as_bytes()).unwrap();
        assert_eq!(request.mq_set, std::slice::from_ref(&queue));
        let response = to_body(&LockResponse { locked: vec![queue] });
        let expected = json!({ "lockOKMQSet": [{ "topic": "T", "brokerName": "b", "queueId": 0 }] });
        assert_eq!(from_body::<serde_json::Value>(&response).unwrap(), expected);
        let list = to_body(&ConsumerList { consumer_id_list: vec!["ip@pid".into()] });
        assert_eq!(list, br#"{"consumerIdList":["ip@pid"]}"#);
    }

    #[test]
    fn what_is_missing_is_named() {
        let error = from_body::<LockRequest>(br#"{"clientId":"c"}"#).unwrap_err();
        assert_eq!(error.to_string(), "missing field `consumerGroup`");
    }
}
