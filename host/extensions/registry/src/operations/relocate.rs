//! A start with another plugin directory than the last one, or with another name of it.
//!
//! A file that has the bytes of an earlier one takes over its record, so it reverts no upload, rollback or removal. The
//! other files of the earlier directory count as deleted.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::automatic::keep_up;
use crate::checksums::digest_of;
use crate::entry::Entry;
use crate::loader::read_artifact;
use crate::records::Origin;
use crate::state::State;

/// Makes `directory` the plugin directory, before its `artifacts` are loaded.
pub(crate) fn relocate<'a>(
    state: &State,
    directory: &Path,
    artifacts: impl Iterator<Item = &'a PathBuf>,
) -> io::Result<()> {
    let Some(loader) = &state.loader else { return Ok(()) };
    let mut earlier = state.lock().files.set_directory(directory);
    let mut moves = BTreeMap::new();
    for path in artifacts {
        if earlier.is_empty() {
            break;
        }
        // The scan reports a file that cannot be read.
        let Ok(bytes) = read_artifact(path, loader.options.max_artifact_size) else { continue };
        let sha256 = digest_of(&bytes);
        if let Some(index) = earlier.iter().position(|(_, record)| record.sha256 == sha256) {
            moves.insert(earlier.remove(index).0, path.clone());
        }
    }
    if moves.is_empty() {
        return Ok(());
    }
    keep_up(state, |draft| {
        let table = Arc::clone(&draft.base.classes);
        for old in table.entries() {
            let mut entry = Entry::clone(old);
            for record in entry.registration.previous.iter_mut().chain([&mut entry.registration.active]) {
                if let Origin::File(path) = &mut record.origin
                    && let Some(new) = moves.get(path)
                {
                    path.clone_from(new);
                }
            }
            if entry.registration != old.registration {
                draft.set(entry);
            }
        }
    });
    let mut writer = state.lock();
    writer.files.rename(&moves);
    writer.files.save(&loader.store)
}
