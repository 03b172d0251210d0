//! The last step of a registration: a loaded version is checked against the rest of the registry, and enters a draft.

use std::sync::Arc;

use serde_json::Value;
use tracing::warn;
use weir_model::Registered;
use weir_text::Reason;
use weir_types::{Form, Key, Kind};

use super::checks::{
    check_all_configs, check_class_config, check_kind, check_not_rolled_back, check_reference, check_source,
    check_tenant_limit, unchanged, warn_if_rolled_back,
};
use super::config::change_config;
use super::draft::Draft;
use super::publish::{replaces_file, with_shared_rollbacks};
use super::successor::{NewVersion, with_version};
use crate::audit;
use crate::config_cache::ConfigResult;
use crate::errors::{ConfigError, RegisterError};
use crate::lookup::reading::Reader;
use crate::persistence::FileRecord;
use crate::records::Origin;
use crate::source::IncomingArtifact;
use crate::state::State;
use crate::version::Version;

/// Makes a version the active one.
pub(super) fn activate(
    state: &State,
    draft: &mut Draft,
    incoming: &IncomingArtifact,
    form: Form,
    version: &Arc<Version>,
) -> Result<Registered, RegisterError> {
    let IncomingArtifact { checksums, origin, .. } = incoming;
    let class = version.class();
    let key = incoming.key(class);
    draft.rely_on_uses(class);
    let config = incoming.config.clone().or_else(|| state.lock().class_config(&key));
    let default = check(state, &key, incoming, version, config.as_deref())?;
    if let Origin::File(path) = origin {
        let record = FileRecord { sha256: checksums.sha256.clone(), class: class.clone() };
        draft.staged.loaded_file = Some((path.clone(), record));
    }
    if let Some(registered) = keep_active(state, draft, &key, incoming)? {
        return Ok(registered);
    }
    let old = draft.entry(&key);
    if old.as_ref().is_some_and(|old| state.lock().files.was_rejected_before(old, incoming)) {
        return Ok(checksums.outcome(class, true, false));
    }
    let reconfigured = config != state.lock().class_config(&key);
    let new = NewVersion {
        key,
        record: incoming.record(version.description(), form),
        version: Arc::clone(version),
        config,
        default,
        force: incoming.force,
        names_config: incoming.config.is_some(),
    };
    let mut entry = with_version(state, old.as_ref(), new);
    if old.is_none() {
        entry = with_shared_rollbacks(state, draft, entry);
    }
    draft.staged.warnings.extend(warn_if_rolled_back(state, class, incoming));
    if matches!(origin, Origin::File(_)) {
        // A file also repairs a stored version that failed to load, which changes nothing.
        let is_new = old.as_ref().is_none_or(|old| old.sha256() != checksums.sha256);
        if is_new && entry.registration.revocation().is_none() {
            let detail = format!("version {}", version.description().version);
            draft.record =
                Some(audit::record("extension.register", &origin.to_string(), &entry.registration, detail));
        }
    }
    draft.add_artifact(incoming);
    draft.set(entry);
    Ok(Registered {
        configured: incoming.config.is_some(),
        reconfigured,
        ..checksums.outcome(class, false, old.is_some())
    })
}

/// Checks that a version may become active, and returns it with the class configuration. Calls into the extension.
fn check(
    state: &State,
    key: &Key,
    incoming: &IncomingArtifact,
    version: &Version,
    config: Option<&Value>,
) -> Result<ConfigResult, RegisterError> {
    let class = &key.class;
    check_reference(state, version)?;
    state.classes.load().check_group_limits(key, &incoming.checksums)?;
    let expected = if key.is_installed() { state.kind_to_replace(version) } else { Some(Kind::Filter) };
    if let Some(expected) = expected {
        check_kind(version, expected)?;
    }
    let default = match check_all_configs(state, key, version, config) {
        Err(RegisterError::BindingConfigRejected(_, _, rejection)) if incoming.force => {
            warn!(class = %key, reason = &*rejection.reason, "extension is activated by force but rejects the configuration of a binding");
            check_class_config(version, config)?
        }
        checked => checked?,
    };
    if !key.is_installed() {
        // A group's registration cannot be configured later.
        let configured =
            default.clone().map_err(|rejection| RegisterError::ConfigRejected(class.clone(), rejection))?;
        configured
            .check_reader(&Reader::Consumer)
            .map_err(|error| RegisterError::Rejected(Reason::of(&error)))?;
    }
    check_not_rolled_back(state, class, incoming, config)?;
    let writer = state.lock();
    check_source(state, &writer, key, &incoming.origin)?;
    check_tenant_limit(state, &writer, class)?;
    Ok(default)
}

/// If an artifact is already active, takes over only what came with it, and returns the outcome.
pub(super) fn keep_active(
    state: &State,
    draft: &mut Draft,
    key: &Key,
    incoming: &IncomingArtifact,
) -> Result<Option<Registered>, RegisterError> {
    let Some(registered) = unchanged(state, key, &incoming.checksums)? else { return Ok(None) };
    if replaces_file(state, key, &incoming.origin) {
        return Ok(None);
    }
    let Some(mut entry) = draft.entry(key) else { return Ok(None) };
    let active = &mut entry.registration.active;
    match &incoming.origin {
        // The file was renamed or has reappeared.
        Origin::File(_) if !active.is_upload() && active.origin != incoming.origin => {
            active.origin = incoming.origin.clone();
            draft.set(entry);
        }
        // Operators send a signature before they trust their first key, or another one.
        Origin::Upload(_) if incoming.signature.is_some() && active.signature != incoming.signature => {
            active.signature.clone_from(&incoming.signature);
            draft.set(entry);
        }
        _ => {}
    }
    if incoming.config.is_none() {
        return Ok(Some(registered));
    }
    let reconfigured = incoming.config != state.lock().class_config(key);
    match change_config(state, draft, &key.class, incoming.config.clone()) {
        Ok(()) => Ok(Some(Registered { configured: true, reconfigured, ..registered })),
        Err(ConfigError::Missing(_)) => Ok(None),
        Err(ConfigError::Rejected(class, rejection)) => Err(RegisterError::ConfigRejected(class, rejection)),
        Err(ConfigError::SetByFile(class)) => Err(RegisterError::ConfigSetByFile(class)),
        Err(ConfigError::Store(error)) => Err(RegisterError::Store(error)),
    }
}
