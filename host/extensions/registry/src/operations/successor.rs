//! The entry that follows another when a class gets a new version or configuration. Nothing is checked or stored here.

use std::sync::Arc;

use serde_json::Value;

use super::admission::Accepted;
use crate::config_cache::ConfigResult;
use crate::entry::Entry;
use crate::options::GROUP_PREVIOUS_VERSIONS;
use crate::records::{Deactivation, Registration};
use crate::state::State;
use crate::substitute::mark::Substitution;
use crate::substitute::marking::baseline;
use crate::trial::RunningTrial;

/// An accepted version, and how it was asked for.
pub(super) struct NewVersion {
    pub accepted: Accepted,
    /// Whether it skips the trial.
    pub force: bool,
    /// Whether the request names the configuration, instead of keeping what the class has.
    pub names_config: bool,
}

pub(super) fn with_version(state: &State, old: Option<&Entry>, new: NewVersion) -> Entry {
    let NewVersion { accepted: Accepted { key, record, version, config, default }, force, names_config } =
        new;
    let sha256 = &record.checksums.sha256.clone();
    let mut registration = Registration::first(key, record);
    let trial = old
        .filter(|_| !force)
        .and_then(|old| state.trials.version_trial(old, &version, sha256, config.as_ref()));
    let candidate = old.and_then(|old| old.candidate_after_swap(sha256, config.as_ref()));
    if let (Some(old), Some(loader)) = (old, &state.loader) {
        let active = &registration.active;
        let last_good = trial.as_deref().and_then(RunningTrial::last_good_digest);
        let reason = format!("replaced by version {} ({})", active.label(), active.origin);
        let deactivation =
            Deactivation { at: active.since, reason, config: old.good_config().as_deref().cloned() };
        let max_previous = if registration.key.is_installed() { usize::MAX } else { GROUP_PREVIOUS_VERSIONS };
        let n = loader.options.keep_versions.min(max_previous);
        let rolled_back =
            old.registration.rolled_back.iter().filter(|record| record.checksums.sha256 != *sha256);
        let mark = old.registration.substitution.as_ref();
        let substitution = match state.sharing.get() {
            // Other instances get a new file at another time, so its arrival here decides nothing for them.
            Some(_) if !active.is_upload() => mark.cloned(),
            _ => mark.filter(|_| !names_config).and_then(Substitution::with_chosen_version),
        };
        registration = Registration {
            previous: old.registration.previous_after_swap(sha256, n, deactivation, last_good),
            rolled_back: rolled_back.cloned().collect(),
            last_good: last_good.map(str::to_owned),
            previous_config: trial.as_deref().and_then(RunningTrial::stored_previous_config),
            candidate: candidate.as_deref().map(|candidate| candidate.stored.clone()),
            baseline: baseline(state, old, trial.as_deref(), sha256, config.as_deref()),
            behind: old.registration.behind.clone(),
            substitution,
            ..registration
        };
    }
    Entry {
        registration,
        opened: Ok(version),
        default,
        config,
        last_error: None,
        trial,
        candidate,
        is_compiling: false,
    }
}

pub(super) fn with_config(
    state: &State,
    old: &Entry,
    config: Option<Arc<Value>>,
    default: ConfigResult,
) -> Entry {
    let mut registration = old.registration.clone();
    let trial = match &old.trial {
        // Setting the same configuration again does not restart the trial.
        Some(trial) if old.config == config => Some(Arc::clone(trial)),
        Some(trial) if trial.previous_config().is_none() => Some(trial.restarted()),
        _ => {
            let trial = state.trials.config_trial(old, old.sha256(), config.as_ref());
            registration.baseline = baseline(state, old, trial.as_deref(), old.sha256(), config.as_deref());
            trial
        }
    };
    registration.previous_config = trial.as_deref().and_then(RunningTrial::stored_previous_config);
    registration.substitution = registration.substitution.as_ref().and_then(Substitution::with_chosen_config);
    let candidate = old.candidate.as_ref().map(|candidate| candidate.restarted(config.as_ref()));
    Entry { registration, default, config, last_error: None, trial, candidate, ..old.clone() }
}
