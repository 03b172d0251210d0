//! Projection of message fields onto the columns of a batch. A property is found by name, starting at its
//! index in the previous message.

use std::sync::Arc;

use weir_plugin_api::native::Slot;

use super::column::{
    BufferFull, Column, NumberColumn, TextColumn, extend_while, number_slot, parse_small_integer,
};
use super::{Field, Properties};

/// Minimum number of messages for which the uniform fast path is worth trying.
const MIN_UNIFORM_ROWS: usize = 8;

/// The destination column of each field. Reused across a worker's batches.
pub(super) struct Projection {
    pub(super) properties: Vec<ProjectedProperty>,
    /// All other fields and their columns, which always have a cell for every row.
    pub(super) dense: Vec<(Field, usize)>,
    /// Whether any field is read other than message properties and the delivery context.
    pub(super) reads_more: bool,
    pub(super) reads_delivery_context: bool,
    pub(super) reads_payload: bool,
    pub(super) reads_encoding: bool,
    pub(super) key_column: Option<usize>,
}

pub(super) struct ProjectedProperty {
    pub(super) name: Arc<str>,
    /// The first and last bytes of the name, as returned by [`ends`].
    ends: [u64; 2],
    pub(super) column: usize,
    pub(super) as_number: bool,
    /// The property's index in the last message that had it. Producers usually send properties in a fixed
    /// order.
    index: usize,
}

impl Projection {
    pub(super) fn new(fields: &[Field]) -> Self {
        let (mut properties, mut dense) = (Vec::new(), Vec::new());
        for (column, field) in fields.iter().enumerate() {
            match field {
                // A duplicate field is filled only in its first column.
                _ if fields[..column].contains(field) => {}
                Field::Property(name) => properties.push(ProjectedProperty::new(name, column, false)),
                Field::Number(name) => properties.push(ProjectedProperty::new(name, column, true)),
                _ => dense.push((field.clone(), column)),
            }
        }
        let reads_more = dense.iter().any(|(field, _)| !field.is_in_delivery_context());
        let reads_delivery_context = fields.iter().any(Field::is_in_delivery_context);
        let reads_payload = fields.contains(&Field::Payload);
        let reads_encoding = fields.contains(&Field::Encoding);
        let key_column = fields.iter().position(|field| *field == Field::Key);
        Self {
            properties,
            dense,
            reads_more,
            reads_delivery_context,
            reads_payload,
            reads_encoding,
            key_column,
        }
    }
}

impl ProjectedProperty {
    fn new(name: &Arc<str>, column: usize, as_number: bool) -> Self {
        let bytes = name.as_bytes();
        let ends = if bytes.len() < 8 { ends::<4>(bytes) } else { ends::<8>(bytes) };
        Self { name: name.clone(), ends, column, as_number, index: 0 }
    }

    /// Appends `n` cells to the column, one per property list, padded with missing cells.
    #[inline(always)]
    pub(super) fn fill<'a, P: Properties<'a>>(
        &mut self,
        column: &mut Column<'a>,
        n: usize,
        lists: impl Iterator<Item = P> + Clone,
    ) {
        // Choose the name comparison and value conversion once for all rows.
        match self.name.len() {
            9..=16 => self.fill_by::<8, 2, P>(column, n, lists),
            8 => self.fill_by::<8, 1, P>(column, n, lists),
            5..=7 => self.fill_by::<4, 2, P>(column, n, lists),
            4 => self.fill_by::<4, 1, P>(column, n, lists),
            _ => self.fill_by::<0, 0, P>(column, n, lists),
        }
    }

    /// Compares names by their first and last N-byte word, using `WORDS` words. If `WORDS` is 0, uses a slice
    /// comparison.
    #[inline(always)]
    fn fill_by<'a, const N: usize, const WORDS: usize, P: Properties<'a>>(
        &mut self,
        column: &mut Column<'a>,
        mut n: usize,
        mut lists: impl Iterator<Item = P> + Clone,
    ) {
        if n >= MIN_UNIFORM_ROWS {
            let before = column.len();
            self.fill_uniform::<N, WORDS, P>(column, n, lists.clone());
            let filled = column.len() - before;
            if filled == n {
                return;
            }
            lists.by_ref().take(filled).for_each(drop);
            n -= filled;
        }
        match column {
            Column::Slots(slots) if self.as_number => {
                self.fill_slots::<N, WORDS, P>(slots, n, lists, number_slot);
            }
            Column::Slots(slots) => {
                #[expect(
                    clippy::redundant_closure,
                    reason = "passing the function directly prevents inlining"
                )]
                self.fill_slots::<N, WORDS, P>(slots, n, lists, |value| Slot::text(value));
            }
            Column::Texts(texts) => {
                while let Err(BufferFull) = self.fill_texts::<N, WORDS, P>(texts, n, lists.clone()) {
                    texts.grow(0);
                }
            }
            Column::Numbers(numbers) => self.fill_numbers::<N, WORDS, P>(numbers, n, lists),
            Column::Built(_) | Column::Properties(_) => unreachable!("a property is not built"),
        }
    }

    /// Appends cells while the property has the same index and length in each message, which is typical for
    /// one producer. These loops make no function calls.
    #[inline(never)]
    fn fill_uniform<'a, const N: usize, const WORDS: usize, P: Properties<'a>>(
        &self,
        column: &mut Column<'a>,
        n: usize,
        lists: impl Iterator<Item = P> + Clone,
    ) {
        let (has_name, index) = (self.comparer::<N, WORDS>(), self.index);
        let value = move |list: P| has_name(list.name(index)?).then(|| list.value(index));
        match column {
            Column::Slots(slots) if self.as_number => {
                extend_while(slots, n, lists, |list| Some(Slot::number(parse_small_integer(value(list)?)?)));
            }
            Column::Slots(slots) => {
                extend_while(slots, n, lists, |list| Some(Slot::text(value(list)?)));
            }
            Column::Texts(texts) => match lists.clone().next().and_then(&value).map(str::len) {
                Some(length @ 1) => texts.extend_uniform::<_, 1>((n, length), lists, value),
                Some(length @ 2..=3) => texts.extend_uniform::<_, 2>((n, length), lists, value),
                Some(length @ 4..=7) => texts.extend_uniform::<_, 4>((n, length), lists, value),
                Some(length @ 8..=16) => texts.extend_uniform::<_, 8>((n, length), lists, value),
                _ => {}
            },
            Column::Numbers(numbers) => numbers.extend_uniform(n, lists, value),
            Column::Built(_) | Column::Properties(_) => {}
        }
    }

    // Each loop is a separate function, because it needs all registers.

    #[inline(never)]
    fn fill_slots<'a, const N: usize, const WORDS: usize, P: Properties<'a>>(
        &mut self,
        slots: &mut Vec<Slot<'a>>,
        n: usize,
        lists: impl Iterator<Item = P>,
        slot: impl Fn(&'a str) -> Slot<'a>,
    ) {
        let first = slots.len();
        slots.resize(first + n, Slot::MISSING);
        let mut index = self.index;
        {
            let mut value = self.finder::<N, WORDS, P>(&mut index);
            for (to, list) in slots[first..].iter_mut().zip(lists) {
                if let Some(value) = value(list) {
                    *to = slot(value);
                }
            }
        }
        self.index = index;
    }

    #[inline(never)]
    fn fill_texts<'a, const N: usize, const WORDS: usize, P: Properties<'a>>(
        &mut self,
        texts: &mut TextColumn,
        n: usize,
        lists: impl Iterator<Item = P>,
    ) -> Result<(), BufferFull> {
        let mut index = self.index;
        let filled = texts.extend(n, lists, self.finder::<N, WORDS, P>(&mut index));
        self.index = index;
        filled
    }

    #[inline(never)]
    fn fill_numbers<'a, const N: usize, const WORDS: usize, P: Properties<'a>>(
        &mut self,
        numbers: &mut NumberColumn,
        n: usize,
        lists: impl Iterator<Item = P>,
    ) {
        let mut index = self.index;
        numbers.extend(n, lists, self.finder::<N, WORDS, P>(&mut index));
        self.index = index;
    }

    /// Returns a closure that finds the property's value, checking its previous index first.
    #[inline(always)]
    fn finder<'s, 'a: 's, const N: usize, const WORDS: usize, P: Properties<'a> + 's>(
        &'s self,
        index: &'s mut usize,
    ) -> impl FnMut(P) -> Option<&'a str> + 's {
        let has_name = self.comparer::<N, WORDS>();
        move |properties| match properties.name(*index) {
            Some(name) if has_name(name) => Some(properties.value(*index)),
            _ => {
                *index = self.find(&properties)?;
                Some(properties.value(*index))
            }
        }
    }

    /// Returns a closure that compares a name with this property's name, capturing everything that it needs.
    #[inline(always)]
    fn comparer<const N: usize, const WORDS: usize>(&self) -> impl Fn(&[u8]) -> bool {
        let (own, own_ends) = (self.name.as_bytes(), self.ends);
        // Asserting this here removes the check from each row.
        assert!(own.len() >= N, "the name has at least N bytes");
        move |name| match WORDS {
            0 => *name == *own,
            1 => name.len() == N && ends::<N>(name)[0] == own_ends[0],
            _ => {
                name.len() == own.len()
                    && ends::<N>(name)[0] == own_ends[0]
                    && ends::<N>(name)[1] == own_ends[1]
            }
        }
    }

    /// Returns the property's index in a message's properties.
    #[cold]
    #[inline(never)]
    fn find<'a>(&self, properties: &impl Properties<'a>) -> Option<usize> {
        (0..properties.count()).find(|index| properties.name(*index).is_some_and(|name| self.has_name(name)))
    }

    /// Compares names inline for common lengths, which is 2 to 3 ns faster than `==`.
    #[inline(always)]
    pub(super) fn has_name(&self, name: &[u8]) -> bool {
        name.len() == self.name.len()
            && match self.name.len() {
                8..=16 => ends::<8>(name) == self.ends,
                4..=7 => ends::<4>(name) == self.ends,
                _ => *name == *self.name.as_bytes(),
            }
    }
}

/// Returns the first and last N bytes of a name. They cover the whole name if it has N to 2N bytes.
#[inline(always)]
fn ends<const N: usize>(name: &[u8]) -> [u64; 2] {
    let word = |at: usize| {
        let mut word = [0; 8];
        word[..N].copy_from_slice(&name[at..][..N]);
        u64::from_le_bytes(word)
    };
    name.len().checked_sub(N).map_or([0; 2], |last| [word(0), word(last)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_comparison_matches_string_equality() {
        let text = "abcdefghijklmnopqrstuvwxyz";
        for len in 0..=text.len() {
            let property = ProjectedProperty::new(&text[..len].into(), 0, false);
            assert!(property.has_name(&text.as_bytes()[..len]), "{len}");
            for at in 0..len {
                let mut other = text[..len].to_owned();
                other.replace_range(at..=at, "Z");
                assert!(!property.has_name(other.as_bytes()), "{len} {at}");
            }
            assert!(!property.has_name(format!("{}0", &text[..len]).as_bytes()), "{len}");
        }
    }
}
