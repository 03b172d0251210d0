//! What of a message a filter reads: declared, so that nothing else is carried to it.

/// A field of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// A property that the producer set, by its name. Text.
    Property(&'static str),
    /// A property that is read as a whole number, by its name: digits, with a sign if need be. The host reads
    /// it, once for all filters, which costs less than to parse its text. Missing if it is no such number.
    Number(&'static str),
    /// The partition key. Text; missing if the message has none.
    Key,
    /// The ordering key. Bytes.
    OrderingKey,
    /// The full name of the topic. Text.
    Topic,
    /// The producer's name. Text.
    Producer,
    /// When the producer published it, in milliseconds since 1970. A number.
    PublishTime,
    /// The event time that the producer set, in milliseconds since 1970. A number; missing if it set none.
    EventTime,
    /// The producer's sequence id. A number.
    SequenceId,
    /// What the producer sent, decompressed. Bytes.
    Payload,
    /// The name of the subscription that it is judged for. Text.
    Subscription,
    /// A property of that subscription, by its name. Text.
    SubscriptionProperty(&'static str),
    /// The name of the consumer that it is offered to. Text; missing where there is none, as when somebody asks what
    /// would become of a backlog.
    ///
    /// What a filter says once stands, otherwise. One that reads this, a property of the consumer or the count of
    /// redeliveries is asked each time that a message is offered: its verdict is about that.
    Consumer,
    /// A property that this consumer has told of itself, by its name. Text.
    ConsumerProperty(&'static str),
    /// How often a consumer has had it and asked for it again. A number.
    RedeliveryCount,
}

/// What is found by a name that an author or a configuration chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Named {
    Property,
    Number,
    SubscriptionProperty,
    ConsumerProperty,
}

impl Named {
    /// How an author declares it.
    pub(crate) const fn declared_as(self) -> &'static str {
        match self {
            Self::Property => "property",
            Self::Number => "number",
            Self::SubscriptionProperty => "Field::SubscriptionProperty",
            Self::ConsumerProperty => "Field::ConsumerProperty",
        }
    }

    /// The key that the contract has for it, and what stands behind the name.
    const fn json(self) -> (&'static str, &'static str) {
        match self {
            Self::Property => ("property", "}"),
            Self::Number => ("property", r#","as":"i64"}"#),
            Self::SubscriptionProperty => ("subscription-property", "}"),
            Self::ConsumerProperty => ("consumer-property", "}"),
        }
    }
}

/// Where a field's column is found, by its slot.
#[derive(Clone, Copy)]
pub(crate) enum Place {
    /// Among those that a constant declares.
    Declared(usize),
    /// The same, of a [`Field::Property`] that is read as text or a [`Field::Number`] that is read as a number.
    Property(usize),
    /// Among all.
    Added(usize),
}

impl Field {
    /// What it is a name of, and that name; `None` for what the contract itself has a name for.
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

    /// The name that the contract has for it; none for what has a [chosen](Self::chosen) one.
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

/// The fields that a filter reads, in order: the place of each is its slot.
///
/// ```
/// use weir_plugin_api::{Field, Fields};
///
/// const READS: Fields = Fields::property("delay").and_property("carrier").and(Field::Key);
/// ```
///
/// Looking a field up compares it with each that is declared. The compiler does that once and for all
/// for a constant; properties that only the configuration names cost a few nanoseconds more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fields {
    declared: [Field; Self::MAX],
    len: usize,
    /// What only the configuration names. Their slots follow those of `declared`.
    configured: Vec<(Named, Box<str>)>,
}

impl Fields {
    /// The most fields that can be declared in a constant. More can be added by the configuration, with
    /// [`and_configured`](Self::and_configured).
    pub const MAX: usize = 32;

    /// No field: the verdict is the same for every message.
    pub const NONE: Self = Self { declared: [Field::Key; Self::MAX], len: 0, configured: Vec::new() };

    /// One property, by its name.
    pub const fn property(name: &'static str) -> Self {
        Self::NONE.and(Field::Property(name))
    }

    /// One property that is read as a number, by its name.
    pub const fn number(name: &'static str) -> Self {
        Self::NONE.and(Field::Number(name))
    }

    /// One field.
    pub const fn of(field: Field) -> Self {
        Self::NONE.and(field)
    }

    /// These, and a property.
    #[must_use]
    pub const fn and_property(self, name: &'static str) -> Self {
        self.and(Field::Property(name))
    }

    /// These, and a property that is read as a number.
    #[must_use]
    pub const fn and_number(self, name: &'static str) -> Self {
        self.and(Field::Number(name))
    }

    /// These, and a field.
    ///
    /// # Panics
    /// When there are [`MAX`](Self::MAX) already; in a constant that is an error of the compiler.
    #[must_use]
    pub const fn and(mut self, field: Field) -> Self {
        assert!(self.len < Self::MAX, "a filter declares at most 32 fields");
        self.declared[self.len] = field;
        self.len += 1;
        self
    }

    /// These, and a property that the configuration names. For [`MessageFilter::reads`](crate::MessageFilter::reads).
    #[must_use]
    pub fn and_configured(self, name: impl Into<String>) -> Self {
        self.with_configured(Named::Property, name.into())
    }

    /// The same of a property that is read as a number.
    #[must_use]
    pub fn and_configured_number(self, name: impl Into<String>) -> Self {
        self.with_configured(Named::Number, name.into())
    }

    /// The same of a property of the subscription.
    #[must_use]
    pub fn and_configured_of_subscription(self, name: impl Into<String>) -> Self {
        self.with_configured(Named::SubscriptionProperty, name.into())
    }

    /// The same of a property of the consumer.
    #[must_use]
    pub fn and_configured_of_consumer(self, name: impl Into<String>) -> Self {
        self.with_configured(Named::ConsumerProperty, name.into())
    }

    fn with_configured(mut self, named: Named, name: String) -> Self {
        self.configured.push((named, name.into_boxed_str()));
        self
    }

    /// Whether the others come first here, in the same order: they have the same slots then.
    pub(crate) fn begins_with(&self, others: &Self) -> bool {
        let declared = self.declared[..self.len].starts_with(&others.declared[..others.len]);
        declared && self.configured.starts_with(&others.configured)
    }

    /// How many there are.
    pub(crate) fn len(&self) -> usize {
        self.len + self.configured.len()
    }

    /// Those that a constant may have, by slot.
    #[cfg(any(target_family = "wasm", test))]
    pub(crate) fn declared(&self) -> &[Field] {
        &self.declared[..self.len]
    }

    /// The slot of what has such a name.
    #[inline(always)]
    pub(crate) fn slot_of_named(&self, named: Named, name: &str) -> Option<usize> {
        for (slot, field) in self.declared[..self.len].iter().enumerate() {
            if let Some((of, declared)) = field.chosen()
                && of == named
                && same(declared.as_bytes(), name.as_bytes())
            {
                return Some(slot);
            }
        }
        let is_called = |(of, configured): &(Named, Box<str>)| {
            *of == named && same(configured.as_bytes(), name.as_bytes())
        };
        Some(self.len + self.configured.iter().position(is_called)?)
    }

    /// The slot of a field that the contract has a name for.
    #[inline(always)]
    pub(crate) fn slot_of(&self, field: Field) -> Option<usize> {
        self.declared[..self.len].iter().position(|declared| *declared == field)
    }

    /// The list that `configure` answers with.
    pub(crate) fn to_json(&self) -> String {
        let mut json = String::from("[");
        for field in &self.declared[..self.len] {
            match field.chosen() {
                Some((named, name)) => push_named(&mut json, named, name),
                None => push_pair(&mut json, "field", field.name(), "}"),
            }
        }
        for (named, name) in &self.configured {
            push_named(&mut json, *named, name);
        }
        json.push(']');
        json
    }
}

fn push_named(json: &mut String, named: Named, name: &str) {
    let (key, end) = named.json();
    push_pair(json, key, name, end);
}

fn push_pair(json: &mut String, key: &str, value: &str, end: &str) {
    if json.len() > 1 {
        json.push(',');
    }
    json.push_str("{\"");
    json.push_str(key);
    json.push_str("\":");
    crate::json::push_string(json, value);
    json.push_str(end);
}

/// Equality of names. Written out, since on wasm `==` is a call to a loop over bytes; names are short.
#[inline(always)]
fn same(one: &[u8], other: &[u8]) -> bool {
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
    fn a_slot_is_the_place_in_the_declaration() {
        assert_eq!(property(&READS, "delay"), Some(0));
        assert_eq!(property(&READS, "carrier"), Some(1));
        assert_eq!(READS.slot_of(Field::Key), Some(2));
        assert_eq!(property(&READS, "dela"), None);
        assert_eq!(READS.slot_of(Field::Payload), None);
    }

    #[test]
    fn configured_properties_come_after_the_declared() {
        let reads = READS.and_configured(String::from("tail")).and(Field::Payload);
        assert_eq!(reads.slot_of(Field::Payload), Some(3));
        assert_eq!(property(&reads, "tail"), Some(4));
        assert_eq!(
            reads.to_json(),
            r#"[{"property":"delay"},{"property":"carrier"},{"field":"key"},{"field":"payload"},{"property":"tail"}]"#
        );
    }

    #[test]
    fn a_property_may_be_read_as_text_and_as_a_number() {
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
    fn a_name_may_be_one_of_the_subscription_or_of_the_consumer() {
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
    fn fields_keep_their_slots_when_others_follow() {
        assert!(READS.begins_with(&READS));
        assert!(READS.and(Field::Topic).and_configured("tail").begins_with(&READS));
        assert!(!Fields::property("delay").begins_with(&READS));
        assert!(!Fields::property("carrier").and_property("delay").and(Field::Key).begins_with(&READS));
    }

    #[test]
    fn names_are_escaped() {
        let json = Fields::property("a\"b\\\n").to_json();
        let read: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(read[0]["property"], "a\"b\\\n");
    }

    #[test]
    fn every_field_has_the_name_of_the_contract() {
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
