//! Types for stored messages with their decoded content, and for explained verdicts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::message::optional_bytes;
use crate::{MessageDiagnosis, MessageSchema, StoredMessage};

/// Like [`StoredMessages`](crate::StoredMessages), with the messages as filters decode them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct DecodedMessages {
    /// The messages, oldest first. Those of several partitions are ordered by publish time.
    pub messages: Vec<DecodedMessage>,
    /// The schemas that they were written with.
    pub schemas: Vec<SchemaWithProperties>,
    /// The topic's latest schema. Its version is given as -1.
    pub latest_schema: Option<SchemaWithProperties>,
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
    /// The limit that ended the search early, if any.
    pub stopped: Option<String>,
}

/// A stored message, and what a filter reads in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct DecodedMessage {
    /// The message.
    #[serde(flatten)]
    pub stored: StoredMessage,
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

/// A version of a topic's schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct SchemaWithProperties {
    /// Its version, type and definition.
    #[serde(flatten)]
    pub schema: MessageSchema,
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
    #[cfg_attr(feature = "schemars", schemars(with = "Option<crate::message::bytes::Encoded<'static>>"))]
    pub descriptor_set: Option<Vec<u8>>,
    /// The full name of the Protobuf message type.
    pub message_type: Option<String>,
    /// `big` or `little`.
    pub byte_order: Option<String>,
}

/// A diagnosis, with the reasons for the verdicts of CEL filters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct ExplainedDiagnosis {
    /// The diagnosis.
    #[serde(flatten)]
    pub diagnosis: MessageDiagnosis,
    /// One for each CEL filter that the message reaches now. Empty if the message is no longer stored, or the caller
    /// may not read it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub explanations: Vec<Explanation>,
    /// The versions of tables that the recorded decisions used, and the lookups that the filters make now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<crate::TableRead>,
}

/// Why a CEL expression has its result for a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct Explanation {
    /// The expression.
    pub expression: String,
    /// `true`, `false` or `failed`.
    pub result: String,
    /// The part of the expression that is false or fails.
    pub condition: Option<String>,
    /// What that part reads, or else the whole expression: pairs of a name and the start of a value.
    pub values: Vec<(String, String)>,
    /// The lookups in tables. The server moves them to [`ExplainedDiagnosis::tables`].
    #[doc(hidden)]
    #[serde(skip)]
    pub lookups: Vec<crate::TableRead>,
}
