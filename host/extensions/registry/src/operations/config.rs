//! Class configuration, which an extension receives if its binding has no configuration of its own.

use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;
use weir_text::{Reason, reason};
use weir_types::{ClassName, Key};

use super::checks::check_new_tables;
use super::draft::Draft;
use super::successor::with_config;
use crate::audit;
use crate::entry::{Entry, LastError};
use crate::errors::{ConfigError, ConfigRejection};
use crate::schema::check_config_limits;
use crate::state::State;
use crate::substitute::marking::substitution;

/// Sets or clears the configuration of a class.
pub(crate) fn change_config(
    state: &State,
    draft: &mut Draft,
    class: &ClassName,
    config: Option<Arc<Value>>,
) -> Result<(), ConfigError> {
    if let Some(config) = &config {
        check_config_limits(config)
            .map_err(|reason| reject_config(state, class, ConfigRejection::whole(reason)))?;
    }
    let entry = configured(state, draft, class, config)?;
    if let Ok(new) = &entry.default
        && state.needs_config(class)
    {
        check_new_tables(state, new, false).map_err(|rejection| reject_config(state, class, rejection))?;
    }
    draft.set(entry);
    Ok(())
}

/// Like [`change_config`], for a configuration that a manual rollback restores.
pub(crate) fn restore_config(
    state: &State,
    draft: &mut Draft,
    class: &ClassName,
    config: Option<Arc<Value>>,
) -> Result<(), ConfigError> {
    let key = Key::installed(class.clone());
    let replaced = draft.entry(&key).and_then(|entry| entry.config);
    change_config(state, draft, class, config)?;
    let mut entry = draft.entry(&key).ok_or_else(|| ConfigError::Missing(class.clone()))?;
    keep_refusing(&mut entry, replaced.as_deref());
    draft.set(entry);
    Ok(())
}

/// Lets the rollbacks that refused an artifact with the `replaced` configuration also refuse it with the restored one.
fn keep_refusing(entry: &mut Entry, replaced: Option<&Value>) {
    for record in &mut entry.registration.rolled_back {
        record.extend_to_config(replaced, entry.config.as_deref());
    }
}

/// Restores the configuration from before the one that `failed` has on trial.
pub(super) fn roll_back_config(
    state: &State,
    draft: &mut Draft,
    failed: &Entry,
    previous: Option<Arc<Value>>,
    reason: Reason,
) -> Result<(), ConfigError> {
    let mut entry = configured(state, draft, failed.class(), previous)?;
    entry.registration.substitution = substitution(state, failed, failed.sha256(), entry.config.as_deref());
    entry.registration.own_uses = None;
    keep_refusing(&mut entry, failed.config.as_deref());
    entry.last_error = Some(LastError { reason, at: SystemTime::now(), file: None });
    let detail = "to the previous configuration".to_owned();
    draft.record = Some(audit::record("extension.rollback", "trial", &entry.registration, detail));
    draft.set(entry);
    Ok(())
}

/// Returns the entry of a class with another configuration, if the active version accepts that.
fn configured(
    state: &State,
    draft: &mut Draft,
    class: &ClassName,
    config: Option<Arc<Value>>,
) -> Result<Entry, ConfigError> {
    if state.set_by_file(class) {
        return Err(ConfigError::SetByFile(class.clone()));
    }
    draft.rely_on_uses(class);
    let old =
        draft.entry(&Key::installed(class.clone())).ok_or_else(|| ConfigError::Missing(class.clone()))?;
    let version = old.opened.as_ref().map_err(|reason| {
        let reason = reason!("the extension is not loaded: {reason}");
        reject_config(state, class, ConfigRejection::whole(reason))
    })?;
    version.end_backoffs();
    let default = version.configured_or_empty(config.as_deref());
    if let Err(rejection) = &default
        && (config.is_some() || state.needs_config(class))
    {
        return Err(reject_config(state, class, rejection.clone()));
    }
    Ok(with_config(state, &old, config, default))
}

fn reject_config(state: &State, class: &ClassName, rejection: ConfigRejection) -> ConfigError {
    let error = ConfigError::Rejected(class.clone(), rejection);
    state.lock().record_error(&Key::installed(class.clone()), Reason::of(&error), None);
    error
}
