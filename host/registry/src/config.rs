//! Class configuration, which an extension receives if its binding has no configuration of its own.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use serde::Serialize;
use serde_json::Value;
use tracing::{info, warn};
use weir_types::{ClassName, Key};

use super::errors::ConfigError;
use super::schema::{ConfigRejection, check_config_limits};
use super::table::{Entry, LastError, Registration};
use super::trial::TrialHandle;
use super::{Registry, empty_config};

/// The configuration of a class.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClassConfig {
    /// The configuration value.
    pub config: Value,
    /// Whether the configuration file sets it. If so, it cannot be changed at run time.
    pub set_by_file: bool,
}

impl Registry {
    /// Returns the configuration of a class, whether or not the class is registered.
    pub fn config(&self, class: &ClassName) -> Option<ClassConfig> {
        let config = self.writer.lock().configs.get(class).cloned()?;
        Some(ClassConfig { config: Value::clone(&config), set_by_file: self.set_by_file(class) })
    }

    /// Sets the configuration of a class. It is validated by the active version's schema and then by the
    /// extension, persisted, and swapped in. Batches in flight finish with the old configuration. The new one
    /// is put on trial like a new version and is rolled back if it fails too often.
    ///
    /// # Errors
    /// On any error, the old configuration remains active.
    pub fn set_config(&self, class: &ClassName, config: Value) -> Result<(), ConfigError> {
        check_config_limits(&config)
            .map_err(|reason| self.reject_config(class, ConfigRejection::whole(reason)))?;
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
        self.apply_config(class, config, None).map(drop)
    }

    /// Rolls back the configuration that `entry` has on trial. Returns `false` if the entry has changed in
    /// the meantime.
    pub(super) fn roll_back_config(&self, entry: &Entry, reason: &str) -> Result<bool, ConfigError> {
        let Some(previous) = entry.trial.as_ref().and_then(TrialHandle::previous_config) else {
            return Ok(false);
        };
        let class = &entry.registration.key.class;
        let reason = format!("the configuration was rolled back: {reason}");
        let done = self.apply_config(class, previous.clone(), Some((entry, &reason)))?;
        if done {
            warn!(%class, reason, "extension rolled back to its previous configuration");
        }
        Ok(done)
    }

    /// Changes the configuration of a class. For a rollback, `rollback` holds the expected entry and the
    /// reason; if the entry has changed, nothing is done and the result is `false`.
    fn apply_config(
        &self,
        class: &ClassName,
        config: Option<Arc<Value>>,
        rollback: Option<(&Entry, &str)>,
    ) -> Result<bool, ConfigError> {
        if self.set_by_file(class) {
            return Err(ConfigError::SetByFile { key: config_key(class) });
        }
        loop {
            let entry = self.entry(class).ok_or_else(|| ConfigError::Missing { class: class.clone() })?;
            let version = entry.opened.as_ref().map_err(|reason| {
                self.reject_config(
                    class,
                    ConfigRejection::whole(format!("the extension is not loaded: {reason}")),
                )
            })?;
            let default = version.configured(config.as_deref().unwrap_or(&empty_config()));
            if let Err(rejection) = &default
                && (config.is_some() || self.used_as(class).is_some())
            {
                return Err(self.reject_config(class, rejection.clone()));
            }

            let mut writer = self.writer.lock();
            let current = self.entry(class);
            let same = current.as_ref().and_then(|current| current.opened.as_ref().ok());
            // Retry if another version was activated, because it has not validated this configuration.
            let (Some(current), true) = (&current, same.is_some_and(|same| Arc::ptr_eq(same, version)))
            else {
                continue;
            };
            if rollback.is_some_and(|(entry, _)| !current.is_same_as(entry)) {
                return Ok(false);
            }
            let trial = match &current.trial {
                // Setting the same configuration again does not restart the trial.
                Some(trial) if current.config == config => Some(trial.clone()),
                Some(trial) if trial.previous_config().is_none() => Some(trial.restarted()),
                _ => {
                    let sha256 = &current.registration.active.checksums.sha256;
                    self.config_trial(current, sha256, config.as_ref())
                }
            };
            let previous_config = trial.as_ref().and_then(TrialHandle::stored_previous_config);
            let registration = Registration { previous_config, ..current.registration.clone() };
            if let Some(loader) = &self.loader {
                // Persist the rollback target before the configuration on trial, and remove it only
                // afterwards.
                let changed = registration != current.registration;
                if changed && registration.previous_config.is_some() {
                    loader.store.write_registration(&registration).map_err(ConfigError::Store)?;
                }
                match &config {
                    Some(config) => loader.store.write_config(class, config),
                    None => loader.store.remove_config(class),
                }
                .map_err(ConfigError::Store)?;
                if changed
                    && registration.previous_config.is_none()
                    && let Err(error) = loader.store.write_registration(&registration)
                {
                    warn!(%class, %error, "failed to persist the end of the trial; the configuration will be on trial \
                         again after a restart");
                }
            }
            match &config {
                Some(config) => writer.configs.insert(class.clone(), Arc::clone(config)),
                None => writer.configs.remove(class),
            };
            let candidate = current.candidate.as_ref().map(|candidate| candidate.restarted(config.as_ref()));
            let last_error = rollback.map(|(_, reason)| LastError {
                reason: reason.to_owned(),
                at: SystemTime::now(),
                file: None,
            });
            let entry = Entry {
                registration,
                default,
                config,
                last_error,
                trial,
                candidate,
                ..Entry::clone(current)
            };
            // Count before the swap, so that anyone who observes the rollback also sees it counted.
            self.auto_rollbacks.fetch_add(u64::from(rollback.is_some()), Ordering::Relaxed);
            self.swap(writer, |table| table.put(entry));
            info!(%class, "extension configured");
            return Ok(true);
        }
    }

    fn reject_config(&self, class: &ClassName, rejection: ConfigRejection) -> ConfigError {
        let ConfigRejection { path, reason, .. } = rejection;
        let error = ConfigError::Rejected { class: class.clone(), path, reason };
        self.record_error(&self.writer.lock(), &Key::installed(class.clone()), &error.to_string(), None);
        error
    }

    pub(super) fn set_by_file(&self, class: &ClassName) -> bool {
        self.loader.as_ref().is_some_and(|loader| loader.options.config_of(class).is_some())
    }
}

/// Returns the configuration file key that configures a class.
pub(super) fn config_key(class: &ClassName) -> String {
    format!("extensions.{:?}.config", class.as_str())
}
