//! The stack on which extensions run, because the caller's may be too small.

use std::cell::Cell;

use corosensei::stack::DefaultStack;

use crate::error::{Error, ErrorKind};

/// A component may use 512 KiB, and the deepest expression needs several MiB in an unoptimised build. Untouched pages
/// cost no memory.
const STACK_BYTES: usize = 16 << 20;

thread_local! {
    /// Kept between calls, because mapping a stack takes longer than evaluating a message.
    static SPARE: Cell<Option<DefaultStack>> = const { Cell::new(None) };
}

/// Runs work that may call or configure an extension. It stays on the calling thread.
pub(crate) fn on_own_stack<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    let mut stack = match SPARE.try_with(Cell::take) {
        Ok(Some(stack)) => stack,
        Ok(None) | Err(_) => DefaultStack::new(STACK_BYTES).map_err(|error| {
            Error::new(ErrorKind::Io, format!("cannot allocate a stack for extensions: {error}"))
        })?,
    };
    let result = corosensei::on_stack(&mut stack, work);
    // This fails only while the thread exits.
    let _ = SPARE.try_with(|spare| spare.set(Some(stack)));
    result
}
