//! The end of a trial: a pass is persisted, and a failure is rolled back.

use std::ptr;
use std::sync::Arc;

use tracing::info;

use super::config::roll_back_config;
use super::publish::{When, publish};
use super::rollback::{RollbackCause, roll_back_to};
use crate::entry::Entry;
use crate::state::State;
use crate::trial::{LastGood, RunningTrial, TrialOutcome};

/// Applies the outcome of a trial, unless another change has already ended it.
pub(crate) fn end_trial(state: &State, trial: &RunningTrial, end: &TrialOutcome) -> Result<(), String> {
    let on_trial = |entry: &Arc<Entry>| entry.trial.as_deref().is_some_and(|running| ptr::eq(running, trial));
    let apply = if end.failed { fail_trial } else { pass_trial };
    // Another version or a rollback may already have ended this trial.
    while let Some(entry) = state.table.get(&trial.key).filter(on_trial) {
        if apply(state, &entry, trial, end)? {
            break;
        }
    }
    Ok(())
}

/// Rolls back after a failed trial. Returns `false` if the entry has changed in the meantime.
fn fail_trial(
    state: &State,
    entry: &Entry,
    trial: &RunningTrial,
    end: &TrialOutcome,
) -> Result<bool, String> {
    let LastGood { sha256, version, .. } = &trial.last_good;
    if trial.is_config_trial {
        let reason = trial.describe_failure(end, "the previous configuration");
        return roll_back_config(state, entry, &reason).map_err(|error| error.to_string());
    }
    let record = entry.registration.previous.iter().find(|record| record.checksums.sha256 == *sha256);
    let record = record.ok_or_else(|| format!("the artifact {sha256} is no longer retained"))?;
    let reason = trial.describe_failure(end, &format!("version {}", record.label()));
    let done = roll_back_to(state, entry, record, version, RollbackCause::TrialFailed, &reason);
    done.map(|done| done.is_some()).map_err(|error| error.to_string())
}

/// Records a passed trial. Returns `false` if the entry has changed in the meantime.
fn pass_trial(
    state: &State,
    entry: &Entry,
    trial: &RunningTrial,
    end: &TrialOutcome,
) -> Result<bool, String> {
    let key = &trial.key;
    let writer = state.lock();
    let Some(now) = state.table.get(key).filter(|now| now.is_same_as(entry)) else { return Ok(false) };
    let mut passed = Entry { trial: None, ..Entry::clone(&now) };
    passed.registration.baseline = None;
    match trial.is_config_trial {
        true => passed.registration.previous_config = None,
        false => passed.registration.last_good = None,
    }
    let loader = state.loader().map_err(|error| error.to_string())?;
    publish(state, &writer, &mut passed.registration, passed.config.as_deref(), When::Later)
        .and_then(|()| loader.store.write_registration(&passed.registration))
        .map_err(|error| error.to_string())?;
    writer.swap(|table| table.put(passed));
    let TrialOutcome { evaluated, failures, .. } = end;
    if trial.is_config_trial {
        info!(class = %key, evaluated, failures, "configuration passed its trial");
        return Ok(true);
    }
    let version = &entry.registration.active.version;
    info!(class = %key, version, sha256 = entry.sha256(), evaluated, failures, "extension passed its trial");
    if let Ok(version) = &entry.opened {
        trial.warn_on_reject_rate_change(&version.counts());
    }
    Ok(true)
}
