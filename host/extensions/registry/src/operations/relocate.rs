//! Renaming of stored file paths when the plugin directory has another name than at the last start.
//!
//! Release 33351de stored the target of a linked directory. Under the link's name, each file would conflict with itself.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::entry::Entry;
use crate::records::Origin;
use crate::state::State;

/// Moves what is known about files to `directory`, if that is a link or another name of their directory. A link may
/// have led anywhere before.
pub(crate) fn relocate(state: &State, directory: &Path) -> io::Result<()> {
    let Some(loader) = &state.loader else { return Ok(()) };
    let target = fs::canonicalize(directory)?;
    let renamed = |path: &Path| -> Option<PathBuf> {
        let parent = path.parent().filter(|parent| *parent != directory)?;
        let is_same = target != directory || fs::canonicalize(parent).is_ok_and(|parent| parent == target);
        is_same.then_some(directory.join(path.file_name()?))
    };
    let mut writer = state.lock();
    let table = state.table.load();
    for old in table.entries() {
        let mut entry = Entry::clone(old);
        for record in entry.registration.previous.iter_mut().chain([&mut entry.registration.active]) {
            if let Origin::File(path) = &mut record.origin
                && let Some(new) = renamed(path)
            {
                *path = new;
            }
        }
        if entry.registration != old.registration {
            loader.store.write_registration(&entry.registration)?;
            writer.edit(|table| table.put(entry));
        }
    }
    if writer.files.rename(renamed) { writer.files.save(&loader.store) } else { Ok(()) }
}
