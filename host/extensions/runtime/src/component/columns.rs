//! Columnar encoding of a batch, which is the argument of a component's `judge`. `wit/weir.wit` describes the
//! layout.
//!
//! The encoder is safe code and makes one pass. Each column is written after the previous one in a reused
//! buffer, and is rewritten if its size was underestimated. A column that is already in this layout is copied
//! whole if all rows are requested.

use weir_plugin_api::native::{Slot, Value};
use weir_types::message::{
    CellKind, Column as Cells, ColumnMapping, MissingBitmap, NumberColumn, TextColumn, copy,
};
use weir_types::{CallFailure, CallFailureKind, Field, Messages};

#[cfg(test)]
mod tests;

/// Payloads up to this size are stored in their column. A filter fetches larger ones on demand.
pub(super) const MAX_INLINE_PAYLOAD_BYTES: usize = 4 << 10;

/// Maximum size of an encoded batch. Offsets are 32 bits, and the guest must hold the whole batch in memory.
/// The call for a larger batch fails, and its messages are evaluated one by one.
const MAX_BATCH_BYTES: usize = 64 << 20;

/// Layout version, header size and column descriptor size.
const LAYOUT_VERSION: u16 = 1;
const HEADER_BYTES: usize = 16;
const DESCRIPTOR_BYTES: usize = 16;

/// Column flags.
const CONSTANT: u8 = 1;
const ALL_PRESENT: u8 = 2;
const ASCII: u8 = 4;

/// Encodes the batches of one instance into a reused buffer.
pub(super) struct BatchEncoder {
    columns: Vec<Column>,
    /// Sized for the largest estimate so far.
    buffer: Vec<u8>,
}

struct Column {
    /// Index in the filter's field list.
    slot: u16,
    kind: CellKind,
    source: CellSource,
    /// Estimated bytes per row, based on earlier batches.
    row_estimate: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CellSource {
    Cells,
    /// Like `Cells`, but usually the same text for the whole batch.
    Shared,
    Payloads,
}

/// The contents of a column descriptor.
struct ColumnLayout {
    flags: u8,
    presence: usize,
    offsets: usize,
    data: usize,
    end: usize,
}

/// The column does not fit in the buffer.
struct BufferFull;

impl BatchEncoder {
    pub(super) fn new(fields: &[Field]) -> Self {
        let column = |(slot, field): (usize, &Field)| Column {
            slot: u16::try_from(slot).expect("a filter reads at most MAX_FIELDS fields"),
            kind: field.kind(),
            source: match field {
                Field::Payload => CellSource::Payloads,
                Field::Topic
                | Field::Producer
                | Field::Subscription
                | Field::SubscriptionProperty(_)
                | Field::Consumer
                | Field::ConsumerProperty(_)
                | Field::SubscriptionProperties
                | Field::ConsumerProperties
                | Field::Role
                | Field::SchemaType
                | Field::SchemaDefinition => CellSource::Shared,
                _ => CellSource::Cells,
            },
            row_estimate: 16,
        };
        Self { columns: fields.iter().enumerate().map(column).collect(), buffer: vec![0; HEADER_BYTES] }
    }

    /// Encodes `rows` of `messages`. Fields that the batch lacks get no column.
    ///
    /// # Errors
    /// Returns [`CallFailureKind::Memory`] if the batch exceeds [`MAX_BATCH_BYTES`].
    pub(super) fn write(
        &mut self,
        messages: &Messages<'_>,
        rows: &[u32],
        mapping: &ColumnMapping,
    ) -> Result<&[u8], CallFailure> {
        let buffer = &mut self.buffer;
        let n_columns = mapping.columns().flatten().count();
        let mut at = HEADER_BYTES + DESCRIPTOR_BYTES * n_columns;
        let mut descriptor = HEADER_BYTES;
        for (column, index) in self.columns.iter_mut().zip(mapping.columns()) {
            let Some(index) = index else { continue };
            let mut size = Some(column.estimated_size(messages.column(index), rows.len()))
                .filter(|size| at + size <= MAX_BATCH_BYTES);
            let mut layout = loop {
                // If the estimate was too small or exceeds the limit, compute the exact size.
                let size = size.take().unwrap_or_else(|| column.exact_size(messages, rows, index));
                if at + size > MAX_BATCH_BYTES {
                    return Err(too_large(rows.len()));
                }
                if buffer.len() < at + size {
                    buffer.resize(at + size, 0);
                }
                if let Ok(layout) = column.write(buffer, at, messages, rows, index) {
                    break layout;
                }
            };
            // The flag lets a guest skip decoding UTF-8. The check is cheap here, and slow in an interpreter.
            if column.kind != CellKind::Number && is_ascii(buffer, &layout, rows.len()) {
                layout.flags |= ASCII;
            }
            column.write_descriptor(&mut buffer[descriptor..][..DESCRIPTOR_BYTES], &layout);
            descriptor += DESCRIPTOR_BYTES;
            at = layout.end;
        }
        buffer[..2].copy_from_slice(&LAYOUT_VERSION.to_le_bytes());
        buffer[2..4].copy_from_slice(&to_u32(n_columns).to_le_bytes()[..2]);
        buffer[4..8].copy_from_slice(&to_u32(rows.len()).to_le_bytes());
        buffer[8..12].copy_from_slice(&to_u32(at).to_le_bytes());
        Ok(&buffer[..at])
    }
}

/// Returns whether the data of a column of `n` texts is ASCII.
fn is_ascii(buffer: &[u8], layout: &ColumnLayout, n: usize) -> bool {
    let last = layout.offsets + 4 * if layout.flags & CONSTANT == 0 { n } else { 1 };
    let length = buffer[last..].first_chunk().map_or(0, |end| u32::from_le_bytes(*end) as usize);
    buffer[layout.data..][..length].is_ascii()
}

/// Narrows a length or offset, which is at most [`MAX_BATCH_BYTES`].
#[inline(always)]
fn to_u32(length: usize) -> u32 {
    length as u32
}

fn padded(length: usize) -> usize {
    length.next_multiple_of(8)
}

fn too_large(n: usize) -> CallFailure {
    let reason = format!(
        "the fields that the filter reads from {n} messages exceed the limit of {MAX_BATCH_BYTES} bytes"
    );
    CallFailure::new(CallFailureKind::Memory, reason)
}

impl Column {
    /// Estimates the size of a column of `n` cells.
    fn estimated_size(&self, cells: &Cells<'_>, n: usize) -> usize {
        match cells {
            Cells::Texts(texts) if texts.ends().len() == n => column_size(n, texts.data().len()),
            Cells::Numbers(_) => presence_len(n) + 8 * n,
            Cells::Texts(_) | Cells::Slots(_) | Cells::Built(_) | Cells::Properties(_) => {
                column_size(n, n.saturating_mul(self.row_estimate.max(8)))
            }
        }
    }

    fn exact_size(&self, messages: &Messages<'_>, rows: &[u32], index: usize) -> usize {
        let bytes: usize = match (self.source, messages.column(index)) {
            (CellSource::Payloads, _) => rows
                .iter()
                .filter_map(|row| messages.payload(*row))
                .map(|p| p.len().min(MAX_INLINE_PAYLOAD_BYTES))
                .sum(),
            (_, Cells::Texts(texts)) if rows.len() == messages.len() => texts.data().len(),
            (CellSource::Shared, cells)
                if let Some(value) = shared(rows.iter().map(|row| cell_bytes(cells, *row))) =>
            {
                value.len()
            }
            (_, cells) => {
                let len = |row: &u32| cell_bytes(cells, *row).map_or(0, <[u8]>::len);
                rows.iter().map(len).sum()
            }
        };
        column_size(rows.len(), bytes.max(8 * rows.len()))
    }

    fn write(
        &mut self,
        buffer: &mut [u8],
        at: usize,
        messages: &Messages<'_>,
        rows: &[u32],
        index: usize,
    ) -> Result<ColumnLayout, BufferFull> {
        let n = rows.len();
        // Rows are strictly ascending, so an equal count means all rows.
        let all = n == messages.len();
        let layout = match (self.source, messages.column(index)) {
            (CellSource::Payloads, _) => {
                let payload = |row: &u32| {
                    messages
                        .payload(*row)
                        .map(|payload| &payload[..])
                        .filter(|p| p.len() <= MAX_INLINE_PAYLOAD_BYTES)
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
            (source, built @ (Cells::Built(_) | Cells::Properties(_))) => {
                let cells = rows.iter().map(|row| cell_bytes(built, *row));
                match shared(cells.clone()).filter(|_| source == CellSource::Shared) {
                    Some(shared) => write_constant(buffer, at, shared)?,
                    None => write_bytes(buffer, at, n, cells)?,
                }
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
        let per_row = (layout.end - at) / n;
        self.row_estimate =
            per_row.min(MAX_INLINE_PAYLOAD_BYTES).max(self.row_estimate - self.row_estimate / 8);
        Ok(layout)
    }

    #[inline(always)]
    fn write_slots<'c>(
        &self,
        buffer: &mut [u8],
        at: usize,
        n: usize,
        slots: impl Iterator<Item = &'c Slot<'c>> + Clone,
    ) -> Result<ColumnLayout, BufferFull> {
        if self.kind == CellKind::Number {
            return Ok(write_numbers(buffer, at, n, slots.map(number)));
        }
        if self.source == CellSource::Shared
            && let Some(shared) = shared(slots.clone().map(bytes))
        {
            return write_constant(buffer, at, shared);
        }
        write_bytes(buffer, at, n, slots.map(bytes))
    }

    fn write_descriptor(&self, descriptor: &mut [u8], layout: &ColumnLayout) {
        let kind = match self.kind {
            CellKind::Bytes => 1,
            CellKind::Text => 2,
            CellKind::Number => 3,
        };
        descriptor[..2].copy_from_slice(&self.slot.to_le_bytes());
        descriptor[2] = kind;
        descriptor[3] = layout.flags;
        for (index, offset) in [layout.presence, layout.offsets, layout.data].into_iter().enumerate() {
            descriptor[4 + 4 * index..][..4].copy_from_slice(&to_u32(offset).to_le_bytes());
        }
    }
}

/// Returns the size of a column of `n` cells with `bytes` bytes of data.
fn column_size(n: usize, bytes: usize) -> usize {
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

fn cell_bytes<'c>(cells: &'c Cells<'c>, row: u32) -> Option<&'c [u8]> {
    match cells {
        Cells::Slots(slots) => slots.get(row as usize).and_then(bytes),
        Cells::Texts(texts) => texts.get(row as usize),
        Cells::Built(texts) => texts.get(row as usize)?.as_deref().map(str::as_bytes),
        Cells::Properties(all) => all.json(row as usize).map(str::as_bytes),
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
) -> Result<ColumnLayout, BufferFull> {
    let (presence, rest) = buffer[at..].split_at_mut(presence_len(n));
    let (offsets, data) = rest.split_at_mut(offsets_len(n));
    let (offsets, _) = offsets.as_chunks_mut::<4>();
    let Some((first, offsets)) = offsets.split_first_mut() else { return Err(BufferFull) };
    *first = [0; 4];
    let capacity = data.len();
    let mut rest = data;
    let mut missing = false;
    for (offset, cell) in offsets.iter_mut().zip(cells.clone()) {
        match cell {
            Some(cell) => {
                let Some((to, after)) = rest.split_at_mut_checked(cell.len()) else { return Err(BufferFull) };
                copy(to, cell);
                rest = after;
            }
            None => missing = true,
        }
        *offset = to_u32(capacity - rest.len()).to_le_bytes();
    }
    let end = capacity - rest.len();
    if missing {
        write_presence(presence, cells.map(|cell| cell.is_some()));
    }
    let offsets = at + presence_len(n);
    let data = offsets + offsets_len(n);
    let (flags, presence) = if missing { (0, at) } else { (ALL_PRESENT, 0) };
    // The column's padding must also fit.
    let end = padded(data + end);
    if end <= buffer.len() {
        Ok(ColumnLayout { flags, presence, offsets, data, end })
    } else {
        Err(BufferFull)
    }
}

/// Copies a text column that is already in the encoded layout.
fn write_texts(buffer: &mut [u8], at: usize, texts: &TextColumn) -> Result<ColumnLayout, BufferFull> {
    let n = texts.ends().len();
    let offsets = at + if texts.absent().any() { presence_len(n) } else { 0 };
    let data = offsets + offsets_len(n);
    let end = padded(data + texts.data().len());
    if end > buffer.len() {
        return Err(BufferFull);
    }
    buffer[offsets..][..4].fill(0);
    buffer[offsets + 4..][..4 * n].copy_from_slice(texts.ends().as_flattened());
    buffer[data..][..texts.data().len()].copy_from_slice(texts.data());
    let (flags, presence) = write_absent(&mut buffer[at..offsets], at, texts.absent());
    Ok(ColumnLayout { flags, presence, offsets, data, end })
}

/// Copies a number column that is already in the encoded layout.
fn write_all_numbers(buffer: &mut [u8], at: usize, numbers: &NumberColumn) -> ColumnLayout {
    let n = numbers.data().len();
    let data = at + if numbers.absent().any() { presence_len(n) } else { 0 };
    let end = data + 8 * n;
    buffer[data..end].copy_from_slice(numbers.data().as_flattened());
    let (flags, presence) = write_absent(&mut buffer[at..data], at, numbers.absent());
    ColumnLayout { flags, presence, offsets: 0, data, end }
}

/// Writes the presence section, if there is one. Returns the column flags and the section offset.
fn write_absent(section: &mut [u8], at: usize, absent: &MissingBitmap) -> (u8, usize) {
    if section.is_empty() {
        return (ALL_PRESENT, 0);
    }
    absent.write_presence(section);
    (0, at)
}

fn write_constant(buffer: &mut [u8], at: usize, value: &[u8]) -> Result<ColumnLayout, BufferFull> {
    let (offsets, data) = (at, at + 8);
    let end = padded(data + value.len());
    let Some(section) = buffer.get_mut(at..end) else { return Err(BufferFull) };
    section[..4].fill(0);
    section[4..8].copy_from_slice(&to_u32(value.len()).to_le_bytes());
    section[8..][..value.len()].copy_from_slice(value);
    Ok(ColumnLayout { flags: CONSTANT | ALL_PRESENT, presence: 0, offsets, data, end })
}

#[inline(always)]
fn write_numbers(
    buffer: &mut [u8],
    at: usize,
    n: usize,
    cells: impl Iterator<Item = Option<i64>> + Clone,
) -> ColumnLayout {
    let (presence, data) = buffer[at..].split_at_mut(presence_len(n));
    let (targets, _) = data.as_chunks_mut::<8>();
    let mut missing = false;
    for (target, cell) in targets.iter_mut().zip(cells.clone()) {
        missing |= cell.is_none();
        *target = cell.unwrap_or(0).to_le_bytes();
    }
    if missing {
        write_presence(presence, cells.map(|cell| cell.is_some()));
    }
    let data = at + presence_len(n);
    let (flags, presence) = if missing { (0, at) } else { (ALL_PRESENT, 0) };
    ColumnLayout { flags, presence, offsets: 0, data, end: data + 8 * n }
}

#[cold]
fn write_presence(presence: &mut [u8], present: impl Iterator<Item = bool>) {
    presence.fill(0);
    for (at, present) in present.enumerate() {
        presence[at / 8] |= u8::from(present) << (at % 8);
    }
}
