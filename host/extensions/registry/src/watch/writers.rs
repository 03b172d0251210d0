//! The files that have been written and not closed yet, according to file system events.
//!
//! The loader asks the system whether a file is open for writing, but only the file's owner gets an answer.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use notify::Event;
use notify::event::{AccessKind, AccessMode, EventKind, ModifyKind};
use parking_lot::Mutex;

/// How long a file counts as open after a write. Setting its time or size by its path looks like a write, and closes nothing.
const MAX_PAUSE: Duration = Duration::from_secs(5 * 60);

/// The names of those files in the plugin directory, each with the time of its last write.
#[derive(Default)]
pub(super) struct Writers(Mutex<HashMap<OsString, Instant>>);

impl Writers {
    pub(super) fn record(&self, event: &Event) {
        let (mut open, names) = (self.0.lock(), event.paths.iter().filter_map(|path| path.file_name()));
        match event.kind {
            _ if event.need_rescan() => open.clear(),
            // Only Linux reports that a file is closed.
            EventKind::Modify(ModifyKind::Data(_)) if cfg!(target_os = "linux") => {
                open.extend(names.map(|name| (name.to_owned(), Instant::now())));
            }
            EventKind::Access(AccessKind::Close(AccessMode::Write))
            | EventKind::Remove(_)
            | EventKind::Modify(ModifyKind::Name(_)) => names.for_each(|name| _ = open.remove(name)),
            _ => {}
        }
    }

    /// Returns whether a file is open for writing, and the system does not tell the loader so.
    pub(super) fn has(&self, path: &Path) -> bool {
        path.file_name()
            .is_some_and(|name| self.0.lock().get(name).is_some_and(|at| at.elapsed() < MAX_PAUSE))
            && File::open(path).is_ok_and(|file| weir_runtime::is_open_for_writing(&file).is_none())
    }
}
