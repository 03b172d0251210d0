//! The message fields that filters can read.

use std::sync::Arc;

use super::PayloadPath;

/// A message field that a filter can read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Field {
    /// A message property, by name. Text.
    Property(Arc<str>),
    /// A message property parsed as an integer, by name. i64; missing unless the text is digits with an
    /// optional sign.
    Number(Arc<str>),
    /// The partition key. Text; missing if the message has none.
    Key,
    /// The ordering key. Bytes.
    OrderingKey,
    /// The full name of the topic. Text.
    Topic,
    /// The producer's name. Text.
    Producer,
    /// The publish time, in milliseconds since the Unix epoch. i64.
    PublishTime,
    /// The event time, in milliseconds since the Unix epoch. i64; missing if the producer did not set it.
    EventTime,
    /// The producer's sequence id. i64.
    SequenceId,
    /// The name of the subscription for which the message is evaluated. Text.
    Subscription,
    /// A property of that subscription, by name. Text.
    SubscriptionProperty(Arc<str>),
    /// The name of the target consumer. Text; missing if there is none.
    Consumer,
    /// A property of that consumer, by name. Text.
    ConsumerProperty(Arc<str>),
    /// The authenticated role of that consumer. Text; missing if authentication is off.
    Role,
    /// The number of times that a consumer requested redelivery. i64.
    RedeliveryCount,
    /// The decompressed payload. Bytes.
    Payload,
    /// The type of the schema that the message was written with, such as `AVRO`. Text; missing if it has none.
    SchemaType,
    /// The definition of that schema. Bytes.
    SchemaDefinition,
    /// The version of that schema within its topic. i64.
    SchemaVersion,
    /// The payload as JSON, decoded with its schema. Text. [`Decoding`](super::Decoding) fills it.
    DecodedPayload,
    /// The key as JSON, likewise.
    DecodedKey,
    /// One value of the decoded payload, likewise.
    Path(Arc<PayloadPath>),
    /// All properties of the message, as a JSON object. Text.
    Properties,
    /// All properties of the subscription, likewise.
    SubscriptionProperties,
    /// All properties of the consumer, likewise; missing if there is none.
    ConsumerProperties,
    /// The id of a RocketMQ message, as its consumer sees it. Text; missing for Pulsar, like the next two.
    RocketmqMessageId,
    /// The number of its queue. i64.
    RocketmqQueue,
    /// Its offset in that queue. i64.
    RocketmqOffset,
    /// The cluster from which Pulsar has replicated the message. Text; missing if it was published here.
    ReplicatedFrom,
    /// The time until which the producer has delayed a Pulsar message, in milliseconds since the Unix epoch. i64.
    DeliverAtTime,
    /// What [`Messages::encoded`](super::Messages::encoded) needs besides the payload and the key. It has no
    /// cells, and is not in the contract.
    Encoding,
}

impl std::fmt::Display for Field {
    /// Formats as `property delay`, `number delay`, `consumer property region`, or the field's name in the
    /// contract.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self, Self::NAMED.iter().find(|(_, field)| field == self)) {
            (Self::Property(name), _) => write!(f, "property {name}"),
            (Self::Number(name), _) => write!(f, "number {name}"),
            (Self::SubscriptionProperty(name), _) => write!(f, "subscription property {name}"),
            (Self::ConsumerProperty(name), _) => write!(f, "consumer property {name}"),
            (Self::Path(path), _) => path.fmt(f),
            (Self::Encoding, _) => f.write_str("encoding"),
            (_, named) => f.write_str(named.map_or("?", |(name, _)| name)),
        }
    }
}

impl Field {
    /// The non-property fields and their names in the contract.
    pub const NAMED: [(&'static str, Self); 25] = [
        ("key", Self::Key),
        ("ordering-key", Self::OrderingKey),
        ("topic", Self::Topic),
        ("producer", Self::Producer),
        ("publish-time", Self::PublishTime),
        ("event-time", Self::EventTime),
        ("sequence-id", Self::SequenceId),
        ("subscription", Self::Subscription),
        ("consumer", Self::Consumer),
        ("role", Self::Role),
        ("redelivery-count", Self::RedeliveryCount),
        ("payload", Self::Payload),
        ("schema-type", Self::SchemaType),
        ("schema-definition", Self::SchemaDefinition),
        ("schema-version", Self::SchemaVersion),
        ("decoded-payload", Self::DecodedPayload),
        ("decoded-key", Self::DecodedKey),
        ("properties", Self::Properties),
        ("subscription-properties", Self::SubscriptionProperties),
        ("consumer-properties", Self::ConsumerProperties),
        ("rocketmq-message-id", Self::RocketmqMessageId),
        ("rocketmq-queue", Self::RocketmqQueue),
        ("rocketmq-offset", Self::RocketmqOffset),
        ("replicated-from", Self::ReplicatedFrom),
        ("deliver-at-time", Self::DeliverAtTime),
    ];

    /// Returns the distinct fields of several filters, in order of first use.
    pub fn union<'a>(filters: impl Iterator<Item = &'a [Self]>) -> Arc<[Self]> {
        let mut fields = Vec::new();
        for field in filters.flatten() {
            if !fields.contains(field) {
                fields.push(field.clone());
            }
        }
        fields.into()
    }

    /// Returns the declared paths among `fields`.
    pub fn paths(fields: &[Self]) -> impl Iterator<Item = &PayloadPath> {
        fields.iter().filter_map(|field| if let Self::Path(path) = field { Some(&**path) } else { None })
    }

    /// Returns the display names of `fields`.
    pub fn names(fields: &[Self]) -> Vec<String> {
        fields.iter().map(Self::to_string).collect()
    }

    /// Returns whether the field depends on the delivery attempt. A verdict based on it is not valid for the
    /// next attempt.
    pub fn is_per_attempt(&self) -> bool {
        self.is_consumer_field() || *self == Self::RedeliveryCount
    }

    /// Returns whether the field comes from the [`DeliveryContext`](super::DeliveryContext) and not from the message.
    pub(super) fn is_in_delivery_context(&self) -> bool {
        self.is_per_attempt() || *self == Self::Subscription || self.needs_subscription_properties()
    }

    /// Returns whether the field comes from the subscription's properties.
    pub fn needs_subscription_properties(&self) -> bool {
        matches!(self, Self::SubscriptionProperty(_) | Self::SubscriptionProperties)
    }

    /// Returns whether the field's text is not in the message, and so has to be built.
    pub(super) fn is_built(&self) -> bool {
        use Field::{ConsumerProperties, RocketmqMessageId, SubscriptionProperties};
        matches!(self, SubscriptionProperties | ConsumerProperties | RocketmqMessageId)
    }

    /// Returns whether the field describes the target consumer.
    pub fn is_consumer_field(&self) -> bool {
        matches!(self, Self::Consumer | Self::ConsumerProperty(_) | Self::ConsumerProperties | Self::Role)
    }

    /// Returns whether the field needs the message's schema.
    pub fn is_schema_field(&self) -> bool {
        matches!(self, Self::SchemaType | Self::SchemaDefinition | Self::SchemaVersion | Self::Encoding)
    }

    /// Returns the type of the field's cells.
    pub fn kind(&self) -> CellKind {
        match self {
            Self::Property(_)
            | Self::Key
            | Self::Topic
            | Self::Producer
            | Self::Subscription
            | Self::SubscriptionProperty(_)
            | Self::Consumer
            | Self::ConsumerProperty(_)
            | Self::Role
            | Self::SchemaType
            | Self::DecodedPayload
            | Self::DecodedKey
            | Self::Properties
            | Self::SubscriptionProperties
            | Self::ConsumerProperties
            | Self::ReplicatedFrom
            | Self::RocketmqMessageId => CellKind::Text,
            Self::Number(_)
            | Self::PublishTime
            | Self::EventTime
            | Self::SequenceId
            | Self::RedeliveryCount
            | Self::SchemaVersion
            | Self::RocketmqQueue
            | Self::DeliverAtTime
            | Self::RocketmqOffset => CellKind::Number,
            Self::Path(path) => path.kind.cell_kind(),
            Self::OrderingKey | Self::Payload | Self::SchemaDefinition | Self::Encoding => CellKind::Bytes,
        }
    }
}

/// The type of a column's cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CellKind {
    /// Arbitrary bytes.
    Bytes,
    /// UTF-8 text.
    Text,
    /// A 64-bit integer.
    Number,
}
