//! Rollback to a previous version, either manually or after a failed trial.
//!
//! The rolled-back artifact is recorded with the configuration and limits that it ran with.
//! [`RollbackRecord::bars`] decides whether a file or an upload can activate it again without being forced.

use std::iter::once;
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::Value;
use weir_model::RolledBack;
use weir_model::released::MANUAL_ROLLBACK;
use weir_text::Reason;
use weir_types::{ClassName, Key};

use super::checks::{check_all_configs, check_class_config};
use super::draft::Draft;
use crate::audit;
use crate::config_cache::ConfigResult;
use crate::entry::Entry;
use crate::errors::{RegisterError, RollbackError};
use crate::records::{RELEASED_HOST, Registration, RollbackRecord, VersionRecord};
use crate::retained::find_version;
use crate::schema::empty_config;
use crate::state::State;
use crate::substitute::mark::Substitution;
use crate::substitute::marking::{baseline, substitution};
use crate::trial::RunningTrial;
use crate::version::Version;

/// Maximum number of rolled-back versions recorded per class. The most recent are retained.
const MAX_ROLLED_BACK: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RollbackCause {
    Manual,
    /// A manual rollback that ignores the configurations of bindings.
    Forced,
    TrialFailed,
}

/// The configuration with which a previous version is reactivated.
struct RollbackConfig {
    default: ConfigResult,
    config: Option<Arc<Value>>,
    /// Set if `config` differs from the current class configuration.
    restored: Option<Value>,
}

pub(crate) fn rollback(
    state: &State,
    draft: &mut Draft,
    class: &ClassName,
    to: Option<&str>,
    by: &str,
    force: bool,
) -> Result<RolledBack, RollbackError> {
    let mut entry =
        draft.entry(&Key::installed(class.clone())).ok_or_else(|| RollbackError::Missing(class.clone()))?;
    if entry.is_built_in() || state.loader.is_none() {
        return Err(RollbackError::BuiltIn(class.clone()));
    }
    if let Some(wanted) = to {
        let Registration { active, previous, .. } = &mut entry.registration;
        let versions =
            once(&*active).chain(&*previous).map(|record| (&*record.version, &*record.checksums.sha256));
        let index =
            find_version(&Vec::from_iter(versions), wanted).map_err(|reason| RollbackError::Rejected {
                class: class.clone(),
                version: wanted.to_owned(),
                reason: reason.into(),
            })?;
        let Some(skipped) = index.checked_sub(1) else { return Ok(unchanged(class, active)) };
        // A further rollback must not go forward to one of them.
        previous.drain(..skipped);
    }
    let Some(record) = entry.registration.previous.first() else {
        let version = entry.registration.active.label();
        return Err(RollbackError::NoPreviousVersion { class: class.clone(), version });
    };
    let version = state.reopen(&entry.registration.key, record).map_err(|reason| {
        RollbackError::Rejected { class: class.clone(), version: record.label(), reason }
    })?;
    let reason = format!("{MANUAL_ROLLBACK} to version {} ({by})", record.label());
    let cause = if force { RollbackCause::Forced } else { RollbackCause::Manual };
    roll_back_to(state, draft, &entry, record, &version, cause, &reason)
}

/// Describes a rollback to the active version.
fn unchanged(class: &ClassName, active: &VersionRecord) -> RolledBack {
    RolledBack {
        class: class.to_string(),
        sha256: active.checksums.sha256.clone(),
        version: active.version.clone(),
        from_sha256: active.checksums.sha256.clone(),
        from_version: active.version.clone(),
        configuration_too: false,
        restored_config: None,
    }
}

/// Accepts an automatic rollback for all chains, if one waits for that and `is_meant`.
pub(crate) fn accept(
    draft: &mut Draft,
    class: &ClassName,
    is_meant: impl Fn(&Substitution) -> bool,
) -> Option<RolledBack> {
    let mut entry = draft.entry(&Key::installed(class.clone()))?;
    let substitution = entry.registration.unconfirmed_rollback().filter(is_meant)?;
    let Registration { active, rolled_back, .. } = &entry.registration;
    let failed = rolled_back.first().filter(|_| substitution.unchosen.has_version());
    let outcome = RolledBack {
        class: class.to_string(),
        sha256: active.checksums.sha256.clone(),
        version: active.version.clone(),
        from_sha256: failed.map_or(&active.checksums, |failed| &failed.checksums).sha256.clone(),
        from_version: failed.map_or(&active.version, |failed| &failed.version).clone(),
        configuration_too: substitution.unchosen.has_config(),
        restored_config: None,
    };
    entry.registration.substitution = None;
    entry.registration.own_uses = None;
    draft.set(entry);
    Some(outcome)
}

/// Activates `record`, a previous version of `entry`.
pub(crate) fn roll_back_to(
    state: &State,
    draft: &mut Draft,
    entry: &Entry,
    record: &VersionRecord,
    version: &Arc<Version>,
    cause: RollbackCause,
    reason: &str,
) -> Result<RolledBack, RollbackError> {
    let loader = state.loader.as_ref().expect("a registry with previous versions has a loader");
    let Registration { key, active, previous, rolled_back, .. } = &entry.registration;
    let class = &key.class;
    draft.rely_on_uses(class);
    let RollbackConfig { default, config, restored } = rollback_config(state, entry, record, version, cause)?;
    let now = SystemTime::now();
    let restored_record = state.lock().files.reactivated(record, now);
    let mut rolled_back_record = RollbackRecord {
        checksums: active.checksums.clone(),
        version: active.version.clone(),
        // A file is tried again at once, with the configuration after the rollback.
        config: if active.is_upload() { &entry.config } else { &config }.as_deref().cloned(),
        limits: loader.options.limits_of(Some(class)).to_string(),
        host: RELEASED_HOST.to_owned(),
        reason: reason.to_owned(),
        at: now,
        is_shared: true,
        from_file: !active.is_upload(),
        restored: Some(record.checksums.sha256.clone()),
        same_configs: Vec::new(),
        source_digest: active.source_digest.clone(),
    };
    // The record has one of the two, and refuses both.
    rolled_back_record.extend_to_config(entry.config.as_deref(), config.as_deref());
    rolled_back_record.extend_to_config(config.as_deref(), entry.config.as_deref());
    let outcome = RolledBack {
        class: class.to_string(),
        sha256: restored_record.checksums.sha256.clone(),
        version: restored_record.version.clone(),
        from_sha256: rolled_back_record.checksums.sha256.clone(),
        from_version: rolled_back_record.version.clone(),
        configuration_too: restored.is_some(),
        restored_config: None,
    };
    let older = previous.iter().filter(|previous| previous.checksums.sha256 != outcome.sha256);
    let mut others = rolled_back.clone();
    others.retain(|known| known.checksums.sha256 != outcome.from_sha256);
    for other in &mut others {
        other.extend_to_config(entry.config.as_deref(), config.as_deref());
    }
    let candidate = entry.candidate_after_swap(&outcome.sha256, config.as_ref());
    // A configuration that was set for the rolled-back version still has to pass its own trial.
    let trial = state.trials.config_trial(entry, &outcome.sha256, config.as_ref());
    let is_automatic = cause == RollbackCause::TrialFailed;
    let registration = Registration {
        key: key.clone(),
        previous: older.cloned().collect(),
        rolled_back: once(rolled_back_record).chain(others).take(MAX_ROLLED_BACK).collect(),
        active: restored_record,
        last_good: None,
        previous_config: trial.as_deref().and_then(RunningTrial::stored_previous_config),
        candidate: candidate.as_deref().map(|candidate| candidate.stored.clone()),
        unpublished: None,
        baseline: baseline(state, entry, trial.as_deref(), &outcome.sha256, config.as_deref()),
        substitution: match is_automatic {
            true => substitution(state, entry, &outcome.sha256, config.as_deref()),
            false => entry.registration.substitution.as_ref().and_then(Substitution::with_chosen_version),
        },
        own_uses: None,
        behind: entry.registration.behind.clone(),
    };
    if is_automatic {
        let RolledBack { from_version, from_sha256, .. } = &outcome;
        let detail =
            format!("to version {} from version {from_version}, sha256 {from_sha256}", record.label());
        draft.record = Some(audit::record("extension.rollback", "trial", &registration, detail));
    }
    let opened = Ok(Arc::clone(version));
    draft.set(Entry {
        registration,
        opened,
        default,
        config,
        last_error: None,
        trial,
        candidate,
        is_compiling: false,
    });
    Ok(outcome)
}

/// Chooses the configuration for a previous version: the current one (or its predecessor, if it is on
/// trial), or else the one that the version last had. A failed trial also takes back the configuration that came
/// with the version.
///
/// Binding configurations are checked only for a manual rollback. Pausing some bindings is better than
/// keeping a failing version for all.
fn rollback_config(
    state: &State,
    entry: &Entry,
    record: &VersionRecord,
    version: &Arc<Version>,
    cause: RollbackCause,
) -> Result<RollbackConfig, RollbackError> {
    let key = &entry.registration.key;
    let class = &key.class;
    let check = |config: Option<&Value>| match cause {
        RollbackCause::Manual => check_all_configs(state, key, version, config),
        RollbackCause::Forced | RollbackCause::TrialFailed => check_class_config(version, config),
    };
    let before_trial = entry
        .config_before_trial()
        .filter(|_| cause == RollbackCause::TrialFailed && !state.set_by_file(class));
    let good_config = before_trial.unwrap_or(entry.good_config());
    let error = match check(good_config.as_deref()) {
        Ok(default) => {
            let differs = *good_config != entry.config;
            let restored = differs.then(|| good_config.as_deref().cloned().unwrap_or_else(empty_config));
            let config = restored.clone().map(Arc::new).or_else(|| good_config.clone());
            return Ok(RollbackConfig { default, config, restored });
        }
        Err(error) => error,
    };
    // Report the rejection of the current configuration, which is the more relevant one.
    let rejected = || RollbackError::Rejected {
        class: class.clone(),
        version: record.label(),
        reason: Reason::of(&error),
    };
    let may_restore =
        matches!(error, RegisterError::ConfigRejected(..)) && key.is_installed() && !state.set_by_file(class);
    let deactivation = record.deactivation.as_ref().filter(|_| may_restore).ok_or_else(rejected)?;
    let old_config = deactivation.config.clone().unwrap_or_else(empty_config);
    if Some(&old_config) == entry.config.as_deref() {
        return Err(rejected());
    }
    let default = check(Some(&old_config)).map_err(|_same_kind| rejected())?;
    Ok(RollbackConfig { default, config: Some(Arc::new(old_config.clone())), restored: Some(old_config) })
}
