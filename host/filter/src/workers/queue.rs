//! Work for several threads, which sleep at once when there is none.
//!
//! The channels of crossbeam yield the processor a few times first. Beside a busy process,
//! however nice, a thread that has yielded stays away for a tick of the scheduler, and cannot be woken.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// First in, first out. Its users bound it.
pub(super) struct Queue<T> {
    items: Mutex<VecDeque<T>>,
    filled: Condvar,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        Self { items: Mutex::default(), filled: Condvar::new() }
    }

    pub(super) fn put(&self, item: T) {
        self.items.lock().push_back(item);
        self.filled.notify_one();
    }

    /// `None` if nothing has come within this time.
    pub(super) fn take(&self, timeout: Duration) -> Option<T> {
        let mut items = self.items.lock();
        self.filled.wait_while_for(&mut items, |items| items.is_empty(), timeout);
        items.pop_front()
    }

    pub(super) fn len(&self) -> usize {
        self.items.lock().len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.lock().is_empty()
    }
}
