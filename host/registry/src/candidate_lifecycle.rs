//! Candidate lifecycle: upload, removal and promotion. A candidate passes the same validation as a version to
//! be activated.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;
use tracing::{info, warn};
use weir_runtime::in_shadow_mode;
use weir_types::{ClassName, Form, Key, Kind, Scope};

use super::candidate::{Candidate, MAX_CANDIDATES, StoredCandidate};
use super::checksums::Checksums;
use super::config::config_key;
use super::errors::{RegisterError, RemoveError};
use super::info::RegisterOutcome;
use super::register::IncomingArtifact;
use super::table::{Entry, Origin, VersionRecord};
use super::version::Version;
use super::{ArtifactLoader, Registry, Source, empty_config};

/// Maximum number of validation attempts if the active version keeps changing.
const MAX_ATTEMPTS: usize = 16;

impl Registry {
    /// Returns the candidate of a class.
    pub fn candidate(&self, class: &ClassName) -> Option<Arc<Candidate>> {
        self.entry(class)?.candidate.clone()
    }

    /// Stores an upload as the candidate of its class, replacing any previous candidate. The active version
    /// is not affected. An artifact that was rolled back can be a candidate.
    ///
    /// Blocks while a component is compiled, so do not call it on an async thread.
    ///
    /// # Errors
    /// Fails like [`register`](Self::register). Also fails if the class has no active version, the upload
    /// equals the active version, or there are too many candidates.
    pub fn put_candidate(&self, source: Source) -> Result<RegisterOutcome, RegisterError> {
        let class = match &source {
            Source::Upload { class, .. } => class.clone(),
            Source::File(_) | Source::Group { .. } => {
                let reason =
                    "a candidate must be uploaded; files in the plugin directory are activated directly";
                return Err(RegisterError::Rejected(reason.to_owned()));
            }
        };
        let result = self
            .prepare_upload(source)
            .and_then(|(loader, incoming)| self.admit_candidate(loader, &class, &incoming));
        if let Err(error) = &result {
            warn!(%class, %error, "candidate rejected; nothing was changed");
        }
        result
    }

    /// Loads an upload as a temporary candidate for a replay. It is neither stored nor registered.
    ///
    /// # Errors
    /// Fails like [`put_candidate`](Self::put_candidate).
    pub fn load_for_replay(&self, source: Source) -> Result<Arc<Candidate>, RegisterError> {
        let (loader, incoming) = self.prepare_upload(source)?;
        let class = incoming.declared.clone().expect("an upload names its class");
        let entry = self.entry_for_candidate(&class)?;
        let version = self.open_candidate(loader, &class, &incoming)?;
        let effective_config = incoming.config.as_deref().or(entry.config.as_deref());
        // A missing class configuration is not an error, because a binding may supply one.
        let _configured = in_shadow_mode(|| {
            self.check_all_configs(&Key::installed(class.clone()), &version, effective_config)
        })?;
        let stored = stored(&incoming, &version);
        Ok(Candidate::new(class, stored, Ok(version), entry.config.as_ref()))
    }

    /// Activates the candidate of a class, with the configuration uploaded with it. This is a normal
    /// registration: the artifact is validated again and put on trial, and the previous version is retained.
    ///
    /// # Errors
    /// Returns [`RegisterError::NoCandidate`], or fails like [`register`](Self::register). The candidate and
    /// the active version are then unchanged.
    pub fn promote(
        &self,
        class: &ClassName,
        by: &str,
        force: bool,
    ) -> Result<RegisterOutcome, RegisterError> {
        let missing = || RegisterError::NoCandidate { class: class.clone() };
        let loader = self.loader.as_ref().ok_or_else(missing)?;
        let candidate = self.candidate(class).ok_or_else(missing)?;
        let StoredCandidate { record, config } = candidate.stored();
        let sha256 = &record.checksums.sha256;
        let bytes = loader.store.artifact(sha256).map_err(RegisterError::Store)?;
        if Checksums::of(&bytes) != record.checksums {
            let reason =
                format!("the candidate's stored artifact {sha256} is corrupt: its digest does not match");
            return Err(RegisterError::Rejected(reason));
        }
        let config = config.clone().map(Arc::new);
        if config.is_some() && self.set_by_file(class) {
            return Err(RegisterError::ConfigSetByFile { key: config_key(class) });
        }
        let incoming = IncomingArtifact {
            scope: Scope::Installed,
            bytes: bytes.into(),
            checksums: record.checksums.clone(),
            origin: Origin::Upload(format!("{}, promoted by {by}", record.origin)),
            declared: Some(class.clone()),
            config,
            force,
        };
        let registered = self.admit(loader, &incoming).map_err(|failure| failure.error)?;
        // If the artifact was already active, only its configuration was applied and the candidate still
        // exists.
        self.delete_candidate(loader, class, Some(candidate.stored())).map_err(RegisterError::Store)?;
        info!(%class, version = candidate.version(), by, "candidate promoted");
        Ok(registered)
    }

    /// Removes the candidate of a class.
    ///
    /// # Errors
    /// Fails if there is no candidate or the removal cannot be persisted.
    pub fn remove_candidate(&self, class: &ClassName) -> Result<(), RemoveError> {
        let missing = || RemoveError::NoCandidate { class: class.clone() };
        let loader = self.loader.as_ref().ok_or_else(missing)?;
        if !self.delete_candidate(loader, class, None).map_err(RemoveError::Store)? {
            return Err(missing());
        }
        info!(%class, "candidate removed");
        Ok(())
    }

    /// Sets a built-in as the candidate of its class, for tests in other crates.
    ///
    /// # Panics
    /// Panics if the class is not registered or the schema is not a valid JSON Schema.
    #[doc(hidden)]
    pub fn put_built_in_candidate(&self, builtin: crate::builtin::Builtin) {
        let version = Version::new(Arc::new(builtin), "", None).expect("a built-in has a valid JSON Schema");
        let description = version.description();
        let class = description.class.clone();
        let record = VersionRecord {
            checksums: Checksums { crc32: 0, sha256: String::new(), size: 0 },
            form: Form::BuiltIn,
            origin: Origin::BuiltIn,
            since: SystemTime::now(),
            version: description.version.clone(),
            kinds: description.kinds.clone(),
            contract: description.contract.clone(),
            deactivation: None,
        };
        let entry = self.entry(&class).expect("the class has an active version");
        let stored = StoredCandidate { record, config: None };
        let candidate = Candidate::new(class, stored, Ok(Arc::new(version)), entry.config.as_ref());
        let entry = Entry { candidate: Some(candidate), ..Entry::clone(&entry) };
        self.swap(self.writer.lock(), |table| table.put(entry));
    }

    /// Restores a candidate that existed when weir stopped.
    pub(super) fn restore_candidate(
        &self,
        key: &Key,
        stored: StoredCandidate,
        class_config: Option<&Arc<Value>>,
    ) -> Arc<Candidate> {
        let class = &key.class;
        let opened = self.reopen(key, &stored.record);
        let candidate = Candidate::new(class.clone(), stored, opened, class_config);
        let (version, state) = (candidate.version(), candidate.state());
        match candidate.stopped() {
            None => info!(%class, version, "candidate restored"),
            Some(_) => warn!(%class, version, state, "failed to restore the candidate"),
        }
        candidate
    }

    fn admit_candidate(
        &self,
        loader: &ArtifactLoader,
        class: &ClassName,
        incoming: &IncomingArtifact,
    ) -> Result<RegisterOutcome, RegisterError> {
        let IncomingArtifact { bytes, checksums, config, .. } = incoming;
        let entry = self.entry_for_candidate(class)?;
        let registered = |replaced, unchanged| RegisterOutcome {
            candidate: true,
            configured: config.is_some(),
            ..checksums.outcome(class.clone(), unchanged, replaced)
        };
        if entry
            .candidate
            .as_ref()
            .is_some_and(|candidate| candidate.matches(&checksums.sha256, config.as_deref()))
        {
            return Ok(registered(false, true));
        }
        check_differs(&entry, checksums, config.as_deref())?;
        let version = self.open_candidate(loader, class, incoming)?;
        let staged = loader.store.stage(&checksums.sha256, bytes).map_err(RegisterError::Store)?;
        for _ in 0..MAX_ATTEMPTS {
            let entry = self.entry_for_candidate(class)?;
            check_differs(&entry, checksums, config.as_deref())?;
            let effective_config = config.as_deref().or(entry.config.as_deref());
            // Hold the result until the candidate is in the table, so that it is not configured twice.
            let key = Key::installed(class.clone());
            let _configured = in_shadow_mode(|| self.check_all_configs(&key, &version, effective_config))?;

            let writer = self.writer.lock();
            let Some(current) = self.entry(class).filter(|current| current.is_same_as(&entry)) else {
                continue;
            };
            let candidate_count =
                self.table.load().entries.values().filter(|entry| entry.candidate.is_some()).count();
            if current.candidate.is_none() && candidate_count >= MAX_CANDIDATES {
                return Err(RegisterError::TooManyCandidates);
            }
            let candidate = Candidate::new(
                class.clone(),
                stored(incoming, &version),
                Ok(version),
                current.config.as_ref(),
            );
            let mut updated = Entry { candidate: Some(Arc::clone(&candidate)), ..Entry::clone(&current) };
            updated.registration.candidate = Some(candidate.stored().clone());
            loader.store.commit_artifact(staged).map_err(RegisterError::Store)?;
            loader.store.write_registration(&updated.registration).map_err(RegisterError::Store)?;
            let stale: Vec<String> = current
                .candidate
                .iter()
                .map(|replaced_candidate| replaced_candidate.sha256().to_owned())
                .collect();
            self.swap_and_sweep(loader, writer, &stale, |table| table.put(updated));
            let (version, sha256) = (candidate.version(), candidate.sha256());
            info!(%class, version, sha256, "candidate is running in shadow mode");
            return Ok(registered(current.candidate.is_some(), false));
        }
        Err(RegisterError::Rejected(format!(
            "{class} changed repeatedly while the candidate was being validated; retry the upload"
        )))
    }

    /// Returns the entry of a class that can have a candidate.
    fn entry_for_candidate(&self, class: &ClassName) -> Result<Arc<Entry>, RegisterError> {
        let entry =
            self.entry(class).ok_or_else(|| RegisterError::NoActiveVersion { class: class.clone() })?;
        match entry.is_built_in() {
            true => Err(RegisterError::BuiltIn { class: class.clone() }),
            false => Ok(entry),
        }
    }

    fn open_candidate(
        &self,
        loader: &ArtifactLoader,
        class: &ClassName,
        incoming: &IncomingArtifact,
    ) -> Result<Arc<Version>, RegisterError> {
        let IncomingArtifact { scope, bytes, checksums, origin, .. } = incoming;
        let form = loader.form(bytes, origin, scope)?;
        let permit = loader.load_permits.acquire();
        let version = in_shadow_mode(|| loader.open(bytes, checksums, form, origin, Some(class)))?;
        drop(permit);
        let description = version.description();
        if description.class != *class {
            let (declared, found) = (class.clone(), description.class.clone());
            return Err(RegisterError::ClassMismatch { declared, found });
        }
        // Only filters can be candidates, because listings cannot be compared message by message.
        let wanted = self.used_as(class).unwrap_or(Kind::Filter);
        for expected in [wanted, Kind::Filter] {
            if !version.implements(expected) {
                let found = description.kinds.clone();
                return Err(RegisterError::WrongKind { class: class.clone(), expected, found });
            }
        }
        Ok(Arc::new(version))
    }

    /// Removes the candidate of a class and returns whether there was one. If `only` is set, removes only
    /// that candidate.
    fn delete_candidate(
        &self,
        loader: &ArtifactLoader,
        class: &ClassName,
        only: Option<&StoredCandidate>,
    ) -> io::Result<bool> {
        let writer = self.writer.lock();
        let entry = self.entry(class);
        let is_target = |candidate: &Arc<Candidate>| only.is_none_or(|only| candidate.stored() == only);
        let Some((entry, candidate)) = entry.and_then(|entry| {
            let candidate = entry.candidate.clone().filter(is_target)?;
            Some((entry, candidate))
        }) else {
            return Ok(false);
        };
        let mut updated = Entry { candidate: None, ..Entry::clone(&entry) };
        updated.registration.candidate = None;
        loader.store.write_registration(&updated.registration)?;
        self.swap_and_sweep(loader, writer, &[candidate.sha256().to_owned()], |table| table.put(updated));
        Ok(true)
    }
}

/// Checks that a candidate differs from the active version and could be activated.
fn check_differs(entry: &Entry, checksums: &Checksums, config: Option<&Value>) -> Result<(), RegisterError> {
    let class = || entry.registration.key.class.clone();
    let active = &entry.registration.active.checksums;
    if active.sha256 == checksums.sha256 {
        let same = config.is_none_or(|config| entry.config.as_deref().unwrap_or(&empty_config()) == config);
        return if same { Err(RegisterError::AlreadyActive { class: class() }) } else { Ok(()) };
    }
    if active.crc32 == checksums.crc32 {
        return Err(RegisterError::ChecksumConflict {
            class: class(),
            crc32: checksums.crc32,
            registered: active.sha256.clone(),
            found: checksums.sha256.clone(),
        });
    }
    Ok(())
}

fn stored(incoming: &IncomingArtifact, version: &Version) -> StoredCandidate {
    let description = version.description();
    let record = VersionRecord {
        checksums: incoming.checksums.clone(),
        form: Form::Component,
        origin: incoming.origin.clone(),
        since: SystemTime::now(),
        version: description.version.clone(),
        kinds: description.kinds.clone(),
        contract: description.contract.clone(),
        deactivation: None,
    };
    StoredCandidate { record, config: incoming.config.as_deref().cloned() }
}
