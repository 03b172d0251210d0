//! The last step of a registration: an accepted version enters a draft.

use weir_model::Registered;
use weir_types::Key;

use super::admission::Accepted;
use super::checks::{unchanged, warn_if_rolled_back};
use super::config::change_config;
use super::draft::Draft;
use super::publish::{replaces_file, with_shared_rollbacks};
use super::successor::{NewVersion, with_version};
use crate::audit;
use crate::errors::{ConfigError, RegisterError};
use crate::persistence::FileRecord;
use crate::records::Origin;
use crate::source::IncomingArtifact;
use crate::state::State;

/// Makes a version the active one.
pub(super) fn activate(
    state: &State,
    draft: &mut Draft,
    incoming: &IncomingArtifact,
    accepted: Accepted,
) -> Result<Registered, RegisterError> {
    let IncomingArtifact { checksums, origin, .. } = incoming;
    let key = accepted.key.clone();
    let class = &key.class;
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
    let reconfigured = accepted.config != state.lock().class_config(&key);
    let detail = format!("version {}", accepted.version.description().version);
    let new = NewVersion { accepted, force: incoming.force, names_config: incoming.config.is_some() };
    let mut entry = with_version(state, old.as_ref(), new);
    if old.is_none() {
        entry = with_shared_rollbacks(state, draft, entry);
    }
    draft.staged.warnings.extend(warn_if_rolled_back(state, class, incoming));
    if matches!(origin, Origin::File(_)) {
        // A file also repairs a stored version that failed to load, which changes nothing.
        let is_new = old.as_ref().is_none_or(|old| old.sha256() != checksums.sha256);
        if is_new && entry.registration.revocation().is_none() {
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
