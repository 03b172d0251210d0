//! The filter's view of one message, limited to the fields that the filter declared.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::str::FromStr;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::field::{Extra, Field, Fields, Named, Place};
use crate::schema::MessageSchema;
use crate::verdict::Error;

#[cfg(target_family = "wasm")]
use crate::component::Row;
#[cfg(not(target_family = "wasm"))]
use crate::native::Row;

/// A message that is being evaluated. It borrows its data from the broker.
///
/// Only the fields that the filter declared can be read. Reading any other field is a bug in the filter, and
/// panics with a message that names the field to declare.
pub struct Message<'a> {
    row: Row<'a>,
    /// The fields declared in `READS`. `reads` contains them too, but a separate constant lets the compiler
    /// resolve slots by name when it inlines the single call to `judge`.
    declared: &'static Fields,
    /// All fields that the filter reads.
    reads: &'a Fields,
}

// `track_caller` makes panics and errors point to the filter's source. It does not reach into closures.
impl<'a> Message<'a> {
    #[inline(always)]
    pub(crate) fn new(row: Row<'a>, declared: &'static Fields, reads: &'a Fields) -> Self {
        Self { row, declared, reads }
    }

    /// Returns a string of the payload, or `None` if it is absent or null. An enum is its symbol, a time is RFC 3339 text, and
    /// bytes are base64.
    ///
    /// # Panics
    /// Panics if the path is not declared with this type, as by [`Fields::and_payload_text`]. So do the next four methods.
    #[inline(always)]
    #[track_caller]
    pub fn payload_text(&self, path: &str) -> Option<&'a str> {
        self.row.text(self.named(Named::PayloadText, path))
    }

    /// Returns an integer of the payload, or `None` if it is absent or null. A time is in the unit of the topic's latest schema.
    #[inline(always)]
    #[track_caller]
    pub fn payload_number(&self, path: &str) -> Option<i64> {
        self.row.number(self.named(Named::PayloadNumber, path))
    }

    /// Returns a number of the payload, or `None` if it is absent or null.
    #[inline(always)]
    #[track_caller]
    pub fn payload_float(&self, path: &str) -> Option<f64> {
        self.row
            .number(self.named(Named::PayloadFloat, path))
            .map(|bits| f64::from_bits(bits.cast_unsigned()))
    }

    /// Returns a bool of the payload, or `None` if it is absent or null.
    #[inline(always)]
    #[track_caller]
    pub fn payload_bool(&self, path: &str) -> Option<bool> {
        self.row.number(self.named(Named::PayloadBool, path)).map(|flag| flag != 0)
    }

    /// Returns any value of the payload, or `None` if it is absent or null. `T` is read as in
    /// [`decoded_payload`](Self::decoded_payload).
    ///
    /// # Errors
    /// Fails if the value does not fit `T`. The error can quote it.
    #[track_caller]
    pub fn payload_value<T: Deserialize<'a>>(&self, path: &str) -> Result<Option<T>, Error> {
        self.decoded(self.named(Named::PayloadValue, path), path)
    }

    /// Returns a message property, or `None` if the producer did not set it.
    ///
    /// # Panics
    /// Panics if the property is not declared in [`READS`](crate::MessageFilter::READS) or
    /// [`reads`](crate::MessageFilter::reads).
    #[inline(always)]
    #[track_caller]
    pub fn property(&self, name: &str) -> Option<&'a str> {
        self.row.text(self.named(Named::Property, name))
    }

    /// Returns a message property parsed as `T`, or `None` if it is missing or does not parse.
    ///
    /// # Panics
    /// Same as [`property`](Self::property).
    #[inline(always)]
    #[track_caller]
    pub fn property_as<T: FromStr>(&self, name: &str) -> Option<T> {
        // Unparsable text comes from the producer, so it counts as a missing value instead of a filter error.
        let text = self.property(name)?;
        // Most numbers that filters compare are short, and a known length lets the compiler parse them
        // without a loop.
        match text.as_bytes() {
            [b'0'..=b'9'] => text[..1].parse().ok(),
            [b'0'..=b'9', b'0'..=b'9'] => text[..2].parse().ok(),
            _ => parse_outlined(text),
        }
    }

    /// Returns a message property as an integer that the host has parsed. Returns `None` if the property is
    /// missing or is not a decimal 64-bit integer with an optional sign.
    ///
    /// # Panics
    /// Panics if the property is not declared as a [number](Fields::number).
    #[inline(always)]
    #[track_caller]
    pub fn number(&self, name: &str) -> Option<i64> {
        self.row.number(self.named(Named::Number, name))
    }

    /// Returns the partition key, or `None` if the message has none.
    ///
    /// # Panics
    /// Panics if [`Field::Key`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn key(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Key))
    }

    /// Returns the ordering key, or `None` if the message has none.
    ///
    /// # Panics
    /// Panics if [`Field::OrderingKey`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn ordering_key(&self) -> Option<&'a [u8]> {
        self.row.bytes(self.place(Field::OrderingKey))
    }

    /// Returns the full topic name.
    ///
    /// # Panics
    /// Panics if [`Field::Topic`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn topic(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Topic))
    }

    /// Returns the producer name.
    ///
    /// # Panics
    /// Panics if [`Field::Producer`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn producer(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Producer))
    }

    /// Returns the publish time, in milliseconds since the Unix epoch.
    ///
    /// # Panics
    /// Panics if [`Field::PublishTime`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn publish_time(&self) -> Option<i64> {
        self.row.number(self.place(Field::PublishTime))
    }

    /// Returns the event time in milliseconds since the Unix epoch, or `None` if the producer did not set it.
    ///
    /// # Panics
    /// Panics if [`Field::EventTime`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn event_time(&self) -> Option<i64> {
        self.row.number(self.place(Field::EventTime))
    }

    /// Returns the producer's sequence id.
    ///
    /// # Panics
    /// Panics if [`Field::SequenceId`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn sequence_id(&self) -> Option<i64> {
        self.row.number(self.place(Field::SequenceId))
    }

    /// Returns the decompressed payload.
    ///
    /// A native library borrows it without copying. A component has to fetch and copy any payload that is too
    /// large to be included in the batch, so call this only if the other fields do not decide the verdict.
    ///
    /// # Errors
    /// Fails if the host cannot provide the payload.
    ///
    /// # Panics
    /// Panics if [`Field::Payload`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn payload(&self) -> Result<Cow<'a, [u8]>, Error> {
        match self.row.bytes(self.place(Field::Payload)) {
            Some(payload) => Ok(Cow::Borrowed(payload)),
            None => self.row.payload(),
        }
    }

    /// Decodes a JSON payload. Fields that `T` does not have are skipped.
    ///
    /// # Errors
    /// Fails if the payload is not JSON or does not fit `T`. The error can quote the value that does not fit.
    ///
    /// # Panics
    /// Panics if [`Field::Payload`] is not declared.
    #[track_caller]
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        match serde_json::from_slice(&self.payload()?) {
            Ok(value) => Ok(value),
            Err(error) => Err(Error::new(format_args!("cannot decode the JSON payload: {error}"))),
        }
    }

    /// Returns the payload as the host has decoded it, whichever its schema: JSON, Avro, Protobuf, a key/value pair or
    /// a primitive. `T` is read from JSON, in which a time is RFC 3339 text, bytes are base64 and an enum is its
    /// symbol. A tombstone is null, so use an `Option` if the topic has any.
    ///
    /// # Errors
    /// Fails if the payload does not fit `T`. The error can quote the value that does not fit.
    ///
    /// # Panics
    /// Panics if it is not declared with [`Fields::and_decoded_payload`].
    #[track_caller]
    pub fn decoded_payload<T: Deserialize<'a>>(&self) -> Result<T, Error> {
        let Some(slot) = self.reads.slot_of_extra(Extra::DecodedPayload) else {
            undeclared("and_decoded_payload()")
        };
        self.decoded(Place::Added(slot), "payload")
    }

    /// Like [`decoded_payload`](Self::decoded_payload), for the key of a key/value schema. Any other key is a string,
    /// and a message without a key has null.
    ///
    /// # Errors
    /// Fails if the key does not fit `T`.
    ///
    /// # Panics
    /// Panics if it is not declared with [`Fields::and_decoded_key`].
    #[track_caller]
    pub fn decoded_key<T: Deserialize<'a>>(&self) -> Result<T, Error> {
        let Some(slot) = self.reads.slot_of_extra(Extra::DecodedKey) else { undeclared("and_decoded_key()") };
        self.decoded(Place::Added(slot), "key")
    }

    #[track_caller]
    fn decoded<T: Deserialize<'a>>(&self, place: Place, part: &str) -> Result<T, Error> {
        match serde_json::from_str(self.row.text(place).unwrap_or("null")) {
            Ok(value) => Ok(value),
            Err(error) => {
                Err(Error::new(format_args!("the decoded {part} does not fit the filter's type: {error}")))
            }
        }
    }

    /// Decodes an Avro payload by the schema that it was written with. Requires the feature `avro`.
    ///
    /// Fields are matched by name, and those that `T` does not have are ignored. Use an `Option` for a field
    /// that can be null or that some schema versions lack. A NaN or an infinity is read as null.
    ///
    /// # Errors
    /// Fails if the message has no Avro schema, or if the payload does not fit that schema or `T`. The error
    /// can quote the value that does not fit. It can also fail on a definition that Pulsar stores although it breaks
    /// the Avro specification, such as by a `$` in a name. [`Message::decoded_payload`] reads those too.
    ///
    /// # Panics
    /// Panics unless both [`Field::Payload`] and [the schema](Fields::and_schema) are declared.
    #[cfg(feature = "avro")]
    #[track_caller]
    pub fn avro<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let decoded = match self.schema() {
            Some(schema) if schema.kind == "AVRO" => crate::avro::decode(schema.definition, &self.payload()?),
            Some(schema) => Err(format!("the message's schema type is {}", schema.kind).into()),
            None => Err("the message has no schema".into()),
        };
        match decoded {
            Ok(value) => Ok(value),
            Err(error) => Err(Error::new(format_args!("cannot decode the Avro payload: {error}"))),
        }
    }

    /// Returns the schema that the message was written with, or `None` if it has none.
    ///
    /// # Panics
    /// Panics if the schema is not declared with [`Fields::and_schema`].
    #[inline(always)]
    #[track_caller]
    pub fn schema(&self) -> Option<MessageSchema<'a>> {
        let Some(slot) = self.reads.slot_of_schema() else { undeclared("and_schema()") };
        Some(MessageSchema {
            kind: self.row.text(Place::Added(slot))?,
            definition: self.row.bytes(Place::Added(slot + 1)).unwrap_or_default(),
            version: self.row.number(Place::Added(slot + 2)),
        })
    }

    /// Returns the name of the subscription that the message is evaluated for.
    ///
    /// # Panics
    /// Panics if [`Field::Subscription`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn subscription(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Subscription))
    }

    /// Returns a property of the subscription, or `None` if it is not set.
    ///
    /// # Panics
    /// Panics if no [`Field::SubscriptionProperty`] with this name is declared.
    #[inline(always)]
    #[track_caller]
    pub fn subscription_property(&self, name: &str) -> Option<&'a str> {
        self.row.text(self.named(Named::SubscriptionProperty, name))
    }

    /// Returns the name of the consumer that would receive the message, or `None` if there is no consumer, as
    /// in a backlog analysis.
    ///
    /// # Panics
    /// Panics if [`Field::Consumer`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn consumer(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Consumer))
    }

    /// Returns a metadata property of the consumer, or `None` if it is not set.
    ///
    /// # Panics
    /// Panics if no [`Field::ConsumerProperty`] with this name is declared.
    #[inline(always)]
    #[track_caller]
    pub fn consumer_property(&self, name: &str) -> Option<&'a str> {
        self.row.text(self.named(Named::ConsumerProperty, name))
    }

    /// Returns the authenticated role of the consumer that would receive the message. Unlike the consumer's
    /// name and properties, the client cannot choose it.
    ///
    /// Returns `None` if authentication is off or there is no consumer, as in a backlog analysis.
    ///
    /// # Panics
    /// Panics if the role is not declared with [`Fields::and_role`].
    #[inline(always)]
    #[track_caller]
    pub fn role(&self) -> Option<&'a str> {
        let Some(slot) = self.reads.slot_of_role() else { undeclared("and_role()") };
        self.row.text(Place::Added(slot))
    }

    /// Returns the number of times that a consumer has received the message and requested redelivery.
    ///
    /// # Panics
    /// Panics if [`Field::RedeliveryCount`] is not declared.
    #[inline(always)]
    #[track_caller]
    pub fn redelivery_count(&self) -> Option<i64> {
        self.row.number(self.place(Field::RedeliveryCount))
    }

    /// Returns all properties of the message.
    ///
    /// # Panics
    /// Panics if they are not declared with [`Fields::and_all_properties`].
    #[track_caller]
    pub fn all_properties(&self) -> BTreeMap<String, String> {
        self.map(Extra::Properties, "and_all_properties()").unwrap_or_default()
    }

    /// Returns all properties of the subscription.
    ///
    /// # Panics
    /// Panics if they are not declared with [`Fields::and_all_subscription_properties`].
    #[track_caller]
    pub fn all_subscription_properties(&self) -> BTreeMap<String, String> {
        self.map(Extra::SubscriptionProperties, "and_all_subscription_properties()").unwrap_or_default()
    }

    /// Returns all metadata properties of the consumer, or `None` if there is no consumer.
    ///
    /// # Panics
    /// Panics if they are not declared with [`Fields::and_all_consumer_properties`].
    #[track_caller]
    pub fn all_consumer_properties(&self) -> Option<BTreeMap<String, String>> {
        self.map(Extra::ConsumerProperties, "and_all_consumer_properties()")
    }

    /// Returns where a RocketMQ message is stored, or `None` for a Pulsar message. Its group is the
    /// [subscription](Self::subscription).
    ///
    /// # Panics
    /// Panics if that is not declared with [`Fields::and_rocketmq`].
    #[track_caller]
    pub fn rocketmq(&self) -> Option<RocketmqMessage<'a>> {
        let Some(slot) = self.reads.slot_of_extra(Extra::RocketmqMessageId) else {
            undeclared("and_rocketmq()")
        };
        Some(RocketmqMessage {
            id: self.row.text(Place::Added(slot))?,
            queue: self.row.number(Place::Added(slot + 1))?,
            offset: self.row.number(Place::Added(slot + 2))?,
        })
    }

    /// Returns the cluster from which Pulsar has replicated the message, or `None` if it was published here.
    ///
    /// # Panics
    /// Panics if that is not declared with [`Fields::and_replicated_from`].
    #[track_caller]
    pub fn replicated_from(&self) -> Option<&'a str> {
        let Some(slot) = self.reads.slot_of_extra(Extra::ReplicatedFrom) else {
            undeclared("and_replicated_from()")
        };
        self.row.text(Place::Added(slot))
    }

    /// Returns the time until which the producer has delayed a Pulsar message, in milliseconds since the Unix epoch.
    ///
    /// # Panics
    /// Panics if that is not declared with [`Fields::and_deliver_at_time`].
    #[track_caller]
    pub fn deliver_at_time(&self) -> Option<i64> {
        let Some(slot) = self.reads.slot_of_extra(Extra::DeliverAtTime) else {
            undeclared("and_deliver_at_time()")
        };
        self.row.number(Place::Added(slot))
    }

    #[track_caller]
    fn map(&self, field: Extra, declared_as: &str) -> Option<BTreeMap<String, String>> {
        let Some(slot) = self.reads.slot_of_extra(field) else { undeclared(declared_as) };
        let json = self.row.text(Place::Added(slot))?;
        Some(serde_json::from_str(json).expect("the host writes an object of strings"))
    }

    #[inline(always)]
    #[track_caller]
    fn named(&self, named: Named, name: &str) -> Place {
        match self.declared.slot_of_named(named, name) {
            Some(slot) if matches!(named, Named::Property | Named::Number) => Place::Property(slot),
            Some(slot) => Place::Declared(slot),
            None => self.added_by_name(named, name),
        }
    }

    #[inline(always)]
    #[track_caller]
    fn place(&self, field: Field) -> Place {
        match self.declared.slot_of(field) {
            Some(slot) => Place::Declared(slot),
            None => self.added(field),
        }
    }

    // Lookups of fields that the configuration added. They are not inlined, because they would bloat every
    // lookup of a declared field.
    #[inline(never)]
    #[track_caller]
    fn added_by_name(&self, named: Named, name: &str) -> Place {
        match self.reads.slot_of_named(named, name) {
            Some(slot) => Place::Added(slot),
            None => undeclared(&format!("{}({name:?})", named.declared_as())),
        }
    }

    #[inline(never)]
    #[track_caller]
    fn added(&self, field: Field) -> Place {
        match self.reads.slot_of(field) {
            Some(slot) => Place::Added(slot),
            None => undeclared(&format!("Field::{field:?}")),
        }
    }
}

/// What only a RocketMQ message has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RocketmqMessage<'a> {
    /// The message id, as a consumer sees it.
    pub id: &'a str,
    /// The number of its queue.
    pub queue: i64,
    /// Its offset in that queue.
    pub offset: i64,
}

/// Parses `text` out of line, to keep the loop over messages small.
#[inline(never)]
fn parse_outlined<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

#[cold]
#[track_caller]
fn undeclared(field: &str) -> ! {
    panic!("{field} is not among the fields that this filter reads: add it to READS, or to reads()")
}
