//! A batch as the host wrote it: columns in one block of bytes (`filter.judge` in `wit/weir.wit`).
//!
//! The host guarantees that offsets are in range and text is UTF-8, and a component can hurt nobody but
//! itself: so nothing is checked here that the host has checked.

use std::ptr;

use crate::field::{Field, Fields, Place};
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
    /// Of a row's number, which gives its cell: 0 where one stands for all. Declared properties, which are read most, have
    /// offsets and data for each row whatever it is.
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
    /// The first slots' fields, each with room for cells that the host has sent once for all rows, or not at all.
    declared: Vec<(Field, Vec<u8>)>,
}

/// The columns of fields that a constant declares, for a loop over rows: on the stack, where the compiler knows
/// that nobody else changes them, so that it keeps in registers what it needs.
pub(crate) struct Declared([Column; Fields::MAX]);

impl Batch {
    /// An empty batch for a filter that reads these fields.
    pub(crate) fn new(fields: &Fields) -> Self {
        let declared = fields.declared().iter().map(|field| (*field, Vec::new())).collect();
        Self { len: 0, columns: vec![ABSENT; fields.len()], declared }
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
            for ((field, room), Column { text, number, .. }) in
                self.declared.iter_mut().zip(&mut self.columns)
            {
                match field {
                    Field::Property(_) if text.mask == 0 => text.repeat_text(self.len, room),
                    Field::Number(_) if number.mask == 0 => number.repeat_number(self.len, room),
                    _ => {}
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

    /// The `nth` message from `first` on, of the batch that was read last. Apart, so that what rows share is added once.
    ///
    /// # Safety
    /// There is such a message.
    #[inline(always)]
    pub(crate) unsafe fn row<'a>(&'a self, declared: &'a Declared, first: usize, nth: usize) -> Row<'a> {
        Row { batch: self, declared, first, nth }
    }
}

impl Cells {
    /// Has its first cell lie in `room`, `n` times.
    ///
    /// # Safety
    /// It has a cell of text.
    #[cold]
    unsafe fn repeat_text(&mut self, n: u32, room: &mut Vec<u8>) {
        // SAFETY: the caller's promise.
        let text = unsafe { self.bytes(self.offsets) };
        // It panics where the offsets would not do.
        let data = text.repeat(n as usize);
        *room = (0..=n).flat_map(|row| (row * text.len() as u32).to_le_bytes()).chain(data).collect();
        (self.offsets, self.data) = (room.as_ptr(), room[4 * (n as usize + 1)..].as_ptr());
    }

    /// As [`repeat_text`](Self::repeat_text), of a number.
    #[cold]
    unsafe fn repeat_number(&mut self, n: u32, room: &mut Vec<u8>) {
        // SAFETY: the caller's promise.
        *room = unsafe { std::slice::from_raw_parts(self.data, 8) }.repeat(n as usize);
        self.data = room.as_ptr();
    }

    /// # Safety
    /// `offsets` points to the two of one of its cells, which are bytes or text.
    #[inline(always)]
    unsafe fn bytes<'a>(&self, offsets: *const u8) -> &'a [u8] {
        // SAFETY: offsets are in range.
        unsafe {
            let (start, end) = (read_u32(offsets) as usize, read_u32(offsets.add(4)) as usize);
            let bytes = self.data.add(start);
            // Or the option that it goes into would be looked at for each cell.
            std::hint::assert_unchecked(!bytes.is_null());
            std::slice::from_raw_parts(bytes, end - start)
        }
    }
}

/// A row of a batch.
pub(crate) struct Row<'a> {
    batch: &'a Batch,
    declared: &'a Declared,
    first: usize,
    nth: usize,
}

impl<'a> Row<'a> {
    #[inline(always)]
    fn column(&self, place: Place) -> &'a Column {
        match place {
            Place::Declared(slot) | Place::Property(slot) => &self.declared.0[slot],
            Place::Added(slot) => &self.batch.columns[slot],
        }
    }

    /// This row's cell in a column.
    #[inline(always)]
    fn cell(&self, column: &Cells) -> usize {
        (self.first + self.nth) & column.mask as usize
    }

    /// Where its cell lies in a section of a column that has so many bytes for each.
    #[inline(always)]
    fn within(&self, place: Place, column: &Cells, section: *const u8, each: usize) -> *const u8 {
        match place {
            Place::Property(_) => section.wrapping_add(each * self.first).wrapping_add(each * self.nth),
            Place::Declared(_) | Place::Added(_) => section.wrapping_add(each * self.cell(column)),
        }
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
    unsafe fn slice(&self, place: Place, column: &Cells) -> Option<&'a [u8]> {
        // SAFETY: each cell of these types has two offsets.
        let bytes = unsafe { column.bytes(self.within(place, column, column.offsets, 4)) };
        if bytes.is_empty() { self.is_present(column).then_some(&[]) } else { Some(bytes) }
    }

    #[inline(always)]
    pub(crate) fn bytes(&self, place: Place) -> Option<&'a [u8]> {
        // SAFETY: they are.
        unsafe { self.slice(place, &self.column(place).bytes) }
    }

    #[inline(always)]
    pub(crate) fn text(&self, place: Place) -> Option<&'a str> {
        // SAFETY: cells of text are valid UTF-8.
        unsafe {
            self.slice(place, &self.column(place).text).map(|bytes| std::str::from_utf8_unchecked(bytes))
        }
    }

    #[inline(always)]
    pub(crate) fn number(&self, place: Place) -> Option<i64> {
        let column = &self.column(place).number;
        // SAFETY: a column of this type has eight bytes for each cell; they may be unaligned.
        match i64::from_le(unsafe { ptr::read_unaligned(self.within(place, column, column.data, 8).cast()) })
        {
            0 => self.is_present(column).then_some(0),
            number => Some(number),
        }
    }

    /// The payload, asked for.
    #[cfg(target_family = "wasm")]
    pub(crate) fn payload(&self) -> Result<std::borrow::Cow<'a, [u8]>, Error> {
        super::imports::payload((self.first + self.nth) as u32).map(std::borrow::Cow::Owned)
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
