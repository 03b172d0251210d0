//! Rollback to a previous version, either manually or after a failed trial.
//!
//! The rolled-back artifact is recorded with the configuration and weir version that it ran with. Neither the
//! plugin directory nor another upload activates it again unless it is forced.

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

/// Maximum number of rolled-back versions recorded per class. The most recent are retained.
const MAX_TAKEN_BACK: usize = 64;

/// The cause of a rollback, with a description.
pub(super) enum Reason {
    Asked(String),
    /// A manual rollback that ignores the configurations of bindings.
    Forced(String),
    /// The version failed its trial.
    Broke(String),
}

impl Reason {
    fn text(&self) -> &str {
        match self {
            Self::Asked(text) | Self::Forced(text) | Self::Broke(text) => text,
        }
    }
}

/// The configuration with which a previous version is reactivated.
struct Takes {
    default: Result<Arc<Configured>, Refusal>,
    config: Option<Arc<Value>>,
    /// Set if `config` differs from the current class configuration.
    restored: Option<Value>,
}

impl Extensions {
    /// Rolls back to the newest previous version and persists the change. The rolled-back artifact is
    /// accepted again only by force.
    ///
    /// The class keeps its configuration, unless the previous version rejects it; in that case its earlier
    /// configuration is restored too. With `force`, the rollback proceeds even if the previous version
    /// rejects a binding's configuration, and delivery pauses for that binding.
    ///
    /// Blocks while the version is loaded, usually from cached code, so do not call it on an async thread.
    ///
    /// # Errors
    /// On any error, the active version is unchanged.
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
            // Two builds can declare the same version.
            let build = match record.version == entry.registration.in_force.version {
                true => format!(", sha256 {}", record.checksums.sha256),
                false => String::new(),
            };
            let text = format!("manually rolled back to version {}{build} ({by})", record.version);
            let reason = if force { Reason::Forced(text) } else { Reason::Asked(text) };
            if let Some(rolled_back) = self.go_back(&entry, record, &version, &reason)? {
                return Ok(rolled_back);
            }
        }
    }

    /// Activates `record`, a previous version of `entry`. Returns `None` if the entry has changed in the
    /// meantime.
    pub(super) fn go_back(
        &self,
        entry: &Arc<Entry>,
        record: &Record,
        version: &Arc<Version>,
        why: &Reason,
    ) -> Result<Option<RolledBack>, RollbackError> {
        let reason = why.text();
        let door = self.door.as_ref().expect("a registry with previous versions has a loader");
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
        // A configuration that was set for the rolled-back version still has to pass its own trial.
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
        // List files that contain the rolled-back artifact as rejected. They are retried after another
        // change, such as a new configuration.
        let Books { files, refused, .. } = &mut *books;
        for (path, taken) in files {
            if key.is_installed() && taken.class == *class && taken.sha256 == rolled_back.from_sha256 {
                taken.sha256.clear();
                let reason = format!("version {} was rolled back: {reason}", rolled_back.from_version);
                let file = RefusedFile { path: path.clone(), class: Some(class.clone()), reason, since: now };
                let sha256 = Some(rolled_back.from_sha256.clone());
                refused
                    .insert(path.clone(), Refused { file, sha256, depends: true, over: None, is_cut: false });
            }
        }
        if let Err(error) = door.store.write_files(&books.files, &books.conflicting) {
            // After a restart the file is still not activated, but is not listed until it changes.
            warn!(%class, %error, "failed to persist the list of rejected files");
        }
        warn!(
            class = %key, version = rolled_back.version, from = rolled_back.from_version, from_sha256 = rolled_back.from_sha256,
            reason, "extension rolled back to its previous version"
        );
        let stale = entry.registration.artifacts();
        let opened = Ok(Arc::clone(version));
        let entry = Entry { registration, opened, default, config, last_error: None, trial, candidate };
        // Count before the swap, so that anyone who observes the rollback also sees it counted.
        if let Reason::Broke(_) = why {
            self.taken_back.fetch_add(1, Ordering::Relaxed);
        }
        self.swap_and_sweep(door, books, &stale, |table| table.put(entry));
        Ok(Some(rolled_back))
    }

    /// Chooses the configuration for a previous version: the current one (or its predecessor, if it is on
    /// trial), or else the one that the version last had.
    ///
    /// Binding configurations are checked only for a manual rollback. Pausing some bindings is better than
    /// keeping a failing version for all.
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
        // Report the rejection of the current configuration, which is the more relevant one.
        let default = check(Some(&had)).map_err(|_same_kind| refused(error.to_string()))?;
        Ok(Takes { default, config: Some(Arc::new(had.clone())), restored: Some(had) })
    }
}
