//! Types for stored messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The most recent messages of a topic that match a query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct StoredMessages {
    /// The messages, oldest first. Those of several partitions are ordered by publish time.
    pub messages: Vec<StoredMessage>,
    /// The schemas that they were written with.
    pub schemas: Vec<MessageSchema>,
    /// The topic's latest schema. Its version is given as -1.
    pub latest_schema: Option<MessageSchema>,
    /// Whether its Avro versions differ by more than appended fields, so that a message without one cannot be redacted.
    pub has_moved_fields: bool,
    /// The operator's settings for the topic's payloads.
    pub payload_settings: Option<PayloadSettings>,
    /// The number of messages that were examined.
    pub scanned: u64,
    /// The number of messages that were skipped because their entry cannot be read, such as encrypted ones.
    pub unreadable: u64,
    /// The required bindings that were applied to the messages, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub required: Vec<String>,
    /// The number of messages that were left out because those bindings reject them or fail on them.
    pub withheld: u64,
    /// Why the search ended early, if it did.
    pub stopped: Option<String>,
}

impl StoredMessages {
    /// Returns the schema of one of the messages.
    pub fn schema_of(&self, message: &StoredMessage) -> Option<&MessageSchema> {
        self.schemas.iter().find(|schema| Some(schema.version) == message.schema_version)
    }
}

/// A stored message, with the fields that filters can read. In JSON, bytes are a string if they are text, and
/// otherwise `{"base64": "…"}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct StoredMessage {
    /// The message id: `ledger:entry:partition`, followed by the index within a batch.
    pub id: String,
    /// The topic or partition.
    pub topic: String,
    /// The key.
    pub key: Option<String>,
    /// The ordering key.
    #[serde(with = "optional_bytes")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<bytes::Encoded<'static>>"))]
    pub ordering_key: Option<Vec<u8>>,
    /// The properties.
    pub properties: BTreeMap<String, String>,
    /// The producer's name.
    pub producer: String,
    /// The publish time, in milliseconds since the Unix epoch.
    pub publish_time: i64,
    /// The event time, in milliseconds since the Unix epoch, if the producer set one.
    pub event_time: Option<i64>,
    /// The producer's sequence id.
    pub sequence_id: i64,
    /// The whole payload, decompressed.
    #[serde(with = "bytes")]
    #[cfg_attr(feature = "schemars", schemars(with = "bytes::Encoded<'static>"))]
    pub payload: Vec<u8>,
    /// The version of its schema. See [`StoredMessages::schema_of`].
    pub schema_version: Option<i64>,
    /// Whether the message has a null value.
    pub tombstone: bool,
    /// Whether the key is bytes in base64.
    pub key_is_base64: bool,
    /// The names of its properties, in the order in which they were sent.
    pub property_order: Vec<String>,
    /// The cluster from which it was replicated.
    pub replicated_from: Option<String>,
    /// The time until which its producer has delayed it, in milliseconds since the Unix epoch.
    pub deliver_at_time: Option<i64>,
    /// The payload as JSON text, if it can be decoded.
    pub decoded_payload: Option<String>,
    /// The key as JSON text, if it can be decoded.
    pub decoded_key: Option<String>,
    /// The reason why the payload cannot be decoded.
    pub undecodable: Option<String>,
}

/// One version of a topic's schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
pub struct MessageSchema {
    /// The version.
    pub version: i64,
    /// The type, such as `AVRO`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The definition.
    #[serde(with = "bytes")]
    #[cfg_attr(feature = "schemars", schemars(with = "bytes::Encoded<'static>"))]
    pub definition: Vec<u8>,
    /// Its properties.
    pub properties: BTreeMap<String, String>,
}

/// An entry of `[[payloads]]` in the server's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct PayloadSettings {
    /// The content of the descriptor set.
    #[serde(with = "optional_bytes")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<bytes::Encoded<'static>>"))]
    pub descriptor_set: Option<Vec<u8>>,
    /// The full name of the Protobuf message type.
    pub message_type: Option<String>,
    /// `big` or `little`.
    pub byte_order: Option<String>,
}

mod bytes {
    use std::borrow::Cow;

    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    #[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "TextOrBase64"))]
    #[serde(untagged)]
    pub(super) enum Encoded<'a> {
        Text(Cow<'a, str>),
        Binary { base64: String },
    }

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        // A control character would take six bytes in JSON.
        let is_binary = bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace());
        let encoded = match str::from_utf8(bytes) {
            Ok(text) if !is_binary => Encoded::Text(text.into()),
            _ => Encoded::Binary { base64: BASE64_STANDARD.encode(bytes) },
        };
        encoded.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        match Encoded::deserialize(deserializer)? {
            Encoded::Text(text) => Ok(text.into_owned().into_bytes()),
            Encoded::Binary { base64 } => BASE64_STANDARD.decode(base64).map_err(serde::de::Error::custom),
        }
    }
}

mod optional_bytes {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Present(#[serde(with = "super::bytes")] Vec<u8>);

    pub(super) fn serialize<S: Serializer>(
        bytes: &Option<Vec<u8>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        bytes.clone().map(Present).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<u8>>, D::Error> {
        Ok(Option::deserialize(from)?.map(|Present(bytes)| bytes))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn bytes_are_text_or_base64() {
        for (bytes, expected) in [
            ("é\n".as_bytes(), json!("é\n")),
            (b"", json!("")),
            (b"\0", json!({ "base64": "AA==" })),
            (b"\xff", json!({ "base64": "/w==" })),
        ] {
            let (payload, ordering_key) = (bytes.to_vec(), Some(bytes.to_vec()));
            let message = StoredMessage { payload, ordering_key, ..StoredMessage::default() };
            let encoded = json!(message);
            assert_eq!([&encoded["payload"], &encoded["ordering-key"]], [&expected; 2]);
            assert_eq!(serde_json::from_value::<StoredMessage>(encoded).unwrap(), message);
        }
    }
}
