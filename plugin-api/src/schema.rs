//! The schema of a message.

/// The schema that a message was written with, as returned by [`Message::schema`](crate::Message::schema).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageSchema<'a> {
    /// The schema type as Pulsar names it, such as `AVRO`, `JSON` or `STRING`.
    pub kind: &'a str,
    /// The definition. It is an Avro schema for `AVRO` and `JSON`, and empty for primitive types.
    pub definition: &'a [u8],
    /// The version within the message's topic. A filter instance serves many topics, so use the definition as
    /// the key of a cache.
    pub version: Option<i64>,
}

/// The schema's fields in the contract, in slot order.
pub(crate) const SCHEMA_FIELDS: [&str; 3] = ["schema-type", "schema-definition", "schema-version"];
