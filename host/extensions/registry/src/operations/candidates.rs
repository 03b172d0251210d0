//! Candidate lifecycle: upload, removal and promotion. A candidate passes the same validation as a version to
//! be activated.

use std::sync::Arc;

use serde_json::Value;
use weir_model::Registered;
use weir_runtime::in_shadow_mode;
use weir_types::{ClassName, Form, Key, Kind, Scope};

use super::checks::{check_all_configs, check_class, check_kind};
use super::draft::Draft;
use super::register::{admit, prepare_upload};
use crate::candidate::Candidate;
use crate::checksums::Checksums;
use crate::entry::Entry;
use crate::errors::RegisterError;
use crate::loader::ArtifactLoader;
use crate::options::{MAX_CANDIDATES, MAX_TENANT_CANDIDATES};
use crate::records::{Origin, StoredCandidate};
use crate::schema::empty_config;
use crate::source::{IncomingArtifact, Loading, Source};
use crate::state::State;
use crate::version::Version;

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
    draft: &mut Draft,
    class: &ClassName,
    by: &str,
    force: bool,
) -> Result<Registered, RegisterError> {
    let missing = || RegisterError::NoCandidate(class.clone());
    let loader = state.loader.as_ref().ok_or_else(missing)?;
    let candidate =
        state.classes.installed(class).and_then(|entry| entry.candidate.clone()).ok_or_else(missing)?;
    let StoredCandidate { record, config } = &candidate.stored;
    let sha256 = &record.checksums.sha256;
    let bytes = loader.store.artifact(sha256).map_err(RegisterError::Store)?;
    if Checksums::of(&bytes) != record.checksums {
        let reason =
            format!("the candidate's stored artifact {sha256} is corrupt: its digest does not match");
        return Err(RegisterError::Rejected(reason.into()));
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
        loading: Loading::default(),
    };
    let (_, registered) = admit(state, draft, &incoming).map_err(|failure| failure.error)?;
    // If the artifact was already active, only its configuration was applied and the candidate still
    // exists.
    remove_candidate(draft, class);
    Ok(registered)
}

/// Returns whether there was one.
pub(crate) fn remove_candidate(draft: &mut Draft, class: &ClassName) -> bool {
    let entry = draft.entry(&Key::installed(class.clone()));
    let Some(mut entry) = entry.filter(|entry| entry.candidate.is_some()) else { return false };
    entry.candidate = None;
    entry.registration.candidate = None;
    draft.set(entry);
    true
}

pub(crate) fn put_candidate(
    state: &State,
    draft: &mut Draft,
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
    let loader = state.loader()?;
    let version = open_candidate(state, loader, class, incoming)?;
    let staged = loader.store.stage(&checksums.sha256, bytes).map_err(RegisterError::Store)?;
    *incoming.loading.staged.lock() = Some(staged);
    let effective_config = config.or(entry.config.as_deref());
    // Hold the result until the candidate exists, so that it is not configured twice.
    let _configured =
        in_shadow_mode(|| check_all_configs(state, &entry.registration.key, &version, effective_config))?;
    if entry.candidate.is_none() {
        check_room(state, class)?;
    }
    let candidate = new_candidate(&entry, incoming, version);
    let mut updated = Entry::clone(&entry);
    updated.registration.candidate = Some(candidate.stored.clone());
    updated.candidate = Some(candidate);
    draft.add_artifact(incoming);
    draft.set(updated);
    Ok(registered(entry.candidate.is_some(), false))
}

fn check_room(state: &State, class: &ClassName) -> Result<(), RegisterError> {
    let classes = state.classes.load();
    let owners = Vec::from_iter(
        classes.entries().filter(|entry| entry.candidate.is_some()).map(|entry| entry.class().tenant()),
    );
    if owners.len() >= MAX_CANDIDATES {
        return Err(RegisterError::TooManyCandidates);
    }
    if class.tenant().is_some()
        && owners.iter().filter(|owner| **owner == class.tenant()).count() >= MAX_TENANT_CANDIDATES
    {
        return Err(RegisterError::TooManyTenantCandidates);
    }
    Ok(())
}

/// Returns the entry of a class that can have a candidate.
fn entry_for_candidate(state: &State, class: &ClassName) -> Result<Arc<Entry>, RegisterError> {
    let entry =
        state.classes.installed(class).ok_or_else(|| RegisterError::NoActiveVersion(class.clone()))?;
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
