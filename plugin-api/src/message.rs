//! The filter's view of one message, limited to the fields that the filter declared.

use std::borrow::Cow;
use std::str::FromStr;

use crate::field::{Field, Fields, Named, Place};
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

impl<'a> Message<'a> {
    #[inline(always)]
    pub(crate) fn new(row: Row<'a>, declared: &'static Fields, reads: &'a Fields) -> Self {
        Self { row, declared, reads }
    }

    /// Returns a message property, or `None` if the producer did not set it.
    ///
    /// # Panics
    /// Panics if the property is not declared in [`READS`](crate::MessageFilter::READS) or
    /// [`reads`](crate::MessageFilter::reads).
    #[inline(always)]
    pub fn property(&self, name: &str) -> Option<&'a str> {
        self.row.text(self.named(Named::Property, name))
    }

    /// Returns a message property parsed as `T`, or `None` if it is missing or does not parse.
    ///
    /// # Panics
    /// Same as [`property`](Self::property).
    #[inline(always)]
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
    pub fn number(&self, name: &str) -> Option<i64> {
        self.row.number(self.named(Named::Number, name))
    }

    /// Returns the partition key, or `None` if the message has none.
    ///
    /// # Panics
    /// Panics if [`Field::Key`] is not declared.
    #[inline(always)]
    pub fn key(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Key))
    }

    /// Returns the ordering key, or `None` if the message has none.
    ///
    /// # Panics
    /// Panics if [`Field::OrderingKey`] is not declared.
    #[inline(always)]
    pub fn ordering_key(&self) -> Option<&'a [u8]> {
        self.row.bytes(self.place(Field::OrderingKey))
    }

    /// Returns the full topic name.
    ///
    /// # Panics
    /// Panics if [`Field::Topic`] is not declared.
    #[inline(always)]
    pub fn topic(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Topic))
    }

    /// Returns the producer name.
    ///
    /// # Panics
    /// Panics if [`Field::Producer`] is not declared.
    #[inline(always)]
    pub fn producer(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Producer))
    }

    /// Returns the publish time, in milliseconds since the Unix epoch.
    ///
    /// # Panics
    /// Panics if [`Field::PublishTime`] is not declared.
    #[inline(always)]
    pub fn publish_time(&self) -> Option<i64> {
        self.row.number(self.place(Field::PublishTime))
    }

    /// Returns the event time in milliseconds since the Unix epoch, or `None` if the producer did not set it.
    ///
    /// # Panics
    /// Panics if [`Field::EventTime`] is not declared.
    #[inline(always)]
    pub fn event_time(&self) -> Option<i64> {
        self.row.number(self.place(Field::EventTime))
    }

    /// Returns the producer's sequence id.
    ///
    /// # Panics
    /// Panics if [`Field::SequenceId`] is not declared.
    #[inline(always)]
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
    pub fn payload(&self) -> Result<Cow<'a, [u8]>, Error> {
        match self.row.bytes(self.place(Field::Payload)) {
            Some(payload) => Ok(Cow::Borrowed(payload)),
            None => self.row.payload(),
        }
    }

    /// Returns the name of the subscription that the message is evaluated for.
    ///
    /// # Panics
    /// Panics if [`Field::Subscription`] is not declared.
    #[inline(always)]
    pub fn subscription(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Subscription))
    }

    /// Returns a property of the subscription, or `None` if it is not set.
    ///
    /// # Panics
    /// Panics if no [`Field::SubscriptionProperty`] with this name is declared.
    #[inline(always)]
    pub fn subscription_property(&self, name: &str) -> Option<&'a str> {
        self.row.text(self.named(Named::SubscriptionProperty, name))
    }

    /// Returns the name of the consumer that would receive the message, or `None` if there is no consumer, as
    /// in a backlog analysis.
    ///
    /// # Panics
    /// Panics if [`Field::Consumer`] is not declared.
    #[inline(always)]
    pub fn consumer(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Consumer))
    }

    /// Returns a metadata property of the consumer, or `None` if it is not set.
    ///
    /// # Panics
    /// Panics if no [`Field::ConsumerProperty`] with this name is declared.
    #[inline(always)]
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
    pub fn role(&self) -> Option<&'a str> {
        self.row.text(Place::Added(self.reads.slot_of_role().unwrap_or_else(|| undeclared("and_role()"))))
    }

    /// Returns the number of times that a consumer has received the message and requested redelivery.
    ///
    /// # Panics
    /// Panics if [`Field::RedeliveryCount`] is not declared.
    #[inline(always)]
    pub fn redelivery_count(&self) -> Option<i64> {
        self.row.number(self.place(Field::RedeliveryCount))
    }

    #[inline(always)]
    fn named(&self, named: Named, name: &str) -> Place {
        match self.declared.slot_of_named(named, name) {
            Some(slot) if matches!(named, Named::Property | Named::Number) => Place::Property(slot),
            Some(slot) => Place::Declared(slot),
            None => self.added_by_name(named, name),
        }
    }

    #[inline(always)]
    fn place(&self, field: Field) -> Place {
        match self.declared.slot_of(field) {
            Some(slot) => Place::Declared(slot),
            None => self.added(field),
        }
    }

    // Lookups of fields that the configuration added. They are not inlined, because they would bloat every
    // lookup of a declared field.
    #[inline(never)]
    fn added_by_name(&self, named: Named, name: &str) -> Place {
        let slot = self.reads.slot_of_named(named, name);
        Place::Added(slot.unwrap_or_else(|| undeclared(&format!("{}({name:?})", named.declared_as()))))
    }

    #[inline(never)]
    fn added(&self, field: Field) -> Place {
        let slot = self.reads.slot_of(field);
        Place::Added(slot.unwrap_or_else(|| undeclared(&format!("Field::{field:?}"))))
    }
}

/// Parses `text` out of line, to keep the loop over messages small.
#[inline(never)]
fn parse_outlined<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

#[cold]
fn undeclared(field: &str) -> ! {
    panic!("{field} is not among the fields that this filter reads: add it to READS, or to reads()")
}
