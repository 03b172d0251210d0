//! The end of a trial: a pass is persisted, and a failure is rolled back.

use std::ptr;

use tracing::{info, warn};

use super::automatic;
use super::change::Cause;
use super::config::roll_back_config;
use super::draft::Draft;
use super::rollback::{RollbackCause, roll_back_to};
use crate::entry::Entry;
use crate::state::State;
use crate::trial::{LastGood, RunningTrial, TrialOutcome};

/// Applies the outcome of a trial, unless another change has already ended it.
pub(crate) fn end_trial(state: &State, trial: &RunningTrial, end: &TrialOutcome) -> Result<(), String> {
    match (end.failed, trial.is_config_trial) {
        (false, _) => pass(state, trial, end),
        (true, true) => fail_config(state, trial, end),
        (true, false) => {
            fail_version(state, trial, |good| trial.describe_failure(end, &format!("version {good}")))
        }
    }
}

/// Commits a change of the entry that has this trial, and returns that entry as it was.
fn change_on_trial(
    state: &State,
    trial: &RunningTrial,
    cause: Cause,
    edit: impl Fn(&mut Draft, &Entry) -> Result<(), String>,
) -> Result<Option<Entry>, String> {
    let has_trial = |entry: &Entry| entry.trial.as_deref().is_some_and(|running| ptr::eq(running, trial));
    let committed = automatic::commit(state, cause, |draft| {
        let Some(entry) = draft.entry(&trial.key).filter(has_trial) else { return Ok(None) };
        edit(draft, &entry)?;
        Ok(Some(entry))
    });
    committed.map_err(|error| error.to_string())?
}

/// Restores the last good version. `reason` gets its label.
pub(super) fn fail_version(
    state: &State,
    trial: &RunningTrial,
    reason: impl Fn(&str) -> String,
) -> Result<(), String> {
    let LastGood { sha256, version, .. } = &trial.last_good;
    change_on_trial(state, trial, Cause::FailedTrial, |draft, entry| {
        let record = entry.registration.previous.iter().find(|record| record.checksums.sha256 == *sha256);
        let record = record.ok_or_else(|| format!("the artifact {sha256} is no longer retained"))?;
        roll_back_to(
            state,
            draft,
            entry,
            record,
            version,
            RollbackCause::TrialFailed,
            &reason(&record.label()),
        )
        .map_err(|error| error.to_string())?;
        Ok(())
    })?;
    Ok(())
}

fn fail_config(state: &State, trial: &RunningTrial, end: &TrialOutcome) -> Result<(), String> {
    let failure = trial.describe_failure(end, "the previous configuration");
    let reason = format!("the configuration was rolled back: {failure}");
    let failed = change_on_trial(state, trial, Cause::FailedTrial, |draft, entry| {
        roll_back_config(state, draft, entry, trial.last_good.config.clone(), reason.clone().into())
            .map_err(|error| error.to_string())
    })?;
    if failed.is_some() {
        warn!(class = %trial.key, reason, "extension rolled back to its previous configuration");
    }
    Ok(())
}

fn pass(state: &State, trial: &RunningTrial, end: &TrialOutcome) -> Result<(), String> {
    let passed = change_on_trial(state, trial, Cause::Automatic, |draft, entry| {
        let mut passed = Entry { trial: None, ..entry.clone() };
        passed.registration.baseline = None;
        match trial.is_config_trial {
            true => passed.registration.previous_config = None,
            false => passed.registration.last_good = None,
        }
        draft.set(passed);
        Ok(())
    })?;
    let Some(entry) = passed else { return Ok(()) };
    let TrialOutcome { evaluated, failures, .. } = end;
    if trial.is_config_trial {
        info!(class = %trial.key, evaluated, failures, "configuration passed its trial");
        return Ok(());
    }
    let version = &entry.registration.active.version;
    info!(class = %trial.key, version, sha256 = entry.sha256(), evaluated, failures, "extension passed its trial");
    if let Ok(version) = &entry.opened {
        trial.warn_on_reject_rate_change(&version.counts());
    }
    Ok(())
}
