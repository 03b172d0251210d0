//! Per-group locks that serialize registrations.
//!
//! Whether an upload may replace the active version depends on which version is active. Without the lock,
//! uploads that were admitted at the same time would replace each other in the order in which their
//! compilations end.

use std::collections::HashSet;

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub(super) struct GroupLocks {
    /// The groups with a registration in progress, as `topic@group`.
    busy: Mutex<HashSet<String>>,
    freed: Condvar,
}

/// Exclusive access to one group's registration, released on drop.
pub(super) struct GroupGuard<'a> {
    locks: &'a GroupLocks,
    group: &'a str,
}

impl GroupLocks {
    /// Locks a group, or returns `None` if it has a registration in progress.
    pub(super) fn try_lock<'a>(&'a self, group: &'a str) -> Option<GroupGuard<'a>> {
        let is_free = self.busy.lock().insert(group.to_owned());
        is_free.then(|| GroupGuard { locks: self, group })
    }

    /// Locks a group, blocking until it has no registration in progress.
    pub(super) fn lock<'a>(&'a self, group: &'a str) -> GroupGuard<'a> {
        let mut busy = self.busy.lock();
        while !busy.insert(group.to_owned()) {
            self.freed.wait(&mut busy);
        }
        GroupGuard { locks: self, group }
    }
}

impl Drop for GroupGuard<'_> {
    fn drop(&mut self) {
        self.locks.busy.lock().remove(self.group);
        self.locks.freed.notify_all();
    }
}
