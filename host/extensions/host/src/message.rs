//! Messages that do not come from a protocol, and their rows in a batch.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use indexmap::IndexMap;
use weir_schema::decode::{Format, FormatSpec};
use weir_schema::{Schema, SchemaKind};
use weir_types::message::{DeliveryContext, Encoding};
use weir_types::{Field, Messages, Rewrite};

use crate::error::Error;
use crate::stack::on_own_stack;

/// A message for a [`Chain`](crate::Chain). A field that is not set is missing, or else empty or 0 if every Pulsar
/// message has it.
#[derive(Clone, Debug)]
#[must_use]
pub struct Message(pub(crate) MessageFields);

impl Message {
    /// Takes a payload. Without a [`schema`](Self::schema), classes that decode it read it as JSON.
    pub fn new(payload: impl Into<Vec<u8>>) -> Self {
        static SCHEMALESS: LazyLock<Arc<Format>> = LazyLock::new(|| Format::cached(FormatSpec::default()));
        Self(MessageFields {
            payload: Bytes::from(payload.into()),
            properties: IndexMap::new(),
            key: None,
            ordering_key: None,
            topic: String::new(),
            producer: String::new(),
            publish_time: 0,
            event_time: None,
            replicated_from: None,
            deliver_at_time: None,
            sequence_id: 0,
            format: Arc::clone(&SCHEMALESS),
            schema_version: 0,
            is_null: false,
            key_is_base64: false,
            delivery: Delivery::default(),
            rocketmq: RocketmqFields::default(),
        })
    }

    /// Returns the payload.
    pub fn payload(&self) -> &[u8] {
        &self.0.payload
    }

    /// Returns the properties, sorted by name.
    pub fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.properties()
    }

    /// Sets a property.
    pub fn property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.0.properties.insert_sorted(name.into(), value.into());
        self
    }

    /// Sets the partition key.
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.0.key = Some(key.into());
        self
    }

    /// Sets the ordering key.
    pub fn ordering_key(mut self, key: impl Into<Vec<u8>>) -> Self {
        self.0.ordering_key = Some(Bytes::from(key.into()));
        self
    }

    /// Sets the topic. Extensions see it as given; the server gives them full names.
    pub fn topic(mut self, topic: impl Into<String>) -> Self {
        self.0.topic = topic.into();
        self
    }

    /// Sets the producer's name.
    pub fn producer(mut self, name: impl Into<String>) -> Self {
        self.0.producer = name.into();
        self
    }

    /// Sets the publish time, in milliseconds since the Unix epoch.
    pub fn publish_time(mut self, millis: i64) -> Self {
        self.0.publish_time = millis;
        self
    }

    /// Sets the event time, in milliseconds since the Unix epoch.
    pub fn event_time(mut self, millis: i64) -> Self {
        self.0.event_time = Some(millis);
        self
    }

    /// Sets the cluster from which the message was replicated.
    pub fn replicated_from(mut self, cluster: impl Into<String>) -> Self {
        self.0.replicated_from = Some(cluster.into());
        self
    }

    /// Sets the time until which the message is delayed, in milliseconds since the Unix epoch.
    pub fn deliver_at_time(mut self, millis: i64) -> Self {
        self.0.deliver_at_time = Some(millis);
        self
    }

    /// Sets the producer's sequence id.
    pub fn sequence_id(mut self, id: i64) -> Self {
        self.0.sequence_id = id;
        self
    }

    /// Sets the subscription for which the message is evaluated.
    pub fn subscription(mut self, name: impl Into<String>) -> Self {
        self.0.delivery.subscription = name.into();
        self
    }

    /// Sets a property of that subscription.
    pub fn subscription_property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.0.delivery.subscription_properties.insert(name.into(), value.into());
        self
    }

    /// Sets the consumer for which the message is evaluated.
    pub fn consumer(mut self, name: impl Into<String>) -> Self {
        self.0.delivery.consumer = Some(name.into());
        self
    }

    /// Sets a property of that consumer.
    pub fn consumer_property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.0.delivery.consumer.get_or_insert_default();
        self.0.delivery.consumer_properties.insert(name.into(), value.into());
        self
    }

    /// Sets that consumer's authenticated role.
    pub fn role(mut self, role: impl Into<String>) -> Self {
        self.0.delivery.role = Some(role.into());
        self
    }

    /// Sets how often the message has been redelivered.
    pub fn redelivery_count(mut self, count: u32) -> Self {
        self.0.delivery.redelivery_count = count;
        self
    }

    /// Sets the payload's schema: a Pulsar schema type, such as `AVRO`, and its definition. If the definition is invalid,
    /// classes that decode the payload fail on the message.
    ///
    /// # Errors
    /// Fails if the type is unknown.
    pub fn schema(mut self, kind: &str, definition: impl Into<Vec<u8>>) -> Result<Self, Error> {
        let kind: SchemaKind = serde_json::from_value(kind.into())
            .map_err(|error| Error::invalid(format!("invalid schema type: {error}")))?;
        let writer = (kind != SchemaKind::None)
            .then(|| Arc::new(Schema { kind, data: definition.into(), ..Schema::default() }));
        self.0.format = format_of(FormatSpec { latest: writer.clone(), writer, ..FormatSpec::default() });
        Ok(self)
    }

    /// Sets a property of the schema, as a `KEY_VALUE` schema needs. Call it after [`schema`](Self::schema).
    pub fn schema_property(mut self, name: &str, value: &str) -> Self {
        let mut spec = self.0.format.spec().clone();
        for schema in spec.writer.iter_mut().chain(&mut spec.latest) {
            Arc::make_mut(schema).properties.insert(name.to_owned(), value.to_owned());
        }
        self.0.format = format_of(spec);
        self
    }

    /// Sets the definition of the topic's latest schema, as which the payload is read. Call it after
    /// [`schema`](Self::schema).
    pub fn latest_schema(mut self, definition: impl Into<Vec<u8>>) -> Self {
        let mut spec = self.0.format.spec().clone();
        if let Some(latest) = &mut spec.latest {
            Arc::make_mut(latest).data = definition.into();
        }
        self.0.format = format_of(spec);
        self
    }

    /// Sets the version of the payload's schema.
    pub fn schema_version(mut self, version: i64) -> Self {
        self.0.schema_version = version;
        self
    }

    /// Makes the value null, which stands for the deletion of the key.
    pub fn tombstone(mut self) -> Self {
        self.0.payload.clear();
        self.0.is_null = true;
        self
    }

    /// Sets the fields that only a RocketMQ message has.
    pub fn rocketmq(mut self, message_id: &str, queue: i64, offset: i64) -> Self {
        self.0.rocketmq =
            RocketmqFields { message_id: Some(message_id.into()), queue: Some(queue), offset: Some(offset) };
        self
    }
}

/// A schema is parsed recursively.
fn format_of(spec: FormatSpec) -> Arc<Format> {
    on_own_stack(|| Ok(Format::cached(spec.clone()))).unwrap_or_else(|_no_stack| Format::cached(spec))
}

/// Every field that an extension can read.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "`Field` describes them")]
pub struct MessageFields {
    pub payload: Bytes,
    /// In the order in which they were sent.
    pub properties: IndexMap<String, String>,
    pub key: Option<String>,
    pub ordering_key: Option<Bytes>,
    pub topic: String,
    pub producer: String,
    pub publish_time: i64,
    pub event_time: Option<i64>,
    pub replicated_from: Option<String>,
    pub deliver_at_time: Option<i64>,
    pub sequence_id: i64,
    /// As in the server, messages share their format, which makes their schema cheaper to pass.
    pub format: Arc<Format>,
    pub schema_version: i64,
    pub is_null: bool,
    pub key_is_base64: bool,
    pub delivery: Delivery,
    pub rocketmq: RocketmqFields,
}

/// The fields that only a RocketMQ message has.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "`Field` describes them")]
pub struct RocketmqFields {
    pub message_id: Option<Arc<str>>,
    pub queue: Option<i64>,
    pub offset: Option<i64>,
}

/// The subscription and consumer for which a message is evaluated.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "`Field` describes them")]
pub struct Delivery {
    pub subscription: String,
    pub subscription_properties: BTreeMap<String, String>,
    pub consumer: Option<String>,
    pub consumer_properties: BTreeMap<String, String>,
    pub role: Option<String>,
    pub redelivery_count: u32,
}

impl MessageFields {
    fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.properties.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns all properties after a transform.
    pub fn properties_after(&self, rewrite: &Rewrite) -> BTreeMap<String, String> {
        let properties = rewrite.all_properties(self.properties()).into_iter();
        properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Appends this message to a batch.
    pub fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
        let (index, mut row) = (messages.len(), messages.row());
        row.payload(&self.payload);
        self.properties.iter().for_each(|(name, value)| row.property(name, value));
        row.text(&Field::Topic, &self.topic);
        row.text(&Field::Producer, &self.producer);
        row.number(&Field::PublishTime, self.publish_time);
        row.number(&Field::SequenceId, self.sequence_id);
        self.key.iter().for_each(|key| row.text(&Field::Key, key));
        self.ordering_key.iter().for_each(|key| row.bytes(&Field::OrderingKey, key));
        self.event_time.iter().for_each(|time| row.number(&Field::EventTime, *time));
        self.replicated_from.iter().for_each(|cluster| row.text(&Field::ReplicatedFrom, cluster));
        self.deliver_at_time.iter().for_each(|time| row.number(&Field::DeliverAtTime, *time));
        if let Some(Schema { kind, data, .. }) = self.format.spec().writer.as_deref() {
            row.text(&Field::SchemaType, kind.name());
            row.bytes(&Field::SchemaDefinition, data);
            row.number(&Field::SchemaVersion, self.schema_version);
        }
        self.rocketmq.queue.iter().for_each(|queue| row.number(&Field::RocketmqQueue, *queue));
        self.rocketmq.offset.iter().for_each(|offset| row.number(&Field::RocketmqOffset, *offset));
        messages.fill_built(&Field::RocketmqMessageId, index, once(self.rocketmq.message_id.clone()));
        messages.fill_all_properties(index, once(self.properties()));
        let Self { is_null, key_is_base64, .. } = *self;
        let has_key = self.key.is_some() && self.rocketmq.queue.is_none();
        messages.encodings_mut(index).fill(Encoding {
            format: Some(&self.format),
            is_null,
            key_is_base64,
            has_key,
            may_be_mislabelled: false,
        });
        let delivery = &self.delivery;
        let context = DeliveryContext {
            subscription: Some(&delivery.subscription),
            properties: &delivery.subscription_properties,
            consumer: delivery.consumer.as_deref().map(|name| (name, &delivery.consumer_properties)),
            role: delivery.role.as_deref(),
            redelivery_count: delivery.redelivery_count,
        };
        messages.fill_delivery_context(index..index + 1, &context);
    }
}
