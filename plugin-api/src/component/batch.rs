//! Reader for the columnar batch that the host passes to `filter.judge` (see `wit/weir.wit`).
//!
//! The host guarantees that offsets are in range and text is UTF-8, and a component is sandboxed, so these
//! checks are not repeated here.

use std::ptr;

use crate::field::{Field, Fields, Place};
use crate::verdict::Error;

/// The layout version that this crate reads.
const LAYOUT: u16 = 1;
const HEADER: usize = 16;
const DESCRIPTOR: usize = 16;

/// Column types. No field of this minor version is a bool.
const BYTES: u8 = 1;
const UTF8: u8 = 2;
const I64: u8 = 3;

const CONSTANT: u8 = 1;
const ALL_PRESENT: u8 = 2;

/// A column's cells for each type. Reading it as the wrong type yields only missing cells.
#[derive(Clone, Copy)]
struct Column {
    bytes: Cells,
    text: Cells,
    number: Cells,
}

/// The cells of a column. All cells are read the same way, without a branch. A missing cell is empty or 0, so
/// the presence bit is checked only for such values. In WebAssembly, each branch and each value that is live
/// in a loop costs several times as much as in native code.
#[derive(Clone, Copy)]
struct Cells {
    /// Mask that maps a row number to its cell: 0 if one cell represents all rows. Declared properties, which
    /// are read most often, have offsets and data for every row regardless of the mask.
    mask: u32,
    /// The presence bitmap. Null if all cells are present.
    presence: *const u8,
    offsets: *const u8,
    data: *const u8,
}

/// The bytes of one missing cell, valid for every type.
const NOTHING: *const u8 = [0; 8].as_ptr();
const MISSING: Cells = Cells { mask: 0, presence: NOTHING, offsets: NOTHING, data: NOTHING };

/// A column that the batch does not contain: the field is missing in every message.
const ABSENT: Column = Column { bytes: MISSING, text: MISSING, number: MISSING };

/// The batch that is being evaluated, with its columns indexed by slot.
pub(crate) struct Batch {
    len: u32,
    columns: Vec<Column>,
    /// The declared fields, which occupy the first slots. Each has a buffer for expanding a constant or
    /// absent column to one cell per row.
    declared: Vec<(Field, Vec<u8>)>,
}

/// The columns of the fields declared in `READS`, copied to the stack for the row loop. There the compiler
/// knows that nothing else modifies them and can keep them in registers.
pub(crate) struct Declared([Column; Fields::MAX]);

impl Batch {
    /// Creates an empty batch for a filter that reads `fields`.
    pub(crate) fn new(fields: &Fields) -> Self {
        let declared = fields.declared().iter().map(|field| (*field, Vec::new())).collect();
        Self { len: 0, columns: vec![ABSENT; fields.len()], declared }
    }

    /// Reads the header and the column descriptors.
    ///
    /// # Errors
    /// Fails if the layout version is unknown, which means that the host has a different major version, or if
    /// the length does not match the header.
    ///
    /// # Safety
    /// `bytes` and `len` must describe a valid batch, which must stay valid while rows are read.
    #[inline]
    pub(crate) unsafe fn read(&mut self, bytes: *const u8, len: usize) -> Result<(), Error> {
        // SAFETY: a valid batch has a header and the stated number of descriptors, whose offsets are in
        // range.
        unsafe {
            if len < HEADER || read_u16(bytes) != LAYOUT {
                return Err(Error::new("this extension does not support the batch's layout version"));
            }
            let columns = usize::from(read_u16(bytes.add(2)));
            self.len = read_u32(bytes.add(4));
            if read_u32(bytes.add(8)) as usize != len {
                return Err(Error::new("the batch's length does not match its header"));
            }
            self.columns.fill(ABSENT);
            for column in 0..columns {
                let at = bytes.add(HEADER + DESCRIPTOR * column);
                let slot = usize::from(read_u16(at));
                // Ignore slots that were not requested; a later minor version may add some.
                if let Some(target) = self.columns.get_mut(slot) {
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
                        BYTES => target.bytes = cells,
                        UTF8 => (target.bytes, target.text) = (cells, cells),
                        I64 => target.number = cells,
                        _ => {}
                    }
                }
            }
            for ((field, buffer), Column { text, number, .. }) in
                self.declared.iter_mut().zip(&mut self.columns)
            {
                match field {
                    Field::Property(_) if text.mask == 0 => text.repeat_text(self.len, buffer),
                    Field::Number(_) if number.mask == 0 => number.repeat_number(self.len, buffer),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Returns the number of messages.
    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    /// Copies the first `fields` columns, which belong to the declared fields.
    #[inline(always)]
    pub(crate) fn declared(&self, fields: usize) -> Declared {
        let mut declared = [ABSENT; Fields::MAX];
        for (to, from) in declared[..fields].iter_mut().zip(&self.columns) {
            *to = *from;
        }
        Declared(declared)
    }

    /// Returns row `first + nth` of the most recently read batch. The two terms are separate so that the
    /// offset shared by several rows is added only once.
    ///
    /// # Safety
    /// The row must exist.
    #[inline(always)]
    pub(crate) unsafe fn row<'a>(&'a self, declared: &'a Declared, first: usize, nth: usize) -> Row<'a> {
        Row { batch: self, declared, first, nth }
    }
}

impl Cells {
    /// Copies the first cell `n` times into `buffer` and reads from there afterwards.
    ///
    /// # Safety
    /// The column must have a text cell.
    #[cold]
    unsafe fn repeat_text(&mut self, n: u32, buffer: &mut Vec<u8>) {
        // SAFETY: the caller guarantees a text cell.
        let text = unsafe { self.bytes(self.offsets) };
        // This panics if the result is too large for the offsets.
        let data = text.repeat(n as usize);
        *buffer = (0..=n).flat_map(|row| (row * text.len() as u32).to_le_bytes()).chain(data).collect();
        (self.offsets, self.data) = (buffer.as_ptr(), buffer[4 * (n as usize + 1)..].as_ptr());
    }

    /// Like [`repeat_text`](Self::repeat_text), for a number.
    #[cold]
    unsafe fn repeat_number(&mut self, n: u32, buffer: &mut Vec<u8>) {
        // SAFETY: the caller guarantees a number cell.
        *buffer = unsafe { std::slice::from_raw_parts(self.data, 8) }.repeat(n as usize);
        self.data = buffer.as_ptr();
    }

    /// Returns the bytes of one cell.
    ///
    /// # Safety
    /// `offsets` must point to the two offsets of one of this column's cells, which must be bytes or text.
    #[inline(always)]
    unsafe fn bytes<'a>(&self, offsets: *const u8) -> &'a [u8] {
        // SAFETY: offsets are in range.
        unsafe {
            let (start, end) = (read_u32(offsets) as usize, read_u32(offsets.add(4)) as usize);
            let bytes = self.data.add(start);
            // Without this hint, the resulting `Option` would need a null check for every cell.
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

    /// Returns the index of this row's cell in a column.
    #[inline(always)]
    fn cell(&self, column: &Cells) -> usize {
        (self.first + self.nth) & column.mask as usize
    }

    /// Returns the address of this row's cell in a section with `cell_size` bytes per cell.
    #[inline(always)]
    fn cell_address(&self, place: Place, column: &Cells, section: *const u8, cell_size: usize) -> *const u8 {
        match place {
            Place::Property(_) => {
                section.wrapping_add(cell_size * self.first).wrapping_add(cell_size * self.nth)
            }
            Place::Declared(_) | Place::Added(_) => section.wrapping_add(cell_size * self.cell(column)),
        }
    }

    #[inline(always)]
    fn is_present(&self, column: &Cells) -> bool {
        let cell = self.cell(column);
        // SAFETY: a presence bitmap has one bit per cell.
        column.presence.is_null() || unsafe { *column.presence.add(cell >> 3) } >> (cell & 7) & 1 != 0
    }

    /// Returns this row's bytes in a column, or `None` if the cell is missing.
    ///
    /// # Safety
    /// The cells must be bytes or text.
    #[inline(always)]
    unsafe fn slice(&self, place: Place, column: &Cells) -> Option<&'a [u8]> {
        // SAFETY: each cell of these types has two offsets.
        let bytes = unsafe { column.bytes(self.cell_address(place, column, column.offsets, 4)) };
        if bytes.is_empty() { self.is_present(column).then_some(&[]) } else { Some(bytes) }
    }

    #[inline(always)]
    pub(crate) fn bytes(&self, place: Place) -> Option<&'a [u8]> {
        // SAFETY: `Column::bytes` holds only cells of bytes or text.
        unsafe { self.slice(place, &self.column(place).bytes) }
    }

    #[inline(always)]
    pub(crate) fn text(&self, place: Place) -> Option<&'a str> {
        // SAFETY: text cells are valid UTF-8.
        unsafe {
            self.slice(place, &self.column(place).text).map(|bytes| std::str::from_utf8_unchecked(bytes))
        }
    }

    #[inline(always)]
    pub(crate) fn number(&self, place: Place) -> Option<i64> {
        let column = &self.column(place).number;
        // SAFETY: a number column has eight bytes per cell; the read is unaligned.
        match i64::from_le(unsafe {
            ptr::read_unaligned(self.cell_address(place, column, column.data, 8).cast())
        }) {
            0 => self.is_present(column).then_some(0),
            number => Some(number),
        }
    }

    /// Fetches the payload from the host.
    #[cfg(target_family = "wasm")]
    pub(crate) fn payload(&self) -> Result<std::borrow::Cow<'a, [u8]>, Error> {
        super::imports::payload((self.first + self.nth) as u32).map(std::borrow::Cow::Owned)
    }
}

#[inline(always)]
unsafe fn read_u16(at: *const u8) -> u16 {
    // SAFETY: the caller guarantees two readable bytes; the read is unaligned.
    u16::from_le(unsafe { ptr::read_unaligned(at.cast()) })
}

#[inline(always)]
unsafe fn read_u32(at: *const u8) -> u32 {
    // SAFETY: the caller guarantees four readable bytes; the read is unaligned.
    u32::from_le(unsafe { ptr::read_unaligned(at.cast()) })
}

#[cfg(test)]
mod tests;
