//! Back to the version before: by hand here, and by a trial that was not passed.
//!
//! The bytes that were gone back from are remembered, with the configuration and the weir that they were in
//! force with: neither the drop folder nor whoever sends them again brings them back, unless they are forced.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use serde_json::Value;
use tracing::warn;

use super::errors::{RegisterError, RollbackError};
use super::info::{RefusedFile, RolledBack};
use super::key::ClassName;
use super::register::Refused;
use super::schema::Refusal;
use super::table::{Entry, HOST, Origin, Record, Registration, TakenBack};
use super::trial::OnTrial;
use super::version::{Configured, Version};
use super::{Books, Extensions, no_config};

/// How many versions that were taken back are remembered for one class, the last ones.
const MAX_TAKEN_BACK: usize = 64;

/// Why a version is gone back from, in a sentence.
pub(super) enum Reason {
    Asked(String),
    /// The same, whatever bindings bring.
    Forced(String),
    /// It broke too often on trial.
    Broke(String),
}

impl Reason {
    fn text(&self) -> &str {
        match self {
            Self::Asked(text) | Self::Forced(text) | Self::Broke(text) => text,
        }
    }
}

/// What a version before is in force with.
struct Takes {
    default: Result<Arc<Configured>, Refusal>,
    config: Option<Arc<Value>>,
    /// Set if that is not the one of now.
    restored: Option<Value>,
}

impl Extensions {
    /// Goes back to the newest version that is kept, durably. The one that was in force is not taken again
    /// unless it is forced. Its class keeps its configuration; only if the version before does not take that,
    /// the one that it had comes back with it. With `force` also if it does not take what a binding brings:
    /// that one's messages wait then.
    ///
    /// Blocks while the version is opened, mostly from code that was kept; call it off the async threads.
    ///
    /// # Errors
    /// Each leaves the version in force as it is.
    pub fn rollback(&self, class: &ClassName, by: &str, force: bool) -> Result<RolledBack, RollbackError> {
        loop {
            let entry = self.entry(class).ok_or_else(|| RollbackError::Missing { class: class.clone() })?;
            if entry.is_built_in() || self.door.is_none() {
                return Err(RollbackError::BuiltIn { class: class.clone() });
            }
            let Some(record) = entry.registration.kept.first() else {
                let version = entry.registration.in_force.version.clone();
                return Err(RollbackError::NoneBefore { class: class.clone(), version });
            };
            let version = self.reopen(&entry.registration.key, record).map_err(|reason| {
                RollbackError::Refused { class: class.clone(), version: record.version.clone(), reason }
            })?;
            // Two builds may say the same of themselves.
            let build = match record.version == entry.registration.in_force.version {
                true => format!(", sha256 {},", record.checksums.sha256),
                false => String::new(),
            };
            let text = format!("rolled back to version {}{build} by hand ({by})", record.version);
            let reason = if force { Reason::Forced(text) } else { Reason::Asked(text) };
            if let Some(rolled_back) = self.go_back(&entry, record, &version, &reason)? {
                return Ok(rolled_back);
            }
        }
    }

    /// Puts `record` of the kept ones of an entry into force. `None` if the entry has changed meanwhile.
    pub(super) fn go_back(
        &self,
        entry: &Arc<Entry>,
        record: &Record,
        version: &Arc<Version>,
        why: &Reason,
    ) -> Result<Option<RolledBack>, RollbackError> {
        let reason = why.text();
        let door = self.door.as_ref().expect("versions are kept behind a door");
        let Registration { key, in_force, kept, taken_back, .. } = &entry.registration;
        let class = &key.class;
        let Takes { default, config, restored } = self.takes(entry, record, version, why)?;

        let mut books = self.books.lock();
        if !self.entry_of(key).is_some_and(|now| now.is_same_as(entry)) {
            return Ok(None);
        }
        let now = SystemTime::now();
        let mut back = Record { since: now, left: None, ..record.clone() };
        if let Origin::File(path) = &record.origin
            && books.files.get(path).is_none_or(|taken| taken.sha256 != record.checksums.sha256)
        {
            back.origin = Origin::Kept(path.clone());
        }
        let gone = TakenBack {
            checksums: in_force.checksums.clone(),
            version: in_force.version.clone(),
            config: entry.config.as_deref().cloned(),
            limits: door.options.limits_of(Some(class)).to_string(),
            host: HOST.to_owned(),
            reason: reason.to_owned(),
            at: now,
        };
        let rolled_back = RolledBack {
            class: class.clone(),
            sha256: back.checksums.sha256.clone(),
            version: back.version.clone(),
            from_sha256: gone.checksums.sha256.clone(),
            from_version: gone.version.clone(),
            configuration_too: restored.is_some(),
        };
        let older = kept.iter().filter(|kept| kept.checksums.sha256 != rolled_back.sha256);
        let others = taken_back.iter().filter(|known| known.checksums.sha256 != rolled_back.from_sha256);
        let candidate = entry.candidate_beside(&rolled_back.sha256, config.as_ref());
        // What the version that is gone was configured with has still to show that it is good.
        let trial = self.trial_of_configuration(entry, &rolled_back.sha256, config.as_ref());
        let registration = Registration {
            key: key.clone(),
            kept: older.cloned().collect(),
            taken_back: std::iter::once(gone).chain(others.cloned()).take(MAX_TAKEN_BACK).collect(),
            in_force: back,
            last_good: None,
            config_before: trial.as_ref().and_then(OnTrial::kept_config),
            candidate: candidate.as_deref().map(|candidate| candidate.stored().clone()),
        };
        let written = match &restored {
            Some(config) => {
                let set = entry.config.as_deref();
                door.store.write_configured(Some(&entry.registration), set, &registration, config)
            }
            None => door.store.write_registration(&registration),
        };
        written.map_err(RollbackError::Store)?;
        if let Some(config) = config.as_ref().filter(|_| key.is_installed()) {
            books.configs.insert(class.clone(), Arc::clone(config));
        }
        // Files that hold what was gone back from are listed as refused, and looked at again when something
        // else changes: the configuration, say.
        let Books { files, refused, .. } = &mut *books;
        for (path, taken) in files {
            if key.is_installed() && taken.class == *class && taken.sha256 == rolled_back.from_sha256 {
                taken.sha256.clear();
                let reason = format!("version {} was taken back: {reason}", rolled_back.from_version);
                let file = RefusedFile { path: path.clone(), class: Some(class.clone()), reason, since: now };
                let sha256 = Some(rolled_back.from_sha256.clone());
                refused
                    .insert(path.clone(), Refused { file, sha256, depends: true, over: None, is_cut: false });
            }
        }
        if let Err(error) = door.store.write_files(&books.files, &books.conflicting) {
            // After a restart it is refused all the same, and not listed until it changes.
            warn!(%class, %error, "that files were refused is not kept");
        }
        warn!(
            class = %key, version = rolled_back.version, from = rolled_back.from_version, from_sha256 = rolled_back.from_sha256,
            reason, "extension went back to the version before"
        );
        let stale = entry.registration.artifacts();
        let opened = Ok(Arc::clone(version));
        let entry = Entry { registration, opened, default, config, last_error: None, trial, candidate };
        // Before anybody can see that it is gone: whoever does finds it counted.
        if let Reason::Broke(_) = why {
            self.taken_back.fetch_add(1, Ordering::Relaxed);
        }
        self.swap_and_sweep(door, books, &stale, |table| table.put(entry));
        Ok(Some(rolled_back))
    }

    /// The configuration that a version before is in force with: that of now (the one before, while that is on trial), or
    /// else the one that it had.
    ///
    /// What bindings bring counts only where somebody asked for it: better that theirs wait than that all have a version
    /// that breaks.
    fn takes(
        &self,
        entry: &Entry,
        record: &Record,
        version: &Arc<Version>,
        why: &Reason,
    ) -> Result<Takes, RollbackError> {
        let key = &entry.registration.key;
        let class = &key.class;
        let refused = |reason: String| RollbackError::Refused {
            class: class.clone(),
            version: record.version.clone(),
            reason,
        };
        let check = |config: Option<&Value>| match why {
            Reason::Asked(_) => self.check_configurations(key, version, config),
            Reason::Forced(_) | Reason::Broke(_) => self.check_configuration(class, version, config),
        };
        let good = entry.good_config();
        let error = match check(good.as_deref()) {
            Ok(default) => {
                let is_other = *good != entry.config;
                let restored = is_other.then(|| good.as_deref().cloned().unwrap_or_else(no_config));
                let config = restored.clone().map(Arc::new).or_else(|| good.clone());
                return Ok(Takes { default, config, restored });
            }
            Err(error) => error,
        };
        let had = record.left.as_ref().map(|left| left.config.clone().unwrap_or_else(no_config));
        let may_be_set = key.is_installed() && !self.set_by_file(class);
        let had = had.filter(|had| may_be_set && Some(had) != entry.config.as_deref());
        let Some(had) = had.filter(|_| matches!(error, RegisterError::ConfigRefused { .. })) else {
            return Err(refused(error.to_string()));
        };
        // What is refused of that one is no news: the configuration of now is.
        let default = check(Some(&had)).map_err(|_same_kind| refused(error.to_string()))?;
        Ok(Takes { default, config: Some(Arc::new(had.clone())), restored: Some(had) })
    }
}
