//! Batch view of messages for filters: a row per message and a column per field that some filter reads.
//!
//! A view is built once per batch and shared by all filters of a chain. Its cells borrow from the stored
//! entries, in the layout that native libraries use. If all filters are components, properties
//! are copied directly into the component layout instead. `weir-runtime` reads both.
//!
//! `projection.rs` extracts properties, `delivery_context.rs` adds subscription and consumer fields, and
//! `column.rs` stores cells. `mapping.rs` locates a filter's columns, and `shared.rs` shares extracted
//! columns between subscriptions. `encoded.rs` has what a payload's decoder needs, and `decoding.rs` passes
//! decoded payloads to extensions. `built.rs` and `all_properties.rs` have the fields whose text is not in the
//! message, `rewritten.rs` applies the changes of transforms, and `claims.rs` finds the copies.

use std::iter::once;
use std::sync::Arc;

use bytes::Bytes;
use weir_plugin_api::native::Slot;

mod all_properties;
mod built;
mod claims;
mod column;
mod decoding;
mod delivery_context;
mod encoded;
mod field;
mod mapping;
mod payload_path;
mod projection;
mod rewritten;
mod shared;

#[cfg(test)]
mod tests;

pub use all_properties::PropertiesColumn;
pub use claims::{Claims, SOURCE_PROPERTY, claimed_topic, claims_in};
pub use column::{Column, MissingBitmap, NumberColumn, TextColumn, copy};
pub use decoding::Decoding;
pub use delivery_context::DeliveryContext;
pub use encoded::Encoding;
pub use field::{CellKind, Field};
pub use mapping::ColumnMapping;
pub use payload_path::{PathKind, PayloadPath};
use projection::Projection;
pub use shared::{Rows, SharedView};

/// The value of one cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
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
    /// One per row if [`Field::Encoding`] is read, otherwise empty.
    encodings: Vec<Encoding<'a>>,
    /// See [`Messages::keep_repeated_claims`].
    repeated_claims: Vec<(u32, &'a str)>,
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
        let column = |field: &Field| match field {
            Field::Properties => Column::Properties(PropertiesColumn::default()),
            _ if field.is_built() => Column::Built(Vec::new()),
            _ => Column::Slots(Vec::new()),
        };
        let columns = fields.iter().map(column).collect();
        let projection = Box::new(Projection::new(&fields));
        let (payloads, encodings, repeated_claims) = Default::default();
        Self { fields, rows: 0, columns, payloads, encodings, repeated_claims, projection }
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
        let Self { fields, columns, mut payloads, mut encodings, projection, .. } = self;
        payloads.clear();
        encodings.clear();
        // Collecting in place reuses the allocation with a different lifetime.
        let encodings = encodings.into_iter().map(|_| Encoding::default()).collect();
        let columns = columns.into_iter().map(Column::recycle).collect();
        Messages { fields, rows: 0, columns, payloads, encodings, repeated_claims: Vec::new(), projection }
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
        if self.projection.reads_encoding {
            self.encodings.resize(self.rows, Encoding::default());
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
            Column::Texts(_) | Column::Numbers(_) | Column::Built(_) | Column::Properties(_) => None,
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
