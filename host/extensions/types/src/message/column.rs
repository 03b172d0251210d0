//! Column storage: the cells of one field for all messages of a batch.
//!
//! Cells are normally borrowed, in the layout that native libraries use. If all filters are components, cells
//! are copied directly into the layout of `filter.judge` in `wit/weir.wit`, so that a batch is assembled from
//! whole columns.

use std::sync::Arc;

use weir_plugin_api::native::{Slot, Value};

use super::{Cell, PropertiesColumn};

/// One field of all messages, in message order. A property column may be short; its remaining cells are
/// missing.
pub enum Column<'a> {
    /// Cells borrowed from the entries.
    Slots(Vec<Slot<'a>>),
    /// A property copied as text.
    Texts(TextColumn),
    /// A property parsed as a number.
    Numbers(NumberColumn),
    /// Text that was built for the batch. Rows may share it.
    Built(Vec<Option<Arc<str>>>),
    /// All properties, whose cells are JSON objects.
    Properties(PropertiesColumn<'a>),
}

/// Concatenated text values and their end offsets.
#[derive(Default)]
pub struct TextColumn {
    /// The values up to `used`, followed by spare capacity.
    data: Vec<u8>,
    used: usize,
    /// End offsets as little-endian u32. A missing value has length zero.
    ends: Vec<[u8; 4]>,
    absent: MissingBitmap,
}

/// Numbers as little-endian i64. A missing value is stored as 0.
#[derive(Clone, Default)]
pub struct NumberColumn {
    data: Vec<[u8; 8]>,
    absent: MissingBitmap,
}

/// An immutable column from which other columns copy their cells.
pub(super) enum FrozenColumn {
    /// Like [`TextColumn`], without spare capacity.
    Texts {
        data: Box<str>,
        ends: Vec<[u8; 4]>,
        absent: MissingBitmap,
    },
    Numbers(NumberColumn),
}

/// Bitmap of missing cells, least significant bit first. Empty if no cell is missing.
#[derive(Clone, Default)]
pub struct MissingBitmap {
    bits: Vec<u8>,
}

/// Maximum buffer size that a text column retains between batches.
const MAX_RETAINED_BYTES: usize = 1 << 20;

/// Minimum growth of a text column's buffer.
const MIN_GROWTH_BYTES: usize = 4 << 10;

pub(super) struct BufferFull;

impl<'a> Column<'a> {
    /// Clears the column for another batch and retains its memory.
    #[inline(always)]
    pub(super) fn recycle<'b>(self) -> Column<'b> {
        match self {
            Self::Slots(mut slots) => {
                slots.clear();
                // Collecting in place reuses the allocation with a different lifetime.
                Column::Slots(slots.into_iter().map(|_| Slot::MISSING).collect())
            }
            Self::Texts(mut texts) => {
                texts.truncate(0);
                if texts.data.len() > MAX_RETAINED_BYTES {
                    texts.data = Vec::new();
                }
                Column::Texts(texts)
            }
            Self::Numbers(mut numbers) => {
                numbers.data.clear();
                numbers.absent.bits.clear();
                Column::Numbers(numbers)
            }
            Self::Built(_) => Column::Built(Vec::new()),
            Self::Properties(_) => Column::Properties(PropertiesColumn::default()),
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Slots(slots) => slots.len(),
            Self::Texts(texts) => texts.ends.len(),
            Self::Numbers(numbers) => numbers.data.len(),
            Self::Built(texts) => texts.len(),
            Self::Properties(all) => all.cells.len(),
        }
    }

    /// Drops all cells after the first `n`, which makes them missing.
    pub(super) fn truncate(&mut self, n: usize) {
        match self {
            Self::Slots(slots) => slots.truncate(n),
            Self::Texts(texts) => texts.truncate(n),
            Self::Built(texts) => texts.truncate(n),
            Self::Properties(all) => all.cells.truncate(n),
            Self::Numbers(numbers) => {
                numbers.data.truncate(n);
                numbers.absent.truncate(n);
            }
        }
    }

    /// Pads the column with missing cells to at least `n` cells.
    pub(super) fn extend_to(&mut self, n: usize) {
        match self {
            Self::Slots(slots) if slots.len() < n => slots.resize(n, Slot::MISSING),
            Self::Slots(_) => {}
            Self::Texts(texts) => texts.extend_to(n),
            Self::Numbers(numbers) => numbers.extend_to(n),
            Self::Built(texts) => texts.resize(n.max(texts.len()), None),
            Self::Properties(all) => all.cells.resize(n.max(all.cells.len()), None),
        }
    }

    /// Sets the property cell of `row`, which must be the last row.
    pub(super) fn set_last(&mut self, row: usize, value: &'a str, as_number: bool) {
        self.truncate(row);
        self.extend_to(row);
        match self {
            Self::Slots(slots) if as_number => slots.push(number_slot(value)),
            Self::Slots(slots) => slots.push(Slot::text(value)),
            Self::Texts(texts) => texts.push(value),
            Self::Numbers(numbers) => numbers.push(parse_integer(value)),
            Self::Built(texts) => texts.push(Some(value.into())),
            Self::Properties(_) => unreachable!("a property has a column of its own"),
        }
    }

    /// Returns an immutable copy of a copied property. Returns `None` for borrowed cells and for text of more
    /// than `max_bytes` in total.
    pub(super) fn freeze(&self, max_bytes: usize) -> Option<FrozenColumn> {
        match self {
            Self::Texts(texts) if texts.used <= max_bytes => {
                let data = str::from_utf8(texts.data()).expect("the bytes were copied from strs").into();
                Some(FrozenColumn::Texts { data, ends: texts.ends.clone(), absent: texts.absent.clone() })
            }
            Self::Numbers(numbers) => Some(FrozenColumn::Numbers(numbers.clone())),
            Self::Texts(_) | Self::Slots(_) | Self::Built(_) | Self::Properties(_) => None,
        }
    }

    /// Appends the cells of a frozen column for the same field.
    pub(super) fn extend_from(&mut self, cells: &'a FrozenColumn) {
        let first = self.len();
        match (&mut *self, cells) {
            (Self::Slots(slots), FrozenColumn::Texts { data, ends, .. }) => {
                let mut start = 0;
                slots.extend(ends.iter().map(|end| {
                    let end = u32::from_le_bytes(*end) as usize;
                    Slot::text(&data[std::mem::replace(&mut start, end)..end])
                }));
            }
            (Self::Slots(slots), FrozenColumn::Numbers(more)) => {
                slots.extend(more.data.iter().map(|number| Slot::number(i64::from_le_bytes(*number))));
            }
            (Self::Texts(texts), FrozenColumn::Texts { data, ends, .. }) => {
                let before = texts.used;
                texts.write(data);
                texts.ends.extend(ends.iter().map(|own| end(before + u32::from_le_bytes(*own) as usize)));
            }
            (Self::Numbers(numbers), FrozenColumn::Numbers(more)) => {
                numbers.data.extend_from_slice(&more.data);
            }
            (Self::Texts(_) | Self::Numbers(_) | Self::Built(_) | Self::Properties(_), _) => {
                unreachable!("all cells of a field have the same kind")
            }
        }
        let (FrozenColumn::Texts { absent, .. } | FrozenColumn::Numbers(NumberColumn { absent, .. })) = cells;
        for row in absent.rows().map(|row| first + row) {
            match self {
                Self::Slots(slots) => slots[row] = Slot::MISSING,
                Self::Built(texts) => texts[row] = None,
                Self::Properties(all) => all.cells[row] = None,
                Self::Texts(TextColumn { absent, .. }) | Self::Numbers(NumberColumn { absent, .. }) => {
                    absent.add(row);
                }
            }
        }
    }

    /// Returns the cell of a row.
    #[inline]
    pub fn cell(&self, row: usize) -> Cell<'_> {
        match self {
            Self::Slots(slots) => match slots.get(row).map_or(Value::Missing, |slot| slot.value()) {
                Value::Text(text) => Cell::Text(text),
                Value::Bytes(bytes) => Cell::Bytes(bytes),
                Value::Number(number) => Cell::Number(number),
                Value::Missing | Value::Flag(_) => Cell::Missing,
            },
            Self::Texts(texts) => texts.get(row).map_or(Cell::Missing, |text| {
                Cell::Text(std::str::from_utf8(text).expect("the bytes were copied from a str"))
            }),
            Self::Numbers(numbers) => numbers.get(row).map_or(Cell::Missing, Cell::Number),
            Self::Built(texts) => texts.get(row).and_then(Option::as_deref).map_or(Cell::Missing, Cell::Text),
            Self::Properties(all) => all.json(row).map_or(Cell::Missing, Cell::Text),
        }
    }
}

/// Parses a property as an integer: digits with an optional sign.
#[inline(always)]
pub(super) fn parse_integer(text: &str) -> Option<i64> {
    parse_small_integer(text).or_else(|| text.parse().ok())
}

/// Fast path for one or two digits, which covers nearly all numbers used in filters.
#[inline(always)]
pub(super) fn parse_small_integer(text: &str) -> Option<i64> {
    let digit = |byte: u8| Some(u64::from(byte).wrapping_sub(b'0'.into())).filter(|digit| *digit < 10);
    let number = match *text.as_bytes() {
        [a] => digit(a)?,
        [a, b] => digit(a)? * 10 + digit(b)?,
        _ => return None,
    };
    Some(number.cast_signed())
}

/// Appends cells for up to `n` items, stopping at the first item that has none.
#[inline(always)]
pub(super) fn extend_while<T, C>(
    cells: &mut Vec<C>,
    n: usize,
    mut items: impl Iterator<Item = T>,
    mut cell: impl FnMut(T) -> Option<C>,
) {
    // Moving the vector to a local keeps its length in a register, and the loop condition doubles as the
    // capacity check of `push`.
    let mut own = std::mem::take(cells);
    let limit = own.len() + n;
    own.reserve(n);
    while own.len() < own.capacity()
        && let Some(cell) = items.next().and_then(&mut cell)
    {
        own.push(cell);
    }
    own.truncate(limit);
    *cells = own;
}

#[inline(always)]
pub(super) fn number_slot(text: &str) -> Slot<'_> {
    parse_integer(text).map_or(Slot::MISSING, Slot::number)
}

impl TextColumn {
    /// Returns the concatenated values.
    pub fn data(&self) -> &[u8] {
        &self.data[..self.used]
    }

    /// Returns the end offset of each value.
    pub fn ends(&self) -> &[[u8; 4]] {
        &self.ends
    }

    /// Returns the bitmap of missing cells.
    pub fn absent(&self) -> &MissingBitmap {
        &self.absent
    }

    /// Returns the bytes of a row, or `None` if the cell is missing.
    #[inline]
    pub fn get(&self, row: usize) -> Option<&[u8]> {
        if row >= self.ends.len() || self.absent.has(row) {
            return None;
        }
        let start = row.checked_sub(1).map_or(0, |before| self.end(before));
        Some(&self.data[start..self.end(row)])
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
            self.grow(text.len());
        }
        self.data[self.used..][..text.len()].copy_from_slice(text.as_bytes());
        self.used += text.len();
    }

    /// Appends the values of up to `n` items while each has exactly `length` bytes and fits in the buffer.
    /// `length` must be between N and 2N. The destinations are independent of each other, so the CPU can
    /// overlap the copies.
    #[inline(always)]
    pub(super) fn extend_uniform<'t, T, const N: usize>(
        &mut self,
        (n, length): (usize, usize),
        items: impl Iterator<Item = T>,
        text: impl Fn(T) -> Option<&'t str>,
    ) {
        let spare = &mut self.data[self.used..];
        let (limit, mut done) = (spare.len().min(n * length), 0);
        for (to, item) in spare[..limit].chunks_exact_mut(length).zip(items) {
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

    /// Appends `n` values, one per item, padded with missing cells.
    ///
    /// # Errors
    /// Fails if the values do not fit. Call [`grow`](Self::grow) and retry.
    #[inline(always)]
    pub(super) fn extend<'t, T>(
        &mut self,
        n: usize,
        items: impl Iterator<Item = T>,
        mut text: impl FnMut(T) -> Option<&'t str>,
    ) -> Result<(), BufferFull> {
        let Self { data, used, ends, absent } = self;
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
                        return Err(BufferFull);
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

    /// Grows the buffer to at least twice its size, with space for at least `more` further bytes.
    #[cold]
    #[inline(never)]
    pub(super) fn grow(&mut self, more: usize) {
        let new_len = self.used.saturating_add(more.max(MIN_GROWTH_BYTES)).max(2 * self.data.len());
        assert!(
            u32::try_from(new_len).is_ok(),
            "the values of one property in a batch must total less than 4 GiB"
        );
        self.data.resize(new_len, 0);
    }
}

impl NumberColumn {
    /// Returns the encoded numbers.
    pub fn data(&self) -> &[[u8; 8]] {
        &self.data
    }

    /// Returns the bitmap of missing cells.
    pub fn absent(&self) -> &MissingBitmap {
        &self.absent
    }

    /// Returns the number of a row, or `None` if the cell is missing.
    #[inline]
    pub fn get(&self, row: usize) -> Option<i64> {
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

    /// Appends the numbers of up to `n` items while each has one or two digits.
    #[inline(always)]
    pub(super) fn extend_uniform<'t, T>(
        &mut self,
        n: usize,
        items: impl Iterator<Item = T>,
        text: impl Fn(T) -> Option<&'t str>,
    ) {
        extend_while(&mut self.data, n, items, |item| Some(parse_small_integer(text(item)?)?.to_le_bytes()));
    }

    /// Appends `n` numbers, one per item, padded with missing cells.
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
            match text(item).and_then(parse_integer) {
                Some(number) => *to = number.to_le_bytes(),
                None => absent.add(first + done),
            }
            done += 1;
        }
        data.truncate(first + done);
        self.extend_to(first + n);
    }
}

impl MissingBitmap {
    /// Returns whether the cell of `row` is missing.
    #[inline]
    pub fn has(&self, row: usize) -> bool {
        self.bits.get(row / 8).is_some_and(|bits| bits >> (row % 8) & 1 != 0)
    }

    /// Returns whether any cell is missing.
    #[inline]
    pub fn any(&self) -> bool {
        !self.bits.is_empty()
    }

    fn rows(&self) -> impl Iterator<Item = usize> {
        (0..self.bits.len() * 8).filter(|row| self.has(*row))
    }

    /// Fills `presence` with the inverted bitmap, in which 1 marks a present cell.
    pub fn write_presence(&self, presence: &mut [u8]) {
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

/// Encodes an offset. `grow` guarantees that it fits in a u32.
#[inline(always)]
fn end(at: usize) -> [u8; 4] {
    (at as u32).to_le_bytes()
}

/// Copies a short value inline, because a `memcpy` call would cost more than the copy.
#[inline(always)]
pub fn copy(to: &mut [u8], from: &[u8]) {
    match from.len() {
        8..=16 => copy_ends::<8>(to, from),
        4..=7 => copy_ends::<4>(to, from),
        2..=3 => copy_ends::<2>(to, from),
        // Written out, because the compiler would turn a loop back into `memcpy`.
        1 => {
            if let ([to], [from]) = (to, from) {
                *to = *from;
            }
        }
        _ => to.copy_from_slice(from),
    }
}

/// Copies between N and 2N bytes as two overlapping N-byte moves.
#[inline(always)]
fn copy_ends<const N: usize>(to: &mut [u8], from: &[u8]) {
    let last = to.len() - N;
    to[..N].copy_from_slice(&from[..N]);
    to[last..][..N].copy_from_slice(&from[last..][..N]);
}
