//! Thread-local log context, which is attached to the lines that extensions write on that thread.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use super::one_line;

thread_local! {
    static CURRENT: RefCell<Option<LogContext>> = const { RefCell::new(None) };
}

/// A caller-supplied description of the current extension calls. Clones share the text.
#[derive(Clone, Debug)]
pub struct LogContext(Arc<str>);

impl LogContext {
    /// Creates a context from one line of text. Control characters are escaped.
    pub fn new(text: &str) -> Self {
        Self(one_line(text).into())
    }

    /// Makes this the thread's context until another one replaces it. Intended for threads that only call
    /// extensions: it is never cleared, so it costs one comparison per batch.
    pub fn enter(&self) {
        CURRENT.with_borrow_mut(|current| {
            if !current.as_ref().is_some_and(|current| Arc::ptr_eq(&current.0, &self.0)) {
                *current = Some(self.clone());
            }
        });
    }

    /// Returns the text of the thread's context, which stays valid until another context is entered.
    #[inline]
    pub(crate) fn current_text() -> *const str {
        CURRENT.with_borrow(|current| {
            current.as_ref().map_or("" as *const str, |context| Arc::as_ptr(&context.0))
        })
    }

    /// Returns the thread's context, if one was set.
    pub fn current() -> Option<Arc<str>> {
        CURRENT.with_borrow(|current| current.as_ref().map(|context| Arc::clone(&context.0)))
    }
}

impl fmt::Display for LogContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
