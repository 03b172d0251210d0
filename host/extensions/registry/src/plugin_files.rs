//! What the registry knows about each file in the plugin directory.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use weir_types::{ClassName, Key};

use crate::class_map::ClassMap;
use crate::entry::Entry;
use crate::info::RejectedFile;
use crate::persistence::{FileRecord, RegistryStore, StoredFiles};
use crate::reactivation::Reactivations;
use crate::records::{Origin, Registration, VersionRecord};
use crate::source::IncomingArtifact;

pub(crate) struct FileRejection {
    pub file: RejectedFile,
    /// Digest of the file, if it could be read.
    pub sha256: Option<String>,
    /// Whether the cause is outside the file, so that the file may be accepted after another change.
    pub is_blocked: bool,
    /// Whether it holds an artifact that was rolled back.
    pub is_rolled_back: bool,
    /// The requirement that the artifact did not meet, if any.
    pub mismatch: Option<Mismatch>,
    pub is_truncated: bool,
    /// Whether it could not be compiled or linked.
    pub is_unloadable: bool,
}

/// A requirement that an otherwise valid artifact does not meet.
#[derive(Clone, Copy)]
pub(crate) enum Mismatch {
    /// It does not implement the kind that its class is used as.
    Kind,
    /// It rejects the class configuration.
    Configuration,
}

/// The loaded, conflicting and rejected files.
pub(crate) struct PluginFiles {
    /// The configured directory. The record of a file outside it stays while an upload, a rollback or a removal has
    /// superseded that file, so that a later directory with the same bytes does not revert that.
    directory: Option<PathBuf>,
    stored: StoredFiles,
    /// Rejected files, until they change or are deleted.
    rejected: BTreeMap<PathBuf, FileRejection>,
    /// The time at which the class of a loaded file was explicitly removed.
    removed: HashMap<ClassName, SystemTime>,
    pub reactivations: Reactivations,
    opened_at: SystemTime,
}

impl PluginFiles {
    pub(crate) fn new(stored: StoredFiles) -> Self {
        Self {
            directory: None,
            stored,
            rejected: BTreeMap::new(),
            removed: HashMap::new(),
            reactivations: Reactivations::default(),
            opened_at: SystemTime::now(),
        }
    }

    /// Sets the configured directory, and returns the loaded and conflicting files outside it.
    pub(crate) fn set_directory(&mut self, directory: &Path) -> Vec<(PathBuf, FileRecord)> {
        self.directory = Some(directory.to_owned());
        let known = self.stored.loaded.iter().chain(&self.stored.conflicting);
        let outside = known.filter(|(path, _)| self.is_outside(path));
        outside.map(|(path, record)| (path.clone(), record.clone())).collect()
    }

    pub(crate) fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }

    fn is_outside(&self, path: &Path) -> bool {
        is_outside(self.directory.as_deref(), path)
    }

    fn is_present(&self, path: &Path) -> bool {
        !self.is_outside(path) && path.exists()
    }

    /// Returns whether the last content of a file was rejected. For a file of an earlier directory, that is the content
    /// of a file with its name or its class.
    pub(crate) fn was_rejected(&self, path: &Path) -> bool {
        if !self.is_outside(path) {
            return self.rejected.contains_key(path);
        }
        let class = self.loaded(path).map(|record| &record.class);
        self.rejections().any(|FileRejection { file, .. }| {
            file.path.file_name() == path.file_name() || (class.is_some() && file.class.as_ref() == class)
        })
    }

    /// Persists the loaded and conflicting files.
    pub(crate) fn save(&self, store: &RegistryStore) -> io::Result<()> {
        store.write_files(&self.stored)
    }

    /// Returns the artifact last loaded from a file.
    pub(crate) fn loaded(&self, path: &Path) -> Option<&FileRecord> {
        self.stored.loaded.get(path)
    }

    /// Returns the record of a previous version that becomes active again. It is detached from its file if that
    /// has changed since.
    pub(crate) fn reactivated(&self, record: &VersionRecord, since: SystemTime) -> VersionRecord {
        let mut active = VersionRecord { since, deactivation: None, ..record.clone() };
        if let Origin::File(path) = &record.origin
            && (self.is_outside(path)
                || self.loaded(path).is_none_or(|file| file.sha256 != record.checksums.sha256))
        {
            active.origin = Origin::Detached(path.clone());
        }
        active
    }

    pub(crate) fn conflict(&self, path: &Path) -> Option<&FileRecord> {
        self.stored.conflicting.get(path)
    }

    pub(crate) fn rejection(&self, path: &Path) -> Option<&FileRejection> {
        self.rejected.get(path)
    }

    pub(crate) fn rejections(&self) -> impl Iterator<Item = &FileRejection> {
        self.rejected.values()
    }

    /// Returns the rejected files that may be accepted after another change.
    pub(crate) fn blocked(&self) -> impl Iterator<Item = &Path> {
        self.rejections().filter(|rejection| rejection.is_blocked).map(|rejection| &*rejection.file.path)
    }

    /// Returns the files of the directory that were loaded or rejected.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.stored
            .loaded
            .keys()
            .chain(self.rejected.keys())
            .map(PathBuf::as_path)
            .filter(|path| !self.is_outside(path))
    }

    /// Returns the file other than `path` that provides a registered class, or did until an upload or a rollback. A file that
    /// no longer exists was renamed, and the new name takes over without a gap.
    pub(crate) fn other_provider(&self, registration: &Registration, path: &Path) -> Option<&PathBuf> {
        // Only the name is compared, because the directory may have moved since.
        let latest = registration.latest_file().and_then(Path::file_name);
        // A file that has waited must not replace an upload, even after the other file's version has been discarded.
        let waits_behind_upload = registration.active.is_upload() && self.conflict(path).is_some();
        let provides = |other: &PathBuf| {
            (other.file_name() == latest || waits_behind_upload)
                && !self.rejected.contains_key(other)
                && !self.stored.conflicting.contains_key(other)
                && self.is_present(other)
        };
        self.stored.loaded.iter().find_map(|(other, record)| {
            (other != path && record.class == registration.key.class && provides(other)).then_some(other)
        })
    }

    /// Returns whether another file would provide `class` if the class were gone: one that conflicts with its present
    /// file, or one that only the class's rollbacks hold back.
    pub(crate) fn has_successor(&self, class: &ClassName) -> bool {
        let conflicting = self.stored.conflicting.iter().filter(|(_, conflict)| conflict.class == *class);
        let rolled_back = self.rolled_back(class).map(|rejection| &rejection.file.path);
        conflicting.map(|(path, _)| path).chain(rolled_back).any(|path| self.is_present(path))
    }

    fn rolled_back(&self, class: &ClassName) -> impl Iterator<Item = &FileRejection> {
        self.rejections()
            .filter(move |rejection| rejection.is_rolled_back && rejection.file.class.as_ref() == Some(class))
    }

    /// Returns whether a retried file was first rejected before the active version was registered. The active
    /// version is then the newer change, and the file must not replace it. A file that was only waiting for a
    /// conflicting file may replace that file's version, but not an upload.
    pub(crate) fn was_rejected_before(&self, current: &Entry, incoming: &IncomingArtifact) -> bool {
        let Origin::File(path) = &incoming.origin else { return false };
        let is_upload = matches!(current.registration.active.origin, Origin::Upload(_));
        let waited_for_a_file = self.stored.conflicting.contains_key(path);
        self.rejected.get(path).is_some_and(|rejection| {
            (!rejection.is_blocked || (is_upload && waited_for_a_file))
                && rejection.sha256.as_ref() == Some(&incoming.checksums.sha256)
                && rejection.file.since < current.registration.active.since
        })
    }

    /// Returns the files that were loaded but whose class has since been removed or replaced.
    pub(crate) fn superseded(&self, table: &ClassMap) -> Vec<RejectedFile> {
        let loaded = self
            .stored
            .loaded
            .iter()
            .filter(|(path, _)| !self.rejected.contains_key(*path) && !self.is_outside(path));
        loaded.filter_map(|(path, record)| self.superseded_file(path, record, table)).collect()
    }

    /// Describes a file that was loaded but whose artifact is no longer active.
    fn superseded_file(&self, path: &Path, record: &FileRecord, table: &ClassMap) -> Option<RejectedFile> {
        let class = &record.class;
        let (reason, since) = match table.get(&Key::installed(class.clone())) {
            // The file is about to be reloaded; see `forget_digest`.
            _ if record.sha256.is_empty() => return None,
            None => {
                let reason =
                    format!("{class} was removed; to restore it, copy the file in again or touch it");
                (reason, self.removed.get(class).copied().unwrap_or(self.opened_at))
            }
            Some(entry) => {
                let active = &entry.registration.active;
                if active.checksums.sha256 == record.sha256 {
                    return None;
                }
                let successor = match &active.origin {
                    Origin::Upload(from) => format!("an upload ({from})"),
                    Origin::File(_) | Origin::Detached(_) => {
                        format!("version {} ({})", active.label(), active.origin)
                    }
                    Origin::BuiltIn => return None,
                };
                let reason = format!(
                    "{class} was replaced by {successor}; to restore this version, delete the file and copy it in again"
                );
                (reason, active.since)
            }
        };
        Some(RejectedFile { path: path.to_owned(), class: Some(class.clone()), reason: reason.into(), since })
    }

    pub(crate) fn record_loaded(&mut self, path: &Path, record: FileRecord) {
        // Forget a file that provided this class until now and no longer can, so that any content at its path is loaded.
        let is_replaced =
            |other: &Path| self.rejected.contains_key(other) || is_outside(self.directory.as_deref(), other);
        self.stored.loaded.retain(|other, known| known.class != record.class || !is_replaced(other));
        self.stored.loaded.insert(path.to_owned(), record);
        self.stored.conflicting.remove(path);
    }

    /// Records or clears the conflict of a file, and returns whether that changed anything.
    pub(crate) fn set_conflict(&mut self, path: &Path, conflict: Option<&FileRecord>) -> bool {
        let before = match conflict {
            Some(conflict) => self.stored.conflicting.insert(path.to_owned(), conflict.clone()),
            None => self.stored.conflicting.remove(path),
        };
        before.as_ref() != conflict
    }

    pub(crate) fn reject(&mut self, rejection: FileRejection) {
        self.rejected.insert(rejection.file.path.clone(), rejection);
    }

    /// Lists the files that contain a rolled-back artifact as rejected. They are retried after another change,
    /// such as a new configuration.
    pub(crate) fn reject_rolled_back(&mut self, artifact: &FileRecord, reason: &str, since: SystemTime) {
        for (path, record) in self.stored.loaded.iter_mut().filter(|(_, record)| **record == *artifact) {
            let sha256 = Some(std::mem::take(&mut record.sha256));
            let class = Some(record.class.clone());
            let file = RejectedFile { path: path.clone(), class, reason: reason.into(), since };
            let rejection = FileRejection {
                file,
                sha256,
                is_blocked: true,
                is_rolled_back: true,
                mismatch: None,
                is_truncated: false,
                is_unloadable: false,
            };
            self.rejected.insert(path.clone(), rejection);
        }
    }

    /// Clears the rejection of a file, and returns whether there was one.
    pub(crate) fn clear_rejection(&mut self, path: &Path) -> bool {
        self.rejected.remove(path).is_some()
    }

    /// Records that a file was rewritten while weir was watching.
    ///
    /// If its class was removed, the file is reloaded even with the same content, because copying it in shows
    /// that the operator wants it active. A rewrite does not revert an upload, because a mounted volume is
    /// rewritten entirely when any of its files changes. If the file is rejected, the rejection is logged
    /// again.
    pub(crate) fn record_rewrite(&mut self, path: &Path, table: &ClassMap) {
        if let Some(rejection) = self.rejected.get_mut(path) {
            rejection.sha256 = None;
        }
        if self.loaded(path).is_some_and(|record| table.get(&Key::installed(record.class.clone())).is_none())
        {
            self.forget_digest(path);
        }
    }

    /// Ensures that the next content of a file is loaded, whatever it is.
    pub(crate) fn forget_digest(&mut self, path: &Path) {
        if let Some(record) = self.stored.loaded.get_mut(path) {
            record.sha256.clear();
        }
    }

    /// Forgets what was loaded from a file, and returns whether anything was.
    pub(crate) fn forget_loaded(&mut self, path: &Path) -> bool {
        let Some(record) = self.stored.loaded.remove(path) else { return false };
        self.removed.remove(&record.class);
        true
    }

    /// Forgets the files that provide an active version, and returns them.
    pub(crate) fn forget_providers(&mut self, table: &ClassMap) -> Vec<PathBuf> {
        let providers =
            self.stored.loaded.extract_if(.., |path, _| !table.classes_provided_by(path).is_empty());
        providers.map(|(path, _)| path).collect()
    }

    /// Moves the record of each old path to its new one.
    pub(crate) fn rename(&mut self, moves: &BTreeMap<PathBuf, PathBuf>) {
        for files in [&mut self.stored.loaded, &mut self.stored.conflicting] {
            for (old, new) in moves {
                match files.remove(old) {
                    Some(record) => files.insert(new.clone(), record),
                    None => files.remove(new),
                };
            }
        }
    }

    /// Records the removal of a class, and returns whether that has changed what is persisted.
    ///
    /// The class's own rollbacks end with it. Its rolled-back files therefore count as loaded, so that they stay inactive
    /// until they are rewritten, like any file of a removed class.
    pub(crate) fn class_removed(&mut self, class: &ClassName) -> bool {
        let rolled_back: Vec<_> = self
            .rolled_back(class)
            .filter_map(|rejection| Some((rejection.file.path.clone(), rejection.sha256.clone()?)))
            .collect();
        for (path, sha256) in &rolled_back {
            self.rejected.remove(path);
            self.stored
                .loaded
                .insert(path.clone(), FileRecord { sha256: sha256.clone(), class: class.clone() });
        }
        if self.stored.loaded.values().any(|record| record.class == *class) {
            self.removed.insert(class.clone(), SystemTime::now());
        }
        !rolled_back.is_empty()
    }

    pub(crate) fn class_registered(&mut self, class: &ClassName) {
        self.removed.remove(class);
    }
}

fn is_outside(directory: Option<&Path>, path: &Path) -> bool {
    directory.is_some() && path.parent() != directory
}
