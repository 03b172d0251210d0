//! Candidate lifecycle: upload, removal and promotion. A candidate passes the same validation as a version to
//! be activated.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;
use tracing::{info, warn};

use super::candidate::{Candidate, MAX_CANDIDATES, StoredCandidate};
use super::config::config_key;
use super::errors::{RegisterError, RemoveError};
use super::info::Registered;
use super::key::{Checksums, ClassName, Form, Key, Kind, Scope};
use super::register::Arrival;
use super::table::{Entry, Origin, Record};
use super::version::Version;
use super::{Door, Extensions, Source, no_config};
use crate::said::aside;

/// Maximum number of validation attempts if the active version keeps changing.
const MAX_ATTEMPTS: usize = 16;

impl Extensions {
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
    pub fn put_candidate(&self, source: Source) -> Result<Registered, RegisterError> {
        let class = match &source {
            Source::Upload { class, .. } => class.clone(),
            Source::File(_) | Source::Group { .. } => {
                let reason =
                    "a candidate must be uploaded; files in the plugin directory are activated directly";
                return Err(RegisterError::Refused(reason.to_owned()));
            }
        };
        let result =
            self.arrived(source).and_then(|(door, arrival)| self.admit_candidate(door, &class, &arrival));
        if let Err(error) = &result {
            warn!(%class, %error, "candidate rejected; nothing was changed");
        }
        result
    }

    /// Loads an upload as a temporary candidate for a replay. It is neither stored nor registered.
    ///
    /// # Errors
    /// Fails like [`put_candidate`](Self::put_candidate).
    pub fn rehearsed(&self, source: Source) -> Result<Arc<Candidate>, RegisterError> {
        let (door, arrival) = self.arrived(source)?;
        let class = arrival.declared.clone().expect("an upload names its class");
        let entry = self.beside(&class)?;
        let version = self.open_candidate(door, &class, &arrival)?;
        let used = arrival.config.as_deref().or(entry.config.as_deref());
        // A missing class configuration is not an error, because a binding may supply one.
        let _taken = aside(|| self.check_configurations(&Key::installed(class.clone()), &version, used))?;
        let stored = stored(&arrival, &version);
        Ok(Candidate::new(class, stored, Ok(version), entry.config.as_ref()))
    }

    /// Activates the candidate of a class, with the configuration uploaded with it. This is a normal
    /// registration: the artifact is validated again and put on trial, and the previous version is retained.
    ///
    /// # Errors
    /// Returns [`RegisterError::NoCandidate`], or fails like [`register`](Self::register). The candidate and
    /// the active version are then unchanged.
    pub fn promote(&self, class: &ClassName, by: &str, force: bool) -> Result<Registered, RegisterError> {
        let missing = || RegisterError::NoCandidate { class: class.clone() };
        let door = self.door.as_ref().ok_or_else(missing)?;
        let candidate = self.candidate(class).ok_or_else(missing)?;
        let StoredCandidate { record, config } = candidate.stored();
        let sha256 = &record.checksums.sha256;
        let bytes = door.store.artifact(sha256).map_err(RegisterError::Store)?;
        if Checksums::of(&bytes) != record.checksums {
            let reason =
                format!("the candidate's stored artifact {sha256} is corrupt: its digest does not match");
            return Err(RegisterError::Refused(reason));
        }
        let config = config.clone().map(Arc::new);
        if config.is_some() && self.set_by_file(class) {
            return Err(RegisterError::ConfigSetByFile { key: config_key(class) });
        }
        let arrival = Arrival {
            scope: Scope::Installed,
            bytes: bytes.into(),
            checksums: record.checksums.clone(),
            origin: Origin::Upload(format!("{}, promoted by {by}", record.origin)),
            declared: Some(class.clone()),
            config,
            force,
        };
        let registered = self.admit(door, &arrival).map_err(|failure| failure.error)?;
        // If the artifact was already active, only its configuration was applied and the candidate still
        // exists.
        self.forget_candidate(door, class, Some(candidate.stored())).map_err(RegisterError::Store)?;
        info!(%class, version = candidate.version(), by, "candidate promoted");
        Ok(registered)
    }

    /// Removes the candidate of a class.
    ///
    /// # Errors
    /// Fails if there is no candidate or the removal cannot be persisted.
    pub fn remove_candidate(&self, class: &ClassName) -> Result<(), RemoveError> {
        let missing = || RemoveError::NoCandidate { class: class.clone() };
        let door = self.door.as_ref().ok_or_else(missing)?;
        if !self.forget_candidate(door, class, None).map_err(RemoveError::Store)? {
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
        let record = Record {
            checksums: Checksums { crc32: 0, sha256: String::new(), size: 0 },
            form: Form::BuiltIn,
            origin: Origin::BuiltIn,
            since: SystemTime::now(),
            version: description.version.clone(),
            kinds: description.kinds.clone(),
            contract: description.contract.clone(),
            left: None,
        };
        let entry = self.entry(&class).expect("the class has an active version");
        let stored = StoredCandidate { record, config: None };
        let candidate = Candidate::new(class, stored, Ok(Arc::new(version)), entry.config.as_ref());
        let entry = Entry { candidate: Some(candidate), ..Entry::clone(&entry) };
        self.swap(self.books.lock(), |table| table.put(entry));
    }

    /// Restores a candidate that existed when weir stopped.
    pub(super) fn candidate_again(
        &self,
        key: &Key,
        stored: StoredCandidate,
        of_class: Option<&Arc<Value>>,
    ) -> Arc<Candidate> {
        let class = &key.class;
        let opened = self.reopen(key, &stored.record);
        let candidate = Candidate::new(class.clone(), stored, opened, of_class);
        let (version, state) = (candidate.version(), candidate.state());
        match candidate.stopped() {
            None => info!(%class, version, "candidate restored"),
            Some(_) => warn!(%class, version, state, "failed to restore the candidate"),
        }
        candidate
    }

    fn admit_candidate(
        &self,
        door: &Door,
        class: &ClassName,
        arrival: &Arrival,
    ) -> Result<Registered, RegisterError> {
        let Arrival { bytes, checksums, config, .. } = arrival;
        let entry = self.beside(class)?;
        let registered = |replaced, unchanged| Registered {
            candidate: true,
            configured: config.is_some(),
            ..checksums.registered(class.clone(), unchanged, replaced)
        };
        if entry
            .candidate
            .as_ref()
            .is_some_and(|candidate| candidate.is(&checksums.sha256, config.as_deref()))
        {
            return Ok(registered(false, true));
        }
        check_differs(&entry, checksums, config.as_deref())?;
        let version = self.open_candidate(door, class, arrival)?;
        let staged = door.store.stage(&checksums.sha256, bytes).map_err(RegisterError::Store)?;
        for _ in 0..MAX_ATTEMPTS {
            let entry = self.beside(class)?;
            check_differs(&entry, checksums, config.as_deref())?;
            let used = config.as_deref().or(entry.config.as_deref());
            // Hold the result until the candidate is in the table, so that it is not configured twice.
            let key = Key::installed(class.clone());
            let _configured = aside(|| self.check_configurations(&key, &version, used))?;

            let books = self.books.lock();
            let Some(now) = self.entry(class).filter(|now| now.is_same_as(&entry)) else { continue };
            let others = self.table.load().entries.values().filter(|entry| entry.candidate.is_some()).count();
            if now.candidate.is_none() && others >= MAX_CANDIDATES {
                return Err(RegisterError::TooManyCandidates);
            }
            let candidate =
                Candidate::new(class.clone(), stored(arrival, &version), Ok(version), now.config.as_ref());
            let mut updated = Entry { candidate: Some(Arc::clone(&candidate)), ..Entry::clone(&now) };
            updated.registration.candidate = Some(candidate.stored().clone());
            door.store.keep(staged).map_err(RegisterError::Store)?;
            door.store.write_registration(&updated.registration).map_err(RegisterError::Store)?;
            let stale: Vec<String> = now.candidate.iter().map(|before| before.sha256().to_owned()).collect();
            self.swap_and_sweep(door, books, &stale, |table| table.put(updated));
            let (version, sha256) = (candidate.version(), candidate.sha256());
            info!(%class, version, sha256, "candidate is running in shadow mode");
            return Ok(registered(now.candidate.is_some(), false));
        }
        Err(RegisterError::Refused(format!(
            "{class} changed repeatedly while the candidate was being validated; retry the upload"
        )))
    }

    /// Returns the entry of a class that can have a candidate.
    fn beside(&self, class: &ClassName) -> Result<Arc<Entry>, RegisterError> {
        let entry =
            self.entry(class).ok_or_else(|| RegisterError::NothingInForce { class: class.clone() })?;
        match entry.is_built_in() {
            true => Err(RegisterError::BuiltIn { class: class.clone() }),
            false => Ok(entry),
        }
    }

    fn open_candidate(
        &self,
        door: &Door,
        class: &ClassName,
        arrival: &Arrival,
    ) -> Result<Arc<Version>, RegisterError> {
        let Arrival { scope, bytes, checksums, origin, .. } = arrival;
        let form = door.form(bytes, origin, scope)?;
        let permit = door.loads.take();
        let version = aside(|| door.open(bytes, checksums, form, origin, Some(class)))?;
        drop(permit);
        let description = version.description();
        if description.class != *class {
            let (declared, found) = (class.clone(), description.class.clone());
            return Err(RegisterError::OtherClass { declared, found });
        }
        // Only filters can be candidates, because listings cannot be compared message by message.
        let wanted = self.used_as(class).unwrap_or(Kind::Filter);
        for wanted in [wanted, Kind::Filter] {
            if !version.is(wanted) {
                let found = description.kinds.clone();
                return Err(RegisterError::WrongKind { class: class.clone(), wanted, found });
            }
        }
        Ok(Arc::new(version))
    }

    /// Removes the candidate of a class and returns whether there was one. If `only` is set, removes only
    /// that candidate.
    fn forget_candidate(
        &self,
        door: &Door,
        class: &ClassName,
        only: Option<&StoredCandidate>,
    ) -> io::Result<bool> {
        let books = self.books.lock();
        let entry = self.entry(class);
        let meant = |candidate: &Arc<Candidate>| only.is_none_or(|only| candidate.stored() == only);
        let Some((entry, candidate)) = entry.and_then(|entry| {
            let candidate = entry.candidate.clone().filter(meant)?;
            Some((entry, candidate))
        }) else {
            return Ok(false);
        };
        let mut alone = Entry { candidate: None, ..Entry::clone(&entry) };
        alone.registration.candidate = None;
        door.store.write_registration(&alone.registration)?;
        self.swap_and_sweep(door, books, &[candidate.sha256().to_owned()], |table| table.put(alone));
        Ok(true)
    }
}

/// Checks that a candidate differs from the active version and could be activated.
fn check_differs(entry: &Entry, checksums: &Checksums, config: Option<&Value>) -> Result<(), RegisterError> {
    let class = || entry.registration.key.class.clone();
    let in_force = &entry.registration.in_force.checksums;
    if in_force.sha256 == checksums.sha256 {
        let same = config.is_none_or(|config| entry.config.as_deref().unwrap_or(&no_config()) == config);
        return if same { Err(RegisterError::SameInForce { class: class() }) } else { Ok(()) };
    }
    if in_force.crc32 == checksums.crc32 {
        return Err(RegisterError::ChecksumConflict {
            class: class(),
            crc32: checksums.crc32,
            registered: in_force.sha256.clone(),
            found: checksums.sha256.clone(),
        });
    }
    Ok(())
}

fn stored(arrival: &Arrival, version: &Version) -> StoredCandidate {
    let description = version.description();
    let record = Record {
        checksums: arrival.checksums.clone(),
        form: Form::Component,
        origin: arrival.origin.clone(),
        since: SystemTime::now(),
        version: description.version.clone(),
        kinds: description.kinds.clone(),
        contract: description.contract.clone(),
        left: None,
    };
    StoredCandidate { record, config: arrival.config.as_deref().cloned() }
}
