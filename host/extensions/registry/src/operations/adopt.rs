//! Adoption of a generation of the shared state: the registry changes whatever differs from it.
//!
//! Artifacts are fetched and loaded first, without the lock. A version that cannot be loaded here does not replace
//! one that works, which then is a [substitute](crate::substitute).
//!
//! Only its own consumers depend on a group's component, and any client can upload one. So a running instance
//! [compiles it later](compile_next), and the group pauses until then.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde_json::Value;
use weir_text::Reason;
use weir_types::{Form, Key};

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
    /// The versions loaded so far, by [name](name_of). Groups share them.
    loaded: RefCell<HashMap<String, Arc<Version>>>,
    /// The versions for which groups wait, by name. `None` if they are compiled at once.
    postponed: Option<RefCell<HashMap<String, (Key, VersionRecord)>>>,
}

/// When an adoption compiles the components of RocketMQ groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupCode {
    /// Before it returns.
    Now,
    /// In [`Registry::compile_next_group`](crate::Registry::compile_next_group).
    Later,
}

/// Returns what identifies a loaded version. One that failed for its signature is loaded as soon as it has another.
fn name_of(key: &Key, record: &VersionRecord) -> String {
    let signature = digest_of(record.signature.as_deref().unwrap_or_default().as_bytes());
    format!("{} {} {} {signature}", key.is_installed(), key.class, record.checksums.sha256)
}

/// Loads a version, and remembers a failure.
fn reopen(
    state: &State,
    sharing: &Sharing,
    key: &Key,
    record: &VersionRecord,
) -> Result<Arc<Version>, Reason> {
    state.reopen(key, record).inspect_err(|reason| {
        sharing.load_failures.lock().insert(name_of(key, record), (Instant::now(), reason.to_string()));
    })
}

/// Compiles one version for which a group waits, and returns whether there was one. The next adoption activates it.
pub(crate) fn compile_next(state: &State) -> bool {
    let Some(sharing) = state.sharing.get() else { return false };
    let Some((name, (key, record))) = sharing.postponed.lock().extract_if(|_, _| true).next() else {
        return false;
    };
    // An adoption may have asked for it again while it was being compiled.
    let is_done =
        sharing.compiled.lock().contains_key(&name) || sharing.load_failures.lock().contains_key(&name);
    if !is_done && let Ok(version) = reopen(state, sharing, &key, &record) {
        sharing.compiled.lock().insert(name, version);
    }
    state.lock().notify();
    true
}

pub(crate) fn adopt(
    state: &State,
    shared: &SharedExtensions,
    fetch: FetchArtifact<'_>,
    groups: GroupCode,
) -> io::Result<(ClassChanges, Vec<(String, Key)>)> {
    let (Some(loader), Some(sharing)) = (&state.loader, state.sharing.get()) else {
        return Err(io::Error::other("this registry is not shared"));
    };
    sharing.load_failures.lock().retain(|_, (at, _)| at.elapsed() < LOAD_BACKOFF);
    *sharing.rollbacks.lock() = shared.rollbacks();
    let (loaded, postponed) = (RefCell::default(), (groups == GroupCode::Later).then(RefCell::default));
    let mut adoption = Adoption { state, loader, sharing, unavailable: HashMap::new(), loaded, postponed };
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
    problems.sort_by(|(a, _), (b, _)| a.cmp(b));
    if let Some(postponed) = adoption.postponed.map(RefCell::into_inner) {
        // A group on trial needs two versions, and these changes may have to be made again.
        let mut compiled = sharing.compiled.lock();
        compiled.retain(|name, _| postponed.contains_key(name));
        compiled.extend(adoption.loaded.into_inner());
        drop(compiled);
        *sharing.postponed.lock() = postponed;
    }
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
    fn load(&self, local: Local, target: Target, problems: &mut Vec<(String, Key)>) -> Option<Change> {
        let config = target.config.map(Arc::new);
        let Some(registration) = target.registration else {
            return Some(Change { local, entry: None, config });
        };
        let class_config = match local.shares_config {
            true => config.clone(),
            false => self.state.lock().class_config(&registration.key),
        };
        let old = local.entry.as_deref().filter(|old| old.registration.key == registration.key);
        if self.postpones(old, &registration) {
            let entry = Entry::compiling(registration, class_config);
            let is_new = old.is_none_or(|old| !old.is_same_as(&entry));
            return is_new.then_some(Change { local, entry: Some(entry), config });
        }
        let entry = self.load_entry(old, registration, class_config);
        let works = |entry: &Entry| entry.opened.is_ok() && entry.is_configured();
        if !works(&entry) {
            let Registration { key, active, .. } = &entry.registration;
            let problem = format!("version {} of {key}: {}", active.label(), entry.state());
            let may_stay =
                |old: &Arc<Entry>| works(old) && entry.registration.rollback_of(old.sha256()).is_none();
            if let Some(working) = local.entry.clone().filter(may_stay) {
                let version = working.registration.active.label();
                problems.push((format!("{problem}; version {version} remains active"), key.clone()));
                return self.fall_behind(local, &working, &entry);
            }
            problems.push((problem, key.clone()));
            if old.is_some_and(|old| old.is_same_as(&entry)) {
                return None;
            }
        }
        Some(Change { local, entry: Some(entry), config })
    }

    /// Returns whether a group must wait for a compilation, and asks for that.
    fn postpones(&self, old: Option<&Entry>, registration: &Registration) -> bool {
        let Registration { key, active, previous, last_good, .. } = registration;
        let Some(postponed) = self.postponed.as_ref().filter(|_| !key.is_installed()) else { return false };
        // A version that has failed keeps its reason while it is tried again.
        if old.is_some_and(|old| old.sha256() == active.checksums.sha256 && !old.is_compiling) {
            return false;
        }
        let fallback = previous.iter().find(|record| Some(&record.checksums.sha256) == last_good.as_ref());
        let needed = fallback.into_iter().chain([active]).filter(|record| record.form == Form::Component);
        let missing = Vec::from_iter(needed.filter(|record| self.find(key, old, record).is_none()));
        let named = missing.iter().map(|record| (name_of(key, record), (key.clone(), (*record).clone())));
        postponed.borrow_mut().extend(named);
        !missing.is_empty()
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
        self.find(key, old, record).unwrap_or_else(|| {
            let version = reopen(self.state, self.sharing, key, record)?;
            self.loaded.borrow_mut().insert(name_of(key, record), Arc::clone(&version));
            Ok(version)
        })
    }

    /// Returns a version if it is loaded, or known not to load.
    fn find(
        &self,
        key: &Key,
        old: Option<&Entry>,
        record: &VersionRecord,
    ) -> Option<Result<Arc<Version>, Reason>> {
        let (sha256, name) = (&record.checksums.sha256, name_of(key, record));
        let loaded = old
            .and_then(|old| old.loaded(sha256))
            .or_else(|| self.loaded.borrow().get(&name).cloned())
            .or_else(|| self.sharing.compiled.lock().get(&name).cloned())
            .or_else(|| self.state.classes.load().already_loaded(key, sha256));
        if let Some(version) = loaded {
            if !key.is_installed() {
                self.loaded.borrow_mut().insert(name, Arc::clone(&version));
            }
            return Some(Ok(version));
        }
        let failure = self.sharing.load_failures.lock().get(&name).map(|(_, reason)| reason.clone());
        self.unavailable.get(sha256).cloned().or(failure).map(|reason| Err(reason.into()))
    }
}
