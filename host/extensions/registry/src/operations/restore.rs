//! Restoration of the stored registrations at startup, with their trials and candidates.

use std::sync::Arc;

use serde_json::Value;
use tracing::{error, info, warn};
use weir_text::Reason;
use weir_types::Key;

use super::automatic::keep_up;
use crate::candidate::Candidate;
use crate::entry::{Entry, EntryState};
use crate::records::{Registration, StoredCandidate, VersionRecord};
use crate::state::State;
use crate::substitute::marking::baseline;
use crate::trial::{LastGood, RunningTrial};
use crate::trial_policy::trial_kind;
use crate::version::Version;

/// Returns a stored version, loading it if necessary.
type Open<'a> = &'a dyn Fn(&VersionRecord) -> Result<Arc<Version>, Reason>;

/// Restores a registration that was active when weir last ran.
pub(crate) fn restore(state: &State, registration: Registration) {
    let key = registration.key.clone();
    let config = state.lock().class_config(&key);
    let open = |record: &VersionRecord| {
        let shared = state.classes.load().already_loaded(&key, &record.checksums.sha256);
        shared.map_or_else(|| state.reopen(&key, record), Ok)
    };
    let mut entry = load_entry(state, registration, config, &open);
    let candidate = entry.registration.candidate.clone();
    entry.candidate = candidate.map(|stored| restore_candidate(state, &key, stored, entry.config.as_ref()));
    let VersionRecord { checksums, version, .. } = &entry.registration.active;
    match entry.state() {
        EntryState::Active => {
            info!(class = %key, version, sha256 = checksums.sha256, "extension restored and active");
        }
        // This was also the state before shutdown. Bindings may supply their own configurations.
        entry_state @ (EntryState::Unconfigured(_) | EntryState::PerBinding(_)) => {
            info!(class = %key, version, sha256 = checksums.sha256, state = %entry_state, "extension restored without a class configuration");
        }
        entry_state => {
            error!(class = %key, version, sha256 = checksums.sha256, state = %entry_state, "extension is inactive after startup");
        }
    }
    let writer = state.lock();
    if state.classes.get(&key).is_some_and(|entry| entry.is_built_in()) {
        error!(class = %key.class, "a built-in extension now has this class name; ignoring the registered extension");
        return;
    }
    writer.swap(|table| table.put(entry));
}

/// Builds the entry of a stored registration, with its trial but without its candidate.
pub(super) fn load_entry(
    state: &State,
    registration: Registration,
    config: Option<Arc<Value>>,
    open: Open<'_>,
) -> Entry {
    let opened =
        registration.revocation().map_or_else(|| open(&registration.active), |reason| Err(reason.into()));
    let mut entry = Entry::new(registration, opened, config);
    if let Ok(version) = &entry.opened {
        let registration = &entry.registration;
        let config = entry.config.as_ref();
        entry.trial = restore_version_trial(state, registration, config, open);
        if entry.trial.is_none() && entry.default.is_ok() {
            entry.trial = restore_config_trial(state, registration, version, config);
        }
    }
    entry
}

pub(super) fn restore_candidate(
    state: &State,
    key: &Key,
    stored: StoredCandidate,
    class_config: Option<&Arc<Value>>,
) -> Arc<Candidate> {
    let class = &key.class;
    let opened = state.reopen(key, &stored.record);
    let candidate = Candidate::new(class.clone(), stored, opened, class_config);
    let version = candidate.version();
    let candidate_state = candidate.state();
    match candidate.stopped() {
        None => info!(%class, version, sha256 = candidate.sha256(), "candidate restored"),
        Some(_) => {
            warn!(%class, version, sha256 = candidate.sha256(), state = candidate_state, "failed to restore the candidate");
        }
    }
    candidate
}

/// Restarts a version trial that was running at shutdown. Calls into the extension.
fn restore_version_trial(
    state: &State,
    registration: &Registration,
    config: Option<&Arc<Value>>,
    open: Open<'_>,
) -> Option<Arc<RunningTrial>> {
    let key = &registration.key;
    let sha256 = registration.last_good.clone()?;
    let record = registration.previous.iter().find(|record| record.checksums.sha256 == sha256)?;
    let version = open(record).inspect_err(|reason| {
        warn!(class = %key, version = record.version, sha256 = record.checksums.sha256, reason = reason.as_str(), "cannot load the last good version for the trial");
    });
    let config = match &record.deactivation {
        Some(deactivation) => deactivation.config.clone().map(Arc::new),
        None => config.cloned(),
    };
    let version = version.ok()?;
    let configured = version.configured_or_empty(config.as_deref()).ok();
    let last_good = LastGood { sha256, version, config, configured };
    let kind = trial_kind(|kind| last_good.version.implements(kind))?;
    state.trials.start(key, kind, false, last_good)
}

/// Restarts a configuration trial that was running at shutdown.
fn restore_config_trial(
    state: &State,
    registration: &Registration,
    version: &Arc<Version>,
    config: Option<&Arc<Value>>,
) -> Option<Arc<RunningTrial>> {
    let before = registration.previous_config.clone()?.config.map(Arc::new);
    let class = &registration.key.class;
    if before.as_ref() == config || state.set_by_file(class) {
        return None;
    }
    let configured = version.configured_or_empty(before.as_deref()).inspect_err(|rejection| {
        warn!(%class, reason = &*rejection.reason, "the extension no longer accepts its previous configuration");
    });
    let last_good = LastGood {
        sha256: registration.active.checksums.sha256.clone(),
        version: Arc::clone(version),
        config: before,
        configured: Some(configured.ok()?),
    };
    let kind = trial_kind(|kind| version.implements(kind))?;
    state.trials.start(&registration.key, kind, true, last_good)
}

/// Gives a baseline to the trials that began before the bindings were known: during startup, or in an earlier release.
/// If the configuration file has changed too, the chains in which a plugin file has run are unknown.
pub(crate) fn complete_baselines(state: &State, has_new_settings: bool) {
    keep_up(state, |draft| {
        let classes = Arc::clone(&draft.base.classes);
        for old in classes.entries().filter(|entry| entry.registration.baseline.is_none()) {
            let found = baseline(state, old, old.trial.as_deref(), old.sha256(), old.config.as_deref());
            let Some(mut found) = found else { continue };
            if has_new_settings && !old.registration.active.is_upload() {
                found.outline = Arc::default();
            }
            let mut entry = Entry::clone(old);
            entry.registration.baseline = Some(found);
            draft.set(entry);
        }
    });
}
