//! Heartbeat bodies, which a client sends every 30 seconds (request 34), and its running info (request 307).
//!
//! Clients rely on fastjson's conversions: the C++ client writes enum values as ordinals, and the C++ and Go
//! clients write some numbers as strings.

use std::fmt::Display;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

/// A client's heartbeat, which lists its groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    #[serde(rename = "clientID")]
    pub client_id: String,
    #[serde(default)]
    pub consumer_data_set: Vec<ConsumerData>,
    #[serde(default)]
    pub producer_data_set: Vec<ProducerData>,
    /// Since 5.x: whether the subscriptions are omitted because they have not changed.
    #[serde(default)]
    pub without_sub: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProducerData {
    pub group_name: String,
}

/// A consumer group, as reported by one of its members.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerData {
    pub group_name: String,
    #[serde(default)]
    pub consume_type: ConsumeType,
    #[serde(default)]
    pub message_model: MessageModel,
    #[serde(default)]
    pub consume_from_where: ConsumeFrom,
    /// The subscriptions, one per topic.
    #[serde(default)]
    pub subscription_data_set: Vec<SubscriptionData>,
}

/// A consumer's running info. Only its subscriptions are decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerRunningInfo {
    /// The subscriptions, one per topic.
    pub subscription_set: Vec<SubscriptionData>,
}

/// The way in which messages are distributed among the members of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum MessageModel {
    /// Each message goes to one member.
    #[default]
    Clustering,
    /// Each message goes to every member, and members store their own offsets.
    Broadcasting,
    /// Since 5.5: each member gets the lite topics that it has subscribed to.
    LiteSelective,
    /// A model of a later version.
    Unknown,
}

impl<'de> Deserialize<'de> for MessageModel {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let values = [
            ("BROADCASTING", Self::Broadcasting),
            ("CLUSTERING", Self::Clustering),
            ("LITE_SELECTIVE", Self::LiteSelective),
        ];
        // An unknown value must not hide the client's other groups.
        Ok(Scalar::deserialize(deserializer)?.one_of(&values).unwrap_or(Self::Unknown))
    }
}

/// The consumer type, push or pull.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum ConsumeType {
    /// The application fetches messages.
    #[serde(rename = "CONSUME_ACTIVELY")]
    Pull,
    /// The client library fetches messages.
    #[default]
    #[serde(rename = "CONSUME_PASSIVELY")]
    Push,
}

impl<'de> Deserialize<'de> for ConsumeType {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let values = [("CONSUME_ACTIVELY", Self::Pull), ("CONSUME_PASSIVELY", Self::Push)];
        // An unknown value must not keep a consumer out of its group.
        Ok(Scalar::deserialize(deserializer)?.one_of(&values).unwrap_or_default())
    }
}

/// The start position for a group without a committed offset. The client applies it; the broker only reports
/// it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum ConsumeFrom {
    #[default]
    #[serde(rename = "CONSUME_FROM_LAST_OFFSET")]
    LastOffset,
    #[serde(rename = "CONSUME_FROM_FIRST_OFFSET")]
    FirstOffset,
    #[serde(rename = "CONSUME_FROM_TIMESTAMP")]
    Timestamp,
}

impl<'de> Deserialize<'de> for ConsumeFrom {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let values = [
            ("CONSUME_FROM_LAST_OFFSET", Self::LastOffset),
            ("CONSUME_FROM_LAST_OFFSET_AND_FROM_MIN_WHEN_BOOT_FIRST", Self::LastOffset),
            ("CONSUME_FROM_MIN_OFFSET", Self::FirstOffset),
            ("CONSUME_FROM_MAX_OFFSET", Self::LastOffset),
            ("CONSUME_FROM_FIRST_OFFSET", Self::FirstOffset),
            ("CONSUME_FROM_TIMESTAMP", Self::Timestamp),
        ];
        // The value is only displayed, so an unknown one must not keep a consumer out of its group.
        Ok(Scalar::deserialize(deserializer)?.one_of(&values).unwrap_or_default())
    }
}

/// A subscription to a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SubscriptionData {
    pub topic: String,
    /// The expression or, for a class filter, the fully qualified class name.
    #[serde(default)]
    pub sub_string: String,
    #[serde(default)]
    pub tags_set: Vec<String>,
    /// The hashes of those tags.
    #[serde(default, deserialize_with = "hashes")]
    pub code_set: Vec<i32>,
    /// The subscription version, a timestamp. The newest version is active.
    #[serde(default, deserialize_with = "number")]
    pub sub_version: i64,
    /// The expression type: `TAG` (the default) or `SQL92`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expression_type: Option<String>,
    #[serde(default)]
    pub class_filter_mode: bool,
}

/// A JSON value that clients write either as a number or as a string.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a whole number or a string")]
enum Scalar {
    Number(i64),
    Text(String),
}

impl Scalar {
    fn into_text(self) -> String {
        match self {
            Self::Number(number) => number.to_string(),
            Self::Text(text) => text,
        }
    }

    fn number<T: FromStr<Err: Display>>(self) -> Result<T, String> {
        let text = self.into_text();
        text.parse().map_err(|error| format!("{text:.100} is not a valid number: {error}"))
    }

    /// Returns the enum value with this name (case-insensitive) or ordinal. `values` must be in Java's
    /// declaration order.
    fn one_of<T: Copy>(self, values: &[(&str, T)]) -> Option<T> {
        let text = self.into_text();
        let found = match text.parse::<usize>() {
            Ok(ordinal) => values.get(ordinal),
            Err(_) => values.iter().find(|(name, _)| name.eq_ignore_ascii_case(&text)),
        };
        found.map(|(_, value)| *value)
    }
}

fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    Scalar::deserialize(deserializer)?.number().map_err(D::Error::custom)
}

fn hashes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<i32>, D::Error> {
    let hashes = Vec::<Scalar>::deserialize(deserializer)?.into_iter();
    hashes.map(|hash| hash.number().map_err(D::Error::custom)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocketmq::json::from_body;

    #[test]
    fn decodes_4_2_0_heartbeat() {
        let body =
            br#"{"clientID":"ip@pid","consumerDataSet":[{"consumeFromWhere":"CONSUME_FROM_FIRST_OFFSET",
            "consumeType":"CONSUME_PASSIVELY","groupName":"CG1","messageModel":"CLUSTERING",
            "subscriptionDataSet":[{"classFilterMode":false,"codeSet":[2598919,-2112],"subString":"TagA || x",
            "subVersion":1795990844044,"tagsSet":["TagA","x"],"topic":"T"}],"unitMode":false}],
            "producerDataSet":[{"groupName":"CLIENT_INNER_PRODUCER"}]}"#;
        let heartbeat: Heartbeat = from_body(body).unwrap();
        assert_eq!(heartbeat.client_id, "ip@pid");
        assert_eq!(heartbeat.producer_data_set[0].group_name, "CLIENT_INNER_PRODUCER");
        let consumer = &heartbeat.consumer_data_set[0];
        assert_eq!(consumer.message_model, MessageModel::Clustering);
        assert_eq!(consumer.consume_from_where, ConsumeFrom::FirstOffset);
        let subscription = &consumer.subscription_data_set[0];
        assert_eq!(subscription.code_set, [2_598_919, -2112]);
        assert_eq!(subscription.sub_version, 1_795_990_844_044);
        assert!(subscription.expression_type.is_none() && !subscription.class_filter_mode);
    }

    #[test]
    fn decodes_go_client_tag_hashes() {
        let body = br#"{"topic":"T","subString":"TagB","codeSet":["2598920","-1"],"subVersion":1}"#;
        assert_eq!(from_body::<SubscriptionData>(body).unwrap().code_set, [2_598_920, -1]);
        assert!(from_body::<SubscriptionData>(br#"{"topic":"T","codeSet":["a"]}"#).is_err());
    }

    #[test]
    fn enum_values_decode_by_name_or_ordinal() {
        use {ConsumeFrom as From, ConsumeType as Type, MessageModel as Model};
        let read = |kind: &str, model: &str, from: &str| {
            let body = format!(
                r#"{{"groupName":"G","consumeType":{kind},"messageModel":{model},"consumeFromWhere":{from},
                "subscriptionDataSet":[{{"topic":"T","subVersion":"1700000000000","tagsSet":null}}]}}"#
            );
            from_body::<ConsumerData>(body.as_bytes())
        };
        for (kind, model, from, expected) in [
            ("1", "1", "0", (Type::Push, Model::Clustering, From::LastOffset)),
            ("1", r#""LITE_SELECTIVE""#, "0", (Type::Push, Model::LiteSelective, From::LastOffset)),
            ("1", "3", "0", (Type::Push, Model::Unknown, From::LastOffset)),
            ("0", "0", "4", (Type::Pull, Model::Broadcasting, From::FirstOffset)),
            ("null", r#""BroadCasting""#, "5", (Type::Push, Model::Broadcasting, From::Timestamp)),
            (
                r#""CONSUME_ACTIVELY""#,
                "null",
                r#""UNKOWN""#,
                (Type::Pull, Model::Clustering, From::LastOffset),
            ),
        ] {
            let group = read(kind, model, from).unwrap();
            assert_eq!((group.consume_type, group.message_model, group.consume_from_where), expected);
            assert_eq!(group.subscription_data_set[0].sub_version, 1_700_000_000_000);
        }
    }

    #[test]
    fn decodes_producer_only_heartbeat() {
        let heartbeat: Heartbeat =
            from_body(br#"{"clientID":"c","producerDataSet":[{"groupName":"PG"}],"heartbeatFingerprint":0}"#)
                .unwrap();
        assert!(heartbeat.consumer_data_set.is_empty());
        assert!(from_body::<Heartbeat>(b"{").is_err());
    }

    #[test]
    fn fuzz_heartbeat_decoding_does_not_panic() {
        let seed = br#"{"clientID":"c","consumerDataSet":[{"consumeFromWhere":4,"consumeType":1,"groupName":"g",
            "messageModel":"CLUSTERING","subscriptionDataSet":[{"codeSet":["1",2],"subVersion":"17","topic":"T"}]}]}"#;
        assert_eq!(from_body::<Heartbeat>(seed).unwrap().consumer_data_set[0].group_name, "g");
        weir_fuzz::fuzz(&[seed.to_vec()], |bytes, _| drop(from_body::<Heartbeat>(bytes)));
    }
}
