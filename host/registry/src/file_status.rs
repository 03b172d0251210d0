//! Status of files in the plugin directory: which must be reloaded, and which are present but inactive.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::MutexGuard;

use super::info::RejectedFile;
use super::persistence::FileRecord;
use super::table::{Entry, Origin};
use super::{Registry, WriterState};

impl Registry {
    /// Returns the inactive files in the plugin directory, with the reason: files that were rejected, and
    /// files whose class has since been removed or replaced. Checks on disk that the latter still exist.
    pub fn rejected_files(&self) -> Vec<RejectedFile> {
        let (mut files, superseded) = {
            let writer = self.writer.lock();
            let rejected_files: Vec<_> =
                writer.rejected_files.values().map(|rejection| rejection.file.clone()).collect();
            let record = writer.files.iter().filter(|(path, _)| !writer.rejected_files.contains_key(*path));
            let superseded = record.filter_map(|(path, record)| {
                let removed = writer.removed.get(&record.class).copied();
                self.superseded_file(path, record, removed)
            });
            (rejected_files, superseded.collect::<Vec<_>>())
        };
        // The watcher will soon notice a deleted file. Check without the lock, so that a stalled disk blocks
        // only this caller.
        files.extend(superseded.into_iter().filter(|file| file.path.exists()));
        files.sort_by(|a, b| a.path.cmp(&b.path));
        files
    }

    /// Describes a file that was loaded but whose artifact is no longer active.
    fn superseded_file(
        &self,
        path: &Path,
        record: &FileRecord,
        removed: Option<SystemTime>,
    ) -> Option<RejectedFile> {
        let class = &record.class;
        let (reason, since) = match self.entry(class) {
            // The file is about to be reloaded; see `forget_digest`.
            _ if record.sha256.is_empty() => return None,
            None => {
                let reason =
                    format!("{class} was removed; to restore it, copy the file in again or touch it");
                (reason, removed.unwrap_or(self.opened_at))
            }
            Some(entry) => {
                let active = &entry.registration.active;
                let Origin::Upload(from) = &active.origin else { return None };
                if active.checksums.sha256 == record.sha256 {
                    return None;
                }
                let reason = format!(
                    "{class} was replaced by an upload ({from}); to restore this version, delete the \
                         file and copy it in again"
                );
                (reason, active.since)
            }
        };
        Some(RejectedFile { path: path.to_owned(), class: Some(class.clone()), reason, since })
    }

    /// Records that a file was rewritten while weir was watching.
    ///
    /// If its class was removed, the file is reloaded even with the same content, because copying it in shows
    /// that the operator wants it active. A rewrite does not revert an upload, because a mounted volume is
    /// rewritten entirely when any of its files changes. If the file is rejected, the rejection is logged
    /// again.
    pub(crate) fn file_rewritten(&self, path: &Path) {
        let mut writer = self.writer.lock();
        if let Some(rejection) = writer.rejected_files.get_mut(path) {
            rejection.sha256 = None;
        }
        if let Some(record) = writer.files.get_mut(path)
            && self.entry(&record.class).is_none()
        {
            record.sha256.clear();
        }
    }

    /// Clears a file's rejection, because the file is now valid, deleted, or rejected for another reason.
    pub(super) fn clear_file_rejection(&self, writer: &mut MutexGuard<'_, WriterState>, path: &Path) {
        if writer.rejected_files.remove(path).is_none() {
            return;
        }
        let has_file_error = |entry: &&Arc<Entry>| {
            entry.last_error.as_ref().is_some_and(|last| last.file.as_deref() == Some(path))
        };
        let table = self.table.load();
        for entry in table.entries.values().filter(has_file_error) {
            let entry = Entry { last_error: None, ..Entry::clone(entry) };
            self.edit(writer, |table| table.put(entry));
        }
    }

    /// Records that a file was deleted. A new file at this path is loaded whatever its content.
    pub(crate) fn forget_digest(&self, path: &Path) {
        let mut writer = self.writer.lock();
        self.clear_file_rejection(&mut writer, path);
        if let Some(record) = writer.files.get_mut(path) {
            record.sha256.clear();
        }
    }

    /// Returns the rejected files that may be accepted after another change.
    pub(crate) fn waiting_files(&self) -> Vec<PathBuf> {
        let writer = self.writer.lock();
        writer
            .rejected_files
            .iter()
            .filter(|(_, rejection)| rejection.is_blocked)
            .map(|(path, _)| path.clone())
            .collect()
    }

    /// Returns the files that were loaded or rejected, or that provide an active version.
    pub(crate) fn known_files(&self) -> BTreeSet<PathBuf> {
        let writer = self.writer.lock();
        let table = self.table.load();
        let origins = table.entries.values().filter_map(|entry| entry.origin_file());
        let recorded = writer.files.keys().chain(writer.rejected_files.keys()).map(PathBuf::as_path);
        recorded.chain(origins).map(Path::to_owned).collect()
    }
}
