//! Batch view of messages for filters: a row per message and a column per field that some filter reads.
//!
//! A view is built once per batch and shared by all filters of a chain. Its cells borrow from the stored
//! entries, in the layout that native libraries use. If all filters are components, properties
//! are copied directly into the component layout instead. `weir-runtime` reads both.
//!
//! `projection.rs` extracts properties, `delivery_context.rs` adds subscription and consumer fields, and
//! `column.rs` stores cells. `mapping.rs` locates a filter's columns, and `shared.rs` shares extracted
//! columns between subscriptions.

use std::iter::once;
use std::sync::Arc;

use bytes::Bytes;
use weir_plugin_api::native::Slot;

mod column;
mod delivery_context;
mod mapping;
mod projection;
mod shared;

#[cfg(test)]
mod tests;

pub use column::{Column, MissingBitmap, NumberColumn, TextColumn, copy};
pub use delivery_context::DeliveryContext;
pub use mapping::ColumnMapping;
use projection::Projection;
pub use shared::{Rows, SharedView};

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
            (_, named) => f.write_str(named.map_or("?", |(name, _)| name)),
        }
    }
}

impl Field {
    /// The non-property fields and their names in the contract.
    pub const NAMED: [(&'static str, Self); 15] = [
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

    /// Returns the display names of `fields`.
    pub fn names(fields: &[Self]) -> Vec<String> {
        fields.iter().map(Self::to_string).collect()
    }

    /// Returns whether the field depends on the delivery attempt. A verdict based on it is not valid for the
    /// next attempt.
    pub fn is_per_attempt(&self) -> bool {
        self.is_consumer_field() || *self == Self::RedeliveryCount
    }

    /// Returns whether the field comes from the [`DeliveryContext`] and not from the message.
    fn is_in_delivery_context(&self) -> bool {
        self.is_per_attempt() || matches!(self, Self::Subscription | Self::SubscriptionProperty(_))
    }

    /// Returns whether the field describes the target consumer.
    pub fn is_consumer_field(&self) -> bool {
        matches!(self, Self::Consumer | Self::ConsumerProperty(_) | Self::Role)
    }

    /// Returns whether the field describes the message's schema.
    pub fn is_schema_field(&self) -> bool {
        matches!(self, Self::SchemaType | Self::SchemaDefinition | Self::SchemaVersion)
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
            | Self::SchemaType => CellKind::Text,
            Self::Number(_)
            | Self::PublishTime
            | Self::EventTime
            | Self::SequenceId
            | Self::RedeliveryCount
            | Self::SchemaVersion => CellKind::Number,
            Self::OrderingKey | Self::Payload | Self::SchemaDefinition => CellKind::Bytes,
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

/// A batch of messages for one filter call.
///
/// `fields` defines the columns. A protocol decoder appends rows and supplies every field it finds. Fields
/// that no filter reads are dropped immediately.
///
/// A cell takes 16 bytes, or twice that while the column grows, and each payload holds a reference count if
/// payloads are read. A [copied](Messages::for_components) property takes 4 bytes plus its value, or 8 bytes
/// as a number.
pub struct Messages<'a> {
    fields: Arc<[Field]>,
    rows: usize,
    /// One column per field. A property column may have fewer cells than there are rows.
    columns: Vec<Column<'a>>,
    /// One payload per row if payloads are read, otherwise empty.
    payloads: Vec<Option<Bytes>>,
    /// Boxed, because a batch is moved each time it is recycled.
    projection: Box<Projection>,
}

/// A protocol decoder's view of one message's properties. The contract requires unique names, so a single
/// comparison finds a property that is at the same index as in the previous message.
pub trait Properties<'a> {
    /// Returns the number of properties.
    fn count(&self) -> usize;

    /// Returns the UTF-8 name of the property at `index`, or `None` if that is out of range.
    fn name(&self, index: usize) -> Option<&[u8]>;

    /// Returns the value of the property at `index`, which must be in range.
    fn value(&self, index: usize) -> &'a str;
}

impl<'a> Properties<'a> for &[(&str, &'a str)] {
    #[inline(always)]
    fn count(&self) -> usize {
        self.len()
    }

    #[inline(always)]
    fn name(&self, index: usize) -> Option<&[u8]> {
        self.get(index).map(|(name, _)| name.as_bytes())
    }

    #[inline(always)]
    fn value(&self, index: usize) -> &'a str {
        self[index].1
    }
}

/// The row being filled. Cells that are not set are missing.
pub struct Row<'m, 'a> {
    messages: &'m mut Messages<'a>,
}

impl<'a> Messages<'a> {
    /// Creates an empty batch with borrowed cells. If a field occurs twice, only its first column is filled.
    pub fn new(fields: Arc<[Field]>) -> Self {
        let columns = fields.iter().map(|_| Column::Slots(Vec::new())).collect();
        let projection = Box::new(Projection::new(&fields));
        Self { fields, rows: 0, columns, payloads: Vec::new(), projection }
    }

    /// Like [`new`](Self::new), for a chain in which all filters are components. Properties are copied once
    /// on arrival instead of once per filter. Other filters can read such a batch at some extra cost.
    pub fn for_components(fields: Arc<[Field]>) -> Self {
        let mut messages = Self::new(fields);
        for (column, field) in messages.columns.iter_mut().zip(&*messages.fields) {
            match field {
                Field::Property(_) => *column = Column::Texts(TextColumn::default()),
                Field::Number(_) => *column = Column::Numbers(NumberColumn::default()),
                _ => {}
            }
        }
        messages
    }

    /// Clears the batch for reuse with the same fields. Retains its memory and the learned property order.
    pub fn recycle<'b>(self) -> Messages<'b> {
        let Self { fields, columns, mut payloads, projection, .. } = self;
        payloads.clear();
        let columns = columns.into_iter().map(Column::recycle).collect();
        Messages { fields, rows: 0, columns, payloads, projection }
    }

    /// Returns the fields in column order.
    pub fn fields(&self) -> &Arc<[Field]> {
        &self.fields
    }

    /// Returns the number of messages.
    pub fn len(&self) -> usize {
        self.rows
    }

    /// Returns whether the batch is empty.
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Appends `n` rows of missing cells and returns the index of the first.
    #[inline]
    pub fn append(&mut self, n: usize) -> usize {
        let first = self.rows;
        self.rows += n;
        // Property columns grow only when they are filled.
        for (_, column) in &self.projection.dense {
            self.columns[*column].extend_to(self.rows);
        }
        if self.projection.reads_payload {
            self.payloads.resize(self.rows, None);
        }
        first
    }

    /// Appends a row of missing cells and returns it for filling.
    pub fn row(&mut self) -> Row<'_, 'a> {
        self.append(1);
        Row { messages: self }
    }

    /// Sets a text field to the same value in all rows from `first` on. Use it for values that are not in the
    /// entry, such as the topic name.
    pub fn fill_text(&mut self, field: &Field, first: usize, value: &'a str) {
        debug_assert_eq!(field.kind(), CellKind::Text, "{field:?} has a different cell kind");
        if let Some(slots) = self.named(field) {
            slots[first..].fill(Slot::text(value));
        }
    }

    /// Sets a text field in the rows from `first` on, one value per row.
    pub fn fill_texts(&mut self, field: &Field, first: usize, values: impl Iterator<Item = Option<&'a str>>) {
        self.fill(field, CellKind::Text, first, values.map(|value| value.map(Slot::text)));
    }

    /// Like [`fill_texts`](Self::fill_texts), for a number field.
    pub fn fill_numbers(&mut self, field: &Field, first: usize, values: impl Iterator<Item = Option<i64>>) {
        self.fill(field, CellKind::Number, first, values.map(|value| value.map(Slot::number)));
    }

    /// Like [`fill_texts`](Self::fill_texts), for a bytes field.
    pub fn fill_bytes(
        &mut self,
        field: &Field,
        first: usize,
        values: impl Iterator<Item = Option<&'a [u8]>>,
    ) {
        self.fill(field, CellKind::Bytes, first, values.map(|value| value.map(Slot::bytes)));
    }

    /// Sets the payloads of the rows from `first` on. They are retained by reference count if a filter reads
    /// them.
    pub fn fill_payloads(&mut self, first: usize, values: impl Iterator<Item = Bytes>) {
        if self.projection.reads_payload {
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
        debug_assert_eq!(field.kind(), kind, "{field:?} has a different cell kind");
        if let Some(slots) = self.named(field) {
            let cells = slots[first..].iter_mut().zip(values);
            cells.for_each(|(cell, value)| *cell = value.unwrap_or(Slot::MISSING));
        }
    }

    /// Sets the properties of the rows from `first` on, one list per row, replacing any earlier values.
    #[inline(always)]
    #[expect(
        clippy::needless_pass_by_value,
        reason = "takes an iterator by value, like the other fill methods"
    )]
    pub fn fill_properties<P: Properties<'a>>(
        &mut self,
        first: usize,
        lists: impl Iterator<Item = P> + Clone,
    ) {
        for property in &mut self.projection.properties {
            let column = &mut self.columns[property.column];
            if column.len() != first {
                column.truncate(first);
                column.extend_to(first);
            }
            property.fill(column, self.rows - first, lists.clone());
        }
    }

    /// Like [`fill_properties`](Self::fill_properties), for a protocol in which a lookup by name is cheaper
    /// than listing all properties. `get` finds a property in a message's text.
    pub fn look_up_properties(
        &mut self,
        first: usize,
        texts: &[&'a str],
        get: impl Fn(&'a str, &str) -> Option<&'a str>,
    ) {
        for property in &self.projection.properties {
            let column = &mut self.columns[property.column];
            column.truncate(first);
            for (row, text) in (first..self.rows).zip(texts) {
                if let Some(value) = get(text, &property.name) {
                    column.set_last(row, value, property.as_number);
                }
            }
        }
    }

    /// Returns the cell at a row and column.
    ///
    /// # Panics
    /// Panics if the row or column is out of range.
    pub fn cell(&self, row: u32, column: usize) -> Cell<'_> {
        assert!(column < self.fields.len(), "column {column} of {}", self.fields.len());
        assert!((row as usize) < self.rows, "row {row} of {}", self.rows);
        if self.fields[column] == Field::Payload {
            return self.payload(row).map_or(Cell::Missing, |payload| Cell::Bytes(payload));
        }
        self.columns[column].cell(row as usize)
    }

    /// Returns the text at a row and column, or `None` if the [`cell`](Self::cell) is missing or is not text.
    #[inline]
    pub fn text(&self, row: u32, column: usize) -> Option<&str> {
        match self.columns.get(column)?.cell(row as usize) {
            Cell::Text(text) => Some(text),
            Cell::Missing | Cell::Bytes(_) | Cell::Number(_) => None,
        }
    }

    /// Returns the cells of a field. For payloads, see [`payload`](Self::payload).
    #[inline]
    pub fn column(&self, column: usize) -> &Column<'a> {
        &self.columns[column]
    }

    /// Returns a message's payload, if payloads are read and it has one.
    pub fn payload(&self, row: u32) -> Option<&Bytes> {
        self.payloads.get(row as usize)?.as_ref()
    }

    /// Returns whether any message property is read.
    #[inline]
    pub fn reads_properties(&self) -> bool {
        !self.projection.properties.is_empty()
    }

    /// Returns whether any field is read other than properties and those of the [`DeliveryContext`]. If not,
    /// the decoder can skip the other fields.
    #[inline]
    pub fn reads_more_than_properties(&self) -> bool {
        self.projection.reads_more
    }

    /// Returns the cells of a field that is not a message property, if it is read.
    fn named(&mut self, field: &Field) -> Option<&mut [Slot<'a>]> {
        let (_, column) = self.projection.dense.iter().find(|(other, _)| other == field)?;
        match &mut self.columns[*column] {
            Column::Slots(slots) => Some(slots),
            Column::Texts(_) | Column::Numbers(_) => None,
        }
    }
}

impl<'a> Row<'_, 'a> {
    /// Sets a property. As in Pulsar's clients, the last value for a name wins.
    #[inline]
    pub fn property(&mut self, name: &str, value: &'a str) {
        let Messages { projection, columns, rows, .. } = self.messages;
        // A property can have two columns: as text and as a number.
        for property in projection.properties.iter().filter(|property| property.has_name(name.as_bytes())) {
            columns[property.column].set_last(*rows - 1, value, property.as_number);
        }
    }

    /// Sets a text field ([`Field::Key`], [`Field::Topic`], [`Field::Producer`]).
    pub fn text(&mut self, field: &Field, value: &'a str) {
        self.messages.fill_texts(field, self.messages.rows - 1, once(Some(value)));
    }

    /// Sets a number field ([`Field::PublishTime`], [`Field::EventTime`], [`Field::SequenceId`]).
    pub fn number(&mut self, field: &Field, value: i64) {
        self.messages.fill_numbers(field, self.messages.rows - 1, once(Some(value)));
    }

    /// Sets a bytes field ([`Field::OrderingKey`]).
    pub fn bytes(&mut self, field: &Field, value: &'a [u8]) {
        self.messages.fill_bytes(field, self.messages.rows - 1, once(Some(value)));
    }

    /// Sets the payload. It is retained by reference count if a filter reads it.
    pub fn payload(&mut self, value: &Bytes) {
        self.messages.fill_payloads(self.messages.rows - 1, once(value.clone()));
    }
}
