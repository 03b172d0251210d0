//! One message, as a filter sees it: what was declared, and nothing else.

use std::borrow::Cow;
use std::str::FromStr;

use crate::field::{Field, Fields, Named, Place};
use crate::verdict::Error;

#[cfg(target_family = "wasm")]
use crate::component::Row;
#[cfg(not(target_family = "wasm"))]
use crate::native::Row;

/// A message that is judged. It borrows from the broker's own bytes.
///
/// Only fields that the filter has declared can be read; asking for another is a mistake in the filter,
/// not a property of the message, and panics with a sentence that says what to add.
pub struct Message<'a> {
    row: Row<'a>,
    /// What the filter declares in a constant. Apart from `reads`, which holds it too, so that the
    /// compiler finds slots by name: there is one call of `judge`, which it then puts in place.
    declared: &'static Fields,
    /// All that it reads.
    reads: &'a Fields,
}

impl<'a> Message<'a> {
    #[inline(always)]
    pub(crate) fn new(row: Row<'a>, declared: &'static Fields, reads: &'a Fields) -> Self {
        Self { row, declared, reads }
    }

    /// A property that the producer set; `None` if it has not.
    ///
    /// # Panics
    /// When it is not among the fields that the filter [reads](crate::MessageFilter::READS).
    #[inline(always)]
    pub fn property(&self, name: &str) -> Option<&'a str> {
        self.row.text(self.named(Named::Property, name))
    }

    /// A property, parsed; `None` if it is missing or is not one.
    ///
    /// # Panics
    /// As [`property`](Self::property).
    #[inline(always)]
    pub fn property_as<T: FromStr>(&self, name: &str) -> Option<T> {
        // Text that does not parse is the producer's doing: no value, rather than an error.
        let text = self.property(name)?;
        // Most numbers that one filters by are short, and of a known length they are read without a loop.
        match text.as_bytes() {
            [b'0'..=b'9'] => text[..1].parse().ok(),
            [b'0'..=b'9', b'0'..=b'9'] => text[..2].parse().ok(),
            _ => parsed(text),
        }
    }

    /// A property that is read as a number; `None` if it is missing or is none: digits, with a sign if need be,
    /// of 64 bits.
    ///
    /// # Panics
    /// When it is not among the [numbers](Fields::number) that the filter reads.
    #[inline(always)]
    pub fn number(&self, name: &str) -> Option<i64> {
        self.row.number(self.named(Named::Number, name))
    }

    /// The partition key; `None` if the message has none.
    ///
    /// # Panics
    /// When [`Field::Key`] is not declared.
    #[inline(always)]
    pub fn key(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Key))
    }

    /// The ordering key; `None` if the message has none.
    ///
    /// # Panics
    /// When [`Field::OrderingKey`] is not declared.
    #[inline(always)]
    pub fn ordering_key(&self) -> Option<&'a [u8]> {
        self.row.bytes(self.place(Field::OrderingKey))
    }

    /// The full name of its topic.
    ///
    /// # Panics
    /// When [`Field::Topic`] is not declared.
    #[inline(always)]
    pub fn topic(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Topic))
    }

    /// The name of its producer.
    ///
    /// # Panics
    /// When [`Field::Producer`] is not declared.
    #[inline(always)]
    pub fn producer(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Producer))
    }

    /// When it was published, in milliseconds since 1970.
    ///
    /// # Panics
    /// When [`Field::PublishTime`] is not declared.
    #[inline(always)]
    pub fn publish_time(&self) -> Option<i64> {
        self.row.number(self.place(Field::PublishTime))
    }

    /// The event time that the producer set, in milliseconds since 1970; `None` if it set none.
    ///
    /// # Panics
    /// When [`Field::EventTime`] is not declared.
    #[inline(always)]
    pub fn event_time(&self) -> Option<i64> {
        self.row.number(self.place(Field::EventTime))
    }

    /// The producer's sequence id.
    ///
    /// # Panics
    /// When [`Field::SequenceId`] is not declared.
    #[inline(always)]
    pub fn sequence_id(&self) -> Option<i64> {
        self.row.number(self.place(Field::SequenceId))
    }

    /// What the producer sent, decompressed. Free for a native library; a component copies a payload
    /// that is too large to be carried along, so ask for it only where the rest has not decided.
    ///
    /// # Errors
    /// When the host does not give it.
    ///
    /// # Panics
    /// When [`Field::Payload`] is not declared.
    #[inline(always)]
    pub fn payload(&self) -> Result<Cow<'a, [u8]>, Error> {
        match self.row.bytes(self.place(Field::Payload)) {
            Some(payload) => Ok(Cow::Borrowed(payload)),
            None => self.row.payload(),
        }
    }

    /// The name of the subscription that it is judged for.
    ///
    /// # Panics
    /// When [`Field::Subscription`] is not declared.
    #[inline(always)]
    pub fn subscription(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Subscription))
    }

    /// A property of that subscription; `None` if it has none of this name.
    ///
    /// # Panics
    /// When this [`Field::SubscriptionProperty`] is not declared.
    #[inline(always)]
    pub fn subscription_property(&self, name: &str) -> Option<&'a str> {
        self.row.text(self.named(Named::SubscriptionProperty, name))
    }

    /// The name of the consumer that it is offered to; `None` where there is none, as when somebody asks what would become
    /// of a backlog.
    ///
    /// # Panics
    /// When [`Field::Consumer`] is not declared.
    #[inline(always)]
    pub fn consumer(&self) -> Option<&'a str> {
        self.row.text(self.place(Field::Consumer))
    }

    /// A property that this consumer has told of itself; `None` if it has told none of this name.
    ///
    /// # Panics
    /// When this [`Field::ConsumerProperty`] is not declared.
    #[inline(always)]
    pub fn consumer_property(&self, name: &str) -> Option<&'a str> {
        self.row.text(self.named(Named::ConsumerProperty, name))
    }

    /// How often a consumer has had it and asked for it again.
    ///
    /// # Panics
    /// When [`Field::RedeliveryCount`] is not declared.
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

    // What only the configuration names. Not inlined: these would swell every look-up of a constant.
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

/// Apart, so that the loop over messages stays small.
#[inline(never)]
fn parsed<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

#[cold]
fn undeclared(field: &str) -> ! {
    panic!("{field} is not among the fields that this filter reads: add it to READS, or to reads()")
}
