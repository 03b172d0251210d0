//! The view of one stored batch, for all subscriptions that judge it.
//!
//! It is shared column by column, so filters need not read the same fields: whoever first wants a property looks for it in the
//! messages, and the others copy its cells in one go. Other fields lie at hand in an open batch, or differ by subscription.
//!
//! Growth: [`SharedView::most_bytes`] a batch, however many subscriptions there are.

use std::cell::LazyCell;
use std::mem;
use std::ops::RangeInclusive;
use std::sync::OnceLock;

use super::column::Finished;
use super::{Field, Messages};

/// So many properties of a batch are kept. Who reads another one looks for all of his own …
const COLUMNS: usize = 8;
/// … as does who reads one whose values are longer than this on average, in bytes.
const CELL_BYTES: usize = 48;
/// In fewer messages a property is found sooner than a column is made; the columns of more would take the room of other batches.
const ROWS: RangeInclusive<usize> = 32..=2048;

/// Messages that can be viewed.
pub trait Rows {
    /// Appends a row for each, the same each time.
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>);
}

/// The properties that were looked for in some messages. Once one is there, it is read without a lock.
pub struct SharedView {
    rows: usize,
    /// In the order in which they were first wanted; `None` for one that is too large.
    columns: [OnceLock<(Field, Option<Finished>)>; COLUMNS],
}

impl SharedView {
    /// Of so many messages, of which nothing is known yet.
    pub fn new(rows: usize) -> Self {
        Self { rows, columns: Default::default() }
    }

    /// About the most that it comes to take, if the messages have so many bytes.
    pub fn most_bytes(&self, of_messages: usize) -> usize {
        let cells = if ROWS.contains(&self.rows) { self.rows * COLUMNS } else { 0 };
        size_of::<Self>() + cells * size_of::<i64>() + of_messages.min(cells * CELL_BYTES)
    }

    /// Does what [`Rows::append_to`] does. `rows` are the same each time, and as many as this was made for.
    pub fn append_to<'a>(&'a self, rows: &'a impl Rows, messages: &mut Messages<'a>) {
        let Some(found) = self.columns_for(messages, rows) else { return rows.append_to(messages) };
        let first = messages.len();
        // Meanwhile no property is wanted of them.
        let properties = mem::take(&mut messages.wanted.properties);
        if messages.reads_more_than_properties() {
            rows.append_to(messages);
        } else {
            messages.append(self.rows);
        }
        for (wanted, cells) in properties.iter().zip(found) {
            let column = &mut messages.columns[usize::from(wanted.column)];
            column.extend_to(first);
            column.extend_from(cells);
        }
        messages.wanted.properties = properties;
    }

    /// The cells of each property that a view wants; `None` if some are not kept. What nobody has looked for is found in one pass.
    fn columns_for(&self, view: &Messages<'_>, rows: &impl Rows) -> Option<Vec<&Finished>> {
        let fields = view.wanted.properties.iter().map(|wanted| &view.fields[usize::from(wanted.column)]);
        if !ROWS.contains(&self.rows) || fields.len() > COLUMNS {
            return None;
        }
        let own = LazyCell::new(|| {
            let mut own = Messages::for_components(fields.clone().cloned().collect());
            rows.append_to(&mut own);
            own
        });
        let cells_of = |(nth, field): (usize, &Field)| {
            let look = || (field.clone(), own.columns[nth].finished(self.rows * CELL_BYTES));
            let mut kept = self.columns.iter().map(|column| column.get_or_init(look));
            kept.find(|(of, _)| of == field)?.1.as_ref()
        };
        fields.clone().enumerate().map(cells_of).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    /// The properties of messages, and how often they were gone through.
    struct Stored(Vec<BTreeMap<String, String>>, Cell<usize>);

    impl Rows for Stored {
        fn append_to<'a>(&'a self, messages: &mut Messages<'a>) {
            self.1.update(|times| times + 1);
            for properties in &self.0 {
                let mut row = messages.row();
                row.text(&Field::Key, "key");
                properties.iter().for_each(|(name, value)| row.property(name, value));
            }
        }
    }

    #[test]
    fn properties_are_looked_for_once_unless_they_are_large() {
        for (length, times) in [(CELL_BYTES, 1), (CELL_BYTES + 1, 1 + 3)] {
            let stored = Stored(vec![[("a".into(), "x".repeat(length))].into(); 50], Cell::new(0));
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
            1 => Just(Field::Key),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn each_sees_what_a_view_of_his_own_would_hold(
            batches in vec(vec(btree_map("[a-e]", "[0-9é]{0,3}", 0..6), 20..70), 1..4),
            readers in vec((vec(field(), 0..5), any::<bool>()), 1..9),
        ) {
            let stored = |batch: Vec<_>| (SharedView::new(batch.len()), Stored(batch, Cell::new(0)));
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
