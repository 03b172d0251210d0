//! One message of a native batch. Its slots stay in the host's memory.

use std::borrow::Cow;

use abi_stable::std_types::RSlice;

use super::v1_0::{Slot, Value};
use crate::field::{Fields, Place};
use crate::verdict::Error;

/// The source of payloads that are not included in the batch.
pub(super) trait Ask {
    fn payload(&self, row: u32) -> Result<&[u8], Error>;
}

/// The columns of the fields declared in `READS`, copied to the stack for the row loop. There the compiler
/// knows that nothing else modifies them and can keep them in registers.
pub(crate) struct Declared<'a>([&'a [Slot<'a>]; Fields::MAX]);

impl<'a> Declared<'a> {
    /// Copies the first `fields` columns.
    #[inline(always)]
    pub(super) fn new(columns: &'a [RSlice<'a, Slot<'a>>], fields: usize) -> Self {
        let mut declared: [&[Slot<'_>]; Fields::MAX] = [&[]; Fields::MAX];
        for (to, from) in declared[..fields].iter_mut().zip(&columns[..fields]) {
            *to = from.as_slice();
        }
        Self(declared)
    }
}

/// A row of a batch.
pub(crate) struct Row<'a> {
    columns: &'a [RSlice<'a, Slot<'a>>],
    declared: &'a Declared<'a>,
    index: u32,
    batch: &'a dyn Ask,
}

impl<'a> Row<'a> {
    /// Creates a view of row `index`.
    ///
    /// # Safety
    /// Every column must be longer than `index`, and `declared` must have been created from `columns`.
    #[inline(always)]
    pub(super) unsafe fn new(
        columns: &'a [RSlice<'a, Slot<'a>>],
        declared: &'a Declared<'a>,
        index: u32,
        batch: &'a dyn Ask,
    ) -> Self {
        Self { columns, declared, index, batch }
    }

    #[inline(always)]
    fn value(&self, place: Place) -> Value<'a> {
        let column = match place {
            Place::Declared(slot) | Place::Property(slot) => self.declared.0[slot],
            Place::Added(slot) => self.columns[slot].as_slice(),
        };
        debug_assert!((self.index as usize) < column.len());
        // SAFETY: the caller of `new` guarantees that the index is within every column.
        unsafe { column.get_unchecked(self.index as usize) }.value()
    }

    #[inline(always)]
    pub(crate) fn text(&self, place: Place) -> Option<&'a str> {
        if let Value::Text(text) = self.value(place) { Some(text) } else { None }
    }

    #[inline(always)]
    pub(crate) fn bytes(&self, place: Place) -> Option<&'a [u8]> {
        match self.value(place) {
            Value::Bytes(bytes) => Some(bytes),
            Value::Text(text) => Some(text.as_bytes()),
            Value::Missing | Value::Number(_) | Value::Flag(_) => None,
        }
    }

    #[inline(always)]
    pub(crate) fn number(&self, place: Place) -> Option<i64> {
        if let Value::Number(number) = self.value(place) { Some(number) } else { None }
    }

    /// Fetches the payload from the host.
    pub(crate) fn payload(&self) -> Result<Cow<'a, [u8]>, Error> {
        self.batch.payload(self.index).map(Cow::Borrowed)
    }
}
