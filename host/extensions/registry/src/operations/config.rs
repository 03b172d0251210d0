//! Class configuration, which an extension receives if its binding has no configuration of its own.

use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;
use tracing::{info, warn};
use weir_types::{ClassName, Key};

use super::baselines::substitution;
use super::checks::check_new_tables;
use super::publish::{When, publish};
use super::successor::with_config;
use crate::audit::Announced;
use crate::entry::{Entry, LastError};
use crate::errors::{ConfigError, ConfigRejection};
use crate::schema::check_config_limits;
use crate::state::State;
use crate::trial::RunningTrial;

pub(crate) fn set_config(state: &State, class: &ClassName, config: Value) -> Result<(), ConfigError> {
    check_config_limits(&config)
        .map_err(|reason| reject_config(state, class, ConfigRejection::whole(reason)))?;
    change_config(state, class, Some(Arc::new(config)))
}

pub(crate) fn change_config(
    state: &State,
    class: &ClassName,
    config: Option<Arc<Value>>,
) -> Result<(), ConfigError> {
    apply_config(state, class, config, None).map(drop)
}

/// Rolls back the configuration that `entry` has on trial. Returns `false` if the entry has changed in
/// the meantime.
pub(crate) fn roll_back_config(state: &State, entry: &Entry, reason: &str) -> Result<bool, ConfigError> {
    let Some(previous) = entry.trial.as_deref().and_then(RunningTrial::previous_config) else {
        return Ok(false);
    };
    let class = entry.class();
    let reason = format!("the configuration was rolled back: {reason}");
    let done = apply_config(state, class, previous.clone(), Some((entry, &reason)))?;
    if done {
        warn!(%class, reason, "extension rolled back to its previous configuration");
    }
    Ok(done)
}

/// Changes the configuration of a class. For a rollback, `rollback` holds the expected entry and the
/// reason; if the entry has changed, nothing is done and the result is `false`.
fn apply_config(
    state: &State,
    class: &ClassName,
    config: Option<Arc<Value>>,
    rollback: Option<(&Entry, &str)>,
) -> Result<bool, ConfigError> {
    if state.set_by_file(class) {
        return Err(ConfigError::SetByFile(class.clone()));
    }
    loop {
        let entry = state.table.installed(class).ok_or_else(|| ConfigError::Missing(class.clone()))?;
        let version = entry.opened.as_ref().map_err(|reason| {
            let reason = format!("the extension is not loaded: {reason}");
            reject_config(state, class, ConfigRejection::whole(reason))
        })?;
        version.end_backoffs();
        let default = version.configured_or_empty(config.as_deref());
        if let Err(rejection) = &default
            && (config.is_some() || state.needs_config(class))
        {
            return Err(reject_config(state, class, rejection.clone()));
        }

        if let (Ok(new), None, true) = (&default, rollback, state.needs_config(class)) {
            check_new_tables(state, new, false)
                .map_err(|rejection| reject_config(state, class, rejection))?;
        }

        let mut writer = state.lock();
        let is_same =
            |current: &Arc<Entry>| current.opened.as_ref().is_ok_and(|now| Arc::ptr_eq(now, version));
        // Retry if another version was activated, because it has not validated this configuration.
        let Some(current) = &state.table.installed(class).filter(is_same) else { continue };
        if default.is_err() && state.needs_config(class) {
            continue;
        }
        if rollback.is_some_and(|(entry, _)| !current.is_same_as(entry)) {
            return Ok(false);
        }
        let mut entry = with_config(state, current, config.clone(), default);
        let registration = &mut entry.registration;
        if let Some((_, reason)) = rollback {
            registration.substitution = substitution(state, current, current.sha256(), config.as_deref());
            registration.own_uses = None;
            entry.last_error =
                Some(LastError { reason: reason.to_owned(), at: SystemTime::now(), file: None });
        }
        let when = if rollback.is_some() { When::Later } else { When::Now };
        publish(state, &writer, registration, config.as_deref(), when).map_err(ConfigError::Store)?;
        let (registration, mut announced) = (&entry.registration, None);
        if let Some(loader) = &state.loader {
            announced = rollback.map(|_| {
                loader.options.audit.announce_rollback(&entry, "to the previous configuration".to_owned())
            });
            let stored = match *registration == current.registration {
                true => loader.store.set_config(class, config.as_deref()),
                false => loader.store.write_configured(registration, config.as_deref()),
            };
            stored.map_err(ConfigError::Store)?;
        }
        writer.set_config(class, config);
        if rollback.is_some() {
            state.trials.count_rollback();
        }
        writer.swap(|table| table.put(entry));
        announced.into_iter().for_each(Announced::confirm);
        info!(%class, "extension configured");
        return Ok(true);
    }
}

fn reject_config(state: &State, class: &ClassName, rejection: ConfigRejection) -> ConfigError {
    let error = ConfigError::Rejected(class.clone(), rejection);
    state.lock().record_error(&Key::installed(class.clone()), error.to_string(), None);
    error
}
