//! Locks by name, which serialize slow work on one library or group.

use std::collections::HashSet;

use parking_lot::{Condvar, Mutex};

/// One lock for each name.
#[derive(Default)]
pub struct NameLocks {
    busy: Mutex<HashSet<String>>,
    freed: Condvar,
}

/// Exclusive access to one name, released on drop.
pub struct NameGuard<'a> {
    locks: &'a NameLocks,
    name: &'a str,
}

impl NameLocks {
    /// Locks a name, or returns `None` if it is already locked.
    pub fn try_lock<'a>(&'a self, name: &'a str) -> Option<NameGuard<'a>> {
        let is_free = self.busy.lock().insert(name.to_owned());
        is_free.then(|| NameGuard { locks: self, name })
    }

    /// Locks a name, blocking until it is free.
    pub fn lock<'a>(&'a self, name: &'a str) -> NameGuard<'a> {
        let mut busy = self.busy.lock();
        while !busy.insert(name.to_owned()) {
            self.freed.wait(&mut busy);
        }
        NameGuard { locks: self, name }
    }
}

impl Drop for NameGuard<'_> {
    fn drop(&mut self) {
        self.locks.busy.lock().remove(self.name);
        self.locks.freed.notify_all();
    }
}
