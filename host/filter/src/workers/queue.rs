//! Work for several threads, which sleep at once when there is none.
//!
//! The channels of crossbeam yield the processor a few times first. Beside a busy process,
//! however nice, a thread that has yielded stays away for a tick of the scheduler, and cannot be woken.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// First in, first out. Its users bound it.
pub(super) struct Queue<T> {
    line: Mutex<Line<T>>,
    filled: Condvar,
}

struct Line<T> {
    items: VecDeque<T>,
    /// Threads that wait for one.
    n_takers: usize,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        Self { line: Mutex::new(Line { items: VecDeque::new(), n_takers: 0 }), filled: Condvar::new() }
    }

    pub(super) fn put(&self, item: T) {
        self.line.lock().items.push_back(item);
        self.filled.notify_one();
    }

    /// `None` if nothing has come within this time.
    pub(super) fn take(&self, timeout: Duration) -> Option<T> {
        let mut line = self.line.lock();
        line.n_takers += 1;
        self.filled.wait_while_for(&mut line, |line| line.items.is_empty(), timeout);
        line.n_takers -= 1;
        line.items.pop_front()
    }

    /// Whether one more item would be taken at once.
    pub(super) fn has_taker(&self) -> bool {
        let line = self.line.lock();
        line.n_takers > line.items.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.line.lock().items.is_empty()
    }
}
