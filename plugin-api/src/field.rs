//! Declarations of the message fields that a filter reads. The host passes only those fields to the filter.

use crate::schema::SCHEMA_FIELDS;

/// The fields that have the last slots, in this order.
#[derive(Clone, Copy)]
pub(crate) enum Extra {
    DecodedPayload,
    DecodedKey,
    Properties,
    SubscriptionProperties,
    ConsumerProperties,
    RocketmqMessageId,
    RocketmqQueue,
    RocketmqOffset,
    ReplicatedFrom,
    DeliverAtTime,
}

/// Their names in the contract.
const EXTRA_FIELDS: [&str; 10] = [
    "decoded-payload",
    "decoded-key",
    "properties",
    "subscription-properties",
    "consumer-properties",
    "rocketmq-message-id",
    "rocketmq-queue",
    "rocketmq-offset",
    "replicated-from",
    "deliver-at-time",
];

/// The name with which a list ends if it has a required path, so that a host which would ignore that refuses the list.
pub(crate) const REQUIRED_PATHS: &str = "required payload paths (weir 4.0 or later)";

/// A message field that a filter can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// The message property with this name, as text.
    Property(&'static str),
    /// The message property with this name, as an integer: decimal digits with an optional sign. Missing if
    /// the value is not such an integer. The host parses it once for all filters, which is cheaper than
    /// parsing the text in the filter.
    Number(&'static str),
    /// The partition key, as text. Missing if the message has none.
    Key,
    /// The ordering key, as bytes.
    OrderingKey,
    /// The full topic name, as text.
    Topic,
    /// The producer name, as text.
    Producer,
    /// The publish time, as milliseconds since the Unix epoch.
    PublishTime,
    /// The event time, as milliseconds since the Unix epoch. Missing if the producer did not set it.
    EventTime,
    /// The producer's sequence id, as a number.
    SequenceId,
    /// The decompressed payload, as bytes.
    Payload,
    /// The name of the subscription that the message is evaluated for, as text.
    Subscription,
    /// The subscription property with this name, as text.
    SubscriptionProperty(&'static str),
    /// The name of the consumer that would receive the message, as text. Missing if there is no consumer, as
    /// in a backlog analysis.
    ///
    /// A message is normally evaluated once, and the verdict also applies to redeliveries. A filter that
    /// reads this field, a consumer property or the redelivery count is instead called on every delivery
    /// attempt, and its verdict applies only to that attempt.
    Consumer,
    /// The consumer's metadata property with this name, as text.
    ConsumerProperty(&'static str),
    /// The number of times that a consumer has received the message and requested redelivery.
    RedeliveryCount,
}

/// The kinds of field whose name is chosen by the author or the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Named {
    Property,
    Number,
    SubscriptionProperty,
    ConsumerProperty,
    PayloadText,
    PayloadNumber,
    PayloadFloat,
    PayloadBool,
    PayloadValue,
}

impl Named {
    /// Returns the name under which an author declares this kind, for error messages.
    pub(crate) const fn declared_as(self) -> &'static str {
        match self {
            Self::Property => "property",
            Self::Number => "number",
            Self::SubscriptionProperty => "Field::SubscriptionProperty",
            Self::ConsumerProperty => "Field::ConsumerProperty",
            Self::PayloadText => "payload_text",
            Self::PayloadNumber => "payload_number",
            Self::PayloadFloat => "payload_float",
            Self::PayloadBool => "payload_bool",
            Self::PayloadValue => "payload_value",
        }
    }

    const fn is_path(self) -> bool {
        !matches!(self, Self::Property | Self::Number | Self::SubscriptionProperty | Self::ConsumerProperty)
    }

    /// Returns this kind's JSON key in the contract, and the members that follow the name.
    const fn json(self) -> (&'static str, &'static str) {
        match self {
            Self::Property => ("property", ""),
            Self::Number => ("property", r#","as":"i64""#),
            Self::SubscriptionProperty => ("subscription-property", ""),
            Self::ConsumerProperty => ("consumer-property", ""),
            Self::PayloadText => ("payload", r#","as":"text""#),
            Self::PayloadNumber => ("payload", r#","as":"i64""#),
            Self::PayloadFloat => ("payload", r#","as":"f64""#),
            Self::PayloadBool => ("payload", r#","as":"bool""#),
            Self::PayloadValue => ("payload", r#","as":"json""#),
        }
    }
}

/// The location of a field's column, by slot.
#[derive(Clone, Copy)]
pub(crate) enum Place {
    /// A field that is declared in `READS`.
    Declared(usize),
    /// A declared [`Field::Property`] that is read as text, or a declared [`Field::Number`] that is read as a
    /// number.
    Property(usize),
    /// A field that `reads()` added. The slot indexes all columns.
    Added(usize),
}

impl Field {
    /// Returns the kind and name of a user-named field, or `None` if the contract defines the field's name.
    #[inline(always)]
    const fn chosen(self) -> Option<(Named, &'static str)> {
        Some(match self {
            Self::Property(name) => (Named::Property, name),
            Self::Number(name) => (Named::Number, name),
            Self::SubscriptionProperty(name) => (Named::SubscriptionProperty, name),
            Self::ConsumerProperty(name) => (Named::ConsumerProperty, name),
            _ => return None,
        })
    }

    /// Returns the field's name in the contract, or an empty string for a [user-named](Self::chosen) field.
    const fn name(self) -> &'static str {
        match self {
            Self::Property(_)
            | Self::Number(_)
            | Self::SubscriptionProperty(_)
            | Self::ConsumerProperty(_) => "",
            Self::Key => "key",
            Self::OrderingKey => "ordering-key",
            Self::Topic => "topic",
            Self::Producer => "producer",
            Self::PublishTime => "publish-time",
            Self::EventTime => "event-time",
            Self::SequenceId => "sequence-id",
            Self::Payload => "payload",
            Self::Subscription => "subscription",
            Self::Consumer => "consumer",
            Self::RedeliveryCount => "redelivery-count",
        }
    }
}

/// The ordered list of fields that a filter reads. A field's position in the list is its slot.
///
/// ```
/// use weir_plugin_api::{Field, Fields};
///
/// const READS: Fields = Fields::property("delay").and_property("carrier").and(Field::Key);
/// ```
///
/// A field is looked up by a linear search. For fields that are declared in a constant, the compiler resolves
/// the search at compile time. Properties that are named by the configuration cost a few nanoseconds more per
/// access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fields {
    declared: [Field; Self::MAX],
    len: usize,
    /// For each of `declared`, its kind if it is a payload path, which is stored as a [`Field::Property`]. A new variant would
    /// break extensions that match on that enum.
    paths: [Option<Named>; Self::MAX],
    /// Properties and paths that are named by the configuration. Their slots follow those of `declared`.
    configured: Vec<Configured>,
    /// One bit for each of `declared` that is an optional path.
    optional: u32,
    /// Whether the role is read, in the next slot. It is not a [`Field`], because a new variant would break
    /// extensions that match on that enum.
    role: bool,
    /// Whether the schema is read, in the next three slots.
    schema: bool,
    /// One bit for each [`Extra`] field that is read.
    extra: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Configured {
    named: Named,
    name: String,
    is_optional: bool,
}

impl Fields {
    /// The maximum number of fields that a constant can declare. [`and_configured`](Self::and_configured) can
    /// add more at run time.
    pub const MAX: usize = 32;

    /// The empty list, for a filter whose verdict does not depend on the message.
    pub const NONE: Self = Self {
        declared: [Field::Key; Self::MAX],
        len: 0,
        paths: [None; Self::MAX],
        configured: Vec::new(),
        optional: 0,
        role: false,
        schema: false,
        extra: 0,
    };

    /// Creates a list with one property, read as text.
    pub const fn property(name: &'static str) -> Self {
        Self::NONE.and(Field::Property(name))
    }

    /// Creates a list with one property, read as an integer.
    pub const fn number(name: &'static str) -> Self {
        Self::NONE.and(Field::Number(name))
    }

    /// Creates a list with one path of the payload, read as a string.
    pub const fn payload_text(path: &'static str) -> Self {
        Self::NONE.and_payload_text(path)
    }

    /// Creates a list with one path of the payload, read as an integer.
    pub const fn payload_number(path: &'static str) -> Self {
        Self::NONE.and_payload_number(path)
    }

    /// Creates a list with one path of the payload, read as any number.
    pub const fn payload_float(path: &'static str) -> Self {
        Self::NONE.and_payload_float(path)
    }

    /// Creates a list with one path of the payload, read as a bool.
    pub const fn payload_bool(path: &'static str) -> Self {
        Self::NONE.and_payload_bool(path)
    }

    /// Creates a list with one path of the payload, read as any value, such as a list.
    pub const fn payload_value(path: &'static str) -> Self {
        Self::NONE.and_payload_value(path)
    }

    /// Creates a list with one field.
    pub const fn of(field: Field) -> Self {
        Self::NONE.and(field)
    }

    /// Adds a property, read as text.
    #[must_use]
    pub const fn and_property(self, name: &'static str) -> Self {
        self.and(Field::Property(name))
    }

    /// Adds a property, read as an integer.
    #[must_use]
    pub const fn and_number(self, name: &'static str) -> Self {
        self.and(Field::Number(name))
    }

    /// Adds a path of the payload, such as `customer.tier`, read as a string. The host decodes it from JSON, Avro or Protobuf,
    /// as it does for CEL. A message that has another type there fails, and does not reach the filter. So does one whose
    /// schemas lack the path, unless that is [optional](Self::optional).
    ///
    /// ```
    /// use weir_plugin_api::Fields;
    ///
    /// const READS: Fields = Fields::payload_number("priority").and_payload_text("customer.tier");
    /// ```
    #[must_use]
    pub const fn and_payload_text(self, path: &'static str) -> Self {
        self.and_path(Named::PayloadText, path)
    }

    /// Like [`and_payload_text`](Self::and_payload_text), for an integer.
    #[must_use]
    pub const fn and_payload_number(self, path: &'static str) -> Self {
        self.and_path(Named::PayloadNumber, path)
    }

    /// Like [`and_payload_text`](Self::and_payload_text), for any number.
    #[must_use]
    pub const fn and_payload_float(self, path: &'static str) -> Self {
        self.and_path(Named::PayloadFloat, path)
    }

    /// Like [`and_payload_text`](Self::and_payload_text), for a bool.
    #[must_use]
    pub const fn and_payload_bool(self, path: &'static str) -> Self {
        self.and_path(Named::PayloadBool, path)
    }

    /// Like [`and_payload_text`](Self::and_payload_text), for any value, such as a list.
    #[must_use]
    pub const fn and_payload_value(self, path: &'static str) -> Self {
        self.and_path(Named::PayloadValue, path)
    }

    /// Marks a path that has been added as optional. It is then missing where a required one fails the message: if that has a
    /// schema, and neither it, the topic's latest schema nor the payload has the path, as after a producer renames a field.
    ///
    /// ```
    /// use weir_plugin_api::Fields;
    ///
    /// const READS: Fields = Fields::payload_number("amount").and_payload_text("coupon").optional("coupon");
    /// ```
    ///
    /// # Panics
    /// Panics if the list does not have the path. In a constant, that is a compile error.
    #[must_use]
    #[track_caller]
    pub const fn optional(mut self, path: &str) -> Self {
        let (mut slot, mut is_found) = (0, false);
        while slot < self.len {
            if let (Some(_), Field::Property(name)) = (self.paths[slot], self.declared[slot])
                && is_same_text(name, path)
            {
                self.optional |= 1 << slot;
                is_found = true;
            }
            slot += 1;
        }
        let mut rest = self.configured.as_mut_slice();
        while let [first, others @ ..] = rest {
            if first.named.is_path() && is_same_text(first.name.as_str(), path) {
                first.is_optional = true;
                is_found = true;
            }
            rest = others;
        }
        assert!(is_found, "only a path that has been added can be marked as optional");
        self
    }

    const fn and_path(self, kind: Named, path: &'static str) -> Self {
        let mut fields = self.and(Field::Property(path));
        fields.paths[fields.len - 1] = Some(kind);
        fields
    }

    /// Adds a field.
    ///
    /// # Panics
    /// Panics if the list already declares [`MAX`](Self::MAX) fields. In a constant, that is a compile error.
    #[must_use]
    pub const fn and(mut self, field: Field) -> Self {
        assert!(self.len < Self::MAX, "a filter can declare at most 32 fields");
        self.declared[self.len] = field;
        self.len += 1;
        self
    }

    /// Adds the consumer's authenticated role, which [`Message::role`](crate::Message::role) returns. As with
    /// [`Field::Consumer`], the filter is then called on every delivery attempt.
    ///
    /// ```
    /// use weir_plugin_api::Fields;
    ///
    /// const READS: Fields = Fields::property("owner").and_role();
    /// ```
    #[must_use]
    pub const fn and_role(mut self) -> Self {
        self.role = true;
        self
    }

    /// Adds the message's schema, which [`Message::schema`](crate::Message::schema) returns.
    #[must_use]
    pub const fn and_schema(mut self) -> Self {
        self.schema = true;
        self
    }

    /// Adds the payload as the host decodes it, which [`Message::decoded_payload`](crate::Message::decoded_payload)
    /// returns. A message whose payload cannot be decoded fails, and does not reach the filter.
    #[must_use]
    pub const fn and_decoded_payload(self) -> Self {
        self.with_extra(Extra::DecodedPayload)
    }

    /// Like [`and_decoded_payload`](Self::and_decoded_payload), for
    /// [`Message::decoded_key`](crate::Message::decoded_key).
    #[must_use]
    pub const fn and_decoded_key(self) -> Self {
        self.with_extra(Extra::DecodedKey)
    }

    /// Adds all properties of the message, which [`Message::all_properties`](crate::Message::all_properties)
    /// returns. A property that is declared by name is much cheaper.
    #[must_use]
    pub const fn and_all_properties(self) -> Self {
        self.with_extra(Extra::Properties)
    }

    /// Like [`and_all_properties`](Self::and_all_properties), for the subscription.
    #[must_use]
    pub const fn and_all_subscription_properties(self) -> Self {
        self.with_extra(Extra::SubscriptionProperties)
    }

    /// Like [`and_all_properties`](Self::and_all_properties), for the consumer. As with [`Field::Consumer`], the
    /// filter is then called on every delivery attempt.
    #[must_use]
    pub const fn and_all_consumer_properties(self) -> Self {
        self.with_extra(Extra::ConsumerProperties)
    }

    /// Adds the id, queue and offset of a RocketMQ message, which [`Message::rocketmq`](crate::Message::rocketmq)
    /// returns.
    #[must_use]
    pub const fn and_rocketmq(self) -> Self {
        self.with_extra(Extra::RocketmqMessageId)
            .with_extra(Extra::RocketmqQueue)
            .with_extra(Extra::RocketmqOffset)
    }

    /// Adds what [`Message::replicated_from`](crate::Message::replicated_from) returns.
    #[must_use]
    pub const fn and_replicated_from(self) -> Self {
        self.with_extra(Extra::ReplicatedFrom)
    }

    /// Adds what [`Message::deliver_at_time`](crate::Message::deliver_at_time) returns.
    #[must_use]
    pub const fn and_deliver_at_time(self) -> Self {
        self.with_extra(Extra::DeliverAtTime)
    }

    const fn with_extra(mut self, field: Extra) -> Self {
        self.extra |= 1 << field as u32;
        self
    }

    /// Adds a property whose name comes from the configuration, read as text. Use it in
    /// [`MessageFilter::reads`](crate::MessageFilter::reads).
    #[must_use]
    pub fn and_configured(self, name: impl Into<String>) -> Self {
        self.with_configured(Named::Property, name.into())
    }

    /// Adds a property whose name comes from the configuration, read as an integer.
    #[must_use]
    pub fn and_configured_number(self, name: impl Into<String>) -> Self {
        self.with_configured(Named::Number, name.into())
    }

    /// Adds a subscription property whose name comes from the configuration.
    #[must_use]
    pub fn and_configured_of_subscription(self, name: impl Into<String>) -> Self {
        self.with_configured(Named::SubscriptionProperty, name.into())
    }

    /// Adds a consumer property whose name comes from the configuration.
    #[must_use]
    pub fn and_configured_of_consumer(self, name: impl Into<String>) -> Self {
        self.with_configured(Named::ConsumerProperty, name.into())
    }

    /// Adds a path of the payload that comes from the configuration, read as a string.
    #[must_use]
    pub fn and_configured_payload_text(self, path: impl Into<String>) -> Self {
        self.with_configured(Named::PayloadText, path.into())
    }

    /// Adds a path of the payload that comes from the configuration, read as an integer.
    #[must_use]
    pub fn and_configured_payload_number(self, path: impl Into<String>) -> Self {
        self.with_configured(Named::PayloadNumber, path.into())
    }

    /// Adds a path of the payload that comes from the configuration, read as any number.
    #[must_use]
    pub fn and_configured_payload_float(self, path: impl Into<String>) -> Self {
        self.with_configured(Named::PayloadFloat, path.into())
    }

    /// Adds a path of the payload that comes from the configuration, read as a bool.
    #[must_use]
    pub fn and_configured_payload_bool(self, path: impl Into<String>) -> Self {
        self.with_configured(Named::PayloadBool, path.into())
    }

    /// Adds a path of the payload that comes from the configuration, read as any value, such as a list.
    #[must_use]
    pub fn and_configured_payload_value(self, path: impl Into<String>) -> Self {
        self.with_configured(Named::PayloadValue, path.into())
    }

    fn with_configured(mut self, named: Named, name: String) -> Self {
        self.configured.push(Configured { named, name, is_optional: false });
        self
    }

    /// Returns whether `others` is a prefix of this list, so that its fields have the same slots in both.
    pub(crate) fn begins_with(&self, others: &Self) -> bool {
        let declared = self.declared[..self.len].starts_with(&others.declared[..others.len]);
        declared
            && self.paths[..others.len] == others.paths[..others.len]
            && self.configured.starts_with(&others.configured)
            && (self.role || !others.role)
            && (self.schema || !others.schema)
            && others.extra & !self.extra == 0
    }

    /// Returns the number of fields.
    #[cfg(any(target_family = "wasm", test))]
    pub(crate) fn len(&self) -> usize {
        self.before_extra() + self.extra.count_ones() as usize
    }

    #[inline(always)]
    fn before_extra(&self) -> usize {
        self.len
            + self.configured.len()
            + usize::from(self.role)
            + usize::from(self.schema) * SCHEMA_FIELDS.len()
    }

    #[inline(always)]
    pub(crate) fn slot_of_extra(&self, field: Extra) -> Option<usize> {
        let bit = 1 << field as u32;
        (self.extra & bit != 0)
            .then_some(self.before_extra() + (self.extra & (bit - 1)).count_ones() as usize)
    }

    /// Returns the number of declared fields, which have the first slots.
    pub(crate) fn n_declared(&self) -> usize {
        self.len
    }

    /// Returns the slot of the role.
    #[inline(always)]
    pub(crate) fn slot_of_role(&self) -> Option<usize> {
        self.role.then_some(self.len + self.configured.len())
    }

    /// Returns the slot of the first of the [`SCHEMA_FIELDS`].
    #[inline(always)]
    pub(crate) fn slot_of_schema(&self) -> Option<usize> {
        self.schema.then_some(self.len + self.configured.len() + usize::from(self.role))
    }

    /// Returns the declared fields, indexed by slot. A path looks like a property.
    #[cfg(any(target_family = "wasm", test))]
    pub(crate) fn declared(&self) -> &[Field] {
        &self.declared[..self.len]
    }

    /// Returns the kind and name of a declared field that the author has named.
    #[inline(always)]
    fn chosen(&self, slot: usize) -> Option<(Named, &'static str)> {
        let (named, name) = self.declared[slot].chosen()?;
        Some((self.paths[slot].unwrap_or(named), name))
    }

    /// Returns the slot of a user-named field.
    #[inline(always)]
    pub(crate) fn slot_of_named(&self, named: Named, name: &str) -> Option<usize> {
        for slot in 0..self.len {
            if let Some((of, declared)) = self.chosen(slot)
                && of == named
                && names_equal(declared.as_bytes(), name.as_bytes())
            {
                return Some(slot);
            }
        }
        let has_name =
            |it: &Configured| it.named == named && names_equal(it.name.as_bytes(), name.as_bytes());
        Some(self.len + self.configured.iter().position(has_name)?)
    }

    /// Returns the slot of a field whose name the contract defines.
    #[inline(always)]
    pub(crate) fn slot_of(&self, field: Field) -> Option<usize> {
        self.declared[..self.len].iter().position(|declared| *declared == field)
    }

    /// Returns the JSON list that `configure` returns to the host.
    pub(crate) fn to_json(&self) -> String {
        let (mut json, mut has_required) = (String::from("["), false);
        let mut push_named = |json: &mut String, named: Named, name: &str, is_optional: bool| {
            let (key, members) = named.json();
            let is_required = named.is_path() && !is_optional;
            push_item(json, key, name, &[members, if is_required { r#","required":true"# } else { "" }]);
            has_required |= is_required;
        };
        for (slot, field) in self.declared[..self.len].iter().enumerate() {
            match self.chosen(slot) {
                Some((named, name)) => push_named(&mut json, named, name, self.optional >> slot & 1 != 0),
                None => push_item(&mut json, "field", field.name(), &[]),
            }
        }
        for Configured { named, name, is_optional } in &self.configured {
            push_named(&mut json, *named, name, *is_optional);
        }
        if self.role {
            push_item(&mut json, "field", "role", &[]);
        }
        if self.schema {
            for name in SCHEMA_FIELDS {
                push_item(&mut json, "field", name, &[]);
            }
        }
        for (name, _) in EXTRA_FIELDS.into_iter().zip(0..).filter(|(_, bit)| self.extra >> bit & 1 != 0) {
            push_item(&mut json, "field", name, &[]);
        }
        if has_required {
            push_item(&mut json, "field", REQUIRED_PATHS, &[]);
        }
        json.push(']');
        json
    }
}

fn push_item(json: &mut String, key: &str, value: &str, members: &[&str]) {
    if json.len() > 1 {
        json.push(',');
    }
    json.push_str("{\"");
    json.push_str(key);
    json.push_str("\":");
    crate::json::push_string(json, value);
    json.extend(members.iter().copied());
    json.push('}');
}

/// `==` for constants.
const fn is_same_text(one: &str, other: &str) -> bool {
    let (mut one, mut other) = (one.as_bytes(), other.as_bytes());
    while let ([a, rest @ ..], [b, others @ ..]) = (one, other)
        && *a == *b
    {
        (one, other) = (rest, others);
    }
    one.is_empty() && other.is_empty()
}

/// Compares two names. The loop is written out because `==` compiles to a function call on wasm, and names
/// are short.
#[inline(always)]
fn names_equal(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && {
        let mut difference = 0;
        for (a, b) in one.iter().zip(other) {
            difference |= a ^ b;
        }
        difference == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READS: Fields = Fields::property("delay").and_property("carrier").and(Field::Key);

    fn property(reads: &Fields, name: &str) -> Option<usize> {
        reads.slot_of_named(Named::Property, name)
    }

    fn number(reads: &Fields, name: &str) -> Option<usize> {
        reads.slot_of_named(Named::Number, name)
    }

    #[test]
    fn slot_is_the_position_in_the_declaration() {
        assert_eq!(property(&READS, "delay"), Some(0));
        assert_eq!(property(&READS, "carrier"), Some(1));
        assert_eq!(READS.slot_of(Field::Key), Some(2));
        assert_eq!(property(&READS, "dela"), None);
        assert_eq!(READS.slot_of(Field::Payload), None);
    }

    #[test]
    fn configured_properties_follow_the_declared_ones() {
        let reads = READS.and_configured(String::from("tail")).and(Field::Payload);
        assert_eq!(reads.slot_of(Field::Payload), Some(3));
        assert_eq!(property(&reads, "tail"), Some(4));
        assert_eq!(
            reads.to_json(),
            r#"[{"property":"delay"},{"property":"carrier"},{"field":"key"},{"field":"payload"},{"property":"tail"}]"#
        );
    }

    #[test]
    fn property_can_be_read_as_text_and_as_a_number() {
        let reads = Fields::number("n").and_property("n").and_configured_number("c").and_configured("c");
        assert_eq!((number(&reads, "n"), property(&reads, "n")), (Some(0), Some(1)));
        assert_eq!((number(&reads, "c"), property(&reads, "c")), (Some(2), Some(3)));
        assert_eq!(number(&READS, "delay"), None);
        assert_eq!(
            reads.to_json(),
            r#"[{"property":"n","as":"i64"},{"property":"n"},{"property":"c","as":"i64"},{"property":"c"}]"#
        );
        assert!(!Fields::property("n").begins_with(&Fields::number("n")));
    }

    #[test]
    fn message_subscription_and_consumer_properties_are_distinct() {
        let reads = Fields::property("region")
            .and(Field::ConsumerProperty("region"))
            .and(Field::SubscriptionProperty("region"))
            .and_configured_of_consumer("zone")
            .and_configured_of_subscription("zone");
        let slot = |named, name| reads.slot_of_named(named, name);
        assert_eq!(slot(Named::Property, "region"), Some(0));
        assert_eq!(slot(Named::ConsumerProperty, "region"), Some(1));
        assert_eq!(slot(Named::SubscriptionProperty, "region"), Some(2));
        assert_eq!(slot(Named::ConsumerProperty, "zone"), Some(3));
        assert_eq!(slot(Named::SubscriptionProperty, "zone"), Some(4));
        assert_eq!(slot(Named::Property, "zone"), None);
        assert_eq!(
            reads.to_json(),
            r#"[{"property":"region"},{"consumer-property":"region"},{"subscription-property":"region"},{"consumer-property":"zone"},{"subscription-property":"zone"}]"#
        );
    }

    #[test]
    fn appending_fields_preserves_slots() {
        assert!(READS.begins_with(&READS));
        assert!(READS.and(Field::Topic).and_configured("tail").begins_with(&READS));
        assert!(!Fields::property("delay").begins_with(&READS));
        assert!(!Fields::property("carrier").and_property("delay").and(Field::Key).begins_with(&READS));
    }

    #[test]
    fn role_has_the_last_slot() {
        let declared = Fields::NONE.and_role().and(Field::Key);
        let reads = declared.clone().and_configured("role");
        assert_eq!((READS.slot_of_role(), reads.slot_of_role()), (None, Some(2)));
        assert_eq!((reads.n_declared(), reads.len()), (1, 3));
        assert_eq!(reads.to_json(), r#"[{"field":"key"},{"property":"role"},{"field":"role"}]"#);
        assert!(reads.begins_with(&declared) && !Fields::of(Field::Key).begins_with(&declared));
    }

    #[test]
    fn path_is_required_unless_it_is_marked_optional() {
        const PATHS: Fields =
            Fields::payload_text("a").and_property("a").and_payload_bool("ab").optional("a");
        let reads = PATHS.and_configured_payload_number("c").and_configured_payload_float("d").optional("d");
        assert_eq!(
            reads.and_role().to_json(),
            concat!(
                r#"[{"payload":"a","as":"text"},{"property":"a"},{"payload":"ab","as":"bool","required":true},"#,
                r#"{"payload":"c","as":"i64","required":true},{"payload":"d","as":"f64"},{"field":"role"},"#,
                r#"{"field":"required payload paths (weir 4.0 or later)"}]"#
            )
        );
        let optional = PATHS.optional("ab");
        assert!(optional.begins_with(&PATHS) && !optional.to_json().contains("required"));
    }

    #[test]
    #[should_panic(expected = "only a path that has been added")]
    fn property_cannot_be_marked_optional() {
        drop(READS.optional("delay"));
    }

    #[test]
    fn names_are_escaped() {
        let json = Fields::property("a\"b\\\n").to_json();
        let read: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(read[0]["property"], "a\"b\\\n");
    }

    #[test]
    fn field_names_match_the_contract() {
        let all = Fields::of(Field::Key)
            .and(Field::OrderingKey)
            .and(Field::Topic)
            .and(Field::Producer)
            .and(Field::PublishTime)
            .and(Field::EventTime)
            .and(Field::SequenceId)
            .and(Field::Payload)
            .and(Field::Subscription)
            .and(Field::Consumer)
            .and(Field::RedeliveryCount);
        let read: Vec<std::collections::BTreeMap<String, String>> =
            serde_json::from_str(&all.to_json()).unwrap();
        let names: Vec<&str> = read.iter().map(|f| f["field"].as_str()).collect();
        let expected = [
            "key",
            "ordering-key",
            "topic",
            "producer",
            "publish-time",
            "event-time",
            "sequence-id",
            "payload",
            "subscription",
            "consumer",
            "redelivery-count",
        ];
        assert_eq!(names, expected);
    }
}
