//! Commit phase of a registration: checks against the rest of the registry, persistence and the swap.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::MutexGuard;
use serde_json::Value;
use tracing::{info, warn};

use super::super::durable::{Staged, Taken};
use super::super::errors::{ConfigError, RegisterError};
use super::super::groups::KEPT_VERSIONS;
use super::super::info::Registered;
use super::super::key::{Checksums, ClassName, Form, Key, Kind, Scope};
use super::super::schema::Refusal;
use super::super::table::{Entry, Left, Origin, Record, Registration, TakenBack};
use super::super::trial::OnTrial;
use super::super::version::{Configured, Version};
use super::super::{Books, Door, Extensions, no_config};
use super::Arrival;

/// Maximum number of validation attempts if the class configuration keeps changing.
const MAX_ATTEMPTS: usize = 16;

impl Extensions {
    /// Validates a version against the current registry state, persists it and activates it. Retries if that
    /// state changes in the meantime.
    pub(super) fn commit(
        &self,
        door: &Door,
        arrival: &Arrival,
        form: Form,
        version: &Arc<Version>,
        staged: Option<Staged>,
    ) -> Result<Registered, RegisterError> {
        let Arrival { bytes, checksums, origin, .. } = arrival;
        let description = version.description();
        let class = &description.class;
        let key = arrival.key(class);
        let wanted = if key.is_installed() { self.used_as(class) } else { Some(Kind::Filter) };
        if let Some(wanted) = wanted.filter(|wanted| !version.is(*wanted)) {
            let found = description.kinds.clone();
            return Err(RegisterError::WrongKind { class: class.clone(), wanted, found });
        }
        self.check_reference(version)?;
        self.check_room(&key, checksums)?;
        for _ in 0..MAX_ATTEMPTS {
            let set = self.config_set(&self.books.lock(), &key);
            let config = arrival.config.clone().or_else(|| set.clone());
            let (default, overruled) = match self.check_configurations(&key, version, config.as_deref()) {
                Err(RegisterError::BoundConfigRefused { reason, .. }) if arrival.force => {
                    (self.check_configuration(class, version, config.as_deref())?, Some(reason))
                }
                checked => (checked?, None),
            };
            if let (Err(refusal), false) = (&default, key.is_installed()) {
                // A group's registration cannot be configured later.
                let (class, path, reason) = (class.clone(), refusal.path.clone(), refusal.reason.clone());
                return Err(RegisterError::ConfigRefused { class, path, reason });
            }

            let mut books = self.books.lock();
            if self.config_set(&books, &key) != set {
                continue;
            }
            self.check_taken_back(class, arrival, config.as_deref())?;
            self.check_source(&books, &key, origin)?;
            let before = self.entry_of(&key);
            let before = before.as_ref();
            if let Some(registered) = self.unchanged(&key, checksums)? {
                self.note_taken(door, &mut books, &registered, origin);
                self.note_moved(door, &books, before, origin)?;
                drop(books);
                match self.configure_unchanged(registered, arrival.config.as_ref())? {
                    Some(registered) => return Ok(registered),
                    None => continue,
                }
            }
            if before.is_some_and(|before| books.was_refused_before(before, arrival)) {
                let registered = checksums.registered(class.clone(), true, false);
                self.note_taken(door, &mut books, &registered, origin);
                return Ok(registered);
            }
            let trial = before
                .filter(|_| !arrival.force)
                .and_then(|before| self.trial_after(before, version, &checksums.sha256, config.as_ref()));
            let record = Record {
                checksums: checksums.clone(),
                form,
                origin: origin.clone(),
                since: SystemTime::now(),
                version: description.version.clone(),
                kinds: description.kinds.clone(),
                contract: description.contract.clone(),
                left: None,
            };
            let kept = before.map_or_else(Vec::new, |before| {
                let reason = format!("replaced by version {} from {origin}", record.version);
                let config = before.good_config().as_deref().cloned();
                let left = Left { at: record.since, reason, config };
                let last_good = trial.as_ref().and_then(OnTrial::last_good);
                let most = if key.is_installed() { usize::MAX } else { KEPT_VERSIONS };
                let n = door.options.keep_versions.min(most);
                before.registration.followed_by(&checksums.sha256, n, left, last_good)
            });
            let mut taken_back =
                before.map_or_else(Vec::new, |before| before.registration.taken_back.clone());
            taken_back.retain(|version| version.checksums.sha256 != checksums.sha256);
            let last_good = trial.as_ref().and_then(OnTrial::last_good).map(str::to_owned);
            let candidate =
                before.and_then(|before| before.candidate_beside(&checksums.sha256, config.as_ref()));
            let registration = Registration {
                key: key.clone(),
                in_force: record,
                kept,
                taken_back,
                last_good,
                config_before: trial.as_ref().and_then(OnTrial::kept_config),
                candidate: candidate.as_deref().map(|candidate| candidate.stored().clone()),
            };
            match staged {
                Some(staged) => door.store.keep(staged),
                None if self.table.load().names(&checksums.sha256) => Ok(()),
                // The shared artifact was deleted in the meantime.
                None => door.store.stage(&checksums.sha256, bytes).and_then(|staged| door.store.keep(staged)),
            }
            .map_err(RegisterError::Store)?;
            if let Some(config) = &arrival.config {
                let before = before.map(|before| &before.registration);
                let written = door.store.write_configured(before, set.as_deref(), &registration, config);
                written.map_err(RegisterError::Store)?;
                books.configs.insert(class.clone(), Arc::clone(config));
            } else {
                door.store.write_registration(&registration).map_err(RegisterError::Store)?;
            }
            if key.is_installed() {
                books.removed.remove(class);
            }
            let configured = arrival.config.is_some();
            let registered =
                Registered { configured, ..checksums.registered(class.clone(), false, before.is_some()) };
            self.note_taken(door, &mut books, &registered, origin);
            let mut stale = before.map(|before| before.registration.artifacts()).unwrap_or_default();
            let other = self.registered_before(&key).and_then(|other| self.entry_of(&other));
            if let Some(other) = &other {
                stale.extend(other.registration.artifacts());
                if let Err(error) = door.store.remove_registration(&other.registration.key) {
                    // The newer registration also takes precedence after a restart.
                    warn!(class = %other.registration.key, %error, "failed to delete the group's previous registration");
                }
            }
            let opened = Ok(Arc::clone(version));
            let entry = Entry { registration, opened, default, config, last_error: None, trial, candidate };
            self.enroll(&key, version);
            self.swap_and_sweep(door, books, &stale, |table| {
                if let Some(other) = &other {
                    table.remove(&other.registration.key);
                }
                table.put(entry);
            });
            info!(class = %key, version = description.version, sha256 = checksums.sha256, %origin, "extension activated");
            if let Some(reason) = overruled {
                warn!(class = %key, reason, "extension was activated by force but rejects the configuration of a binding");
            }
            return Ok(registered);
        }
        Err(RegisterError::Refused(format!(
            "the configuration of {class} changed repeatedly during validation; retry the registration"
        )))
    }

    /// Applies the uploaded configuration to an artifact that is already active. Returns `None` if the class
    /// was removed in the meantime, in which case the artifact must be registered as new.
    pub(super) fn configure_unchanged(
        &self,
        registered: Registered,
        config: Option<&Arc<Value>>,
    ) -> Result<Option<Registered>, RegisterError> {
        let Some(config) = config else { return Ok(Some(registered)) };
        match self.change_config(&registered.class, Some(Arc::clone(config))) {
            Ok(()) => Ok(Some(Registered { configured: true, ..registered })),
            Err(ConfigError::Missing { .. }) => Ok(None),
            Err(ConfigError::Refused { class, path, reason }) => {
                Err(RegisterError::ConfigRefused { class, path, reason })
            }
            Err(ConfigError::SetByFile { key }) => Err(RegisterError::ConfigSetByFile { key }),
            Err(ConfigError::Store(error)) => Err(RegisterError::Store(error)),
        }
    }

    /// Rejects a rolled-back artifact unless the registration is forced.
    pub(super) fn check_taken_back(
        &self,
        class: &ClassName,
        arrival: &Arrival,
        config: Option<&Value>,
    ) -> Result<(), RegisterError> {
        let sha256 = &arrival.checksums.sha256;
        let entry = self.entry_of(&arrival.key(class)).filter(|_| !arrival.force);
        let limits = self.door.as_ref().map(|door| door.options.limits_of(Some(class))).unwrap_or_default();
        let taken_back =
            entry.as_deref().and_then(|entry| entry.registration.was_taken_back(sha256, config, limits));
        match taken_back {
            Some(TakenBack { version, reason, .. }) => Err(RegisterError::TakenBack {
                class: class.clone(),
                version: version.clone(),
                reason: reason.clone(),
                how: how_to_force(arrival),
            }),
            None => Ok(()),
        }
    }

    /// Checks that a version accepts the class configuration and those of all bindings. A binding
    /// configuration that the active version also rejects is ignored.
    pub(in crate::extensions) fn check_configurations(
        &self,
        key: &Key,
        version: &Version,
        config: Option<&Value>,
    ) -> Result<Result<Arc<Configured>, Refusal>, RegisterError> {
        let default = self.check_configuration(&key.class, version, config)?;
        let before = self.entry_of(key).filter(|_| key.is_installed());
        let Some(before) = before.and_then(|entry| entry.opened.clone().ok()) else { return Ok(default) };
        let brought = self.configs_in_use(&key.class);
        for config in brought.into_iter().filter(|config| before.configured(config).is_ok()) {
            version.configured(&config).map_err(|Refusal { path, reason, .. }| {
                RegisterError::BoundConfigRefused {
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
    pub(in crate::extensions) fn check_configuration(
        &self,
        class: &ClassName,
        version: &Version,
        config: Option<&Value>,
    ) -> Result<Result<Arc<Configured>, Refusal>, RegisterError> {
        let default = version.configured(config.unwrap_or(&no_config()));
        match &default {
            Err(refusal) if refusal.broke => Err(RegisterError::Refused(refusal.reason.clone())),
            // Rejecting `{}` is not an error if the class has no configuration, because bindings may supply
            // their own.
            Err(Refusal { path, reason, .. }) if config.is_some() => {
                let (class, path, reason) = (class.clone(), path.clone(), reason.clone());
                Err(RegisterError::ConfigRefused { class, path, reason })
            }
            _ => Ok(default),
        }
    }

    /// Checks that each active class has one source file and each file provides one class. A rejected file
    /// provides no class.
    pub(super) fn check_source(
        &self,
        books: &MutexGuard<'_, Books>,
        key: &Key,
        origin: &Origin,
    ) -> Result<(), RegisterError> {
        let class = &key.class;
        if self.entry_of(key).is_some_and(|entry| entry.is_built_in()) {
            return Err(RegisterError::BuiltIn { class: class.clone() });
        }
        let Origin::File(second) = origin else { return Ok(()) };
        // The class that the file provided before would be unregistered, which is not allowed while it is in
        // use.
        let before = self.brought_by(second).into_iter().find(|before| before != class);
        if let Some(before) = before
            && let Some(kind) = self.used_as(&before)
        {
            return Err(RegisterError::ClassChanged { class: class.clone(), before, kind });
        }
        if self.entry_of(key).is_none() {
            return Ok(());
        }
        // A file that no longer exists was renamed, and the new name takes over without a gap.
        let brings = |first: &PathBuf| {
            !books.refused.contains_key(first) && !books.conflicting.contains_key(first) && first.exists()
        };
        let other =
            |(first, taken): &(&PathBuf, &Taken)| *first != second && taken.class == *class && brings(first);
        match books.files.iter().find(other) {
            Some((first, _)) => {
                Err(RegisterError::SourceConflict { class: class.clone(), first: first.clone() })
            }
            None => Ok(()),
        }
    }

    /// Returns an outcome if this artifact is already active. Fails if a different artifact with the same
    /// CRC32 is active.
    pub(in crate::extensions) fn unchanged(
        &self,
        key: &Key,
        checksums: &Checksums,
    ) -> Result<Option<Registered>, RegisterError> {
        let class = &key.class;
        let Some(entry) = self.entry_of(key) else { return Ok(None) };
        if entry.is_built_in() {
            return Err(RegisterError::BuiltIn { class: class.clone() });
        }
        let registered = &entry.registration.in_force.checksums;
        if registered.sha256 == checksums.sha256 {
            // Retry an artifact that failed to load or rejected its configuration.
            let unchanged = entry.opened.is_ok() && entry.is_configured();
            return Ok(unchanged.then(|| checksums.registered(class.clone(), true, false)));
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
fn how_to_force(arrival: &Arrival) -> &'static str {
    match &arrival.origin {
        _ if arrival.scope != Scope::Installed => "the group must register a different version",
        Origin::File(path) if path.extension().is_some_and(|extension| extension == "so") => {
            "to force it, run weir extension remove and copy the file in again"
        }
        _ => "to force it, run weir extension register FILE --force, or PUT with ?force=true",
    }
}
