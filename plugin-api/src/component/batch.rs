//! A batch as the host wrote it: columns in one block of bytes (`filter.judge` in `wit/weir.wit`).
//!
//! The host guarantees that offsets are in range and text is UTF-8, and a component can hurt nobody but
//! itself: so nothing is checked here that the host has checked.

use std::ptr;

use crate::field::{Fields, Place};
use crate::verdict::Error;

/// The layout that this crate reads.
const LAYOUT: u16 = 1;
const HEADER: usize = 16;
const DESCRIPTOR: usize = 16;

/// Types of columns. A bool is never asked for by the fields of this minor.
const BYTES: u8 = 1;
const UTF8: u8 = 2;
const I64: u8 = 3;

const CONSTANT: u8 = 1;
const ALL_PRESENT: u8 = 2;

/// A column as each type reads it: as what it is not, all of its cells are missing.
#[derive(Clone, Copy)]
struct Column {
    bytes: Cells,
    text: Cells,
    number: Cells,
}

/// All cells are read in one way, without a branch: a missing cell is empty or 0, so only of such a one is the presence
/// looked at. In WebAssembly each branch, and each value that a loop holds, costs several times what it does elsewhere.
#[derive(Clone, Copy)]
struct Cells {
    /// Of a row's number, which gives its cell: 0 where one stands for all.
    mask: u32,
    /// Null if all are present.
    presence: *const u8,
    offsets: *const u8,
    data: *const u8,
}

/// One missing cell, of whatever type.
const NOTHING: *const u8 = [0; 8].as_ptr();
const MISSING: Cells = Cells { mask: 0, presence: NOTHING, offsets: NOTHING, data: NOTHING };

/// There is no such column: every message lacks the field.
const ABSENT: Column = Column { bytes: MISSING, text: MISSING, number: MISSING };

/// A batch that is being judged: its columns, by slot.
pub(crate) struct Batch {
    len: u32,
    columns: Vec<Column>,
}

/// The columns of fields that a constant declares, for a loop over rows: on the stack, where the compiler knows
/// that nobody else changes them, so that it keeps in registers what it needs.
pub(crate) struct Declared([Column; Fields::MAX]);

impl Batch {
    /// An empty batch for a filter that reads so many fields.
    pub(crate) fn new(fields: usize) -> Self {
        Self { len: 0, columns: vec![ABSENT; fields] }
    }

    /// Reads the header and the columns' places.
    ///
    /// # Errors
    /// When the layout is not ours: the host is of another major.
    ///
    /// # Safety
    /// `bytes` and `len` must be a batch as the contract has it, and stay so while rows are read.
    #[inline]
    pub(crate) unsafe fn read(&mut self, bytes: *const u8, len: usize) -> Result<(), Error> {
        // SAFETY: a batch has a header, and as many descriptors as it says; their offsets are in range.
        unsafe {
            if len < HEADER || read_u16(bytes) != LAYOUT {
                return Err(Error::new("the batch has a layout that this extension does not know"));
            }
            let columns = usize::from(read_u16(bytes.add(2)));
            self.len = read_u32(bytes.add(4));
            if read_u32(bytes.add(8)) as usize != len {
                return Err(Error::new("the batch has another length than its header says"));
            }
            self.columns.fill(ABSENT);
            for column in 0..columns {
                let at = bytes.add(HEADER + DESCRIPTOR * column);
                let slot = usize::from(read_u16(at));
                // A slot that was not asked for is one that a later minor added.
                if let Some(place) = self.columns.get_mut(slot) {
                    let flags = *at.add(3);
                    let section = |field| bytes.add(read_u32(at.add(field)) as usize);
                    let cells = Cells {
                        mask: if flags & CONSTANT == 0 { u32::MAX } else { 0 },
                        presence: if flags & (CONSTANT | ALL_PRESENT) == 0 {
                            section(4)
                        } else {
                            ptr::null()
                        },
                        offsets: section(8),
                        data: section(12),
                    };
                    match *at.add(2) {
                        BYTES => place.bytes = cells,
                        UTF8 => (place.bytes, place.text) = (cells, cells),
                        I64 => place.number = cells,
                        _ => {}
                    }
                }
            }
        }
        Ok(())
    }

    /// The number of messages.
    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    /// The columns of the first slots, those of a constant's fields.
    #[inline(always)]
    pub(crate) fn declared(&self, fields: usize) -> Declared {
        let mut declared = [ABSENT; Fields::MAX];
        for (to, from) in declared[..fields].iter_mut().zip(&self.columns) {
            *to = *from;
        }
        Declared(declared)
    }

    /// The messages of the batch that was read last, in order.
    #[inline(always)]
    pub(crate) fn rows<'a>(&'a self, declared: &'a Declared) -> impl Iterator<Item = Row<'a>> {
        (0..self.len).map(|index| Row { batch: self, declared, index })
    }
}

/// A row of a batch.
pub(crate) struct Row<'a> {
    batch: &'a Batch,
    declared: &'a Declared,
    index: u32,
}

impl<'a> Row<'a> {
    #[inline(always)]
    fn column(&self, place: Place) -> &'a Column {
        match place {
            Place::Declared(slot) => &self.declared.0[slot],
            Place::Added(slot) => &self.batch.columns[slot],
        }
    }

    /// This row's cell in a column.
    #[inline(always)]
    fn cell(&self, column: &Cells) -> usize {
        (self.index & column.mask) as usize
    }

    #[inline(always)]
    fn is_present(&self, column: &Cells) -> bool {
        let cell = self.cell(column);
        // SAFETY: where there is a presence, it has a bit for each cell.
        column.presence.is_null() || unsafe { *column.presence.add(cell >> 3) } >> (cell & 7) & 1 != 0
    }

    /// # Safety
    /// The cells are bytes or text.
    #[inline(always)]
    unsafe fn slice(&self, column: &Cells) -> Option<&'a [u8]> {
        // SAFETY: each cell of these types has two offsets, in range.
        let bytes = unsafe {
            let offsets = column.offsets.add(4 * self.cell(column));
            let (start, end) = (read_u32(offsets) as usize, read_u32(offsets.add(4)) as usize);
            let bytes = column.data.add(start);
            // Or the option that it goes into would be looked at for each cell.
            std::hint::assert_unchecked(!bytes.is_null());
            std::slice::from_raw_parts(bytes, end - start)
        };
        if bytes.is_empty() { self.is_present(column).then_some(&[]) } else { Some(bytes) }
    }

    #[inline(always)]
    pub(crate) fn bytes(&self, place: Place) -> Option<&'a [u8]> {
        // SAFETY: they are.
        unsafe { self.slice(&self.column(place).bytes) }
    }

    #[inline(always)]
    pub(crate) fn text(&self, place: Place) -> Option<&'a str> {
        // SAFETY: cells of text are valid UTF-8.
        unsafe { self.slice(&self.column(place).text).map(|bytes| std::str::from_utf8_unchecked(bytes)) }
    }

    #[inline(always)]
    pub(crate) fn number(&self, place: Place) -> Option<i64> {
        let column = &self.column(place).number;
        // SAFETY: a column of this type has eight bytes for each cell; they may be unaligned.
        match i64::from_le(unsafe { ptr::read_unaligned(column.data.add(8 * self.cell(column)).cast()) }) {
            0 => self.is_present(column).then_some(0),
            number => Some(number),
        }
    }

    /// The payload, asked for.
    #[cfg(target_family = "wasm")]
    pub(crate) fn payload(&self) -> Result<std::borrow::Cow<'a, [u8]>, Error> {
        super::imports::payload(self.index).map(std::borrow::Cow::Owned)
    }
}

#[inline(always)]
unsafe fn read_u16(at: *const u8) -> u16 {
    // SAFETY: the caller's promise; the read is unaligned.
    u16::from_le(unsafe { ptr::read_unaligned(at.cast()) })
}

#[inline(always)]
unsafe fn read_u32(at: *const u8) -> u32 {
    // SAFETY: the caller's promise; the read is unaligned.
    u32::from_le(unsafe { ptr::read_unaligned(at.cast()) })
}

#[cfg(test)]
mod tests;
