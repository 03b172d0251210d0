//! Topic schemas: validation, equality and compatibility checks, and the decoding of payloads.
//!
//! This crate works on text and bytes only and knows nothing about topics, storage or protocols. It follows
//! the rules of the Pulsar broker, so clients that migrate from Pulsar have the same schemas accepted and
//! rejected.
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`kind`] | Schema types, with Pulsar's names and numbers |
//! | [`compatibility`] | Validation and compatibility checks |
//! | `parsed` | A schema with its lazily parsed definition |
//! | `avro` | Avro schema parsing and resolution |
//! | [`key_value`] | Layout of key/value schemas |
//! | [`decode`] | Payloads and keys as values |

mod avro;
pub mod compatibility;
pub mod decode;
pub mod key_value;
pub mod kind;
mod parsed;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use compatibility::{Compatibility, SchemaError};
pub use kind::SchemaKind;

/// The schema of a topic's messages, as declared by a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Schema {
    /// The schema type.
    pub kind: SchemaKind,
    /// The definition, for types that have one. It is an Avro schema for [`SchemaKind::Avro`],
    /// [`SchemaKind::Json`] and [`SchemaKind::Protobuf`].
    #[serde(with = "definition")]
    pub data: Vec<u8>,
    /// Properties that the client attached to the schema.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
}

impl Schema {
    /// Returns the size of the definition and the properties, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.data.len() + self.properties.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    }
}

/// Serializes a definition as a string if it is valid UTF-8, which is nearly always the case, and as bytes
/// otherwise.
mod definition {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum StoredDefinition {
        Text(String),
        Bytes(Vec<u8>),
    }

    pub(super) fn serialize<S: Serializer>(data: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        match std::str::from_utf8(data) {
            Ok(text) => text.serialize(serializer),
            Err(_not_utf8) => data.serialize(serializer),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        Ok(match StoredDefinition::deserialize(deserializer)? {
            StoredDefinition::Text(text) => text.into_bytes(),
            StoredDefinition::Bytes(bytes) => bytes,
        })
    }
}
