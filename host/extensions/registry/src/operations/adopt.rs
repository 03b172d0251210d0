//! Adoption of a generation of the shared state: the registry changes whatever differs from it.
//!
//! Artifacts are fetched and loaded first, without the lock. A version that cannot be loaded here does not replace
//! one that works, which then is a [substitute](crate::substitute).

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::Value;
use weir_text::Reason;
use weir_types::Key;

use super::change::{Cause, Change};
use super::publish::{Sharing, local, local_keys};
use super::restore::{load_entry, restore_candidate};
use super::transaction::ClassChanges;
use crate::checksums::{Checksums, digest_of};
use crate::entry::Entry;
use crate::loader::ArtifactLoader;
use crate::records::{Registration, VersionRecord};
use crate::shared::{Local, SharedExtensions, Target, shared_name};
use crate::state::State;
use crate::substitute::marking::{behind, own_uses};
use crate::version::Version;

/// Time for which an artifact that failed to load is not loaded again, because compiling it may be expensive.
const LOAD_BACKOFF: Duration = Duration::from_secs(30);

/// Reads the artifact with a digest and a size from the store. Returns `None` if the store does not have it.
pub type FetchArtifact<'a> = &'a dyn Fn(&str, u64) -> io::Result<Option<Bytes>>;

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
    shared: &SharedExtensions,
    fetch: FetchArtifact<'_>,
) -> io::Result<(ClassChanges, Vec<String>)> {
    let (Some(loader), Some(sharing)) = (&state.loader, state.sharing.get()) else {
        return Err(io::Error::other("this registry is not shared"));
    };
    sharing.load_failures.lock().retain(|_, (at, _)| at.elapsed() < LOAD_BACKOFF);
    *sharing.rollbacks.lock() = shared.rollbacks();
    let mut adoption =
        Adoption { state, loader, sharing, unavailable: HashMap::new(), loaded: RefCell::default() };
    let targets = adoption.targets(shared);
    let records = targets.iter().flat_map(|(_, target)| &target.registration).flat_map(Registration::records);
    for record in records.filter(|record| record.is_upload()) {
        adoption.fetch(&record.checksums, fetch)?;
    }
    let mut problems = Vec::new();
    let changes =
        targets.into_iter().filter_map(|(local, target)| adoption.load(local, target, &mut problems));
    let changes =
        ClassChanges { changes: changes.collect(), cause: Cause::Adoption, ..ClassChanges::default() };
    problems.sort();
    Ok((changes, problems))
}

impl Adoption<'_> {
    /// Returns the classes and groups that differ from the shared state, or whose shared version is not loaded.
    fn targets(&self, shared: &SharedExtensions) -> Vec<(Local, Target)> {
        let writer = self.state.lock();
        let mut keys = local_keys(self.state, &writer);
        keys.extend(shared.keys().map(|key| (shared_name(key), key.clone())));
        let target = |key: &Key| {
            let local = local(self.state, &writer, key);
            let target = local.target(shared.get(key), &writer.files).or_else(|| {
                let entry = local.entry.as_ref()?;
                let is_shared =
                    entry.registration.active.is_upload() || entry.registration.revocation().is_some();
                (entry.opened.is_err() && is_shared).then(|| Target {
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
        let Checksums { sha256, size, .. } = checksums;
        let store = &self.loader.store;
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

    /// Loads a target. If that does not work, adds the reason to `problems`.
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
            let may_stay =
                |old: &Arc<Entry>| works(old) && entry.registration.rollback_of(old.sha256()).is_none();
            if let Some(working) = local.entry.clone().filter(may_stay) {
                let version = working.registration.active.label();
                problems.push(format!("{problem}; version {version} remains active"));
                return self.fall_behind(local, &working, &entry);
            }
            problems.push(problem);
            if old.is_some_and(|old| old.is_same_as(&entry)) {
                return None;
            }
        }
        Some(Change { local, entry: Some(entry), config })
    }

    /// Marks the entry that stays in place of `wanted`, unless it has that mark.
    fn fall_behind(&self, local: Local, working: &Entry, wanted: &Entry) -> Option<Change> {
        let mark = behind(self.state, working, wanted)?;
        if working.registration.behind.as_ref() == Some(&mark) {
            return None;
        }
        let mut entry = working.clone();
        entry.registration.behind = Some(mark);
        Some(Change { config: local.config.clone(), local, entry: Some(entry) })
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
        if let Some(uses) = old.and_then(|old| own_uses(self.state, old, &entry)) {
            entry.registration.own_uses = Some(uses);
        }
        entry
    }

    fn open(&self, key: &Key, old: Option<&Entry>, record: &VersionRecord) -> Result<Arc<Version>, Reason> {
        let sha256 = &record.checksums.sha256;
        // A version that failed for its signature is loaded as soon as it has another.
        let signature = digest_of(record.signature.as_deref().unwrap_or_default().as_bytes());
        let name = format!("{} {} {sha256} {signature}", key.is_installed(), key.class);
        let active = old.filter(|old| old.sha256() == sha256).and_then(|old| old.opened.clone().ok());
        let last_good = old.and_then(|old| old.trial.as_ref()).map(|trial| &trial.last_good);
        let loaded = active
            .or_else(|| last_good.filter(|good| good.sha256 == *sha256).map(|good| Arc::clone(&good.version)))
            .or_else(|| self.loaded.borrow().get(&name).cloned())
            .or_else(|| self.state.classes.load().already_loaded(key, sha256));
        if let Some(version) = loaded {
            return Ok(version);
        }
        let failure = self.sharing.load_failures.lock().get(&name).map(|(_, reason)| reason.clone());
        if let Some(reason) = self.unavailable.get(sha256).cloned().or(failure) {
            return Err(reason.into());
        }
        let version = self.state.reopen(key, record).inspect_err(|reason| {
            self.sharing.load_failures.lock().insert(name.clone(), (Instant::now(), reason.to_string()));
        })?;
        self.loaded.borrow_mut().insert(name, Arc::clone(&version));
        Ok(version)
    }
}
