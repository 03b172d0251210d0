//! Column cache for stored messages, shared by all subscriptions that evaluate them.
//!
//! Sharing is per column, so filters need not read the same fields. The first reader of a field extracts it
//! from the messages, and later readers copy the whole column. For messages that are already decoded and
//! shared, only properties are cached, because the other fields are directly accessible. For other messages,
//! all fields except payloads and ordering keys are cached.
//!
//! Each view uses at most [`SharedView::max_bytes`], regardless of the number of subscriptions.

use std::cell::LazyCell;
use std::mem;
use std::ops::RangeInclusive;
use std::sync::OnceLock;

use super::column::{Column, FrozenColumn};
use super::{CellKind, Field, Messages};

/// Maximum number of cached fields. A reader that needs a further field extracts all its fields itself.
const MAX_COLUMNS: usize = 8;
/// Maximum average value size of a cached field. A reader of a larger field extracts all its fields itself.
const MAX_AVERAGE_CELL_BYTES: usize = 48;
/// Batch sizes that are cached. For fewer messages, extracting a field is faster than building a column. For
/// more, the columns would displace other views.
const CACHED_ROW_COUNTS: RangeInclusive<usize> = 32..=2048;

/// Messages that can be appended to a view.
pub trait Rows {
    /// Appends one row per message. Every call must produce the same rows.
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>);
}

/// The fields extracted so far from some messages. A cached field is read without a lock.
pub struct SharedView {
    rows: usize,
    /// Columns in order of first use. `None` marks a field that is too large to cache.
    columns: [OnceLock<(Field, Option<FrozenColumn>)>; MAX_COLUMNS],
}

impl SharedView {
    /// Creates an empty view for `rows` messages.
    pub fn new(rows: usize) -> Self {
        Self { rows, columns: Default::default() }
    }

    /// Returns the approximate maximum memory use for messages of `message_bytes` in total.
    pub fn max_bytes(&self, message_bytes: usize) -> usize {
        let cells = if CACHED_ROW_COUNTS.contains(&self.rows) { self.rows * MAX_COLUMNS } else { 0 };
        size_of::<Self>() + cells * size_of::<i64>() + message_bytes.min(cells * MAX_AVERAGE_CELL_BYTES)
    }

    /// Like [`Rows::append_to`], but shares the property columns. `rows` must be the same on every call and
    /// have the length given to [`new`](Self::new).
    pub fn append_to<'a>(&'a self, rows: &'a impl Rows, messages: &mut Messages<'a>) {
        let fields = messages
            .projection
            .properties
            .iter()
            .map(|property| &messages.fields[usize::from(property.column)]);
        if !self.cache_fields(fields, || rows) {
            return rows.append_to(messages);
        }
        let first = messages.len();
        // Hide the properties from `rows` so that it does not extract them.
        let properties = mem::take(&mut messages.projection.properties);
        if messages.reads_more_than_properties() {
            rows.append_to(messages);
        } else {
            messages.append(self.rows);
        }
        for column in properties.iter().map(|property| usize::from(property.column)) {
            self.copy(&messages.fields[column], first, &mut messages.columns[column]);
        }
        messages.projection.properties = properties;
    }

    /// Returns whether the entry fields among `fields` are eligible for caching with this number of rows.
    pub fn is_cacheable(rows: usize, fields: &[Field]) -> bool {
        is_eligible(rows, fields.iter().filter(|field| field.is_in_entry()))
    }

    /// Caches the entry fields among `fields` and returns whether all of them are cached. `rows` is as for
    /// [`append_to`](Self::append_to) and is called only if a field has not been extracted yet.
    pub fn ensure_cached<'r, R: Rows + 'r>(&self, fields: &[Field], rows: impl FnOnce() -> &'r R) -> bool {
        self.cache_fields(fields.iter().filter(|field| field.is_in_entry()), rows)
    }

    /// Like [`append_to`](Self::append_to), but from the cache alone, for messages of `topic`.
    ///
    /// # Panics
    /// Panics unless [`ensure_cached`](Self::ensure_cached) has returned `true` for the fields of `messages`.
    pub fn append_cached_to<'a>(&'a self, topic: &'a str, messages: &mut Messages<'a>) {
        let first = messages.append(self.rows);
        let Messages { fields, columns, projection: wanted, .. } = messages;
        let all = wanted.properties.iter().map(|property| &property.column).chain(&wanted.dense_columns);
        for column in all.map(|column| usize::from(*column)).filter(|column| fields[*column].is_in_entry()) {
            self.copy(&fields[column], first, &mut columns[column]);
        }
        messages.fill_text(&Field::Topic, first, topic);
    }

    /// Returns whether all `fields` are cached, after extracting any new ones in a single pass.
    fn cache_fields<'f, 'r, R: Rows + 'r>(
        &self,
        fields: impl Iterator<Item = &'f Field> + Clone,
        rows: impl FnOnce() -> &'r R,
    ) -> bool {
        let all = fields.clone();
        let extracted = LazyCell::new(|| {
            let mut extracted = Messages::for_components(all.cloned().collect());
            rows().append_to(&mut extracted);
            extracted
        });
        let has = |(index, field): (usize, &Field)| {
            let extract = || {
                (
                    field.clone(),
                    extracted.columns[index].freeze(field.kind(), self.rows * MAX_AVERAGE_CELL_BYTES),
                )
            };
            let mut columns = self.columns.iter().map(|column| column.get_or_init(extract));
            columns.find(|(cached_field, _)| cached_field == field).is_some_and(|(_, cells)| cells.is_some())
        };
        is_eligible(self.rows, fields.clone()) && fields.enumerate().all(has)
    }

    /// Copies the cached cells of a field into `column`, starting at row `first`.
    fn copy<'a>(&'a self, field: &Field, first: usize, column: &mut Column<'a>) {
        let found =
            self.columns.iter().map_while(OnceLock::get).find(|(cached_field, _)| cached_field == field);
        column.truncate(first);
        column.extend_to(first);
        column.extend_from(found.and_then(|(_, cells)| cells.as_ref()).expect("the field is cached"));
    }
}

/// Returns whether each of `fields` is eligible for a column with this number of rows.
fn is_eligible<'f>(rows: usize, fields: impl Iterator<Item = &'f Field>) -> bool {
    CACHED_ROW_COUNTS.contains(&rows)
        && fields.enumerate().all(|(index, field)| index < MAX_COLUMNS && field.kind() != CellKind::Bytes)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    /// Message properties, and the number of times that they were scanned.
    struct StoredMessages(Vec<BTreeMap<String, String>>, Cell<usize>);

    impl Rows for StoredMessages {
        fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
            self.1.update(|times| times + 1);
            for properties in &self.0 {
                let mut row = messages.row();
                row.text(&Field::Topic, "t");
                properties.get("a").inspect(|key| row.text(&Field::Key, key));
                properties.get("b").inspect(|key| row.bytes(&Field::OrderingKey, key.as_bytes()));
                properties
                    .get("c")
                    .inspect(|text| row.number(&Field::EventTime, text.bytes().map(i64::from).sum()));
                properties.iter().for_each(|(name, value)| row.property(name, value));
            }
        }
    }

    fn view<'a>(shared: &'a SharedView, stored: &'a StoredMessages, messages: &mut Messages<'a>) {
        match shared.ensure_cached(messages.fields(), || stored) {
            true => shared.append_cached_to("t", messages),
            false => stored.append_to(messages),
        }
    }

    #[test]
    fn fields_are_extracted_once_unless_large() {
        let cases = [Field::Property("a".into()), Field::Key].map(|field| {
            [(field.clone(), MAX_AVERAGE_CELL_BYTES, 1), (field, MAX_AVERAGE_CELL_BYTES + 1, 1 + 3)]
        });
        for (field, length, times) in cases.as_flattened().iter().cloned() {
            let stored = StoredMessages(vec![[("a".into(), "x".repeat(length))].into(); 50], Cell::new(0));
            let shared = SharedView::new(50);
            for new in [Messages::new, Messages::for_components, Messages::new] {
                let mut messages = new(Arc::new([field.clone(), Field::Number("b".into()), Field::Topic]));
                view(&shared, &stored, &mut messages);
                assert_eq!(messages.text(7, 0).map(str::len), Some(length));
            }
            assert_eq!(stored.1.get(), times);
        }
    }

    fn field() -> impl Strategy<Value = Field> {
        prop_oneof![
            3 => "[a-f]".prop_map(|name| Field::Property(name.into())),
            3 => "[a-f]".prop_map(|name| Field::Number(name.into())),
            3 => select(&[Field::Key, Field::EventTime, Field::Topic, Field::Consumer, Field::OrderingKey]),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn shared_view_matches_a_private_view(
            batches in vec(vec(btree_map("[a-e]", "[0-9é]{0,3}", 0..6), 20..70), 1..4),
            readers in vec((vec(field(), 0..5), any::<bool>(), any::<bool>()), 1..9),
        ) {
            let stored = |batch: Vec<_>| (SharedView::new(batch.len()), StoredMessages(batch, Cell::new(0)));
            let batches: Vec<_> = batches.into_iter().map(stored).collect();
            for (fields, is_component, are_decoded) in readers {
                let new = if is_component { Messages::for_components } else { Messages::new };
                let (mut own, mut seen) = (new(fields.clone().into()), new(fields.clone().into()));
                for (shared, stored) in &batches {
                    stored.append_to(&mut own);
                    match are_decoded {
                        true => shared.append_to(stored, &mut seen),
                        false => view(shared, stored, &mut seen),
                    }
                }
                prop_assert_eq!(seen.len(), own.len());
                for row in (0..).take(own.len()) {
                    for column in 0..fields.len() {
                        prop_assert_eq!(seen.cell(row, column), own.cell(row, column));
                    }
                }
            }
        }
    }
}
