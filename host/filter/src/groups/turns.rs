//! Per-group locks that serialize registrations.
//!
//! Whether an upload may replace the active version depends on which version is active. Without the lock,
//! uploads that were admitted at the same time would replace each other in the order in which their
//! compilations end.

use std::collections::HashSet;

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub(super) struct Turns {
    /// The groups with a registration in progress, as `topic@group`.
    busy: Mutex<HashSet<String>>,
    freed: Condvar,
}

/// Exclusive access to one group's registration, released on drop.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    group: &'a str,
}

impl Turns {
    /// Locks a group, or returns `None` if it has a registration in progress.
    pub(super) fn try_take<'a>(&'a self, group: &'a str) -> Option<Turn<'a>> {
        let is_free = self.busy.lock().insert(group.to_owned());
        is_free.then(|| Turn { turns: self, group })
    }

    /// Locks a group, blocking until it has no registration in progress.
    pub(super) fn take<'a>(&'a self, group: &'a str) -> Turn<'a> {
        let mut busy = self.busy.lock();
        while !busy.insert(group.to_owned()) {
            self.freed.wait(&mut busy);
        }
        Turn { turns: self, group }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.turns.busy.lock().remove(self.group);
        self.turns.freed.notify_all();
    }
}
