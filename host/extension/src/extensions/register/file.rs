//! Registration of files from the plugin directory: change detection and tracking of rejected files.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::MutexGuard;
use tracing::{debug, info, warn};

use super::super::door::read_whole;
use super::super::durable::Taken;
use super::super::errors::RegisterError;
use super::super::info::{RefusedFile, Registered};
use super::super::key::{Checksums, ClassName, Key, Scope};
use super::super::table::{Entry, Origin};
use super::super::{Books, Door, Extensions};
use super::{Arrival, Failure};

/// The rejection of a file.
pub(in crate::extensions) struct Refused {
    pub file: RefusedFile,
    /// Digest of the file, if it could be read.
    pub sha256: Option<String>,
    /// Whether the cause is outside the file, so that the file may be accepted after another change.
    pub depends: bool,
    /// The requirement that the artifact did not meet, if any.
    pub over: Option<Over>,
    /// Whether the file is truncated.
    pub is_cut: bool,
}

/// A requirement that an otherwise valid artifact does not meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::extensions) enum Over {
    /// It does not implement the kind that its class is used as.
    Kind,
    /// It rejects the class configuration.
    Configuration,
}

impl Books {
    /// Returns whether a retried file was first rejected before the active version was registered. The active
    /// version is then the newer change, and the file must not replace it. A file that was only waiting for a
    /// conflicting file may replace that file's version, but not an upload.
    pub(super) fn was_refused_before(&self, now: &Entry, arrival: &Arrival) -> bool {
        let Origin::File(path) = &arrival.origin else { return false };
        let is_upload = matches!(now.registration.in_force.origin, Origin::Upload(_));
        let waited_for_a_file = self.conflicting.contains_key(path);
        self.refused.get(path).is_some_and(|refused| {
            (!refused.depends || (is_upload && waited_for_a_file))
                && refused.sha256.as_ref() == Some(&arrival.checksums.sha256)
                && refused.file.since < now.registration.in_force.since
        })
    }
}

impl Extensions {
    pub(super) fn register_file(&self, door: &Door, path: &Path) -> Result<Registered, RegisterError> {
        let result = self.take_file(door, path);
        let mut books = self.books.lock();
        match result {
            Ok(registered) => {
                self.forgive_file(&mut books, path);
                self.forgive(&books, &Key::installed(registered.class.clone()), &registered.sha256);
                self.withdraw(door, books, path, Some(&registered.class));
                Ok(registered)
            }
            Err(Failure { class, sha256, error }) => {
                let reason = error.to_string();
                // Assume that the file still holds the class that it provided before.
                let class = class.or_else(|| books.files.get(path).map(|taken| taken.class.clone()));
                let key = class.clone().map(Key::installed);
                let depends = depends(&error);
                // A blocked file is retried after every registry change, and a transient failure
                // periodically.
                let is_same = |known: &&Refused| known.sha256 == sha256 && known.file.reason == reason;
                let known = books.refused.get(path).filter(|_| depends || error.may_pass()).filter(is_same);
                let waits_since = known.map(|known| known.file.since);
                let told = matches!(error, RegisterError::TakenBack { .. });
                let still_grows = error.is_cut() && books.refused.get(path).is_some_and(|known| known.is_cut);
                if told || waits_since.is_some() || still_grows {
                    debug!(path = %path.display(), %reason, "file not loaded");
                } else if error.is_cut() {
                    warn!(path = %path.display(), %reason, "file is incomplete; waiting for the rest{}", self.stays(key.as_ref()));
                } else {
                    warn!(path = %path.display(), %reason, "file rejected{}", self.stays(key.as_ref()));
                }
                // The file may have been rejected earlier under a different class.
                if waits_since.is_none() {
                    self.forgive_file(&mut books, path);
                }
                if let Some(key) = key.filter(|_| !told && waits_since.is_none()) {
                    let said = format!("{}: {reason}", path.display());
                    self.note_error(&books, &key, &said, Some(path.to_owned()));
                }
                let since = waits_since.unwrap_or_else(SystemTime::now);
                self.note_conflict(door, &mut books, path, class.as_ref(), sha256.as_deref(), &error);
                let file = RefusedFile { path: path.to_owned(), class, reason, since };
                let over = match &error {
                    RegisterError::WrongKind { .. } => Some(Over::Kind),
                    RegisterError::ConfigRefused { .. } => Some(Over::Configuration),
                    _ => None,
                };
                books
                    .refused
                    .insert(path.to_owned(), Refused { file, sha256, depends, over, is_cut: error.is_cut() });
                // The file no longer provides its class, so retry the files that conflicted with it.
                let others = books.refused.iter().any(|(other, refused)| refused.depends && other != path);
                if waits_since.is_none() && others && books.files.contains_key(path) {
                    self.swap(books, |_| {});
                }
                Err(error)
            }
        }
    }

    fn take_file(&self, door: &Door, path: &Path) -> Result<Registered, Failure> {
        let unnamed = |error| Failure { class: None, sha256: None, error };
        if path.to_str().is_none() {
            return Err(unnamed(RegisterError::Refused("the path is not valid UTF-8".to_owned())));
        }
        let bytes = read_whole(path, door.options.max_artifact_size).map_err(unnamed)?;
        let checksums = Checksums::of(&bytes);
        if let Some(taken) = self.books.lock().files.get(path)
            && taken.sha256 == checksums.sha256
            && !self.waits_for(&taken.class, &checksums)
        {
            if self.entry(&taken.class).is_none() {
                info!(path = %path.display(), class = %taken.class, "file not loaded: its class was removed");
            }
            return Ok(checksums.registered(taken.class.clone(), true, false));
        }
        let origin = Origin::File(path.to_owned());
        {
            let books = self.books.lock();
            if let Some(failure) = books.earlier_crash(&checksums.sha256) {
                return Err(failure);
            }
            // The file's class is known, so a persisting conflict can be detected without loading it.
            let known = books.conflicting.get(path).filter(|known| known.sha256 == checksums.sha256);
            if let Some(Taken { class, sha256 }) = known {
                self.check_source(&books, &Key::installed(class.clone()), &origin).map_err(|error| {
                    Failure { class: Some(class.clone()), sha256: Some(sha256.clone()), error }
                })?;
            }
        }
        let (declared, config) = (None, None);
        let bytes = bytes.into();
        let scope = Scope::Installed;
        let arrival = Arrival { scope, bytes, checksums, origin, declared, config, force: false };
        self.admit(door, &arrival).map_err(|failure| {
            let sha256 = Some(arrival.checksums.sha256.clone());
            let mut failure = Failure { sha256, ..failure };
            // The active version has been loaded before, so its crash at this start has an outside cause.
            if !failure.class.as_ref().is_some_and(|class| self.waits_for(class, &arrival.checksums)) {
                self.books.lock().note_crash(&mut failure);
            }
            failure
        })
    }

    /// Returns whether this artifact is the active one but failed to load at startup, for example because its
    /// stored copy is corrupt.
    fn waits_for(&self, class: &ClassName, checksums: &Checksums) -> bool {
        self.entry(class).is_some_and(|entry| {
            entry.opened.is_err() && entry.registration.in_force.checksums.sha256 == checksums.sha256
        })
    }

    /// Records or clears the digest and class of a file that conflicts with another file, or with users of
    /// its previous class.
    fn note_conflict(
        &self,
        door: &Door,
        books: &mut MutexGuard<'_, Books>,
        path: &Path,
        class: Option<&ClassName>,
        sha256: Option<&str>,
        error: &RegisterError,
    ) {
        let is_one =
            matches!(error, RegisterError::SourceConflict { .. } | RegisterError::ClassChanged { .. });
        let now = class.zip(sha256).filter(|_| is_one);
        let now = now.map(|(class, sha256)| Taken { sha256: sha256.to_owned(), class: class.clone() });
        if books.conflicting.get(path) == now.as_ref() {
            return;
        }
        match now {
            Some(now) => drop(books.conflicting.insert(path.to_owned(), now)),
            None => drop(books.conflicting.remove(path)),
        }
        if let Err(error) = door.store.write_files(&books.files, &books.conflicting) {
            warn!(path = %path.display(), %error, "failed to persist the file's conflict; the next startup will load it again");
        }
    }

    /// Records the artifact last loaded from a file.
    pub(super) fn note_taken(
        &self,
        door: &Door,
        books: &mut MutexGuard<'_, Books>,
        registered: &Registered,
        origin: &Origin,
    ) {
        let Origin::File(path) = origin else { return };
        let taken = Taken { sha256: registered.sha256.clone(), class: registered.class.clone() };
        // Forget a rejected file that provided this class until now, so that any new content at its path is
        // loaded.
        let Books { files, refused, conflicting, .. } = &mut **books;
        files.retain(|other, known| known.class != registered.class || !refused.contains_key(other));
        files.insert(path.clone(), taken);
        conflicting.remove(path);
        self.forgive_file(books, path);
        // This is harmless: after a restart, the file is read again and found to be active.
        if let Err(error) = door.store.write_files(&books.files, &books.conflicting) {
            warn!(path = %path.display(), %error, "failed to persist the file's digest");
        }
    }

    /// Records that the active version's file was renamed or has reappeared.
    pub(super) fn note_moved(
        &self,
        door: &Door,
        books: &MutexGuard<'_, Books>,
        entry: Option<&Arc<Entry>>,
        origin: &Origin,
    ) -> Result<(), RegisterError> {
        let Some(entry) = entry else { return Ok(()) };
        let from = &entry.registration.in_force.origin;
        if let (Origin::File(_) | Origin::Kept(_), Origin::File(_)) = (from, origin)
            && from != origin
        {
            let mut entry = Entry::clone(entry);
            entry.registration.in_force.origin = origin.clone();
            door.store.write_registration(&entry.registration).map_err(RegisterError::Store)?;
            self.edit(books, |table| table.put(entry));
        }
        Ok(())
    }

    /// Returns the class that a file last provided.
    pub(super) fn expected_of(&self, origin: &Origin) -> Option<ClassName> {
        match origin {
            Origin::File(path) => self.books.lock().files.get(path).map(|taken| taken.class.clone()),
            Origin::Kept(_) | Origin::Upload(_) | Origin::BuiltIn => None,
        }
    }
}

/// Returns whether the cause of an error is outside the artifact, so that the same bytes may be accepted
/// later.
fn depends(error: &RegisterError) -> bool {
    matches!(
        error,
        RegisterError::SourceConflict { .. }
            | RegisterError::ClassChanged { .. }
            | RegisterError::WrongKind { .. }
            | RegisterError::ConfigRefused { .. }
            | RegisterError::BoundConfigRefused { .. }
            | RegisterError::TakenBack { .. }
            | RegisterError::ChecksumConflict { .. }
            | RegisterError::Read(_)
            | RegisterError::Store(_)
    )
}
