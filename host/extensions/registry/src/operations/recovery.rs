//! Recovery of native libraries: from a constructor that has failed, and from a crash of the process.

use std::sync::Arc;

use tracing::{error, info};
use weir_types::ClassName;

use super::rollback::{RollbackCause, roll_back_to};
use crate::entry::Entry;
use crate::errors::ActivateError;
use crate::intent::Intent;
use crate::state::State;

/// Returns the entries whose class configuration is needed and may work on another attempt.
pub(crate) fn failed_constructors(state: &State) -> Vec<Arc<Entry>> {
    let is_failing = |entry: &&Arc<Entry>| {
        entry.default.as_ref().is_err_and(|it| {
            it.call_failed || (it.may_pass && (entry.config.is_some() || state.needs_config(entry.class())))
        })
    };
    let table = Arc::clone(&state.table.load());
    let native =
        table.entries().filter(|it| it.opened.as_ref().is_ok_and(|it| it.code.advisory_limits.is_some()));
    native.filter(is_failing).cloned().collect()
}

/// Applies the class configuration again if its backoff has ended. Calls into the extension.
pub(crate) fn retry_constructor(state: &State, failed: &Entry) {
    let Ok(version) = &failed.opened else { return };
    let Ok(configured) = version.configured_or_empty(failed.config.as_deref()) else { return };
    let writer = state.lock();
    if let Some(now) = state.table.get(&failed.registration.key).filter(|now| now.is_same_as(failed)) {
        info!(class = %failed.class(), "the extension's constructor works again");
        writer.swap(|table| table.put(Entry { default: Ok(configured), ..Entry::clone(&now) }));
    }
}

/// Rolls back each version that has ended the previous process during its trial. If that fails, it stays marked as failed.
pub(crate) fn roll_back_crashes(state: &State) {
    let table = Arc::clone(&state.table.load());
    for entry in table.entries() {
        let crash = entry.opened.as_ref().ok().and_then(|version| version.code.loaded.crash());
        let (Some(crash), Some(trial)) = (crash, entry.trial.as_ref().filter(|it| !it.is_config_trial))
        else {
            continue;
        };
        let (good, previous) = (&trial.last_good, &entry.registration.previous);
        let Some(record) = previous.iter().find(|it| it.checksums.sha256 == good.sha256) else { continue };
        let reason = format!("it ended weir with {crash}");
        if let Err(error) =
            roll_back_to(state, entry, record, &good.version, RollbackCause::TrialFailed, &reason)
        {
            error!(class = %entry.class(), %error, "cannot roll back the version that has crashed");
        }
    }
}

pub(crate) fn activate(state: &State, class: &ClassName) -> Result<(), ActivateError> {
    let writer = state.lock();
    let entry = state.table.installed(class).ok_or_else(|| ActivateError::Missing(class.clone()))?;
    let version = entry.opened.as_ref().ok().filter(|_| entry.crash().is_some());
    let version = version.ok_or_else(|| ActivateError::NotFailed(class.clone()))?;
    let intent =
        Intent::new(state, &entry.registration.key, Some(&entry.registration), entry.config.as_deref());
    intent
        .announce(|| Ok(()))
        .and_then(|()| version.code.loaded.clear_crash())
        .map_err(ActivateError::Store)?;
    info!(%class, "extension activated again after its crash");
    writer.notify();
    Ok(())
}
