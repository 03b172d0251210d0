//! Recovery of native libraries: from a constructor that has failed, and from a crash of the process.

use std::sync::Arc;

use tracing::{error, info};
use weir_model::recording::{Evidence, Recorder};
use weir_types::ClassName;

use super::end_trial::fail_version;
use crate::entry::Entry;
use crate::errors::ActivateError;
use crate::state::State;

/// Returns the entries whose class configuration is needed and may work on another attempt.
pub(crate) fn failed_constructors(state: &State) -> Vec<Arc<Entry>> {
    let is_failing = |entry: &&Arc<Entry>| {
        entry.default.as_ref().is_err_and(|rejection| {
            rejection.call_failed
                || (rejection.may_pass && (entry.config.is_some() || state.needs_config(entry.class())))
        })
    };
    let table = Arc::clone(&state.classes.load());
    let native = table
        .entries()
        .filter(|entry| entry.opened.as_ref().is_ok_and(|version| version.code.advisory_limits.is_some()));
    native.filter(is_failing).cloned().collect()
}

/// Applies the class configuration again if its backoff has ended. Calls into the extension.
pub(crate) fn retry_constructor(state: &State, failed: &Entry) {
    let Ok(version) = &failed.opened else { return };
    let Ok(configured) = version.configured_or_empty(failed.config.as_deref()) else { return };
    let writer = state.lock();
    if let Some(now) = state.classes.get(&failed.registration.key).filter(|now| now.is_same_as(failed)) {
        info!(class = %failed.class(), "the extension's constructor works again");
        writer.swap(|table| table.put(Entry { default: Ok(configured), ..Entry::clone(&now) }));
    }
}

/// Rolls back each version that has ended the previous process during its trial. If that fails, it stays marked as failed.
pub(crate) fn roll_back_crashes(state: &State) {
    let table = Arc::clone(&state.classes.load());
    for entry in table.entries() {
        let crash = entry.opened.as_ref().ok().and_then(|version| version.code.loaded.crash());
        let (Some(crash), Some(trial)) = (crash, entry.trial.as_ref().filter(|trial| !trial.is_config_trial))
        else {
            continue;
        };
        if let Err(error) = fail_version(state, trial, |_| format!("it ended weir with {crash}")) {
            error!(class = %entry.class(), %error, "cannot roll back the version that has crashed");
        }
    }
}

pub(crate) fn activate(
    state: &State,
    class: &ClassName,
    recorder: &dyn Recorder,
) -> Result<(), ActivateError> {
    let entry = state.classes.installed(class).ok_or_else(|| ActivateError::Missing(class.clone()))?;
    let version = entry.opened.as_ref().ok().filter(|_| entry.crash().is_some());
    let version = version.ok_or_else(|| ActivateError::NotFailed(class.clone()))?;
    let cleared = recorder.announce(Evidence::None).and_then(|()| version.code.loaded.clear_crash());
    if cleared.is_ok() {
        info!(%class, "extension activated again after its crash");
        state.lock().notify();
    }
    recorder.finish(cleared.is_ok());
    cleared.map_err(ActivateError::Store)
}
