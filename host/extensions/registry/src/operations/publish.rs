//! What a registry contributes to the state that several instances share.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use weir_model::timestamp;
use weir_types::Key;

use super::draft::Draft;
use crate::entry::Entry;
use crate::records::{Origin, Registration, VersionRecord};
use crate::shared::{
    Local, Rollbacks, SharedExtension, SharedExtensions, SharedName, TrialOutcomes, shared_name,
};
use crate::state::{State, Writer};
use crate::substitute::marking::for_publication;
use crate::version::Version;

/// What a registry remembers of the shared state.
#[derive(Default)]
pub(crate) struct Sharing {
    /// When and why an artifact last failed to load, by class, digest and signature.
    pub load_failures: Mutex<HashMap<String, (Instant, String)>>,
    /// The versions for which groups wait, by the same names.
    pub postponed: Mutex<HashMap<String, (Key, VersionRecord)>>,
    /// Those that have been loaded since, until an adoption no longer needs them.
    pub compiled: Mutex<HashMap<String, Arc<Version>>>,
    /// The shared rollbacks, which also hold for a class that this instance does not have yet.
    pub rollbacks: Mutex<HashMap<Key, Rollbacks>>,
}

/// Replaces a class or group in `shared`, provided that this still has what `local` has.
pub(super) fn replace_in(
    shared: &mut SharedExtensions,
    writer: &Writer<'_>,
    local: &Local,
    new: Option<SharedExtension>,
) -> io::Result<()> {
    let current = shared.get(&local.key);
    if local.target(current, &writer.files).is_some() {
        return Err(io::Error::other(format!(
            "this instance does not have the current shared version of {}, because other instances keep changing it or \
             it cannot be loaded here; see weir gateway status",
            local.key
        )));
    }
    shared.set(&local.key, local.replacement(current, new));
    Ok(())
}

/// Returns the entry of a class that is new to this instance, with the rollbacks that others have published. They hold
/// from a file's first message on, and an upload must not erase them from the shared state.
pub(super) fn with_shared_rollbacks(state: &State, draft: &mut Draft, mut entry: Entry) -> Entry {
    let shared = state
        .sharing
        .get()
        .and_then(|sharing| sharing.rollbacks.lock().get(&entry.registration.key).cloned());
    let Some(Rollbacks { mut records, substitution }) = shared else { return entry };
    let is_upload = entry.registration.active.is_upload();
    let is_reactivated = entry
        .origin_file()
        .is_some_and(|path| state.lock().files.reactivations.is_requested(entry.class(), path));
    // An upload has passed or overridden the rollback of its own artifact.
    let overridden = records
        .extract_if(.., |record| (is_upload || is_reactivated) && record.checksums.sha256 == entry.sha256())
        .last();
    entry.registration.rolled_back = records;
    if is_upload {
        return entry;
    }
    if let Some(record) = overridden {
        let cause = "on all instances that have it, because its file was written after the class was removed";
        draft.staged.warnings.push(record.warning(entry.class(), cause));
        draft.staged.lifted = Some(record);
    }
    entry.registration.substitution = substitution;
    match entry.registration.revocation() {
        Some(reason) => Entry::new(entry.registration, Err(reason.into()), entry.config),
        None => entry,
    }
}

/// Returns whether an upload has to be registered even if a file provides the same artifact, so that it is shared.
pub(crate) fn replaces_file(state: &State, key: &Key, origin: &Origin) -> bool {
    let is_from_file = || state.classes.get(key).is_some_and(|entry| !entry.registration.active.is_upload());
    state.sharing.get().is_some() && matches!(origin, Origin::Upload(_)) && is_from_file()
}

/// Returns what this instance has for the class or group of `key`.
pub(crate) fn local(state: &State, writer: &Writer<'_>, key: &Key) -> Local {
    let entry = state.classes.load().occupant(key);
    let shares_config = key.is_installed() && !state.set_by_file(&key.class);
    let config = writer.configs.get(&key.class).filter(|_| shares_config).cloned();
    let lifted = writer.files.reactivations.lifted(&key.class).filter(|_| key.is_installed()).cloned();
    Local { key: key.clone(), entry, config, shares_config, lifted }
}

/// Returns the key of every class and group that has a registration or a configuration, by its shared name.
pub(crate) fn local_keys(state: &State, writer: &Writer<'_>) -> HashMap<SharedName, Key> {
    let table = state.classes.load();
    let registered = table.entries().map(|entry| entry.registration.key.clone());
    let keys = registered.chain(writer.configs.keys().cloned().map(Key::installed));
    keys.map(|key| (shared_name(&key), key)).collect()
}

pub(crate) fn shared_extensions(state: &State) -> SharedExtensions {
    let writer = state.lock();
    let mut shared = SharedExtensions::default();
    for key in local_keys(state, &writer).values() {
        shared.set(key, local(state, &writer, key).shared_part());
    }
    shared
}

pub(crate) fn trial_outcomes(state: &State) -> TrialOutcomes {
    let table = Arc::clone(&state.classes.load());
    let lifts_rollback = |key: &Key| {
        let shared = state.sharing.get().and_then(|sharing| sharing.rollbacks.lock().get(key).cloned());
        shared.iter().flat_map(|shared| &shared.records).any(|record| {
            state
                .lock()
                .files
                .reactivations
                .lifted(&key.class)
                .is_some_and(|lifted| lifted.is_same_rollback(record))
        })
    };
    let unpublished = table
        .entries()
        .filter(|entry| entry.registration.unpublished.is_some() || lifts_rollback(&entry.registration.key));
    let outcomes = unpublished.map(|entry| {
        let local = local(state, &state.lock(), &entry.registration.key);
        Local { entry: local.entry.as_ref().map(|entry| Arc::new(for_publication(state, entry))), ..local }
    });
    TrialOutcomes(outcomes.collect())
}

/// Rounds the shared times to the precision in which they are stored, so that the records compare equal when they
/// come back.
pub(super) fn round_times(registration: &mut Registration) {
    let round =
        |time: &mut SystemTime| *time = SystemTime::UNIX_EPOCH + Duration::from_millis(timestamp(*time));
    let candidate = registration.candidate.iter_mut().map(|candidate| &mut candidate.record);
    let records = [&mut registration.active].into_iter().chain(&mut registration.previous).chain(candidate);
    for record in records.filter(|record| record.is_upload()) {
        round(&mut record.since);
        if let Some(deactivation) = &mut record.deactivation {
            round(&mut deactivation.at);
        }
    }
    for record in &mut registration.rolled_back {
        round(&mut record.at);
    }
}
