//! Pulsar schema types.

use serde::{Deserialize, Serialize};

/// A schema type. Serialized with the names of Pulsar's admin API and numbered as in its binary protocol.
///
/// Source: `SchemaType`, and `Schema.Type` of `PulsarApi.proto`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
#[expect(missing_docs, reason = "the variant names are self-explanatory")]
pub enum Kind {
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

const ALL: [Kind; 23] = [
    Kind::None,
    Kind::String,
    Kind::Json,
    Kind::Protobuf,
    Kind::Avro,
    Kind::Boolean,
    Kind::Int8,
    Kind::Int16,
    Kind::Int32,
    Kind::Int64,
    Kind::Float,
    Kind::Double,
    Kind::Date,
    Kind::Time,
    Kind::Timestamp,
    Kind::KeyValue,
    Kind::Instant,
    Kind::LocalDate,
    Kind::LocalTime,
    Kind::LocalDateTime,
    Kind::ProtobufNative,
    Kind::AutoConsume,
    Kind::External,
];

impl Kind {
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

    /// Returns whether definitions of this type are Avro schemas.
    pub(crate) fn is_in_avro(self) -> bool {
        matches!(self, Self::Avro | Self::Json | Self::Protobuf)
    }
}

impl std::fmt::Display for Kind {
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
            assert_eq!((kind.number(), Kind::from_number(number)), (number, Some(kind)));
        }
        assert_eq!([-1, 23].map(Kind::from_number), [None, None]);
        for (kind, name) in [
            (Kind::Int8, "INT8"),
            (Kind::KeyValue, "KEY_VALUE"),
            (Kind::LocalDateTime, "LOCAL_DATE_TIME"),
            (Kind::ProtobufNative, "PROTOBUF_NATIVE"),
        ] {
            assert_eq!(kind.to_string(), name);
            assert_eq!(serde_json::from_value::<Kind>(name.into()).unwrap(), kind);
        }
    }
}
