//! Adoption of a generation of the shared state: the registry changes whatever differs from it.
//!
//! Artifacts are fetched and loaded first, without the lock. A version that cannot be loaded here does not replace
//! one that works.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::Value;
use tracing::{info, warn};
use weir_types::Key;

use super::publish::{Sharing, local, local_keys};
use super::restore::{load_entry, restore_candidate};
use crate::checksums::{Checksums, digest_of};
use crate::entry::Entry;
use crate::loader::ArtifactLoader;
use crate::records::{Registration, VersionRecord};
use crate::shared::{Local, SharedExtensions, Target, shared_name};
use crate::state::{State, Writer};
use crate::version::Version;

/// Time for which an artifact that failed to load is not loaded again, because compiling it may be expensive.
const LOAD_BACKOFF: Duration = Duration::from_secs(30);

/// Reads the artifact with a digest and a size from the store. Returns `None` if the store does not have it.
pub type FetchArtifact<'a> = &'a dyn Fn(&str, u64) -> io::Result<Option<Bytes>>;

/// A loaded change to one class or group.
struct Change {
    local: Local,
    entry: Option<Entry>,
    /// The shared class configuration.
    config: Option<Arc<Value>>,
}

struct Adoption<'a> {
    state: &'a State,
    loader: &'a ArtifactLoader,
    sharing: &'a Sharing,
    /// The reasons why artifacts could not be fetched, by digest.
    unavailable: HashMap<String, String>,
    /// The versions loaded so far, by class, digest and signature. Groups share them.
    loaded: RefCell<HashMap<String, Arc<Version>>>,
}

pub(crate) fn adopt(
    state: &State,
    generation: u64,
    shared: &SharedExtensions,
    fetch: FetchArtifact<'_>,
    before_removals: impl FnOnce(),
) -> io::Result<Vec<String>> {
    let (Some(loader), Some(sharing)) = (&state.loader, state.sharing.get()) else {
        return Err(io::Error::other("this registry is not shared"));
    };
    sharing.load_failures.lock().retain(|_, (at, _)| at.elapsed() < LOAD_BACKOFF);
    let mut adoption =
        Adoption { state, loader, sharing, unavailable: HashMap::new(), loaded: RefCell::default() };
    let targets = adoption.targets(generation, shared);
    let records = targets.iter().flat_map(|(_, target)| &target.registration).flat_map(Registration::records);
    for record in records.filter(|record| record.is_upload()) {
        adoption.fetch(&record.checksums, fetch)?;
    }
    let mut problems = Vec::new();
    let changes =
        targets.into_iter().filter_map(|(local, target)| adoption.load(local, target, &mut problems));
    let (removals, others) =
        changes.partition(|change| change.entry.is_none() && change.local.entry.is_some());
    adoption.commit(others);
    before_removals();
    adoption.commit(removals);
    problems.sort();
    Ok(problems)
}

impl Adoption<'_> {
    /// Returns the classes and groups that differ from the shared state, or whose shared version is not loaded.
    fn targets(&self, generation: u64, shared: &SharedExtensions) -> Vec<(Local, Target)> {
        let writer = self.state.lock();
        let mut keys = local_keys(self.state, &writer);
        keys.extend(shared.keys().map(|key| (shared_name(key), key.clone())));
        // This instance may have changed some of them since the generation was read.
        let mut published = self.sharing.published.lock();
        published.retain(|_, published| *published > generation);
        keys.retain(|name, _| !published.contains_key(name));
        let target = |key: &Key| {
            let local = local(self.state, &writer, key);
            let target = local.target(shared.get(key), &writer.files).or_else(|| {
                let entry = local.entry.as_ref()?;
                (entry.opened.is_err() && entry.registration.active.is_upload()).then(|| Target {
                    registration: Some(entry.registration.clone()),
                    config: local.config.as_deref().cloned(),
                })
            })?;
            Some((local, target))
        };
        keys.values().filter_map(target).collect()
    }

    /// Copies an artifact to the local disk. Fails only if the store does.
    fn fetch(&mut self, checksums: &Checksums, fetch: FetchArtifact<'_>) -> io::Result<()> {
        let (Checksums { sha256, size, .. }, store) = (checksums, &self.loader.store);
        if store.has_artifact(checksums) || self.unavailable.contains_key(sha256) {
            return Ok(());
        }
        let limit = self.loader.options.max_artifact_size;
        let problem = match (*size <= limit).then(|| fetch(sha256, *size)).transpose()? {
            None => format!("has {size} bytes; the limit is {limit} (plugins.max-artifact-size)"),
            Some(None) => "is missing from the store".to_owned(),
            Some(Some(bytes)) if Checksums::of(&bytes) != *checksums => "is corrupt in the store".to_owned(),
            Some(Some(bytes)) => {
                match store.stage(sha256, &bytes).and_then(|file| store.commit_artifact(file)) {
                    Ok(()) => return Ok(()),
                    Err(error) => format!("cannot be written to disk: {error}"),
                }
            }
        };
        self.unavailable.insert(sha256.clone(), format!("the artifact {sha256} {problem}"));
        Ok(())
    }

    /// Loads a target. Returns `None` if the current entry has to stay, and adds the reason to `problems`.
    fn load(&self, local: Local, target: Target, problems: &mut Vec<String>) -> Option<Change> {
        let config = target.config.map(Arc::new);
        let Some(registration) = target.registration else {
            return Some(Change { local, entry: None, config });
        };
        let class_config = match local.shares_config {
            true => config.clone(),
            false => self.state.lock().class_config(&registration.key),
        };
        let old = local.entry.as_deref().filter(|old| old.registration.key == registration.key);
        let entry = self.load_entry(old, registration, class_config);
        let works = |entry: &Entry| entry.opened.is_ok() && entry.is_configured();
        if !works(&entry) {
            let Registration { key, active, .. } = &entry.registration;
            let problem = format!("version {} of {key}: {}", active.label(), entry.state());
            if let Some(working) = local.entry.as_deref().filter(|old| works(old)) {
                let version = working.registration.active.label();
                problems.push(format!("{problem}; version {version} remains active"));
                return None;
            }
            problems.push(problem);
            if old.is_some_and(|old| old.is_same_as(&entry)) {
                return None;
            }
        }
        Some(Change { local, entry: Some(entry), config })
    }

    /// Builds an entry that keeps the code, trial and candidate of `old` as far as they are unchanged.
    fn load_entry(
        &self,
        old: Option<&Entry>,
        registration: Registration,
        config: Option<Arc<Value>>,
    ) -> Entry {
        let key = registration.key.clone();
        let mut entry = load_entry(self.state, registration, config, &|record| self.open(&key, old, record));
        let new = &entry.registration;
        let is_running = |old: &&Entry| old.sha256() == entry.sha256() && old.config == entry.config;
        let running = old.filter(is_running).filter(|old| old.opened.is_ok());
        let same_trial = running.filter(|old| {
            old.registration.last_good == new.last_good
                && old.registration.previous_config == new.previous_config
        });
        let kept = old
            .filter(|old| old.registration.candidate == new.candidate)
            .and_then(|old| old.candidate.as_ref());
        entry.candidate = new.candidate.clone().map(|stored| match (kept, running) {
            (Some(kept), Some(_)) => Arc::clone(kept),
            (Some(kept), None) => kept.restarted(entry.config.as_ref()),
            (None, _) => restore_candidate(self.state, &key, stored, entry.config.as_ref()),
        });
        if let Some(old) = same_trial {
            entry.trial.clone_from(&old.trial);
        }
        entry.last_error = running.and_then(|old| old.last_error.clone());
        entry
    }

    fn open(&self, key: &Key, old: Option<&Entry>, record: &VersionRecord) -> Result<Arc<Version>, String> {
        let sha256 = &record.checksums.sha256;
        // A version that failed for its signature is loaded as soon as it has another.
        let signature = digest_of(record.signature.as_deref().unwrap_or_default().as_bytes());
        let name = format!("{} {} {sha256} {signature}", key.is_installed(), key.class);
        let active = old.filter(|old| old.sha256() == sha256).and_then(|old| old.opened.clone().ok());
        let last_good = old.and_then(|old| old.trial.as_ref()).map(|trial| &trial.last_good);
        let loaded = active
            .or_else(|| last_good.filter(|good| good.sha256 == *sha256).map(|good| Arc::clone(&good.version)))
            .or_else(|| self.loaded.borrow().get(&name).cloned())
            .or_else(|| self.state.table.load().already_loaded(key, sha256));
        if let Some(version) = loaded {
            return Ok(version);
        }
        let failure = self.sharing.load_failures.lock().get(&name).map(|(_, reason)| reason.clone());
        if let Some(reason) = self.unavailable.get(sha256).cloned().or(failure) {
            return Err(reason);
        }
        let version = self.state.reopen(key, record).inspect_err(|reason| {
            self.sharing.load_failures.lock().insert(name.clone(), (Instant::now(), reason.clone()));
        })?;
        self.loaded.borrow_mut().insert(name, Arc::clone(&version));
        Ok(version)
    }

    /// Persists and activates changes in one swap. A class that has changed since it was compared is left to the
    /// next adoption.
    fn commit(&self, mut changes: Vec<Change>) {
        if changes.is_empty() {
            return;
        }
        let mut writer = self.state.lock();
        changes.retain(|Change { local: before, .. }| {
            let now = local(self.state, &writer, &before.key);
            now.registration() == before.registration() && now.config == before.config
        });
        for change in &changes {
            if let Err(error) = self.persist(&mut writer, change) {
                warn!(class = %change.local.key, %error, "failed to persist a change from the shared state; the next startup \
                     needs the store to repeat it");
            }
        }
        let old = changes.iter().filter_map(|change| change.local.registration());
        let mut stale: HashSet<String> = old.flat_map(Registration::artifacts).collect();
        for record in
            changes.iter().flat_map(|change| &change.entry).flat_map(|new| new.registration.records())
        {
            stale.remove(&record.checksums.sha256);
        }
        // A built-in has no artifact.
        stale.remove("");
        writer.swap_and_sweep(self.loader, &Vec::from_iter(stale), |table| {
            for Change { local, entry, .. } in changes {
                local.registration().inspect(|old| table.remove(&old.key));
                entry.into_iter().for_each(|entry| table.put(entry));
            }
        });
    }

    fn persist(&self, writer: &mut Writer<'_>, Change { local, entry, config }: &Change) -> io::Result<()> {
        let (old, new) = (local.registration(), entry.as_ref().map(|entry| &entry.registration));
        let (class, store) = (&local.key.class, &self.loader.store);
        match (old, new) {
            (Some(old), None) => info!(class = %old.key, "extension removed through the shared state"),
            (_, Some(Registration { key, active, .. })) if old.is_none_or(|old| old.active != *active) => {
                let (version, sha256) = (&active.version, &active.checksums.sha256);
                info!(class = %key, version, sha256, "extension activated through the shared state");
            }
            _ => {}
        }
        match (old, new) {
            (Some(_), None) if local.key.is_installed() => writer.files.class_removed(class),
            (None, Some(_)) if local.key.is_installed() => writer.files.class_registered(class),
            _ => {}
        }
        if *config != local.config {
            match config {
                Some(config) => writer.configs.insert(class.clone(), Arc::clone(config)),
                None => writer.configs.remove(class),
            };
            info!(%class, "extension configured through the shared state");
            store.set_config(class, config.as_deref())?;
        }
        new.filter(|_| new != old).map_or(Ok(()), |new| store.write_registration(new))?;
        let replaced = old.filter(|old| new.is_none_or(|new| new.key != old.key));
        replaced.map_or(Ok(()), |old| store.remove_registration(&old.key))
    }
}
