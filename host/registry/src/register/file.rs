//! Registration of files from the plugin directory: change detection and tracking of rejected files.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::MutexGuard;
use tracing::{debug, info, warn};
use weir_types::{ClassName, Key, Scope};

use super::super::checksums::Checksums;
use super::super::errors::RegisterError;
use super::super::info::{RegisterOutcome, RejectedFile};
use super::super::persistence::FileRecord;
use super::super::table::{Entry, Origin};
use super::super::validate::read_artifact;
use super::super::{ArtifactLoader, Registry, WriterState};
use super::{IncomingArtifact, RegisterFailure};

/// The rejection of a file.
pub(crate) struct FileRejection {
    pub file: RejectedFile,
    /// Digest of the file, if it could be read.
    pub sha256: Option<String>,
    /// Whether the cause is outside the file, so that the file may be accepted after another change.
    pub is_blocked: bool,
    /// The requirement that the artifact did not meet, if any.
    pub mismatch: Option<Mismatch>,
    /// Whether the file is truncated.
    pub is_truncated: bool,
}

/// A requirement that an otherwise valid artifact does not meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mismatch {
    /// It does not implement the kind that its class is used as.
    Kind,
    /// It rejects the class configuration.
    Configuration,
}

impl WriterState {
    /// Returns whether a retried file was first rejected before the active version was registered. The active
    /// version is then the newer change, and the file must not replace it. A file that was only waiting for a
    /// conflicting file may replace that file's version, but not an upload.
    pub(super) fn was_rejected_before(&self, current: &Entry, incoming: &IncomingArtifact) -> bool {
        let Origin::File(path) = &incoming.origin else { return false };
        let is_upload = matches!(current.registration.active.origin, Origin::Upload(_));
        let waited_for_a_file = self.conflicting.contains_key(path);
        self.rejected_files.get(path).is_some_and(|rejection| {
            (!rejection.is_blocked || (is_upload && waited_for_a_file))
                && rejection.sha256.as_ref() == Some(&incoming.checksums.sha256)
                && rejection.file.since < current.registration.active.since
        })
    }
}

impl Registry {
    pub(super) fn register_file(
        &self,
        loader: &ArtifactLoader,
        path: &Path,
    ) -> Result<RegisterOutcome, RegisterError> {
        let result = self.load_file(loader, path);
        let mut writer = self.writer.lock();
        match result {
            Ok(registered) => {
                self.clear_file_rejection(&mut writer, path);
                self.clear_last_error(&writer, &Key::installed(registered.class.clone()), &registered.sha256);
                self.unregister_file_classes(loader, writer, path, Some(&registered.class));
                Ok(registered)
            }
            Err(RegisterFailure { class, sha256, error }) => {
                let reason = error.to_string();
                // Assume that the file still holds the class that it provided before.
                let class = class.or_else(|| writer.files.get(path).map(|record| record.class.clone()));
                let key = class.clone().map(Key::installed);
                let is_blocked = is_blocked(&error);
                // A blocked file is retried after every registry change, and a transient failure
                // periodically.
                let is_same = |known: &&FileRejection| known.sha256 == sha256 && known.file.reason == reason;
                let known = writer
                    .rejected_files
                    .get(path)
                    .filter(|_| is_blocked || error.may_be_transient())
                    .filter(is_same);
                let rejected_since = known.map(|known| known.file.since);
                let is_rolled_back = matches!(error, RegisterError::RolledBack { .. });
                let still_truncated = error.is_truncated()
                    && writer.rejected_files.get(path).is_some_and(|known| known.is_truncated);
                if is_rolled_back || rejected_since.is_some() || still_truncated {
                    debug!(path = %path.display(), %reason, "file not loaded");
                } else if error.is_truncated() {
                    warn!(path = %path.display(), %reason, "file is incomplete; waiting for the rest{}", self.still_active_suffix(key.as_ref()));
                } else {
                    warn!(path = %path.display(), %reason, "file rejected{}", self.still_active_suffix(key.as_ref()));
                }
                // The file may have been rejected earlier under a different class.
                if rejected_since.is_none() {
                    self.clear_file_rejection(&mut writer, path);
                }
                if let Some(key) = key.filter(|_| !is_rolled_back && rejected_since.is_none()) {
                    let message = format!("{}: {reason}", path.display());
                    self.record_error(&writer, &key, &message, Some(path.to_owned()));
                }
                let since = rejected_since.unwrap_or_else(SystemTime::now);
                self.record_conflict(loader, &mut writer, path, class.as_ref(), sha256.as_deref(), &error);
                let file = RejectedFile { path: path.to_owned(), class, reason, since };
                let mismatch = match &error {
                    RegisterError::WrongKind { .. } => Some(Mismatch::Kind),
                    RegisterError::ConfigRejected { .. } => Some(Mismatch::Configuration),
                    _ => None,
                };
                writer.rejected_files.insert(
                    path.to_owned(),
                    FileRejection { file, sha256, is_blocked, mismatch, is_truncated: error.is_truncated() },
                );
                // The file no longer provides its class, so retry the files that conflicted with it.
                let others_blocked = writer
                    .rejected_files
                    .iter()
                    .any(|(other, rejection)| rejection.is_blocked && other != path);
                if rejected_since.is_none() && others_blocked && writer.files.contains_key(path) {
                    self.swap(writer, |_| {});
                }
                Err(error)
            }
        }
    }

    fn load_file(&self, loader: &ArtifactLoader, path: &Path) -> Result<RegisterOutcome, RegisterFailure> {
        let without_class = |error| RegisterFailure { class: None, sha256: None, error };
        if path.to_str().is_none() {
            return Err(without_class(RegisterError::Rejected("the path is not valid UTF-8".to_owned())));
        }
        let bytes = read_artifact(path, loader.options.max_artifact_size).map_err(without_class)?;
        let checksums = Checksums::of(&bytes);
        if let Some(record) = self.writer.lock().files.get(path)
            && record.sha256 == checksums.sha256
            && !self.is_active_but_unloaded(&record.class, &checksums)
        {
            if self.entry(&record.class).is_none() {
                info!(path = %path.display(), class = %record.class, "file not loaded: its class was removed");
            }
            return Ok(checksums.outcome(record.class.clone(), true, false));
        }
        let origin = Origin::File(path.to_owned());
        {
            let writer = self.writer.lock();
            if let Some(failure) = writer.earlier_crash(&checksums.sha256) {
                return Err(failure);
            }
            // The file's class is known, so a persisting conflict can be detected without loading it.
            let known = writer.conflicting.get(path).filter(|known| known.sha256 == checksums.sha256);
            if let Some(FileRecord { class, sha256 }) = known {
                self.check_source(&writer, &Key::installed(class.clone()), &origin).map_err(|error| {
                    RegisterFailure { class: Some(class.clone()), sha256: Some(sha256.clone()), error }
                })?;
            }
        }
        let (declared, config) = (None, None);
        let bytes = bytes.into();
        let scope = Scope::Installed;
        let incoming = IncomingArtifact { scope, bytes, checksums, origin, declared, config, force: false };
        self.admit(loader, &incoming).map_err(|failure| {
            let sha256 = Some(incoming.checksums.sha256.clone());
            let mut failure = RegisterFailure { sha256, ..failure };
            // The active version has been loaded before, so its crash at this start has an outside cause.
            if !failure
                .class
                .as_ref()
                .is_some_and(|class| self.is_active_but_unloaded(class, &incoming.checksums))
            {
                self.writer.lock().record_crash(&mut failure);
            }
            failure
        })
    }

    /// Returns whether this artifact is the active one but failed to load at startup, for example because its
    /// stored copy is corrupt.
    fn is_active_but_unloaded(&self, class: &ClassName, checksums: &Checksums) -> bool {
        self.entry(class).is_some_and(|entry| {
            entry.opened.is_err() && entry.registration.active.checksums.sha256 == checksums.sha256
        })
    }

    /// Records or clears the digest and class of a file that conflicts with another file, or with users of
    /// its previous class.
    fn record_conflict(
        &self,
        loader: &ArtifactLoader,
        writer: &mut MutexGuard<'_, WriterState>,
        path: &Path,
        class: Option<&ClassName>,
        sha256: Option<&str>,
        error: &RegisterError,
    ) {
        let is_conflict =
            matches!(error, RegisterError::SourceConflict { .. } | RegisterError::ClassChanged { .. });
        let conflict = class.zip(sha256).filter(|_| is_conflict);
        let conflict =
            conflict.map(|(class, sha256)| FileRecord { sha256: sha256.to_owned(), class: class.clone() });
        if writer.conflicting.get(path) == conflict.as_ref() {
            return;
        }
        match conflict {
            Some(conflict) => drop(writer.conflicting.insert(path.to_owned(), conflict)),
            None => drop(writer.conflicting.remove(path)),
        }
        if let Err(error) = loader.store.write_files(&writer.files, &writer.conflicting) {
            warn!(path = %path.display(), %error, "failed to persist the file's conflict; the next startup will load it again");
        }
    }

    /// Records the artifact last loaded from a file.
    pub(super) fn record_loaded_file(
        &self,
        loader: &ArtifactLoader,
        writer: &mut MutexGuard<'_, WriterState>,
        registered: &RegisterOutcome,
        origin: &Origin,
    ) {
        let Origin::File(path) = origin else { return };
        let record = FileRecord { sha256: registered.sha256.clone(), class: registered.class.clone() };
        // Forget a rejected file that provided this class until now, so that any new content at its path is
        // loaded.
        let WriterState { files, rejected_files: refused, conflicting, .. } = &mut **writer;
        files.retain(|other, known| known.class != registered.class || !refused.contains_key(other));
        files.insert(path.clone(), record);
        conflicting.remove(path);
        self.clear_file_rejection(writer, path);
        // This is harmless: after a restart, the file is read again and found to be active.
        if let Err(error) = loader.store.write_files(&writer.files, &writer.conflicting) {
            warn!(path = %path.display(), %error, "failed to persist the file's digest");
        }
    }

    /// Records that the active version's file was renamed or has reappeared.
    pub(super) fn record_moved_file(
        &self,
        loader: &ArtifactLoader,
        writer: &MutexGuard<'_, WriterState>,
        entry: Option<&Arc<Entry>>,
        origin: &Origin,
    ) -> Result<(), RegisterError> {
        let Some(entry) = entry else { return Ok(()) };
        let from = &entry.registration.active.origin;
        if let (Origin::File(_) | Origin::Detached(_), Origin::File(_)) = (from, origin)
            && from != origin
        {
            let mut entry = Entry::clone(entry);
            entry.registration.active.origin = origin.clone();
            loader.store.write_registration(&entry.registration).map_err(RegisterError::Store)?;
            self.edit(writer, |table| table.put(entry));
        }
        Ok(())
    }

    /// Returns the class that a file last provided.
    pub(super) fn expected_class(&self, origin: &Origin) -> Option<ClassName> {
        match origin {
            Origin::File(path) => self.writer.lock().files.get(path).map(|record| record.class.clone()),
            Origin::Detached(_) | Origin::Upload(_) | Origin::BuiltIn => None,
        }
    }
}

/// Returns whether the cause of an error is outside the artifact, so that the same bytes may be accepted
/// later.
fn is_blocked(error: &RegisterError) -> bool {
    matches!(
        error,
        RegisterError::SourceConflict { .. }
            | RegisterError::ClassChanged { .. }
            | RegisterError::WrongKind { .. }
            | RegisterError::ConfigRejected { .. }
            | RegisterError::BindingConfigRejected { .. }
            | RegisterError::RolledBack { .. }
            | RegisterError::ChecksumConflict { .. }
            | RegisterError::Read(_)
            | RegisterError::Store(_)
    )
}
