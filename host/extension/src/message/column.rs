//! The cells of one field, for all messages of a batch.
//!
//! Borrowed, as native libraries take them; or, where only components judge, copied right away into the form
//! that they are sent in (`filter.judge` in `wit/weir.wit`): a batch is then made of whole columns.

use weir_plugin_api::native::{Slot, Value};

use super::{Cell, CellKind};

/// One field of all messages, in their order. That of a property may end early: what comes after is missing.
pub(crate) enum Column<'a> {
    /// Borrowed from the entries.
    Slots(Vec<Slot<'a>>),
    /// A property as text, copied.
    Texts(Texts),
    /// A property as a number.
    Numbers(Numbers),
}

/// Texts, one after the other, and where each ends.
#[derive(Default)]
pub(crate) struct Texts {
    /// What they are, up to `used`; room beyond.
    data: Vec<u8>,
    used: usize,
    /// A little-endian u32 each. A missing one is as an empty one.
    ends: Vec<[u8; 4]>,
    absent: Absent,
}

/// Numbers, as little-endian i64. A missing one is 0.
#[derive(Clone, Default)]
pub(crate) struct Numbers {
    data: Vec<[u8; 8]>,
    absent: Absent,
}

/// A field of some messages, to which no cell is added any more: other columns take theirs from it.
pub(super) enum Finished {
    /// As [`Texts`], without room.
    Texts {
        data: Box<str>,
        ends: Vec<[u8; 4]>,
        absent: Absent,
    },
    Numbers(Numbers),
}

/// Which cells of a column are missing: a bit each, lowest first; nothing, as long as none is.
#[derive(Clone, Default)]
pub(crate) struct Absent {
    bits: Vec<u8>,
}

/// The most bytes of room that a column of texts keeps from one batch to the next.
const MAX_SPARE: usize = 1 << 20;

/// The least that one grows by, in bytes.
const LEAST: usize = 4 << 10;

/// The room that was left is not enough.
pub(super) struct Full;

impl<'a> Column<'a> {
    /// No cells, for another batch: keeps the memory.
    #[inline(always)]
    pub(super) fn recycle<'b>(self) -> Column<'b> {
        match self {
            Self::Slots(mut slots) => {
                slots.clear();
                // Collecting a vector into one of another lifetime reuses its memory.
                Column::Slots(slots.into_iter().map(|_| Slot::MISSING).collect())
            }
            Self::Texts(mut texts) => {
                texts.truncate(0);
                if texts.data.len() > MAX_SPARE {
                    texts.data = Vec::new();
                }
                Column::Texts(texts)
            }
            Self::Numbers(mut numbers) => {
                numbers.data.clear();
                numbers.absent.bits.clear();
                Column::Numbers(numbers)
            }
        }
    }

    /// How many cells there are.
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Slots(slots) => slots.len(),
            Self::Texts(texts) => texts.ends.len(),
            Self::Numbers(numbers) => numbers.data.len(),
        }
    }

    /// Makes the cells of all rows but the first `n` missing.
    pub(super) fn truncate(&mut self, n: usize) {
        match self {
            Self::Slots(slots) => slots.truncate(n),
            Self::Texts(texts) => texts.truncate(n),
            Self::Numbers(numbers) => {
                numbers.data.truncate(n);
                numbers.absent.truncate(n);
            }
        }
    }

    /// Makes cells that are not there missing, so that there are `n` of them at least.
    pub(super) fn extend_to(&mut self, n: usize) {
        match self {
            Self::Slots(slots) if slots.len() < n => slots.resize(n, Slot::MISSING),
            Self::Slots(_) => {}
            Self::Texts(texts) => texts.extend_to(n),
            Self::Numbers(numbers) => numbers.extend_to(n),
        }
    }

    /// Sets a property's cell of the last row.
    pub(super) fn set_last(&mut self, row: usize, value: &'a str, as_number: bool) {
        self.truncate(row);
        self.extend_to(row);
        match self {
            Self::Slots(slots) if as_number => slots.push(number_slot(value)),
            Self::Slots(slots) => slots.push(Slot::text(value)),
            Self::Texts(texts) => texts.push(value),
            Self::Numbers(numbers) => numbers.push(whole_number(value)),
        }
    }

    /// Its cells, which are of this kind, for good; `None` for bytes, and for texts of more than so many bytes together.
    pub(super) fn finished(&self, kind: CellKind, most_bytes: usize) -> Option<Finished> {
        let cells = (0..self.len()).map(|row| self.cell(row));
        match (self, kind) {
            (Self::Texts(texts), _) => texts.finished(most_bytes),
            (Self::Numbers(numbers), _) => Some(Finished::Numbers(numbers.clone())),
            (Self::Slots(_), CellKind::Text) => {
                let mut texts = Texts::default();
                for (row, cell) in cells.enumerate() {
                    match cell {
                        Cell::Text(text) if texts.used + text.len() > most_bytes => return None,
                        Cell::Text(text) => texts.push(text),
                        _ => texts.extend_to(row + 1),
                    }
                }
                texts.finished(most_bytes)
            }
            (Self::Slots(_), CellKind::Number) => {
                let mut numbers = Numbers::default();
                cells.for_each(|cell| numbers.push(if let Cell::Number(n) = cell { Some(n) } else { None }));
                Some(Finished::Numbers(numbers))
            }
            (Self::Slots(_), CellKind::Bytes) => None,
        }
    }

    /// Appends cells of the same field.
    pub(super) fn extend_from(&mut self, cells: &'a Finished) {
        let first = self.len();
        match (&mut *self, cells) {
            (Self::Slots(slots), Finished::Texts { data, ends, .. }) => {
                let mut start = 0;
                slots.extend(ends.iter().map(|end| {
                    let end = u32::from_le_bytes(*end) as usize;
                    Slot::text(&data[std::mem::replace(&mut start, end)..end])
                }));
            }
            (Self::Slots(slots), Finished::Numbers(more)) => {
                slots.extend(more.data.iter().map(|number| Slot::number(i64::from_le_bytes(*number))));
            }
            (Self::Texts(texts), Finished::Texts { data, ends, .. }) => {
                let before = texts.used;
                texts.write(data);
                texts.ends.extend(ends.iter().map(|own| end(before + u32::from_le_bytes(*own) as usize)));
            }
            (Self::Numbers(numbers), Finished::Numbers(more)) => numbers.data.extend_from_slice(&more.data),
            (Self::Texts(_) | Self::Numbers(_), _) => unreachable!("the cells of a field are of one kind"),
        }
        let (Finished::Texts { absent, .. } | Finished::Numbers(Numbers { absent, .. })) = cells;
        for row in absent.rows().map(|row| first + row) {
            match self {
                Self::Slots(slots) => slots[row] = Slot::MISSING,
                Self::Texts(Texts { absent, .. }) | Self::Numbers(Numbers { absent, .. }) => absent.add(row),
            }
        }
    }

    /// The cell of one row.
    #[inline]
    pub(crate) fn cell(&self, row: usize) -> Cell<'_> {
        match self {
            Self::Slots(slots) => match slots.get(row).map_or(Value::Missing, |slot| slot.value()) {
                Value::Text(text) => Cell::Text(text),
                Value::Bytes(bytes) => Cell::Bytes(bytes),
                Value::Number(number) => Cell::Number(number),
                Value::Missing | Value::Flag(_) => Cell::Missing,
            },
            Self::Texts(texts) => texts.get(row).map_or(Cell::Missing, |text| {
                Cell::Text(std::str::from_utf8(text).expect("it was copied from a text"))
            }),
            Self::Numbers(numbers) => numbers.get(row).map_or(Cell::Missing, Cell::Number),
        }
    }
}

/// What a property says that is to be a number: digits, with a sign if need be.
#[inline(always)]
pub(super) fn whole_number(text: &str) -> Option<i64> {
    small_number(text).or_else(|| text.parse().ok())
}

/// Nearly all numbers that one filters by have one digit or two.
#[inline(always)]
pub(super) fn small_number(text: &str) -> Option<i64> {
    let digit = |byte: u8| Some(u64::from(byte).wrapping_sub(b'0'.into())).filter(|digit| *digit < 10);
    let number = match *text.as_bytes() {
        [a] => digit(a)?,
        [a, b] => digit(a)? * 10 + digit(b)?,
        _ => return None,
    };
    Some(number.cast_signed())
}

/// Appends the cells of up to `n` items, as long as each has one.
#[inline(always)]
pub(super) fn extend_while<T, C>(
    cells: &mut Vec<C>,
    n: usize,
    mut items: impl Iterator<Item = T>,
    mut cell: impl FnMut(T) -> Option<C>,
) {
    // Taken out, its length stays in a register; and the loop's end is the look for room that pushing needs.
    let mut own = std::mem::take(cells);
    let most = own.len() + n;
    own.reserve(n);
    while own.len() < own.capacity()
        && let Some(cell) = items.next().and_then(&mut cell)
    {
        own.push(cell);
    }
    own.truncate(most);
    *cells = own;
}

#[inline(always)]
pub(super) fn number_slot(text: &str) -> Slot<'_> {
    whole_number(text).map_or(Slot::MISSING, Slot::number)
}

impl Texts {
    /// The texts themselves.
    pub(crate) fn data(&self) -> &[u8] {
        &self.data[..self.used]
    }

    /// Where each ends.
    pub(crate) fn ends(&self) -> &[[u8; 4]] {
        &self.ends
    }

    /// Which are missing.
    pub(crate) fn absent(&self) -> &Absent {
        &self.absent
    }

    /// The bytes of one; `None` if it is missing.
    #[inline]
    pub(crate) fn get(&self, row: usize) -> Option<&[u8]> {
        if row >= self.ends.len() || self.absent.has(row) {
            return None;
        }
        let start = row.checked_sub(1).map_or(0, |before| self.end(before));
        Some(&self.data[start..self.end(row)])
    }

    fn finished(&self, most_bytes: usize) -> Option<Finished> {
        (self.used <= most_bytes).then(|| {
            let data = std::str::from_utf8(self.data()).expect("it was copied from texts").into();
            Finished::Texts { data, ends: self.ends.clone(), absent: self.absent.clone() }
        })
    }

    #[inline]
    fn end(&self, row: usize) -> usize {
        u32::from_le_bytes(self.ends[row]) as usize
    }

    fn truncate(&mut self, n: usize) {
        if n < self.ends.len() {
            self.used = n.checked_sub(1).map_or(0, |last| self.end(last));
            self.ends.truncate(n);
            self.absent.truncate(n);
        }
    }

    fn extend_to(&mut self, n: usize) {
        while self.ends.len() < n {
            self.absent.add(self.ends.len());
            self.ends.push(end(self.used));
        }
    }

    fn push(&mut self, text: &str) {
        self.write(text);
        self.ends.push(end(self.used));
    }

    fn write(&mut self, text: &str) {
        if self.data.len() - self.used < text.len() {
            self.grow(text.len().max(LEAST));
        }
        self.data[self.used..][..text.len()].copy_from_slice(text.as_bytes());
        self.used += text.len();
    }

    /// Appends the texts of up to `n` items, as long as each has one of this `length`, which is N to 2 N, and there is room.
    /// Where each goes does not hang on those before it, so the processor works on many at once.
    #[inline(always)]
    pub(super) fn extend_alike<'t, T, const N: usize>(
        &mut self,
        (n, length): (usize, usize),
        items: impl Iterator<Item = T>,
        text: impl Fn(T) -> Option<&'t str>,
    ) {
        let room = &mut self.data[self.used..];
        let (most, mut done) = (room.len().min(n * length), 0);
        for (to, item) in room[..most].chunks_exact_mut(length).zip(items) {
            let Some(text) = text(item).filter(|text| text.len() == length) else { break };
            copy_ends::<N>(to, text.as_bytes());
            done += 1;
        }
        let (mut at, step) = (self.used as u32, length as u32);
        self.ends.extend((0..done).map(move |_| {
            at += step;
            at.to_le_bytes()
        }));
        self.used += done * length;
    }

    /// Appends `n` texts: one for each item, and missing ones where there are fewer.
    ///
    /// # Errors
    /// When there is no room for them: after [`make_room`](Self::make_room) they are to be given again.
    #[inline(always)]
    pub(super) fn extend<'t, T>(
        &mut self,
        n: usize,
        items: impl Iterator<Item = T>,
        mut text: impl FnMut(T) -> Option<&'t str>,
    ) -> Result<(), Full> {
        let Self { data, used, ends, absent, .. } = self;
        let first = ends.len();
        ends.resize(first + n, [0; 4]);
        let buffer = data.as_mut_slice();
        let (mut at, mut done) = (*used, 0);
        for (to_end, item) in ends[first..].iter_mut().zip(items) {
            match text(item) {
                Some(text) => {
                    let Some(to) = buffer.get_mut(at..at.wrapping_add(text.len())) else {
                        ends.truncate(first);
                        absent.truncate(first);
                        return Err(Full);
                    };
                    copy(to, text.as_bytes());
                    at += text.len();
                }
                None => absent.add(first + done),
            }
            *to_end = end(at);
            done += 1;
        }
        *used = at;
        ends.truncate(first + done);
        self.extend_to(first + n);
        Ok(())
    }

    /// Makes room for more texts.
    pub(super) fn make_room(&mut self) {
        self.grow(LEAST);
    }

    /// Grows by doubling, and by so much at least.
    #[cold]
    #[inline(never)]
    fn grow(&mut self, more: usize) {
        let wanted = self.used.saturating_add(more).max(2 * self.data.len());
        assert!(
            u32::try_from(wanted).is_ok(),
            "the values of one property in one batch have less than 4 GiB"
        );
        self.data.resize(wanted, 0);
    }
}

impl Numbers {
    /// The numbers themselves.
    pub(crate) fn data(&self) -> &[[u8; 8]] {
        &self.data
    }

    /// Which are missing.
    pub(crate) fn absent(&self) -> &Absent {
        &self.absent
    }

    /// One of them; `None` if it is missing.
    #[inline]
    pub(crate) fn get(&self, row: usize) -> Option<i64> {
        let number = self.data.get(row).filter(|_| !self.absent.has(row))?;
        Some(i64::from_le_bytes(*number))
    }

    fn push(&mut self, number: Option<i64>) {
        if number.is_none() {
            self.absent.add(self.data.len());
        }
        self.data.push(number.unwrap_or(0).to_le_bytes());
    }

    fn extend_to(&mut self, n: usize) {
        while self.data.len() < n {
            self.push(None);
        }
    }

    /// Appends the numbers of up to `n` items, as long as each has a small one.
    #[inline(always)]
    pub(super) fn extend_alike<'t, T>(
        &mut self,
        n: usize,
        items: impl Iterator<Item = T>,
        text: impl Fn(T) -> Option<&'t str>,
    ) {
        extend_while(&mut self.data, n, items, |item| Some(small_number(text(item)?)?.to_le_bytes()));
    }

    /// Appends `n` numbers: one for each item, and missing ones where there are fewer.
    #[inline(always)]
    pub(super) fn extend<'t, T>(
        &mut self,
        n: usize,
        items: impl Iterator<Item = T>,
        mut text: impl FnMut(T) -> Option<&'t str>,
    ) {
        let Self { data, absent } = self;
        let first = data.len();
        data.resize(first + n, [0; 8]);
        let mut done = 0;
        for (to, item) in data[first..].iter_mut().zip(items) {
            match text(item).and_then(whole_number) {
                Some(number) => *to = number.to_le_bytes(),
                None => absent.add(first + done),
            }
            done += 1;
        }
        data.truncate(first + done);
        self.extend_to(first + n);
    }
}

impl Absent {
    /// Whether a cell is missing.
    #[inline]
    pub(crate) fn has(&self, row: usize) -> bool {
        self.bits.get(row / 8).is_some_and(|bits| bits >> (row % 8) & 1 != 0)
    }

    /// Whether some cell is.
    #[inline]
    pub(crate) fn any(&self) -> bool {
        !self.bits.is_empty()
    }

    /// Those that are.
    fn rows(&self) -> impl Iterator<Item = usize> {
        (0..self.bits.len() * 8).filter(|row| self.has(*row))
    }

    /// Writes the presence of so many cells as there is room for bits: 1 for those that are there.
    pub(crate) fn write_presence(&self, presence: &mut [u8]) {
        let absent = self.bits.iter().chain(std::iter::repeat(&0));
        presence.iter_mut().zip(absent).for_each(|(presence, absent)| *presence = !absent);
    }

    #[cold]
    #[inline(never)]
    fn add(&mut self, row: usize) {
        if self.bits.len() <= row / 8 {
            self.bits.resize(row / 8 + 1, 0);
        }
        self.bits[row / 8] |= 1 << (row % 8);
    }

    fn truncate(&mut self, n: usize) {
        self.bits.truncate(n.div_ceil(8));
        if let Some(last) = self.bits.get_mut(n / 8) {
            *last &= (1 << (n % 8)) - 1;
        }
        if self.bits.iter().all(|bits| *bits == 0) {
            self.bits.clear();
        }
    }
}

/// An offset: `grow` bounds them.
#[inline(always)]
fn end(at: usize) -> [u8; 4] {
    (at as u32).to_le_bytes()
}

/// Copies a value of few bytes without a call, which would cost more than the copying.
#[inline(always)]
pub(crate) fn copy(to: &mut [u8], from: &[u8]) {
    match from.len() {
        8..=16 => copy_ends::<8>(to, from),
        4..=7 => copy_ends::<4>(to, from),
        2..=3 => copy_ends::<2>(to, from),
        // Written out: a loop would become the call again.
        1 => {
            if let ([to], [from]) = (to, from) {
                *to = *from;
            }
        }
        _ => to.copy_from_slice(from),
    }
}

/// Copies N to 2 N bytes as the first and the last N of them.
#[inline(always)]
fn copy_ends<const N: usize>(to: &mut [u8], from: &[u8]) {
    let last = to.len() - N;
    to[..N].copy_from_slice(&from[..N]);
    to[last..][..N].copy_from_slice(&from[last..][..N]);
}
