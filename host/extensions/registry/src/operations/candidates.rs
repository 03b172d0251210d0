//! Candidate lifecycle: upload, removal and promotion. A candidate passes the same validation as a version to
//! be activated.

use std::io;
use std::sync::Arc;

use serde_json::Value;
use tracing::{info, warn};
use weir_model::Registered;
use weir_runtime::in_shadow_mode;
use weir_types::{ClassName, Form, Kind, Scope};

use super::MAX_ATTEMPTS;
use super::checks::{check_all_configs, check_class, check_kind};
use super::publish::{When, is_outdated, publish, publish_artifact};
use super::register::{admit, prepare_upload};
use crate::candidate::Candidate;
use crate::checksums::Checksums;
use crate::entry::Entry;
use crate::errors::{RegisterError, RemoveError};
use crate::loader::ArtifactLoader;
use crate::options::{MAX_CANDIDATES, MAX_TENANT_CANDIDATES};
use crate::records::{Origin, StoredCandidate};
use crate::schema::empty_config;
use crate::source::{IncomingArtifact, Source};
use crate::state::State;
use crate::version::Version;

pub(crate) fn put_candidate(state: &State, source: Source) -> Result<Registered, RegisterError> {
    let Source::Upload { class, .. } = &source else {
        let reason = "a candidate must be uploaded; files in the plugin directory are activated directly";
        return Err(RegisterError::Rejected(reason.to_owned()));
    };
    let class = class.clone();
    let result = prepare_upload(state, source)
        .and_then(|(loader, incoming)| admit_candidate(state, loader, &class, &incoming));
    if let Err(error) = &result
        && !is_outdated(error)
    {
        warn!(%class, %error, "candidate rejected; nothing was changed");
    }
    result
}

pub(crate) fn load_for_replay(state: &State, source: Source) -> Result<Arc<Candidate>, RegisterError> {
    let (loader, incoming) = prepare_upload(state, source)?;
    let class = incoming.declared.clone().expect("an upload names its class");
    let entry = entry_for_candidate(state, &class)?;
    let version = open_candidate(state, loader, &class, &incoming)?;
    let effective_config = incoming.config.as_deref().or(entry.config.as_deref());
    // A missing class configuration is not an error, because a binding may supply one.
    let key = &entry.registration.key;
    let _configured = in_shadow_mode(|| check_all_configs(state, key, &version, effective_config))?;
    Ok(new_candidate(&entry, &incoming, version))
}

pub(crate) fn promote(
    state: &State,
    class: &ClassName,
    by: &str,
    force: bool,
) -> Result<Registered, RegisterError> {
    let missing = || RegisterError::NoCandidate(class.clone());
    let loader = state.loader.as_ref().ok_or_else(missing)?;
    let candidate =
        state.table.installed(class).and_then(|entry| entry.candidate.clone()).ok_or_else(missing)?;
    let StoredCandidate { record, config } = &candidate.stored;
    let sha256 = &record.checksums.sha256;
    let bytes = loader.store.artifact(sha256).map_err(RegisterError::Store)?;
    if Checksums::of(&bytes) != record.checksums {
        let reason =
            format!("the candidate's stored artifact {sha256} is corrupt: its digest does not match");
        return Err(RegisterError::Rejected(reason));
    }
    let config = config.clone().map(Arc::new);
    if config.is_some() && state.set_by_file(class) {
        return Err(RegisterError::ConfigSetByFile(class.clone()));
    }
    let incoming = IncomingArtifact {
        scope: Scope::Installed,
        bytes: bytes.into(),
        checksums: record.checksums.clone(),
        origin: Origin::Upload(format!("{}, promoted by {by}", record.origin)),
        signature: record.signature.clone(),
        declared: Some(class.clone()),
        config,
        force,
    };
    let (_, registered) = admit(state, loader, &incoming).map_err(|failure| failure.error)?;
    // If the artifact was already active, only its configuration was applied and the candidate still
    // exists.
    delete_candidate(state, loader, class, Some(&candidate.stored)).map_err(RegisterError::Store)?;
    info!(%class, version = candidate.version(), sha256 = candidate.sha256(), by, "candidate promoted");
    Ok(registered)
}

pub(crate) fn remove_candidate(state: &State, class: &ClassName) -> Result<(), RemoveError> {
    let missing = || RemoveError::NoCandidate(class.clone());
    let loader = state.loader.as_ref().ok_or_else(missing)?;
    if !delete_candidate(state, loader, class, None).map_err(RemoveError::Store)? {
        return Err(missing());
    }
    info!(%class, "candidate removed");
    Ok(())
}

fn admit_candidate(
    state: &State,
    loader: &ArtifactLoader,
    class: &ClassName,
    incoming: &IncomingArtifact,
) -> Result<Registered, RegisterError> {
    let IncomingArtifact { bytes, checksums, config, .. } = incoming;
    let entry = entry_for_candidate(state, class)?;
    let registered = |replaced, unchanged| Registered {
        candidate: true,
        configured: config.is_some(),
        ..checksums.outcome(class, unchanged, replaced)
    };
    let config = config.as_deref();
    let is_same = |candidate: &Arc<Candidate>| {
        candidate.matches(&checksums.sha256, config)
            && candidate.stored.record.signature == incoming.signature
    };
    if entry.candidate.as_ref().is_some_and(is_same) {
        return Ok(registered(false, true));
    }
    check_differs(&entry, checksums, config)?;
    let version = open_candidate(state, loader, class, incoming)?;
    let staged = loader.store.stage(&checksums.sha256, bytes).map_err(RegisterError::Store)?;
    publish_artifact(state, incoming).map_err(RegisterError::Store)?;
    for _ in 0..MAX_ATTEMPTS {
        let entry = entry_for_candidate(state, class)?;
        check_differs(&entry, checksums, config)?;
        let effective_config = config.or(entry.config.as_deref());
        // Hold the result until the candidate is in the table, so that it is not configured twice.
        let key = &entry.registration.key;
        let _configured = in_shadow_mode(|| check_all_configs(state, key, &version, effective_config))?;

        let writer = state.lock();
        let Some(current) = state.table.installed(class).filter(|current| current.is_same_as(&entry)) else {
            continue;
        };
        let candidate_count = state.table.load().entries().filter(|entry| entry.candidate.is_some()).count();
        if current.candidate.is_none() && candidate_count >= MAX_CANDIDATES {
            return Err(RegisterError::TooManyCandidates);
        }
        let is_sibling = |entry: &Entry| {
            entry.candidate.is_some() && entry.registration.key.class.tenant() == class.tenant()
        };
        if current.candidate.is_none()
            && class.tenant().is_some()
            && state.table.load().entries().filter(|entry| is_sibling(entry)).count() >= MAX_TENANT_CANDIDATES
        {
            return Err(RegisterError::TooManyTenantCandidates);
        }
        let candidate = new_candidate(&current, incoming, version);
        let mut updated = Entry { candidate: Some(Arc::clone(&candidate)), ..Entry::clone(&current) };
        updated.registration.candidate = Some(candidate.stored.clone());
        publish(state, &writer, &mut updated.registration, current.config.as_deref(), When::Now)
            .map_err(RegisterError::Store)?;
        loader.store.commit_artifact(staged).map_err(RegisterError::Store)?;
        loader.store.write_registration(&updated.registration).map_err(RegisterError::Store)?;
        let stale: Vec<_> = current.candidate.iter().map(|replaced| replaced.sha256().to_owned()).collect();
        writer.swap_and_sweep(loader, &stale, |table| table.put(updated));
        let (version, sha256) = (candidate.version(), candidate.sha256());
        info!(%class, version, sha256, "candidate is running in shadow mode");
        return Ok(registered(current.candidate.is_some(), false));
    }
    Err(RegisterError::Rejected(format!(
        "{class} changed repeatedly while the candidate was being validated; retry the upload"
    )))
}

/// Returns the entry of a class that can have a candidate.
fn entry_for_candidate(state: &State, class: &ClassName) -> Result<Arc<Entry>, RegisterError> {
    let entry = state.table.installed(class).ok_or_else(|| RegisterError::NoActiveVersion(class.clone()))?;
    match entry.is_built_in() {
        true => Err(RegisterError::BuiltIn(class.clone())),
        false => Ok(entry),
    }
}

fn open_candidate(
    state: &State,
    loader: &ArtifactLoader,
    class: &ClassName,
    incoming: &IncomingArtifact,
) -> Result<Arc<Version>, RegisterError> {
    let IncomingArtifact { bytes, checksums, origin, .. } = incoming;
    let form = loader.check_incoming(incoming)?;
    let permit = loader.permits.acquire();
    let version = in_shadow_mode(|| loader.open(bytes, &checksums.sha256, form, origin, Some(class)))?;
    drop(permit);
    check_class(&version, class)?;
    // A lister cannot be a candidate, because listings cannot be compared message by message.
    let kind = state.kind_of_step(class).unwrap_or(Kind::Filter);
    check_kind(&version, state.used_as(class).unwrap_or(kind))?;
    check_kind(&version, kind)?;
    Ok(Arc::new(version))
}

/// Removes the candidate of a class and returns whether there was one. If `only` is set, removes only
/// that candidate.
fn delete_candidate(
    state: &State,
    loader: &ArtifactLoader,
    class: &ClassName,
    only: Option<&StoredCandidate>,
) -> io::Result<bool> {
    let writer = state.lock();
    let Some(entry) = state.table.installed(class) else { return Ok(false) };
    let is_target = |candidate: &&Candidate| only.is_none_or(|only| candidate.stored == *only);
    let Some(candidate) = entry.candidate.as_deref().filter(is_target) else { return Ok(false) };
    let mut updated = Entry { candidate: None, ..Entry::clone(&entry) };
    updated.registration.candidate = None;
    publish(state, &writer, &mut updated.registration, entry.config.as_deref(), When::Now)?;
    loader.store.write_registration(&updated.registration)?;
    writer.swap_and_sweep(loader, &[candidate.sha256().to_owned()], |table| table.put(updated));
    Ok(true)
}

/// Checks that a candidate differs from the active version and could be activated.
fn check_differs(entry: &Entry, checksums: &Checksums, config: Option<&Value>) -> Result<(), RegisterError> {
    let class = entry.class();
    let active = &entry.registration.active.checksums;
    if active.sha256 == checksums.sha256 {
        let same = config.is_none_or(|config| entry.config.as_deref().unwrap_or(&empty_config()) == config);
        return if same { Err(RegisterError::AlreadyActive(class.clone())) } else { Ok(()) };
    }
    active.check_distinct(checksums, class)
}

fn new_candidate(entry: &Entry, incoming: &IncomingArtifact, version: Arc<Version>) -> Arc<Candidate> {
    let record = incoming.record(version.description(), Form::Component);
    let stored = StoredCandidate { record, config: incoming.config.as_deref().cloned() };
    Candidate::new(entry.class().clone(), stored, Ok(version), entry.config.as_ref())
}
