//! Publication of changes to the state that several instances share. Without shared state, nothing here has any
//! effect.
//!
//! A requested change is published before it takes effect, and only if the shared state still has what the change
//! was validated against. Otherwise this instance catches up and runs the operation again. The outcome of a trial
//! takes effect first, and is published when the store allows.

use std::collections::HashMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use serde_json::Value;
use weir_model::timestamp;
use weir_types::{ClassName, Key};

use super::MAX_ATTEMPTS;
use super::baselines::for_publication;
use crate::entry::Entry;
use crate::intent::Intent;
use crate::records::{Origin, Registration};
use crate::shared::{
    Local, Rollbacks, SharedExtension, SharedExtensions, SharedName, TrialOutcomes, shared_name,
};
use crate::source::IncomingArtifact;
use crate::state::{State, Writer};

/// The store through which instances share their extensions. All methods block.
pub trait ExtensionStore: Send + Sync {
    /// Activates the newest generation on this instance.
    fn refresh(&self) -> io::Result<()>;

    /// Stores an artifact under its digest.
    fn put_artifact(&self, sha256: &str, bytes: &[u8]) -> io::Result<()>;

    /// Applies `change` to the newest generation, stores the result and returns its number. `change` is called
    /// again if another instance writes first. The registry's lock is held meanwhile.
    ///
    /// `change` is also told whether that generation has the bindings and the lister of `class` that this instance has.
    fn update(
        &self,
        class: &ClassName,
        change: &dyn Fn(&mut SharedExtensions, bool) -> io::Result<()>,
    ) -> io::Result<u64>;
}

/// A registry's connection to the shared state.
pub(crate) struct Sharing {
    store: Weak<dyn ExtensionStore>,
    /// The generation in which this instance last changed a class or group, until it has adopted that generation.
    pub published: Mutex<HashMap<SharedName, u64>>,
    /// When and why an artifact last failed to load, by class, digest and signature.
    pub load_failures: Mutex<HashMap<String, (Instant, String)>>,
    /// The shared rollbacks, which also hold for a file whose class this instance does not have yet.
    pub rollbacks: Mutex<HashMap<Key, Rollbacks>>,
}

/// When a change is published.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    /// Before it takes effect. The change fails if it cannot be published.
    Now,
    /// After it has taken effect; see [`TrialOutcomes`].
    Later,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "this instance does not have the current shared version of {0}, because other instances keep changing it or \
     it cannot be loaded here; see weir gateway status"
)]
struct Outdated(Key);

impl Sharing {
    pub(crate) fn new(store: Weak<dyn ExtensionStore>) -> Self {
        Self {
            store,
            published: Mutex::default(),
            load_failures: Mutex::default(),
            rollbacks: Mutex::default(),
        }
    }

    fn store(&self) -> io::Result<Arc<dyn ExtensionStore>> {
        self.store.upgrade().ok_or_else(|| io::Error::other("weir is shutting down"))
    }

    fn replace(&self, writer: &Writer<'_>, local: &Local, new: Option<&SharedExtension>) -> io::Result<()> {
        let generation =
            self.store()?.update(&local.key.class, &|shared, has_same_uses| match has_same_uses
                || !local.key.is_installed()
            {
                true => replace_in(shared, writer, local, new.cloned()),
                false => Err(io::Error::other(Outdated(local.key.clone()))),
            })?;
        self.published.lock().insert(shared_name(&local.key), generation);
        Ok(())
    }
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
        return Err(io::Error::other(Outdated(local.key.clone())));
    }
    shared.set(&local.key, local.replacement(current, new));
    Ok(())
}

/// Runs an operation on the newest shared state, and again if another instance interferes.
pub(crate) fn on_newest<T, E: Error>(
    state: &State,
    store_failed: fn(io::Error) -> E,
    operation: impl Fn() -> Result<T, E>,
) -> Result<T, E> {
    let Some(sharing) = state.sharing.get() else { return operation() };
    let mut attempts = 0;
    loop {
        sharing.store().and_then(|store| store.refresh()).map_err(store_failed)?;
        attempts += 1;
        match operation() {
            Err(error) if is_outdated(&error) && attempts < MAX_ATTEMPTS => {}
            result => return result,
        }
    }
}

/// Returns whether an operation failed only because this instance was behind the shared state.
pub(crate) fn is_outdated(error: &impl Error) -> bool {
    error
        .source()
        .and_then(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref::<Outdated>())
        .is_some()
}

/// Stores an uploaded artifact, so that a generation can name it. Call it without the lock.
pub(crate) fn publish_artifact(state: &State, incoming: &IncomingArtifact) -> io::Result<()> {
    match (state.sharing.get(), &incoming.origin) {
        (Some(sharing), Origin::Upload(_)) => {
            sharing.store()?.put_artifact(&incoming.checksums.sha256, &incoming.bytes)
        }
        _ => Ok(()),
    }
}

/// Publishes a registration and its class configuration, which the caller is about to persist and activate.
pub(crate) fn publish(
    state: &State,
    writer: &Writer<'_>,
    registration: &mut Registration,
    config: Option<&Value>,
    when: When,
) -> io::Result<()> {
    if when == When::Later {
        return share(state, writer, registration, config, when);
    }
    Intent::new(state, &registration.key, Some(registration), config)
        .announce(|| share(state, writer, registration, config, when))
}

fn share(
    state: &State,
    writer: &Writer<'_>,
    registration: &mut Registration,
    config: Option<&Value>,
    when: When,
) -> io::Result<()> {
    let Some(sharing) = state.sharing.get() else { return Ok(()) };
    round_times(registration);
    let local = local(state, writer, &registration.key);
    let before = local.shared_part();
    let after = SharedExtension::of(&local.key, Some(registration), config.filter(|_| local.shares_config));
    let unpublished = local.registration().and_then(|before| before.unpublished.clone());
    registration.unpublished = match when {
        _ if before == after => unpublished,
        When::Later => unpublished.or_else(|| Some(local.trial_base(before.as_ref()))),
        When::Now => sharing.replace(writer, &local, after.as_ref()).map(|()| None)?,
    };
    Ok(())
}

/// Publishes the removal of a registration. A class from the plugin directory is removed only on this instance,
/// but its rollbacks end everywhere.
pub(crate) fn publish_removal(state: &State, writer: &Writer<'_>, removed: &Registration) -> io::Result<()> {
    Intent::new(state, &removed.key, None, None).announce(|| share_removal(state, writer, removed))
}

fn share_removal(state: &State, writer: &Writer<'_>, removed: &Registration) -> io::Result<()> {
    let Some(sharing) = state.sharing.get() else { return Ok(()) };
    let local = local(state, writer, &removed.key);
    if removed.active.is_upload() {
        return sharing.replace(writer, &local, None);
    }
    let kept = local.shared_part().and_then(SharedExtension::without_rollbacks);
    if kept == local.shared_part() {
        return Ok(());
    }
    sharing.replace(writer, &local, kept.as_ref())?;
    sharing.rollbacks.lock().remove(&removed.key);
    Ok(())
}

/// Returns the entry of a file whose class is new to this instance, with the rollbacks that others have published. They
/// hold from its first message on.
pub(crate) fn with_shared_rollbacks(state: &State, mut entry: Entry) -> Entry {
    let shared = state.sharing.get().and_then(|it| it.rollbacks.lock().get(&entry.registration.key).cloned());
    let Some(Rollbacks { records, substitution }) = shared else { return entry };
    (entry.registration.rolled_back, entry.registration.substitution) = (records, substitution);
    match entry.registration.revocation() {
        Some(reason) => Entry::new(entry.registration, Err(reason), entry.config),
        None => entry,
    }
}

/// Returns whether an upload has to be registered even if a file provides the same artifact, so that it is shared.
pub(crate) fn replaces_file(state: &State, key: &Key, origin: &Origin) -> bool {
    let is_from_file = || state.table.get(key).is_some_and(|entry| !entry.registration.active.is_upload());
    state.sharing.get().is_some() && matches!(origin, Origin::Upload(_)) && is_from_file()
}

/// Returns what this instance has for the class or group of `key`.
pub(crate) fn local(state: &State, writer: &Writer<'_>, key: &Key) -> Local {
    let table = state.table.load();
    let entry = if key.is_installed() { table.get(key) } else { table.latest_of_group(&key.scope) };
    let shares_config = key.is_installed() && !state.set_by_file(&key.class);
    let config = writer.configs.get(&key.class).filter(|_| shares_config).cloned();
    Local { key: key.clone(), entry: entry.cloned(), config, shares_config }
}

/// Returns the key of every class and group that has a registration or a configuration, by its shared name.
pub(crate) fn local_keys(state: &State, writer: &Writer<'_>) -> HashMap<SharedName, Key> {
    let table = state.table.load();
    let registered = table.entries().map(|entry| entry.registration.key.clone());
    let keys = registered.chain(writer.configs.keys().cloned().map(Key::installed));
    keys.map(|key| (shared_name(&key), key)).collect()
}

pub(crate) fn shared_extensions(state: &State) -> SharedExtensions {
    let (writer, mut shared) = (state.lock(), SharedExtensions::default());
    for key in local_keys(state, &writer).values() {
        shared.set(key, local(state, &writer, key).shared_part());
    }
    shared
}

pub(crate) fn trial_outcomes(state: &State) -> TrialOutcomes {
    let table = Arc::clone(&state.table.load());
    let unpublished = table.entries().filter(|entry| entry.registration.unpublished.is_some());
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
        record.deactivation.iter_mut().for_each(|deactivation| round(&mut deactivation.at));
    }
    registration.rolled_back.iter_mut().for_each(|record| round(&mut record.at));
}
