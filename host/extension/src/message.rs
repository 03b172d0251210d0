//! Messages as filters see them: for each message a row, for each field that some filter reads a cell.
//!
//! A view is built once a batch and is shared by every filter of a chain. Its cells borrow from the entry they
//! were read from, in the form in which native libraries take them (see `native.rs`); where only components
//! judge, properties are copied at once into the form in which those take them (`component/columns.rs`).
//!
//! `wanted.rs` finds properties, `offer.rs` tells of the way to a consumer, `column.rs` holds cells, `mapping.rs` finds a
//! filter's columns, `shared.rs` keeps what one subscription has found for the others.

use std::sync::Arc;

use bytes::Bytes;
use weir_plugin_api::native::Slot;

mod column;
mod mapping;
mod offer;
mod shared;
mod wanted;

#[cfg(test)]
mod tests;

pub(crate) use column::{Absent, Column, Numbers, Texts, copy};
pub(crate) use mapping::Mapping;
pub use offer::Offer;
pub use shared::{Rows, SharedView};
use wanted::Wanted;

/// A field of a message that a filter may read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Field {
    /// A property that the producer set, by its name. Text.
    Property(Arc<str>),
    /// A property that is read as a whole number, by its name. i64; missing if its text is none: digits, with
    /// a sign if need be.
    Number(Arc<str>),
    /// The partition key. Text; missing if the message has none.
    Key,
    /// The ordering key. Bytes.
    OrderingKey,
    /// The full name of the topic. Text.
    Topic,
    /// The producer's name. Text.
    Producer,
    /// When the producer published it, in milliseconds since 1970. i64.
    PublishTime,
    /// The event time that the producer set, in milliseconds since 1970. i64; missing if it set none.
    EventTime,
    /// The producer's sequence id. i64.
    SequenceId,
    /// The name of the subscription that it is judged for. Text.
    Subscription,
    /// A property of that subscription, by its name. Text.
    SubscriptionProperty(Arc<str>),
    /// The name of the consumer that it is offered to. Text; missing where there is none.
    Consumer,
    /// A property that this consumer has told of itself, by its name. Text.
    ConsumerProperty(Arc<str>),
    /// How often a consumer has had it and asked for it again. i64.
    RedeliveryCount,
    /// What the producer sent, decompressed. Bytes.
    Payload,
}

impl std::fmt::Display for Field {
    /// `property delay`, `number delay`, `consumer property region`, or the name that extensions know it by.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self, Self::NAMED.iter().find(|(_, field)| field == self)) {
            (Self::Property(name), _) => write!(f, "property {name}"),
            (Self::Number(name), _) => write!(f, "number {name}"),
            (Self::SubscriptionProperty(name), _) => write!(f, "subscription property {name}"),
            (Self::ConsumerProperty(name), _) => write!(f, "consumer property {name}"),
            (_, named) => f.write_str(named.map_or("?", |(name, _)| name)),
        }
    }
}

impl Field {
    /// The fields that are not properties, by the names that extensions know them by. Payloads are the last.
    pub const NAMED: [(&'static str, Self); 11] = [
        ("key", Self::Key),
        ("ordering-key", Self::OrderingKey),
        ("topic", Self::Topic),
        ("producer", Self::Producer),
        ("publish-time", Self::PublishTime),
        ("event-time", Self::EventTime),
        ("sequence-id", Self::SequenceId),
        ("subscription", Self::Subscription),
        ("consumer", Self::Consumer),
        ("redelivery-count", Self::RedeliveryCount),
        ("payload", Self::Payload),
    ];

    /// Their names, for people.
    pub(crate) fn names(fields: &[Self]) -> Vec<String> {
        fields.iter().map(Self::to_string).collect()
    }

    /// Whether it is about the one time that a message is offered, and to whom: what is said of it then does not stand
    /// for the next time.
    pub fn is_of_offer(&self) -> bool {
        self.is_of_consumer() || *self == Self::RedeliveryCount
    }

    /// Whether an [`Offer`] holds it, and no message.
    fn is_in_offer(&self) -> bool {
        self.is_of_offer() || matches!(self, Self::Subscription | Self::SubscriptionProperty(_))
    }

    /// Whether it is read from a stored entry: it is the same for whoever is offered that, and differs between entries.
    fn is_in_entry(&self) -> bool {
        !self.is_in_offer() && *self != Self::Topic
    }

    /// Whether it is about the consumer that a message is offered to.
    pub fn is_of_consumer(&self) -> bool {
        matches!(self, Self::Consumer | Self::ConsumerProperty(_))
    }

    /// What its cells hold.
    pub(crate) fn kind(&self) -> CellKind {
        match self {
            Self::Property(_)
            | Self::Key
            | Self::Topic
            | Self::Producer
            | Self::Subscription
            | Self::SubscriptionProperty(_)
            | Self::Consumer
            | Self::ConsumerProperty(_) => CellKind::Text,
            Self::Number(_)
            | Self::PublishTime
            | Self::EventTime
            | Self::SequenceId
            | Self::RedeliveryCount => CellKind::Number,
            Self::OrderingKey | Self::Payload => CellKind::Bytes,
        }
    }

    /// Where its column is remembered; `None` for what has a name instead.
    fn place(&self) -> Option<usize> {
        Self::NAMED.iter().position(|(_, field)| field == self)
    }
}

/// What the cells of a column hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CellKind {
    Bytes,
    Text,
    Number,
}

/// The value of one cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell<'a> {
    /// The message has no such field.
    Missing,
    /// Bytes.
    Bytes(&'a [u8]),
    /// Text.
    Text(&'a str),
    /// A number.
    Number(i64),
}

/// A batch of messages: the rows that one call judges.
///
/// `fields` are the cells' meanings, in order. Rows are appended by a protocol's decoder, which offers
/// everything it finds; what no filter reads is dropped there and then.
///
/// Memory: 16 bytes a cell, twice that while it grows, and a reference count for each payload if payloads
/// are read. A property that is [copied](Messages::for_components): 4 bytes and its value, or 8 for a number.
pub struct Messages<'a> {
    fields: Arc<[Field]>,
    rows: usize,
    /// One a field. Those of properties may have fewer cells than there are rows.
    columns: Vec<Column<'a>>,
    /// One a row if payloads are read, else empty.
    payloads: Vec<Option<Bytes>>,
    /// Boxed, since a batch is moved each time it is recycled.
    wanted: Box<Wanted>,
}

/// The properties of one message, as a protocol's decoder has them. Their names are unique: so the contract has
/// it, and so one comparison finds a property that lies where the last message had it.
pub trait Properties<'a> {
    /// How many they are.
    fn count(&self) -> usize;

    /// The name of one, as UTF-8; `None` if there are fewer.
    fn name(&self, nth: usize) -> Option<&[u8]>;

    /// The value of one that has a name.
    fn value(&self, nth: usize) -> &'a str;
}

impl<'a> Properties<'a> for &[(&str, &'a str)] {
    #[inline(always)]
    fn count(&self) -> usize {
        self.len()
    }

    #[inline(always)]
    fn name(&self, nth: usize) -> Option<&[u8]> {
        self.get(nth).map(|(name, _)| name.as_bytes())
    }

    #[inline(always)]
    fn value(&self, nth: usize) -> &'a str {
        self[nth].1
    }
}

/// The row that is being filled. Cells not set are missing.
pub struct Row<'m, 'a> {
    messages: &'m mut Messages<'a>,
}

impl<'a> Messages<'a> {
    /// No rows yet, with these fields as columns, whose cells borrow. A field named twice is filled once,
    /// where it stands first.
    pub fn new(fields: Arc<[Field]>) -> Self {
        Self::with(fields, |_| Column::Slots(Vec::new()))
    }

    /// As [`new`](Self::new), for filters of which each is a component: properties are copied as they come,
    /// which saves each of them doing so. Others read such a batch too, at some cost.
    pub fn for_components(fields: Arc<[Field]>) -> Self {
        Self::with(fields, |field| match field {
            Field::Property(_) => Column::Texts(Texts::default()),
            Field::Number(_) => Column::Numbers(Numbers::default()),
            _ => Column::Slots(Vec::new()),
        })
    }

    fn with(fields: Arc<[Field]>, column: impl Fn(&Field) -> Column<'a>) -> Self {
        let columns = fields.iter().map(column).collect();
        let wanted = Box::new(Wanted::new(&fields));
        Self { fields, rows: 0, columns, payloads: Vec::new(), wanted }
    }

    /// No rows again, for another batch with the same fields: keeps the memory, and what was learned of
    /// the order of properties.
    pub fn recycle<'b>(self) -> Messages<'b> {
        let Self { fields, columns, mut payloads, wanted, .. } = self;
        payloads.clear();
        let columns = columns.into_iter().map(Column::recycle).collect();
        Messages { fields, rows: 0, columns, payloads, wanted }
    }

    /// The fields that rows hold, in the order of their cells.
    pub fn fields(&self) -> &Arc<[Field]> {
        &self.fields
    }

    /// The number of messages.
    pub fn len(&self) -> usize {
        self.rows
    }

    /// Whether there is no message.
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Appends `n` rows whose cells are all missing; gives back the number of the first.
    #[inline]
    pub fn append(&mut self, n: usize) -> usize {
        let first = self.rows;
        self.rows += n;
        // Cells of properties come when they are offered.
        for column in &self.wanted.whole {
            self.columns[usize::from(*column)].extend_to(self.rows);
        }
        if self.reads_payload() {
            self.payloads.resize(self.rows, None);
        }
        first
    }

    /// Appends a row whose cells are all missing, to be filled.
    pub fn row(&mut self) -> Row<'_, 'a> {
        self.append(1);
        Row { messages: self }
    }

    /// Offers a text field for all rows from `first` on: what they share and their entry does not know,
    /// as their topic's name.
    pub fn fill_text(&mut self, field: &Field, first: usize, value: &'a str) {
        debug_assert_eq!(field.kind(), CellKind::Text, "{field:?} is of another kind");
        if let Some(slots) = self.named(field) {
            slots[first..].fill(Slot::text(value));
        }
    }

    /// Offers a text field for all rows from `first` on, one by one.
    pub fn fill_texts(&mut self, field: &Field, first: usize, values: impl Iterator<Item = Option<&'a str>>) {
        self.fill(field, CellKind::Text, first, values.map(|value| value.map(Slot::text)));
    }

    /// Offers numbers, as [`fill_texts`](Self::fill_texts) does texts.
    pub fn fill_numbers(&mut self, field: &Field, first: usize, values: impl Iterator<Item = Option<i64>>) {
        self.fill(field, CellKind::Number, first, values.map(|value| value.map(Slot::number)));
    }

    /// Offers bytes, as [`fill_texts`](Self::fill_texts) does texts.
    pub fn fill_bytes(
        &mut self,
        field: &Field,
        first: usize,
        values: impl Iterator<Item = Option<&'a [u8]>>,
    ) {
        self.fill(field, CellKind::Bytes, first, values.map(|value| value.map(Slot::bytes)));
    }

    /// Offers the payloads of all rows from `first` on; kept by reference count when some filter reads them.
    pub fn fill_payloads(&mut self, first: usize, values: impl Iterator<Item = Bytes>) {
        if self.reads_payload() {
            self.payloads[first..].iter_mut().zip(values).for_each(|(payload, value)| *payload = Some(value));
        }
    }

    fn fill(
        &mut self,
        field: &Field,
        kind: CellKind,
        first: usize,
        values: impl Iterator<Item = Option<Slot<'a>>>,
    ) {
        debug_assert_eq!(field.kind(), kind, "{field:?} is of another kind");
        if let Some(slots) = self.named(field) {
            let cells = slots[first..].iter_mut().zip(values);
            cells.for_each(|(cell, value)| *cell = value.unwrap_or(Slot::MISSING));
        }
    }

    /// Offers the properties of all rows from `first` on, a list for each row; what they had of properties is
    /// forgotten.
    #[inline(always)]
    #[expect(clippy::needless_pass_by_value, reason = "an iterator, as the others that fill take")]
    pub fn fill_properties<P: Properties<'a>>(
        &mut self,
        first: usize,
        lists: impl Iterator<Item = P> + Clone,
    ) {
        for wanted in &mut self.wanted.properties {
            let column = &mut self.columns[usize::from(wanted.column)];
            if column.len() != first {
                column.truncate(first);
                column.extend_to(first);
            }
            wanted.fill(column, self.rows - first, lists.clone());
        }
    }

    /// The same for a protocol in which a property is soon found by its name, and a list of all costs more: `get` finds one in
    /// the text of a message.
    pub fn look_up_properties(
        &mut self,
        first: usize,
        texts: &[&'a str],
        get: impl Fn(&'a str, &str) -> Option<&'a str>,
    ) {
        for wanted in &self.wanted.properties {
            let column = &mut self.columns[usize::from(wanted.column)];
            column.truncate(first);
            for (row, text) in (first..self.rows).zip(texts) {
                if let Some(value) = get(text, wanted.name()) {
                    column.set_last(row, value, wanted.as_number);
                }
            }
        }
    }

    /// The cell of one message in one column.
    ///
    /// # Panics
    /// When there is no such row or column.
    pub fn cell(&self, row: u32, column: usize) -> Cell<'_> {
        assert!(column < self.fields.len(), "column {column} of {}", self.fields.len());
        assert!((row as usize) < self.rows, "row {row} of {}", self.rows);
        if self.fields[column] == Field::Payload {
            return self.payload(row).map_or(Cell::Missing, |payload| Cell::Bytes(payload));
        }
        self.columns[column].cell(row as usize)
    }

    /// The text of one message in one column, as [`cell`](Self::cell) gives it: `None` for what is no text, or not there.
    #[inline]
    pub fn text(&self, row: u32, column: usize) -> Option<&str> {
        match self.columns.get(column)?.cell(row as usize) {
            Cell::Text(text) => Some(text),
            Cell::Missing | Cell::Bytes(_) | Cell::Number(_) => None,
        }
    }

    /// The cells of one field, payloads apart: see [`payload`](Self::payload).
    #[inline]
    pub(crate) fn column(&self, column: usize) -> &Column<'a> {
        &self.columns[column]
    }

    /// The payload of one message, if payloads are read and it was given one.
    pub(crate) fn payload(&self, row: u32) -> Option<&Bytes> {
        self.payloads.get(row as usize)?.as_ref()
    }

    /// Whether any property of messages is wanted.
    #[inline]
    pub fn reads_properties(&self) -> bool {
        !self.wanted.properties.is_empty()
    }

    /// Whether anything is read of messages but their properties and what an [`Offer`] has. If not, the rest need not be
    /// looked for.
    #[inline]
    pub fn reads_more_than_properties(&self) -> bool {
        self.wanted.reads_more
    }

    fn reads_payload(&self) -> bool {
        self.wanted.named[Field::NAMED.len() - 1].is_some()
    }

    /// The cells of a field that is no property of the message, if it is read.
    fn named(&mut self, field: &Field) -> Option<&mut [Slot<'a>]> {
        let column = self.wanted.column(field)?;
        match &mut self.columns[usize::from(column)] {
            Column::Slots(slots) => Some(slots),
            Column::Texts(_) | Column::Numbers(_) => None,
        }
    }
}

impl<'a> Row<'_, 'a> {
    /// Offers a property; the last one of a name stands, as in Pulsar's clients.
    #[inline]
    pub fn property(&mut self, name: &str, value: &'a str) {
        let Messages { wanted, columns, rows, .. } = self.messages;
        if !wanted.may_want(name) {
            return;
        }
        // As text and as a number, it may be.
        for property in wanted.properties.iter().filter(|wanted| wanted.is_called(name.as_bytes())) {
            columns[usize::from(property.column)].set_last(*rows - 1, value, property.as_number);
        }
    }

    /// Offers a text field ([`Field::Key`], [`Field::Topic`], [`Field::Producer`]).
    pub fn text(&mut self, field: &Field, value: &'a str) {
        self.set(field, CellKind::Text, Slot::text(value));
    }

    /// Offers a number ([`Field::PublishTime`], [`Field::EventTime`], [`Field::SequenceId`]).
    pub fn number(&mut self, field: &Field, value: i64) {
        self.set(field, CellKind::Number, Slot::number(value));
    }

    /// Offers bytes ([`Field::OrderingKey`]).
    pub fn bytes(&mut self, field: &Field, value: &'a [u8]) {
        self.set(field, CellKind::Bytes, Slot::bytes(value));
    }

    /// Offers the payload; kept by reference count when some filter reads it.
    pub fn payload(&mut self, value: &Bytes) {
        if let Some(payload) = self.messages.payloads.last_mut() {
            *payload = Some(value.clone());
        }
    }

    fn set(&mut self, field: &Field, kind: CellKind, value: Slot<'a>) {
        debug_assert_eq!(field.kind(), kind, "{field:?} is of another kind");
        if let Some(cell) = self.messages.named(field).and_then(<[_]>::last_mut) {
            *cell = value;
        }
    }
}
