//! The view of some stored messages, for all subscriptions that judge them.
//!
//! It is shared column by column, so filters need not read the same fields: whoever first wants one looks for it in the
//! messages, and the others copy its cells in one go. Of messages that are open for all, only properties are kept: other fields lie at
//! hand there. Of others, all fields but payloads and ordering keys.
//!
//! Growth: [`SharedView::most_bytes`] each, however many subscriptions there are.

use std::cell::LazyCell;
use std::mem;
use std::ops::RangeInclusive;
use std::sync::OnceLock;

use super::column::{Column, Finished};
use super::{CellKind, Field, Messages};

/// So many fields are kept. Who reads another one looks for all of his own …
const COLUMNS: usize = 8;
/// … as does who reads one whose values are longer than this on average, in bytes.
const CELL_BYTES: usize = 48;
/// In fewer messages a field is found sooner than a column is made; the columns of more would take the room of other views.
const ROWS: RangeInclusive<usize> = 32..=2048;

/// Messages that can be viewed.
pub trait Rows {
    /// Appends a row for each, the same each time.
    fn append_to<'a>(&'a self, messages: &mut Messages<'a>);
}

/// The fields that were looked for in some messages. Once one is there, it is read without a lock.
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

    /// Does what [`Rows::append_to`] does, and shares the properties. `rows` are the same each time, and as many as this was
    /// made for.
    pub fn append_to<'a>(&'a self, rows: &'a impl Rows, messages: &mut Messages<'a>) {
        let fields =
            messages.wanted.properties.iter().map(|wanted| &messages.fields[usize::from(wanted.column)]);
        if !self.holds(fields, || rows) {
            return rows.append_to(messages);
        }
        let first = messages.len();
        // Meanwhile no property is wanted of them.
        let properties = mem::take(&mut messages.wanted.properties);
        if messages.reads_more_than_properties() {
            rows.append_to(messages);
        } else {
            messages.append(self.rows);
        }
        for column in properties.iter().map(|wanted| usize::from(wanted.column)) {
            self.copy(&messages.fields[column], first, &mut messages.columns[column]);
        }
        messages.wanted.properties = properties;
    }

    /// Whether all that so many entries have of these fields is of the kind that is kept.
    pub fn may_hold(rows: usize, fields: &[Field]) -> bool {
        fit(rows, fields.iter().filter(|field| field.is_in_entry()))
    }

    /// Whether it holds all that entries have of these fields. `rows`, as for [`append_to`](Self::append_to), are asked for
    /// only if nobody has looked for one of them yet.
    pub fn look_for<'r, R: Rows + 'r>(&self, fields: &[Field], rows: impl FnOnce() -> &'r R) -> bool {
        self.holds(fields.iter().filter(|field| field.is_in_entry()), rows)
    }

    /// As [`append_to`](Self::append_to) without the messages themselves, which are of this topic.
    ///
    /// # Panics
    /// Unless [`look_for`](Self::look_for) has said that it holds the fields of the view.
    pub fn append_held_to<'a>(&'a self, topic: &'a str, messages: &mut Messages<'a>) {
        let first = messages.append(self.rows);
        let Messages { fields, columns, wanted, .. } = messages;
        let all = wanted.properties.iter().map(|property| &property.column).chain(&wanted.whole);
        for column in all.map(|column| usize::from(*column)).filter(|column| fields[*column].is_in_entry()) {
            self.copy(&fields[column], first, &mut columns[column]);
        }
        messages.fill_text(&Field::Topic, first, topic);
    }

    /// Whether it has the cells of all these. What nobody has looked for is found now, in one pass.
    fn holds<'f, 'r, R: Rows + 'r>(
        &self,
        fields: impl Iterator<Item = &'f Field> + Clone,
        rows: impl FnOnce() -> &'r R,
    ) -> bool {
        let all = fields.clone();
        let own = LazyCell::new(|| {
            let mut own = Messages::for_components(all.cloned().collect());
            rows().append_to(&mut own);
            own
        });
        let has = |(nth, field): (usize, &Field)| {
            let look = || (field.clone(), own.columns[nth].finished(field.kind(), self.rows * CELL_BYTES));
            let mut columns = self.columns.iter().map(|column| column.get_or_init(look));
            columns.find(|(of, _)| of == field).is_some_and(|(_, cells)| cells.is_some())
        };
        fit(self.rows, fields.clone()) && fields.enumerate().all(has)
    }

    /// Gives a column the cells of its field, from row `first` on.
    fn copy<'a>(&'a self, field: &Field, first: usize, column: &mut Column<'a>) {
        let found = self.columns.iter().map_while(OnceLock::get).find(|(of, _)| of == field);
        column.truncate(first);
        column.extend_to(first);
        column.extend_from(found.and_then(|(_, cells)| cells.as_ref()).expect("it was looked for"));
    }
}

/// Whether there may be a column for each of these fields of so many messages.
fn fit<'f>(rows: usize, fields: impl Iterator<Item = &'f Field>) -> bool {
    ROWS.contains(&rows)
        && fields.enumerate().all(|(nth, field)| nth < COLUMNS && field.kind() != CellKind::Bytes)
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

    /// The properties of messages, and how often they were gone through.
    struct Stored(Vec<BTreeMap<String, String>>, Cell<usize>);

    impl Rows for Stored {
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

    fn view<'a>(shared: &'a SharedView, stored: &'a Stored, messages: &mut Messages<'a>) {
        match shared.look_for(messages.fields(), || stored) {
            true => shared.append_held_to("t", messages),
            false => stored.append_to(messages),
        }
    }

    #[test]
    fn fields_are_looked_for_once_unless_they_are_large() {
        let cases = [Field::Property("a".into()), Field::Key]
            .map(|field| [(field.clone(), CELL_BYTES, 1), (field, CELL_BYTES + 1, 1 + 3)]);
        for (field, length, times) in cases.as_flattened().iter().cloned() {
            let stored = Stored(vec![[("a".into(), "x".repeat(length))].into(); 50], Cell::new(0));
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
        fn each_sees_what_a_view_of_his_own_would_hold(
            batches in vec(vec(btree_map("[a-e]", "[0-9é]{0,3}", 0..6), 20..70), 1..4),
            readers in vec((vec(field(), 0..5), any::<bool>(), any::<bool>()), 1..9),
        ) {
            let stored = |batch: Vec<_>| (SharedView::new(batch.len()), Stored(batch, Cell::new(0)));
            let batches: Vec<_> = batches.into_iter().map(stored).collect();
            for (fields, is_component, are_open) in readers {
                let new = if is_component { Messages::for_components } else { Messages::new };
                let (mut own, mut seen) = (new(fields.clone().into()), new(fields.clone().into()));
                for (shared, stored) in &batches {
                    stored.append_to(&mut own);
                    match are_open {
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
