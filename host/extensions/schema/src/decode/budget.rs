//! The limit on the work for one message.

use super::{Decoded, Value};

/// Maximum cost of one message. A step is one value, one operation, or [`BYTES_PER_STEP`] bytes of text.
pub const MAX_STEPS: usize = 250_000;

/// See [`MAX_STEPS`].
pub const BYTES_PER_STEP: usize = 64;

/// The number of a schema's fields that one step can pass over.
pub(super) const FIELDS_PER_STEP: usize = 16;

/// The steps that a message has cost. Skipping a value that is not selected is free.
#[derive(Clone, Copy, Debug, Default)]
pub struct Budget {
    /// Exceeds [`MAX_STEPS`] once the budget is exhausted.
    pub spent: usize,
}

impl Budget {
    #[inline]
    pub(super) fn charge(&mut self, steps: usize) -> Decoded<()> {
        self.spent = self.spent.saturating_add(steps);
        if self.spent > MAX_STEPS {
            return Err(format!("decoding needs more than {MAX_STEPS} steps").into());
        }
        Ok(())
    }

    /// Pays for text that is built from decoded values.
    ///
    /// # Errors
    /// Fails if that exhausts the budget.
    #[inline]
    pub fn charge_text(&mut self, bytes: usize) -> Decoded<()> {
        self.charge(bytes / BYTES_PER_STEP)
    }

    /// Pays for a value, without its items.
    #[inline]
    pub(super) fn keep<'a>(&mut self, value: Value<'a>) -> Decoded<Value<'a>> {
        self.charge(1 + value.own_bytes() / BYTES_PER_STEP)?;
        Ok(value)
    }
}
