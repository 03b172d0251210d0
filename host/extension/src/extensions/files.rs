//! Status of files in the plugin directory: which must be reloaded, and which are present but inactive.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::MutexGuard;

use super::durable::Taken;
use super::info::RefusedFile;
use super::table::{Entry, Origin};
use super::{Books, Extensions};

impl Extensions {
    /// Returns the inactive files in the plugin directory, with the reason: files that were rejected, and
    /// files whose class has since been removed or replaced. Checks on disk that the latter still exist.
    pub fn refused(&self) -> Vec<RefusedFile> {
        let (mut files, passed) = {
            let books = self.books.lock();
            let refused: Vec<_> = books.refused.values().map(|rejection| rejection.file.clone()).collect();
            let taken = books.files.iter().filter(|(path, _)| !books.refused.contains_key(*path));
            let passed = taken.filter_map(|(path, taken)| {
                let removed = books.removed.get(&taken.class).copied();
                self.passed_over(path, taken, removed)
            });
            (refused, passed.collect::<Vec<_>>())
        };
        // The watcher will soon notice a deleted file. Check without the lock, so that a stalled disk blocks
        // only this caller.
        files.extend(passed.into_iter().filter(|file| file.path.exists()));
        files.sort_by(|a, b| a.path.cmp(&b.path));
        files
    }

    /// Describes a file that was loaded but whose artifact is no longer active.
    fn passed_over(&self, path: &Path, taken: &Taken, removed: Option<SystemTime>) -> Option<RefusedFile> {
        let class = &taken.class;
        let (reason, since) = match self.entry(class) {
            // The file is about to be reloaded; see `forget_digest`.
            _ if taken.sha256.is_empty() => return None,
            None => {
                let reason =
                    format!("{class} was removed; to restore it, copy the file in again or touch it");
                (reason, removed.unwrap_or(self.opened_at))
            }
            Some(entry) => {
                let in_force = &entry.registration.in_force;
                let Origin::Upload(from) = &in_force.origin else { return None };
                if in_force.checksums.sha256 == taken.sha256 {
                    return None;
                }
                let reason = format!(
                    "{class} was replaced by an upload ({from}); to restore this version, delete the \
                         file and copy it in again"
                );
                (reason, in_force.since)
            }
        };
        Some(RefusedFile { path: path.to_owned(), class: Some(class.clone()), reason, since })
    }

    /// Records that a file was rewritten while weir was watching.
    ///
    /// If its class was removed, the file is reloaded even with the same content, because copying it in shows
    /// that the operator wants it active. A rewrite does not revert an upload, because a mounted volume is
    /// rewritten entirely when any of its files changes. If the file is rejected, the rejection is logged
    /// again.
    pub(crate) fn file_rewritten(&self, path: &Path) {
        let mut books = self.books.lock();
        if let Some(refused) = books.refused.get_mut(path) {
            refused.sha256 = None;
        }
        if let Some(taken) = books.files.get_mut(path)
            && self.entry(&taken.class).is_none()
        {
            taken.sha256.clear();
        }
    }

    /// Clears a file's rejection, because the file is now valid, deleted, or rejected for another reason.
    pub(super) fn forgive_file(&self, books: &mut MutexGuard<'_, Books>, path: &Path) {
        if books.refused.remove(path).is_none() {
            return;
        }
        let of_it = |entry: &&Arc<Entry>| {
            entry.last_error.as_ref().is_some_and(|last| last.file.as_deref() == Some(path))
        };
        let table = self.table.load();
        for entry in table.entries.values().filter(of_it) {
            let entry = Entry { last_error: None, ..Entry::clone(entry) };
            self.edit(books, |table| table.put(entry));
        }
    }

    /// Records that a file was deleted. A new file at this path is loaded whatever its content.
    pub(crate) fn forget_digest(&self, path: &Path) {
        let mut books = self.books.lock();
        self.forgive_file(&mut books, path);
        if let Some(taken) = books.files.get_mut(path) {
            taken.sha256.clear();
        }
    }

    /// Returns the rejected files that may be accepted after another change.
    pub(crate) fn waiting_files(&self) -> Vec<PathBuf> {
        let books = self.books.lock();
        books.refused.iter().filter(|(_, refused)| refused.depends).map(|(path, _)| path.clone()).collect()
    }

    /// Returns the files that were loaded or rejected, or that provide an active version.
    pub(crate) fn known_files(&self) -> BTreeSet<PathBuf> {
        let books = self.books.lock();
        let table = self.table.load();
        let origins = table.entries.values().filter_map(|entry| entry.origin_file());
        let noted = books.files.keys().chain(books.refused.keys()).map(PathBuf::as_path);
        noted.chain(origins).map(Path::to_owned).collect()
    }
}
