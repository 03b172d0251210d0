//! Registration, from raw bytes to an active version.
//!
//! An artifact is read within the size limit and checksummed. Unless it is already active, its form is
//! detected and it is loaded and described. Its class, kinds, schema and configurations are then validated,
//! it is persisted, and the table is swapped. An error before the swap leaves the registry unchanged.

mod commit;
mod file;

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use bytes::Bytes;
use parking_lot::MutexGuard;
use serde_json::Value;
use tracing::{debug, warn};
use weir_types::{ClassName, Field, Key, Scope};

use super::checksums::Checksums;
use super::config::config_key;
use super::errors::RegisterError;
use super::info::{Inspection, RegisterOutcome};
use super::schema::check_config_limits;
use super::table::{Entry, Origin};
use super::validate::read_artifact;
use super::{ArtifactLoader, Registry, Source, WriterState, empty_config};
pub(super) use file::{FileRejection, Mismatch};

/// An artifact that has been read and checksummed and is waiting to be registered.
pub(super) struct IncomingArtifact {
    /// The scope to register in.
    pub scope: Scope,
    pub bytes: Bytes,
    pub checksums: Checksums,
    pub origin: Origin,
    /// The class named in the request.
    pub declared: Option<ClassName>,
    /// The configuration uploaded with the artifact.
    pub config: Option<Arc<Value>>,
    /// Whether to activate without a trial, even if the artifact was rolled back or rejects a binding's
    /// configuration.
    pub force: bool,
}

impl IncomingArtifact {
    /// Returns the registry key for this artifact as `class`.
    fn key(&self, class: &ClassName) -> Key {
        Key { scope: self.scope.clone(), class: class.clone() }
    }
}

/// A registration error, with the affected class if it is known.
pub(super) struct RegisterFailure {
    pub class: Option<ClassName>,
    /// Digest of the file, if it could be read.
    pub sha256: Option<String>,
    pub error: RegisterError,
}

impl Registry {
    /// Reads, validates, loads and activates an artifact. If registrations for one class run concurrently,
    /// the last to swap wins.
    ///
    /// Blocks while a component is compiled, so do not call it on an async thread.
    ///
    /// # Errors
    /// On any error, the active version is unchanged. The error is shown in [`list`](Self::list), or for a
    /// file in [`rejected_files`](Self::rejected_files).
    pub fn register(&self, source: Source) -> Result<RegisterOutcome, RegisterError> {
        let Some(loader) = &self.loader else {
            return Err(RegisterError::Rejected("this registry holds only built-in extensions".to_owned()));
        };
        match source {
            Source::File(path) => self.register_file(loader, &path),
            Source::Upload { ref class, .. } | Source::Group { ref class, .. } => {
                let scope = if let Source::Group { group, .. } = &source { group } else { &Scope::Installed };
                let key = Key { scope: scope.clone(), class: class.clone() };
                let result = self.prepare_upload(source).and_then(|(loader, incoming)| {
                    self.admit(loader, &incoming).map_err(|failure| failure.error)
                });
                let writer = self.writer.lock();
                match &result {
                    Ok(outcome) => self.clear_last_error(&writer, &key, &outcome.sha256),
                    // The rollback was already logged, and clients resend the artifact repeatedly.
                    Err(error @ RegisterError::RolledBack { .. }) => {
                        debug!(class = %key, %error, "upload of a rolled-back version rejected");
                    }
                    Err(error) => {
                        warn!(class = %key, %error, "upload rejected{}", self.still_active_suffix(Some(&key)));
                        self.record_error(&writer, &key, &error.to_string(), None);
                    }
                }
                drop(writer);
                result
            }
        }
    }

    /// Validates the size, declared checksums and configuration limits of an upload.
    pub(super) fn prepare_upload(
        &self,
        source: Source,
    ) -> Result<(&ArtifactLoader, IncomingArtifact), RegisterError> {
        let Some(loader) = &self.loader else {
            return Err(RegisterError::Rejected("this registry holds only built-in extensions".to_owned()));
        };
        let (class, bytes, crc32, sha256, config, force, from) = match source {
            Source::Upload { class, bytes, crc32, sha256, config, force, from } => {
                (class, bytes, crc32, sha256, config, force, from)
            }
            Source::Group { group, class, bytes, from } => {
                let (checksums, origin) = (loader.verify_upload(&bytes, None, None)?, Origin::Upload(from));
                let (declared, config) = (Some(class), None);
                let incoming = IncomingArtifact {
                    scope: group,
                    bytes,
                    checksums,
                    origin,
                    declared,
                    config,
                    force: false,
                };
                return Ok((loader, incoming));
            }
            Source::File(_) => {
                return Err(RegisterError::Rejected(
                    "expected an upload, but the source is a file".to_owned(),
                ));
            }
        };
        let checksums = loader.verify_upload(&bytes, crc32, sha256.as_deref())?;
        if let Some(Err(reason)) = config.as_ref().map(check_config_limits) {
            return Err(RegisterError::ConfigRejected { class, path: String::new(), reason });
        }
        let (origin, config) = (Origin::Upload(from), config.map(Arc::new));
        if config.is_some() && self.set_by_file(&class) {
            return Err(RegisterError::ConfigSetByFile { key: config_key(&class) });
        }
        let scope = Scope::Installed;
        Ok((
            loader,
            IncomingArtifact { scope, bytes, checksums, origin, declared: Some(class), config, force },
        ))
    }

    /// Loads an artifact and returns its metadata without registering it.
    ///
    /// # Errors
    /// Fails like [`register`](Self::register), for causes that concern only the artifact.
    pub fn inspect(&self, path: &Path) -> Result<Inspection, RegisterError> {
        let Some(loader) = &self.loader else {
            return Err(RegisterError::Rejected("this registry holds only built-in extensions".to_owned()));
        };
        let bytes = read_artifact(path, loader.options.max_artifact_size)?;
        let checksums = Checksums::of(&bytes);
        let origin = Origin::File(path.to_owned());
        let form = loader.form(&bytes, &origin, &Scope::Installed)?;
        let version = loader.open(&bytes, &checksums, form, &origin, None)?;
        let description = version.description();
        let (reads, reads_note) = match version.configured(&empty_config()) {
            Ok(configured) => (Some(Field::names(configured.reads())), None),
            Err(rejection) => (None, Some(rejection.to_string())),
        };
        Ok(Inspection {
            reads,
            reads_note,
            class: description.class.clone(),
            kinds: description.kinds.clone(),
            form,
            version: description.version.clone(),
            contract: description.contract.clone(),
            crc32: format!("{:08x}", checksums.crc32),
            sha256: checksums.sha256,
            size: checksums.size,
            schema: description.schema.clone(),
        })
    }

    /// Returns a log message suffix that names the version that remains active, or an empty string if there
    /// is none.
    fn still_active_suffix(&self, key: Option<&Key>) -> String {
        let entry = key.and_then(|key| self.entry_of(key)).filter(|entry| entry.opened.is_ok());
        entry.map_or_else(String::new, |entry| {
            format!("; version {} remains active", entry.registration.active.version)
        })
    }

    /// Loads, validates and activates a checksummed artifact.
    pub(super) fn admit(
        &self,
        loader: &ArtifactLoader,
        incoming: &IncomingArtifact,
    ) -> Result<RegisterOutcome, RegisterFailure> {
        let IncomingArtifact { scope, bytes, checksums, origin, declared, config, .. } = incoming;
        let expected = declared.clone().or_else(|| self.expected_class(origin));
        let failed = |error| RegisterFailure { class: expected.clone(), sha256: None, error };
        let form = loader.form(bytes, origin, scope).map_err(failed)?;
        if let Some(class) = declared
            && let Some(outcome) = self.unchanged(&incoming.key(class), checksums).map_err(failed)?
            && let Some(outcome) = self.configure_unchanged(outcome, config.as_ref()).map_err(failed)?
        {
            return Ok(outcome);
        }
        if let Some(class) = &expected {
            // Check before loading, so that a rolled-back artifact is not compiled each time it is sent.
            let key = incoming.key(class);
            let class_config = config.clone().or_else(|| self.class_config(&self.writer.lock(), &key));
            self.check_not_rolled_back(class, incoming, class_config.as_deref()).map_err(failed)?;
        }
        let permit = loader.load_permits.acquire();
        // An identical artifact may have been activated while this thread waited for the permit.
        if let Some(class) = declared
            && let Some(outcome) = self.unchanged(&incoming.key(class), checksums).map_err(failed)?
            && let Some(outcome) = self.configure_unchanged(outcome, config.as_ref()).map_err(failed)?
        {
            return Ok(outcome);
        }
        let already_loaded =
            expected.as_ref().and_then(|class| self.already_loaded(&incoming.key(class), &checksums.sha256));
        // An artifact that is already loaded for another group is also already on disk.
        let (version, staged) = match already_loaded {
            Some(version) => (version, None),
            None => thread::scope(|scope| {
                // Write and load concurrently: the write takes about as long as loading cached code.
                let stage = || loader.store.stage(&checksums.sha256, bytes);
                let staging = thread::Builder::new().spawn_scoped(scope, stage);
                let version = loader.open(bytes, checksums, form, origin, expected.as_ref())?;
                let staged =
                    staging.and_then(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
                Ok((Arc::new(version), Some(staged.map_err(RegisterError::Store)?)))
            })
            .map_err(failed)?,
        };
        drop(permit);
        let class = version.description().class.clone();
        if let Some(declared) = declared
            && *declared != class
        {
            let (declared, found) = (declared.clone(), class);
            return Err(failed(RegisterError::ClassMismatch { declared, found }));
        }
        self.commit(loader, incoming, form, &version, staged).map_err(|error| RegisterFailure {
            class: Some(class),
            sha256: None,
            error,
        })
    }

    /// Clears the entry's last error when the active artifact is registered again.
    fn clear_last_error(&self, writer: &MutexGuard<'_, WriterState>, key: &Key, sha256: &str) {
        if let Some(entry) = self.entry_of(key)
            && entry.last_error.is_some()
            && entry.registration.active.checksums.sha256 == sha256
        {
            let entry = Entry { last_error: None, ..Entry::clone(&entry) };
            self.edit(writer, |table| table.put(entry));
        }
    }
}

impl Checksums {
    pub(super) fn outcome(&self, class: ClassName, unchanged: bool, replaced: bool) -> RegisterOutcome {
        RegisterOutcome {
            class,
            crc32: format!("{:08x}", self.crc32),
            sha256: self.sha256.clone(),
            unchanged,
            replaced,
            configured: false,
            candidate: false,
        }
    }
}
