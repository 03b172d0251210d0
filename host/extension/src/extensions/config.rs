//! Class configuration, which an extension receives if its binding has no configuration of its own.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use serde::Serialize;
use serde_json::Value;
use tracing::{info, warn};

use super::errors::ConfigError;
use super::key::{ClassName, Key};
use super::schema::{Refusal, check_config_limits};
use super::table::{Entry, LastError, Registration};
use super::trial::OnTrial;
use super::{Extensions, no_config};

/// The configuration of a class.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClassConfig {
    /// The configuration value.
    pub config: Value,
    /// Whether the configuration file sets it. If so, it cannot be changed at run time.
    pub set_by_file: bool,
}

impl Extensions {
    /// Returns the configuration of a class, whether or not the class is registered.
    pub fn config(&self, class: &ClassName) -> Option<ClassConfig> {
        let config = self.books.lock().configs.get(class).cloned()?;
        Some(ClassConfig { config: Value::clone(&config), set_by_file: self.set_by_file(class) })
    }

    /// Sets the configuration of a class. It is validated by the active version's schema and then by the
    /// extension, persisted, and swapped in. Batches in flight finish with the old configuration. The new one
    /// is put on trial like a new version and is rolled back if it fails too often.
    ///
    /// # Errors
    /// On any error, the old configuration remains active.
    pub fn set_config(&self, class: &ClassName, config: Value) -> Result<(), ConfigError> {
        check_config_limits(&config).map_err(|reason| self.config_refused(class, Refusal::whole(reason)))?;
        self.change_config(class, Some(Arc::new(config)))
    }

    /// Clears the configuration of a class. Callers without their own configuration then use `{}`.
    ///
    /// # Errors
    /// Fails if the configuration file sets it, or the class is in use and requires a configuration.
    pub fn clear_config(&self, class: &ClassName) -> Result<(), ConfigError> {
        self.change_config(class, None)
    }

    pub(super) fn change_config(
        &self,
        class: &ClassName,
        config: Option<Arc<Value>>,
    ) -> Result<(), ConfigError> {
        self.change_config_of(class, config, None).map(drop)
    }

    /// Rolls back the configuration that `entry` has on trial. Returns `false` if the entry has changed in
    /// the meantime.
    pub(super) fn configure_back(&self, entry: &Entry, reason: &str) -> Result<bool, ConfigError> {
        let Some(before) = entry.trial.as_ref().and_then(OnTrial::config_before) else { return Ok(false) };
        let class = &entry.registration.key.class;
        let reason = format!("the configuration was rolled back: {reason}");
        let done = self.change_config_of(class, before.clone(), Some((entry, &reason)))?;
        if done {
            warn!(%class, reason, "extension rolled back to its previous configuration");
        }
        Ok(done)
    }

    /// Changes the configuration of a class. For a rollback, `rollback` holds the expected entry and the
    /// reason; if the entry has changed, nothing is done and the result is `false`.
    fn change_config_of(
        &self,
        class: &ClassName,
        config: Option<Arc<Value>>,
        back: Option<(&Entry, &str)>,
    ) -> Result<bool, ConfigError> {
        if self.set_by_file(class) {
            return Err(ConfigError::SetByFile { key: config_key(class) });
        }
        loop {
            let entry = self.entry(class).ok_or_else(|| ConfigError::Missing { class: class.clone() })?;
            let version = entry.opened.as_ref().map_err(|reason| {
                self.config_refused(class, Refusal::whole(format!("the extension is not loaded: {reason}")))
            })?;
            let default = version.configured(config.as_deref().unwrap_or(&no_config()));
            if let Err(refusal) = &default
                && (config.is_some() || self.used_as(class).is_some())
            {
                return Err(self.config_refused(class, refusal.clone()));
            }

            let mut books = self.books.lock();
            let now = self.entry(class);
            let same = now.as_ref().and_then(|now| now.opened.as_ref().ok());
            // Retry if another version was activated, because it has not validated this configuration.
            let (Some(now), true) = (&now, same.is_some_and(|same| Arc::ptr_eq(same, version))) else {
                continue;
            };
            if back.is_some_and(|(entry, _)| !now.is_same_as(entry)) {
                return Ok(false);
            }
            let trial = match &now.trial {
                // Setting the same configuration again does not restart the trial.
                Some(trial) if now.config == config => Some(trial.clone()),
                Some(trial) if trial.config_before().is_none() => Some(trial.anew()),
                _ => {
                    let sha256 = &now.registration.in_force.checksums.sha256;
                    self.trial_of_configuration(now, sha256, config.as_ref())
                }
            };
            let config_before = trial.as_ref().and_then(OnTrial::kept_config);
            let registration = Registration { config_before, ..now.registration.clone() };
            if let Some(door) = &self.door {
                // Persist the rollback target before the configuration on trial, and remove it only
                // afterwards.
                let changed = registration != now.registration;
                if changed && registration.config_before.is_some() {
                    door.store.write_registration(&registration).map_err(ConfigError::Store)?;
                }
                match &config {
                    Some(config) => door.store.write_config(class, config),
                    None => door.store.remove_config(class),
                }
                .map_err(ConfigError::Store)?;
                if changed
                    && registration.config_before.is_none()
                    && let Err(error) = door.store.write_registration(&registration)
                {
                    warn!(%class, %error, "failed to persist the end of the trial; the configuration will be on trial \
                         again after a restart");
                }
            }
            match &config {
                Some(config) => books.configs.insert(class.clone(), Arc::clone(config)),
                None => books.configs.remove(class),
            };
            let candidate = now.candidate.as_ref().map(|candidate| candidate.anew(config.as_ref()));
            let last_error = back.map(|(_, reason)| LastError {
                reason: reason.to_owned(),
                at: SystemTime::now(),
                file: None,
            });
            let entry =
                Entry { registration, default, config, last_error, trial, candidate, ..Entry::clone(now) };
            // Count before the swap, so that anyone who observes the rollback also sees it counted.
            self.taken_back.fetch_add(u64::from(back.is_some()), Ordering::Relaxed);
            self.swap(books, |table| table.put(entry));
            info!(%class, "extension configured");
            return Ok(true);
        }
    }

    fn config_refused(&self, class: &ClassName, refusal: Refusal) -> ConfigError {
        let Refusal { path, reason, .. } = refusal;
        let error = ConfigError::Refused { class: class.clone(), path, reason };
        self.note_error(&self.books.lock(), &Key::installed(class.clone()), &error.to_string(), None);
        error
    }

    pub(super) fn set_by_file(&self, class: &ClassName) -> bool {
        self.door.as_ref().is_some_and(|door| door.options.config_of(class).is_some())
    }
}

/// Returns the configuration file key that configures a class.
pub(super) fn config_key(class: &ClassName) -> String {
    format!("extensions.{:?}.config", class.as_str())
}
