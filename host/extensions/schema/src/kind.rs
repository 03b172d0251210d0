//! Pulsar schema types.

use std::sync::LazyLock;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A schema type. Serialized with the names of Pulsar's admin API and numbered as in its binary protocol.
///
/// Source: `SchemaType`, and `Schema.Type` of `PulsarApi.proto`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[expect(missing_docs, reason = "the variant names are self-explanatory")]
pub enum SchemaKind {
    /// Opaque bytes, equivalent to having no schema.
    #[default]
    #[serde(alias = "BYTES")]
    None = 0,
    String = 1,
    /// JSON, defined by an Avro schema.
    Json = 2,
    /// Protocol Buffers, defined by an Avro schema.
    Protobuf = 3,
    Avro = 4,
    Boolean = 5,
    Int8 = 6,
    Int16 = 7,
    Int32 = 8,
    Int64 = 9,
    Float = 10,
    Double = 11,
    Date = 12,
    Time = 13,
    Timestamp = 14,
    /// A key and a value, each with its own schema.
    KeyValue = 15,
    Instant = 16,
    LocalDate = 17,
    LocalTime = 18,
    LocalDateTime = 19,
    /// Protocol Buffers, defined by native descriptors.
    ProtobufNative = 20,
    /// Used by consumers that accept whichever schema the topic has.
    AutoConsume = 21,
    /// Managed by an external schema registry.
    External = 22,
}

const ALL: [SchemaKind; 23] = [
    SchemaKind::None,
    SchemaKind::String,
    SchemaKind::Json,
    SchemaKind::Protobuf,
    SchemaKind::Avro,
    SchemaKind::Boolean,
    SchemaKind::Int8,
    SchemaKind::Int16,
    SchemaKind::Int32,
    SchemaKind::Int64,
    SchemaKind::Float,
    SchemaKind::Double,
    SchemaKind::Date,
    SchemaKind::Time,
    SchemaKind::Timestamp,
    SchemaKind::KeyValue,
    SchemaKind::Instant,
    SchemaKind::LocalDate,
    SchemaKind::LocalTime,
    SchemaKind::LocalDateTime,
    SchemaKind::ProtobufNative,
    SchemaKind::AutoConsume,
    SchemaKind::External,
];

impl SchemaKind {
    /// Returns the type with this binary protocol number, or `None` if the number is unknown.
    #[must_use]
    pub fn from_number(number: i32) -> Option<Self> {
        usize::try_from(number).ok().and_then(|number| ALL.get(number)).copied()
    }

    /// Returns the type's number in the binary protocol.
    #[must_use]
    pub fn number(self) -> i32 {
        self as i32
    }

    /// Returns the type's name in the admin API, such as `AVRO`.
    #[must_use]
    pub fn name(self) -> &'static str {
        static NAMES: LazyLock<[String; ALL.len()]> = LazyLock::new(|| ALL.map(|kind| kind.to_string()));
        &NAMES[self as usize]
    }

    /// Returns whether definitions of this type are Avro schemas.
    pub(crate) fn has_avro_definition(self) -> bool {
        matches!(self, Self::Avro | Self::Json | Self::Protobuf)
    }
}

impl std::fmt::Display for SchemaKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_names_match_pulsar() {
        for (number, kind) in (0..).zip(ALL) {
            assert_eq!((kind.number(), SchemaKind::from_number(number)), (number, Some(kind)));
        }
        assert_eq!([-1, 23].map(SchemaKind::from_number), [None, None]);
        for (kind, name) in [
            (SchemaKind::Int8, "INT8"),
            (SchemaKind::KeyValue, "KEY_VALUE"),
            (SchemaKind::LocalDateTime, "LOCAL_DATE_TIME"),
            (SchemaKind::ProtobufNative, "PROTOBUF_NATIVE"),
        ] {
            assert_eq!(kind.to_string(), name);
            assert_eq!(serde_json::from_value::<SchemaKind>(name.into()).unwrap(), kind);
        }
    }
}
