//! Values on their way into a comparison.
//!
//! The library boxes every value that it owns. Most conditions compare a string or an integer of the message with a
//! constant, which needs no allocation.

use std::ops::Deref;

use cel::common::types::{CelInt, CelString};
use cel::common::value::{CowVal, Val};

/// A value, which is not boxed if it is a string or an integer without a note.
pub(crate) enum Operand<'a> {
    Text(CelString<'a>),
    Int(CelInt),
    Other(CowVal<'a, 'a>),
}

impl<'a> Operand<'a> {
    /// Returns it as the library's functions take it.
    pub(crate) fn boxed(self) -> CowVal<'a, 'a> {
        match self {
            Self::Text(text) => CowVal::owned(text),
            Self::Int(number) => CowVal::owned(number),
            Self::Other(value) => value,
        }
    }
}

impl<'a> Deref for Operand<'a> {
    type Target = dyn Val + 'a;

    #[inline]
    fn deref(&self) -> &Self::Target {
        match self {
            Self::Text(text) => text,
            Self::Int(number) => number,
            Self::Other(value) => &**value,
        }
    }
}

impl<'a> From<CowVal<'a, 'a>> for Operand<'a> {
    #[inline]
    fn from(value: CowVal<'a, 'a>) -> Self {
        Self::Other(value)
    }
}
