//! JSON request and response bodies. Unknown members are ignored, and members that clients may omit have
//! defaults.
//!
//! Source: RocketMQ's classes of the same names, as serialised by 4.2.0. Additions and renames in later
//! versions are noted on the affected fields.

#![expect(
    missing_docs,
    reason = "names follow RocketMQ's, and are documented only where they need an explanation"
)]

mod heartbeat;
mod route;

use serde::{Deserialize, Serialize};

pub use heartbeat::{
    ConsumeFrom, ConsumeType, ConsumerData, ConsumerRunningInfo, Heartbeat, MessageModel, ProducerData,
    SubscriptionData,
};
pub use route::{BrokerData, ClusterInfo, KeyFormat, QueueData, RouteData};

/// The members of a consumer group (request 38).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerList {
    /// The client IDs, in any order. Clients sort them.
    pub consumer_id_list: Vec<String>,
}

/// A broker's description of an online group (request 203). The member list is not decoded.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerConnection {
    pub message_model: MessageModel,
    pub consume_type: Option<ConsumeType>,
}

/// A queue of a topic on a broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MessageQueue {
    pub topic: String,
    pub broker_name: String,
    pub queue_id: i32,
}

/// A consumer's request to lock (41) or unlock (42) queues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LockRequest {
    pub consumer_group: String,
    pub client_id: String,
    #[serde(default)]
    pub mq_set: Vec<MessageQueue>,
}

/// The response to a lock request (41).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockResponse {
    /// The queues that the consumer now holds.
    #[serde(rename = "lockOKMQSet")]
    pub locked: Vec<MessageQueue>,
}

/// A request to validate an expression (46).
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CheckClient {
    pub client_id: String,
    pub group: String,
    pub subscription_data: SubscriptionData,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::rocketmq::json::{from_body, to_body};

    #[test]
    fn json_names_match_rocketmq() {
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
    fn error_names_the_missing_member() {
        let error = from_body::<LockRequest>(br#"{"clientId":"c"}"#).unwrap_err();
        assert_eq!(error.to_string(), "missing field `consumerGroup`");
    }
}
