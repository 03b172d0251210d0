//! Commit phase of a registration: checks against the rest of the registry, persistence and the swap.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::MutexGuard;
use serde_json::Value;
use tracing::{info, warn};
use weir_types::{ClassName, Form, Key, Kind, Scope};

use super::super::checksums::Checksums;
use super::super::errors::{ConfigError, RegisterError};
use super::super::groups::GROUP_PREVIOUS_VERSIONS;
use super::super::info::RegisterOutcome;
use super::super::persistence::{FileRecord, StagedArtifact};
use super::super::schema::ConfigRejection;
use super::super::table::{Deactivation, Entry, Origin, Registration, RollbackRecord, VersionRecord};
use super::super::trial::TrialHandle;
use super::super::version::{ConfiguredExtension, Version};
use super::super::{ArtifactLoader, Registry, WriterState, empty_config};
use super::IncomingArtifact;

/// Maximum number of validation attempts if the class configuration keeps changing.
const MAX_ATTEMPTS: usize = 16;

impl Registry {
    /// Validates a version against the current registry state, persists it and activates it. Retries if that
    /// state changes in the meantime.
    pub(super) fn commit(
        &self,
        loader: &ArtifactLoader,
        incoming: &IncomingArtifact,
        form: Form,
        version: &Arc<Version>,
        staged: Option<StagedArtifact>,
    ) -> Result<RegisterOutcome, RegisterError> {
        let IncomingArtifact { bytes, checksums, origin, .. } = incoming;
        let description = version.description();
        let class = &description.class;
        let key = incoming.key(class);
        let expected = if key.is_installed() { self.used_as(class) } else { Some(Kind::Filter) };
        if let Some(expected) = expected.filter(|expected| !version.implements(*expected)) {
            let found = description.kinds.clone();
            return Err(RegisterError::WrongKind { class: class.clone(), expected, found });
        }
        self.check_reference(version)?;
        self.check_group_limits(&key, checksums)?;
        for _ in 0..MAX_ATTEMPTS {
            let class_config = self.class_config(&self.writer.lock(), &key);
            let config = incoming.config.clone().or_else(|| class_config.clone());
            let (default, forced_rejection) = match self.check_all_configs(&key, version, config.as_deref()) {
                Err(RegisterError::BindingConfigRejected { reason, .. }) if incoming.force => {
                    (self.check_class_config(class, version, config.as_deref())?, Some(reason))
                }
                checked => (checked?, None),
            };
            if let (Err(rejection), false) = (&default, key.is_installed()) {
                // A group's registration cannot be configured later.
                let (class, path, reason) = (class.clone(), rejection.path.clone(), rejection.reason.clone());
                return Err(RegisterError::ConfigRejected { class, path, reason });
            }

            let mut writer = self.writer.lock();
            if self.class_config(&writer, &key) != class_config {
                continue;
            }
            self.check_not_rolled_back(class, incoming, config.as_deref())?;
            self.check_source(&writer, &key, origin)?;
            let old_entry = self.entry_of(&key);
            let old_entry = old_entry.as_ref();
            if let Some(registered) = self.unchanged(&key, checksums)? {
                self.record_loaded_file(loader, &mut writer, &registered, origin);
                self.record_moved_file(loader, &writer, old_entry, origin)?;
                drop(writer);
                match self.configure_unchanged(registered, incoming.config.as_ref())? {
                    Some(registered) => return Ok(registered),
                    None => continue,
                }
            }
            if old_entry.is_some_and(|old_entry| writer.was_rejected_before(old_entry, incoming)) {
                let registered = checksums.outcome(class.clone(), true, false);
                self.record_loaded_file(loader, &mut writer, &registered, origin);
                return Ok(registered);
            }
            let trial = old_entry.filter(|_| !incoming.force).and_then(|old_entry| {
                self.version_trial(old_entry, version, &checksums.sha256, config.as_ref())
            });
            let record = VersionRecord {
                checksums: checksums.clone(),
                form,
                origin: origin.clone(),
                since: SystemTime::now(),
                version: description.version.clone(),
                kinds: description.kinds.clone(),
                contract: description.contract.clone(),
                deactivation: None,
            };
            let previous = old_entry.map_or_else(Vec::new, |old_entry| {
                let reason = format!("replaced by version {} from {origin}", record.version);
                let config = old_entry.good_config().as_deref().cloned();
                let deactivation = Deactivation { at: record.since, reason, config };
                let last_good = trial.as_ref().and_then(TrialHandle::last_good);
                let max_previous = if key.is_installed() { usize::MAX } else { GROUP_PREVIOUS_VERSIONS };
                let n = loader.options.keep_versions.min(max_previous);
                old_entry.registration.previous_after_swap(&checksums.sha256, n, deactivation, last_good)
            });
            let mut rolled_back =
                old_entry.map_or_else(Vec::new, |old_entry| old_entry.registration.rolled_back.clone());
            rolled_back.retain(|version| version.checksums.sha256 != checksums.sha256);
            let last_good = trial.as_ref().and_then(TrialHandle::last_good).map(str::to_owned);
            let candidate = old_entry
                .and_then(|old_entry| old_entry.candidate_after_swap(&checksums.sha256, config.as_ref()));
            let registration = Registration {
                key: key.clone(),
                active: record,
                previous,
                rolled_back,
                last_good,
                previous_config: trial.as_ref().and_then(TrialHandle::stored_previous_config),
                candidate: candidate.as_deref().map(|candidate| candidate.stored().clone()),
            };
            match staged {
                Some(staged) => loader.store.commit_artifact(staged),
                None if self.table.load().references_artifact(&checksums.sha256) => Ok(()),
                // The shared artifact was deleted in the meantime.
                None => loader
                    .store
                    .stage(&checksums.sha256, bytes)
                    .and_then(|staged| loader.store.commit_artifact(staged)),
            }
            .map_err(RegisterError::Store)?;
            if let Some(config) = &incoming.config {
                let old_entry = old_entry.map(|old_entry| &old_entry.registration);
                let written =
                    loader.store.write_configured(old_entry, class_config.as_deref(), &registration, config);
                written.map_err(RegisterError::Store)?;
                writer.configs.insert(class.clone(), Arc::clone(config));
            } else {
                loader.store.write_registration(&registration).map_err(RegisterError::Store)?;
            }
            if key.is_installed() {
                writer.removed.remove(class);
            }
            let configured = incoming.config.is_some();
            let registered = RegisterOutcome {
                configured,
                ..checksums.outcome(class.clone(), false, old_entry.is_some())
            };
            self.record_loaded_file(loader, &mut writer, &registered, origin);
            let mut stale = old_entry.map(|old_entry| old_entry.registration.artifacts()).unwrap_or_default();
            let other = self.replaced_group_key(&key).and_then(|other| self.entry_of(&other));
            if let Some(other) = &other {
                stale.extend(other.registration.artifacts());
                if let Err(error) = loader.store.remove_registration(&other.registration.key) {
                    // The newer registration also takes precedence after a restart.
                    warn!(class = %other.registration.key, %error, "failed to delete the group's previous registration");
                }
            }
            let opened = Ok(Arc::clone(version));
            let entry = Entry { registration, opened, default, config, last_error: None, trial, candidate };
            self.enroll(&key, version);
            self.swap_and_sweep(loader, writer, &stale, |table| {
                if let Some(other) = &other {
                    table.remove(&other.registration.key);
                }
                table.put(entry);
            });
            info!(class = %key, version = description.version, sha256 = checksums.sha256, %origin, "extension activated");
            if let Some(reason) = forced_rejection {
                warn!(class = %key, reason, "extension was activated by force but rejects the configuration of a binding");
            }
            return Ok(registered);
        }
        Err(RegisterError::Rejected(format!(
            "the configuration of {class} changed repeatedly during validation; retry the registration"
        )))
    }

    /// Applies the uploaded configuration to an artifact that is already active. Returns `None` if the class
    /// was removed in the meantime, in which case the artifact must be registered as new.
    pub(super) fn configure_unchanged(
        &self,
        registered: RegisterOutcome,
        config: Option<&Arc<Value>>,
    ) -> Result<Option<RegisterOutcome>, RegisterError> {
        let Some(config) = config else { return Ok(Some(registered)) };
        match self.change_config(&registered.class, Some(Arc::clone(config))) {
            Ok(()) => Ok(Some(RegisterOutcome { configured: true, ..registered })),
            Err(ConfigError::Missing { .. }) => Ok(None),
            Err(ConfigError::Rejected { class, path, reason }) => {
                Err(RegisterError::ConfigRejected { class, path, reason })
            }
            Err(ConfigError::SetByFile { key }) => Err(RegisterError::ConfigSetByFile { key }),
            Err(ConfigError::Store(error)) => Err(RegisterError::Store(error)),
        }
    }

    /// Rejects a rolled-back artifact unless the registration is forced.
    pub(super) fn check_not_rolled_back(
        &self,
        class: &ClassName,
        incoming: &IncomingArtifact,
        config: Option<&Value>,
    ) -> Result<(), RegisterError> {
        let sha256 = &incoming.checksums.sha256;
        let entry = self.entry_of(&incoming.key(class)).filter(|_| !incoming.force);
        let limits =
            self.loader.as_ref().map(|loader| loader.options.limits_of(Some(class))).unwrap_or_default();
        let rolled_back =
            entry.as_deref().and_then(|entry| entry.registration.rollback_record(sha256, config, limits));
        match rolled_back {
            Some(RollbackRecord { version, reason, .. }) => Err(RegisterError::RolledBack {
                class: class.clone(),
                version: version.clone(),
                reason: reason.clone(),
                remedy: how_to_force(incoming),
            }),
            None => Ok(()),
        }
    }

    /// Checks that a version accepts the class configuration and those of all bindings. A binding
    /// configuration that the active version also rejects is ignored.
    pub(crate) fn check_all_configs(
        &self,
        key: &Key,
        version: &Version,
        config: Option<&Value>,
    ) -> Result<Result<Arc<ConfiguredExtension>, ConfigRejection>, RegisterError> {
        let default = self.check_class_config(&key.class, version, config)?;
        let active = self.entry_of(key).filter(|_| key.is_installed());
        let Some(active) = active.and_then(|entry| entry.opened.clone().ok()) else { return Ok(default) };
        let binding_configs = self.configs_in_use(&key.class);
        for config in binding_configs.into_iter().filter(|config| active.configured(config).is_ok()) {
            version.configured(&config).map_err(|ConfigRejection { path, reason, .. }| {
                RegisterError::BindingConfigRejected {
                    class: key.class.clone(),
                    config: Box::new(config),
                    path,
                    reason,
                }
            })?;
        }
        Ok(default)
    }

    /// Checks that a version accepts the class configuration.
    pub(crate) fn check_class_config(
        &self,
        class: &ClassName,
        version: &Version,
        config: Option<&Value>,
    ) -> Result<Result<Arc<ConfiguredExtension>, ConfigRejection>, RegisterError> {
        let default = version.configured(config.unwrap_or(&empty_config()));
        match &default {
            Err(rejection) if rejection.call_failed => Err(RegisterError::Rejected(rejection.reason.clone())),
            // Rejecting `{}` is not an error if the class has no configuration, because bindings may supply
            // their own.
            Err(ConfigRejection { path, reason, .. }) if config.is_some() => {
                let (class, path, reason) = (class.clone(), path.clone(), reason.clone());
                Err(RegisterError::ConfigRejected { class, path, reason })
            }
            _ => Ok(default),
        }
    }

    /// Checks that each active class has one source file and each file provides one class. A rejected file
    /// provides no class.
    pub(super) fn check_source(
        &self,
        writer: &MutexGuard<'_, WriterState>,
        key: &Key,
        origin: &Origin,
    ) -> Result<(), RegisterError> {
        let class = &key.class;
        if self.entry_of(key).is_some_and(|entry| entry.is_built_in()) {
            return Err(RegisterError::BuiltIn { class: class.clone() });
        }
        let Origin::File(path) = origin else { return Ok(()) };
        // The class that the file provided before would be unregistered, which is not allowed while it is in
        // use.
        let previous = self.classes_provided_by(path).into_iter().find(|previous| previous != class);
        if let Some(previous) = previous
            && let Some(kind) = self.used_as(&previous)
        {
            return Err(RegisterError::ClassChanged { class: class.clone(), previous, kind });
        }
        if self.entry_of(key).is_none() {
            return Ok(());
        }
        // A file that no longer exists was renamed, and the new name takes over without a gap.
        let provides = |first: &PathBuf| {
            !writer.rejected_files.contains_key(first)
                && !writer.conflicting.contains_key(first)
                && first.exists()
        };
        let other = |(first, record): &(&PathBuf, &FileRecord)| {
            *first != path && record.class == *class && provides(first)
        };
        match writer.files.iter().find(other) {
            Some((first, _)) => {
                Err(RegisterError::SourceConflict { class: class.clone(), first: first.clone() })
            }
            None => Ok(()),
        }
    }

    /// Returns an outcome if this artifact is already active. Fails if a different artifact with the same
    /// CRC32 is active.
    pub(crate) fn unchanged(
        &self,
        key: &Key,
        checksums: &Checksums,
    ) -> Result<Option<RegisterOutcome>, RegisterError> {
        let class = &key.class;
        let Some(entry) = self.entry_of(key) else { return Ok(None) };
        if entry.is_built_in() {
            return Err(RegisterError::BuiltIn { class: class.clone() });
        }
        let registered = &entry.registration.active.checksums;
        if registered.sha256 == checksums.sha256 {
            // Retry an artifact that failed to load or rejected its configuration.
            let unchanged = entry.opened.is_ok() && entry.is_configured();
            return Ok(unchanged.then(|| checksums.outcome(class.clone(), true, false)));
        }
        if registered.crc32 == checksums.crc32 {
            return Err(RegisterError::ChecksumConflict {
                class: class.clone(),
                crc32: checksums.crc32,
                registered: registered.sha256.clone(),
                found: checksums.sha256.clone(),
            });
        }
        Ok(None)
    }
}

/// Returns the remedy to show when a rolled-back artifact is registered again.
fn how_to_force(incoming: &IncomingArtifact) -> &'static str {
    match &incoming.origin {
        _ if incoming.scope != Scope::Installed => "the group must register a different version",
        Origin::File(path) if path.extension().is_some_and(|extension| extension == "so") => {
            "to force it, run weir extension remove and copy the file in again"
        }
        _ => "to force it, run weir extension register FILE --force, or PUT with ?force=true",
    }
}
