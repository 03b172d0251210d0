//! Thread-local log context, which is attached to the lines that extensions write on that thread.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use super::one_line;

thread_local! {
    static NOW: RefCell<Option<About>> = const { RefCell::new(None) };
}

/// A caller-supplied description of the current extension calls. Clones share the text.
#[derive(Clone, Debug)]
pub struct About(Arc<str>);

impl About {
    /// Creates a context from one line of text. Control characters are escaped.
    pub fn new(text: &str) -> Self {
        Self(one_line(text).into())
    }

    /// Makes this the thread's context until another one replaces it. Intended for threads that only call
    /// extensions: it is never cleared, so it costs one comparison per batch.
    pub fn begin(&self) {
        NOW.with_borrow_mut(|now| {
            if !now.as_ref().is_some_and(|now| Arc::ptr_eq(&now.0, &self.0)) {
                *now = Some(self.clone());
            }
        });
    }

    /// Returns the thread's context, if one was set.
    pub fn now() -> Option<Arc<str>> {
        NOW.with_borrow(|now| now.as_ref().map(|about| Arc::clone(&about.0)))
    }
}

impl fmt::Display for About {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
