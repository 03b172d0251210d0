//! Column cache for stored messages, shared by all subscriptions that evaluate them.
//!
//! Sharing is per column, so filters need not read the same fields. The first reader of a field extracts it
//! from the messages, and later readers copy the whole column. Only properties are cached, because the
//! other fields are directly accessible.
//!
//! Each view uses at most [`SharedView::max_bytes`], regardless of the number of subscriptions.

use std::cell::LazyCell;
use std::mem;
use std::ops::RangeInclusive;
use std::sync::OnceLock;

use super::column::{Column, FrozenColumn};
use super::{Field, Messages};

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
        let fields = messages.projection.properties.iter().map(|property| &messages.fields[property.column]);
        if !self.cache_fields(fields, rows) {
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
        for column in properties.iter().map(|property| property.column) {
            self.copy(&messages.fields[column], first, &mut messages.columns[column]);
        }
        messages.projection.properties = properties;
    }

    /// Returns whether all `fields` are cached, after extracting any new ones in a single pass.
    fn cache_fields<'f>(&self, fields: impl Iterator<Item = &'f Field> + Clone, rows: &impl Rows) -> bool {
        let all = fields.clone();
        let extracted = LazyCell::new(|| {
            let mut extracted = Messages::for_components(all.cloned().collect());
            rows.append_to(&mut extracted);
            extracted
        });
        let has = |(index, field): (usize, &Field)| {
            let extract = || {
                let max_bytes = self.rows * MAX_AVERAGE_CELL_BYTES;
                let has_all_values = !super::claims::is_claim(field) || extracted.repeated_claims.is_empty();
                (field.clone(), extracted.columns[index].freeze(max_bytes).filter(|_| has_all_values))
            };
            let mut columns = self.columns.iter().map(|column| column.get_or_init(extract));
            columns.find(|(cached_field, _)| cached_field == field).is_some_and(|(_, cells)| cells.is_some())
        };
        CACHED_ROW_COUNTS.contains(&self.rows)
            && fields.clone().count() <= MAX_COLUMNS
            && fields.enumerate().all(has)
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

    #[test]
    fn fields_are_extracted_once_unless_large() {
        for (length, times) in [(MAX_AVERAGE_CELL_BYTES, 1), (MAX_AVERAGE_CELL_BYTES + 1, 1 + 3)] {
            let stored = StoredMessages(vec![[("a".into(), "x".repeat(length))].into(); 50], Cell::new(0));
            let shared = SharedView::new(50);
            for new in [Messages::new, Messages::for_components, Messages::new] {
                let mut messages = new(Arc::new([Field::Property("a".into()), Field::Number("b".into())]));
                shared.append_to(&stored, &mut messages);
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
            readers in vec((vec(field(), 0..5), any::<bool>()), 1..9),
        ) {
            let stored = |batch: Vec<_>| (SharedView::new(batch.len()), StoredMessages(batch, Cell::new(0)));
            let batches: Vec<_> = batches.into_iter().map(stored).collect();
            for (fields, is_component) in readers {
                let new = if is_component { Messages::for_components } else { Messages::new };
                let (mut own, mut seen) = (new(fields.clone().into()), new(fields.clone().into()));
                for (shared, stored) in &batches {
                    stored.append_to(&mut own);
                    shared.append_to(stored, &mut seen);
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
