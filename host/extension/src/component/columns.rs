//! Columnar encoding of a batch, which is the argument of a component's `judge`. `wit/weir.wit` describes the
//! layout.
//!
//! The encoder is safe code and makes one pass. Each column is written after the previous one in a reused
//! buffer, and is rewritten if its size was underestimated. A column that is already in this layout is copied
//! whole if all rows are requested.

use weir_plugin_api::native::{Slot, Value};

use crate::filter::{Broke, BrokeKind};
use crate::message::{Absent, CellKind, Column as Cells, Field, Mapping, Messages, Numbers, Texts, copy};

#[cfg(test)]
mod tests;

/// Payloads up to this size are stored in their column. A filter fetches larger ones on demand.
pub(super) const INLINE_PAYLOAD: usize = 4 << 10;

/// Maximum size of an encoded batch. Offsets are 32 bits, and the guest must hold the whole batch in memory.
const MAX_BATCH: usize = 64 << 20;

/// Layout version, header size and column descriptor size.
const LAYOUT: u16 = 1;
const HEADER: usize = 16;
const DESCRIPTOR: usize = 16;

/// Column flags.
const CONSTANT: u8 = 1;
const ALL_PRESENT: u8 = 2;

/// Encodes the batches of one instance into a reused buffer.
pub(super) struct Columns {
    columns: Vec<Column>,
    /// Sized for the largest estimate so far.
    buffer: Vec<u8>,
}

struct Column {
    /// Index in the filter's field list.
    slot: u16,
    kind: CellKind,
    source: Source,
    /// Estimated bytes per row, based on earlier batches.
    foreseen: usize,
}

/// The source of a column's cells.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Cells,
    /// Like `Cells`, but usually the same text for the whole batch.
    Shared,
    Payloads,
}

/// The contents of a column descriptor.
struct Described {
    flags: u8,
    presence: usize,
    offsets: usize,
    data: usize,
    end: usize,
}

/// The column does not fit in the buffer.
struct Full;

impl Columns {
    pub(super) fn new(fields: &[Field]) -> Self {
        let column = |(slot, field): (usize, &Field)| Column {
            slot: u16::try_from(slot).expect("a filter reads at most MAX_FIELDS fields"),
            kind: field.kind(),
            source: match field {
                Field::Payload => Source::Payloads,
                Field::Topic
                | Field::Producer
                | Field::Subscription
                | Field::SubscriptionProperty(_)
                | Field::Consumer
                | Field::ConsumerProperty(_) => Source::Shared,
                _ => Source::Cells,
            },
            foreseen: 16,
        };
        Self { columns: fields.iter().enumerate().map(column).collect(), buffer: vec![0; HEADER] }
    }

    /// Encodes `rows` of `messages`. Fields that the batch lacks get no column.
    ///
    /// # Errors
    /// Returns [`CallFailureKind::Memory`] if the batch exceeds [`MAX_BATCH_BYTES`].
    pub(super) fn write(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        mapping: &Mapping,
    ) -> Result<&[u8], Broke> {
        let buffer = &mut self.buffer;
        let n_columns = mapping.columns().flatten().count();
        let mut at = HEADER + DESCRIPTOR * n_columns;
        let mut descriptor = HEADER;
        for (column, place) in self.columns.iter_mut().zip(mapping.columns()) {
            let Some(place) = place else { continue };
            let mut room =
                Some(column.room(messages.column(place), rows.len())).filter(|room| at + room <= MAX_BATCH);
            let described = loop {
                // If the estimate was too small or exceeds the limit, compute the exact size.
                let room = room.take().unwrap_or_else(|| column.need(messages, rows, place));
                if at + room > MAX_BATCH {
                    return Err(too_large(rows.len()));
                }
                if buffer.len() < at + room {
                    buffer.resize(at + room, 0);
                }
                if let Ok(described) = column.write(buffer, at, messages, rows, place) {
                    break described;
                }
            };
            column.describe(&mut buffer[descriptor..][..DESCRIPTOR], &described);
            descriptor += DESCRIPTOR;
            at = described.end;
        }
        buffer[..2].copy_from_slice(&LAYOUT.to_le_bytes());
        buffer[2..4].copy_from_slice(&short(n_columns).to_le_bytes()[..2]);
        buffer[4..8].copy_from_slice(&short(rows.len()).to_le_bytes());
        buffer[8..12].copy_from_slice(&short(at).to_le_bytes());
        Ok(&buffer[..at])
    }
}

/// Narrows a length or offset, which is at most [`MAX_BATCH_BYTES`].
#[inline(always)]
fn short(length: usize) -> u32 {
    length as u32
}

fn padded(length: usize) -> usize {
    length.next_multiple_of(8)
}

fn too_large(n: usize) -> Broke {
    Broke {
        kind: BrokeKind::Memory,
        reason: format!(
            "the fields that the filter reads from {n} messages exceed the limit of {MAX_BATCH} bytes"
        ),
    }
}

impl Column {
    /// Estimates the size of a column of `n` cells.
    fn room(&self, cells: &Cells<'_>, n: usize) -> usize {
        match cells {
            Cells::Texts(texts) if texts.ends().len() == n => room(n, texts.data().len()),
            Cells::Numbers(_) => presence_len(n) + 8 * n,
            Cells::Texts(_) | Cells::Slots(_) => room(n, n.saturating_mul(self.foreseen.max(8))),
        }
    }

    /// Computes the size that the column needs.
    fn need(&self, messages: &Messages<'_>, rows: &[u32], place: usize) -> usize {
        let bytes: usize = match (self.source, messages.column(place)) {
            (Source::Payloads, _) => rows
                .iter()
                .filter_map(|row| messages.payload(*row))
                .map(|p| p.len().min(INLINE_PAYLOAD))
                .sum(),
            (_, Cells::Texts(texts)) if rows.len() == messages.len() => texts.data().len(),
            (_, cells) => {
                let len = |row: &u32| cell_bytes(cells, *row).map_or(0, <[u8]>::len);
                rows.iter().map(len).sum()
            }
        };
        room(rows.len(), bytes.max(8 * rows.len()))
    }

    fn write(
        &mut self,
        buffer: &mut [u8],
        at: usize,
        messages: &Messages<'_>,
        rows: &[u32],
        place: usize,
    ) -> Result<Described, Full> {
        let n = rows.len();
        // Rows are strictly ascending, so an equal count means all rows.
        let all = n == messages.len();
        let described = match (self.source, messages.column(place)) {
            (Source::Payloads, _) => {
                let payload = |row: &u32| {
                    messages.payload(*row).map(|payload| &payload[..]).filter(|p| p.len() <= INLINE_PAYLOAD)
                };
                write_bytes(buffer, at, n, rows.iter().map(payload))?
            }
            (_, Cells::Texts(texts)) if all && texts.ends().len() == n => write_texts(buffer, at, texts)?,
            (_, Cells::Texts(texts)) => {
                write_bytes(buffer, at, n, rows.iter().map(|row| texts.get(*row as usize)))?
            }
            (_, Cells::Numbers(numbers)) if all && numbers.data().len() == n => {
                write_all_numbers(buffer, at, numbers)
            }
            (_, Cells::Numbers(numbers)) => {
                write_numbers(buffer, at, n, rows.iter().map(|row| numbers.get(*row as usize)))
            }
            (_, Cells::Slots(slots)) if all && slots.len() == n => {
                self.write_slots(buffer, at, n, slots.iter())?
            }
            (_, Cells::Slots(slots)) => {
                let slot = |row: &u32| slots.get(*row as usize).unwrap_or(&Slot::MISSING);
                self.write_slots(buffer, at, n, rows.iter().map(slot))?
            }
        };
        // The estimate is a decaying maximum. A batch that exceeds it is written twice.
        let per_row = (described.end - at) / n;
        self.foreseen = per_row.min(INLINE_PAYLOAD).max(self.foreseen - self.foreseen / 8);
        Ok(described)
    }

    #[inline(always)]
    fn write_slots<'c>(
        &self,
        buffer: &mut [u8],
        at: usize,
        n: usize,
        slots: impl Iterator<Item = &'c Slot<'c>> + Clone,
    ) -> Result<Described, Full> {
        if self.kind == CellKind::Number {
            return Ok(write_numbers(buffer, at, n, slots.map(number)));
        }
        if self.source == Source::Shared
            && let Some(shared) = shared(slots.clone().map(bytes))
        {
            return write_constant(buffer, at, shared);
        }
        write_bytes(buffer, at, n, slots.map(bytes))
    }

    fn describe(&self, descriptor: &mut [u8], described: &Described) {
        let kind = match self.kind {
            CellKind::Bytes => 1,
            CellKind::Text => 2,
            CellKind::Number => 3,
        };
        descriptor[..2].copy_from_slice(&self.slot.to_le_bytes());
        descriptor[2] = kind;
        descriptor[3] = described.flags;
        for (place, offset) in [described.presence, described.offsets, described.data].into_iter().enumerate()
        {
            descriptor[4 + 4 * place..][..4].copy_from_slice(&short(offset).to_le_bytes());
        }
    }
}

/// Returns the size of a column of `n` cells with `bytes` bytes of data.
fn room(n: usize, bytes: usize) -> usize {
    presence_len(n) + offsets_len(n) + padded(bytes) + 64
}

fn presence_len(n: usize) -> usize {
    padded(n.div_ceil(8))
}

fn offsets_len(n: usize) -> usize {
    padded(4 * (n + 1))
}

#[inline(always)]
fn bytes<'c>(cell: &'c Slot<'c>) -> Option<&'c [u8]> {
    match cell.value() {
        Value::Text(text) => Some(text.as_bytes()),
        Value::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

#[inline(always)]
fn number(cell: &Slot<'_>) -> Option<i64> {
    match cell.value() {
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// Returns the bytes of a cell, if it has any.
fn cell_bytes<'c>(cells: &'c Cells<'c>, row: u32) -> Option<&'c [u8]> {
    match cells {
        Cells::Slots(slots) => slots.get(row as usize).and_then(bytes),
        Cells::Texts(texts) => texts.get(row as usize),
        Cells::Numbers(_) => None,
    }
}

/// Returns the common value if all cells point to the same bytes.
fn shared<'c>(mut cells: impl Iterator<Item = Option<&'c [u8]>>) -> Option<&'c [u8]> {
    let first = cells.next()??;
    cells.all(|cell| cell.is_some_and(|cell| std::ptr::eq(cell, first))).then_some(first)
}

/// Writes the presence, offset and data sections. Presence is written only if a cell is missing.
#[inline(always)]
fn write_bytes<'c>(
    buffer: &mut [u8],
    at: usize,
    n: usize,
    cells: impl Iterator<Item = Option<&'c [u8]>> + Clone,
) -> Result<Described, Full> {
    let (presence, rest) = buffer[at..].split_at_mut(presence_len(n));
    let (offsets, data) = rest.split_at_mut(offsets_len(n));
    let (offsets, _) = offsets.as_chunks_mut::<4>();
    let Some((first, offsets)) = offsets.split_first_mut() else { return Err(Full) };
    *first = [0; 4];
    let room = data.len();
    let mut rest = data;
    let mut missing = false;
    for (offset, cell) in offsets.iter_mut().zip(cells.clone()) {
        match cell {
            Some(cell) => {
                let Some((to, after)) = rest.split_at_mut_checked(cell.len()) else { return Err(Full) };
                copy(to, cell);
                rest = after;
            }
            None => missing = true,
        }
        *offset = short(room - rest.len()).to_le_bytes();
    }
    let end = room - rest.len();
    if missing {
        write_presence(presence, cells.map(|cell| cell.is_some()));
    }
    let offsets = at + presence_len(n);
    let data = offsets + offsets_len(n);
    let (flags, presence) = if missing { (0, at) } else { (ALL_PRESENT, 0) };
    Ok(Described { flags, presence, offsets, data, end: padded(data + end) }).and_then(|d| within(buffer, d))
}

/// Copies a text column that is already in the encoded layout.
fn write_texts(buffer: &mut [u8], at: usize, texts: &Texts) -> Result<Described, Full> {
    let n = texts.ends().len();
    let offsets = at + if texts.absent().any() { presence_len(n) } else { 0 };
    let data = offsets + offsets_len(n);
    let end = padded(data + texts.data().len());
    if end > buffer.len() {
        return Err(Full);
    }
    buffer[offsets..][..4].fill(0);
    buffer[offsets + 4..][..4 * n].copy_from_slice(texts.ends().as_flattened());
    buffer[data..][..texts.data().len()].copy_from_slice(texts.data());
    let (flags, presence) = write_absent(&mut buffer[at..offsets], at, texts.absent());
    Ok(Described { flags, presence, offsets, data, end })
}

/// Copies a number column that is already in the encoded layout.
fn write_all_numbers(buffer: &mut [u8], at: usize, numbers: &Numbers) -> Described {
    let n = numbers.data().len();
    let data = at + if numbers.absent().any() { presence_len(n) } else { 0 };
    let end = data + 8 * n;
    buffer[data..end].copy_from_slice(numbers.data().as_flattened());
    let (flags, presence) = write_absent(&mut buffer[at..data], at, numbers.absent());
    Described { flags, presence, offsets: 0, data, end }
}

/// Writes the presence section, if there is one. Returns the column flags and the section offset.
fn write_absent(section: &mut [u8], at: usize, absent: &Absent) -> (u8, usize) {
    if section.is_empty() {
        return (ALL_PRESENT, 0);
    }
    absent.write_presence(section);
    (0, at)
}

fn write_constant(buffer: &mut [u8], at: usize, value: &[u8]) -> Result<Described, Full> {
    let (offsets, data) = (at, at + 8);
    let end = padded(data + value.len());
    let Some(section) = buffer.get_mut(at..end) else { return Err(Full) };
    section[..4].fill(0);
    section[4..8].copy_from_slice(&short(value.len()).to_le_bytes());
    section[8..][..value.len()].copy_from_slice(value);
    Ok(Described { flags: CONSTANT | ALL_PRESENT, presence: 0, offsets, data, end })
}

#[inline(always)]
fn write_numbers(
    buffer: &mut [u8],
    at: usize,
    n: usize,
    cells: impl Iterator<Item = Option<i64>> + Clone,
) -> Described {
    let (presence, data) = buffer[at..].split_at_mut(presence_len(n));
    let (places, _) = data.as_chunks_mut::<8>();
    let mut missing = false;
    for (place, cell) in places.iter_mut().zip(cells.clone()) {
        missing |= cell.is_none();
        *place = cell.unwrap_or(0).to_le_bytes();
    }
    if missing {
        write_presence(presence, cells.map(|cell| cell.is_some()));
    }
    let data = at + presence_len(n);
    let (flags, presence) = if missing { (0, at) } else { (ALL_PRESENT, 0) };
    Described { flags, presence, offsets: 0, data, end: data + 8 * n }
}

#[cold]
fn write_presence(presence: &mut [u8], present: impl Iterator<Item = bool>) {
    presence.fill(0);
    for (at, present) in present.enumerate() {
        presence[at / 8] |= u8::from(present) << (at % 8);
    }
}

/// Checks that the column's padding also fits.
fn within(buffer: &[u8], described: Described) -> Result<Described, Full> {
    if described.end <= buffer.len() { Ok(described) } else { Err(Full) }
}
