//! Candidate lifecycle: upload, removal and promotion.

use std::sync::Arc;

use serde_json::Value;
use weir_model::Registered;
use weir_types::{ClassName, Key, Scope};

use super::admission::{Accepted, Purpose, screen};
use super::draft::Draft;
use super::register::admit;
use crate::candidate::Candidate;
use crate::checksums::Checksums;
use crate::entry::Entry;
use crate::errors::RegisterError;
use crate::options::{MAX_CANDIDATES, MAX_TENANT_CANDIDATES};
use crate::records::{Origin, StoredCandidate};
use crate::schema::empty_config;
use crate::source::{IncomingArtifact, Loading};
use crate::state::State;

pub(crate) fn load_for_replay(
    state: &State,
    draft: &Draft,
    incoming: &IncomingArtifact,
) -> Result<Arc<Candidate>, RegisterError> {
    let loaded = screen(state, draft, incoming, Purpose::Shadow)?.load(draft)?;
    Ok(new_candidate(&*active_entry(state, incoming)?, incoming, loaded.accept()?))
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
    let (_, registered) = admit(state, draft, &incoming)?;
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
    incoming: &IncomingArtifact,
) -> Result<Registered, RegisterError> {
    let IncomingArtifact { checksums, config, .. } = incoming;
    // Loading refuses a lister, for which the advice of the later checks would not help.
    let loaded = screen(state, draft, incoming, Purpose::Shadow)?.load(draft)?;
    let entry = active_entry(state, incoming)?;
    let class = entry.class();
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
    if entry.candidate.is_none() {
        check_room(state, class)?;
    }
    let candidate = new_candidate(&entry, incoming, loaded.accept()?);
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

/// Returns the entry with which a candidate is compared.
fn active_entry(state: &State, incoming: &IncomingArtifact) -> Result<Arc<Entry>, RegisterError> {
    let class = incoming.declared.as_ref().expect("an upload names its class");
    state.classes.installed(class).ok_or_else(|| RegisterError::NoActiveVersion(class.clone()))
}

/// Checks that a candidate differs from the active version.
fn check_differs(entry: &Entry, checksums: &Checksums, config: Option<&Value>) -> Result<(), RegisterError> {
    let is_same = entry.sha256() == checksums.sha256
        && config.is_none_or(|config| entry.config.as_deref().unwrap_or(&empty_config()) == config);
    if is_same { Err(RegisterError::AlreadyActive(entry.class().clone())) } else { Ok(()) }
}

fn new_candidate(entry: &Entry, incoming: &IncomingArtifact, accepted: Accepted) -> Arc<Candidate> {
    // The configured version lives until the candidate exists, so that it is not configured twice.
    let Accepted { record, version, default: _configured, .. } = accepted;
    let stored = StoredCandidate { record, config: incoming.config.as_deref().cloned() };
    Candidate::new(entry.class().clone(), stored, Ok(version), entry.config.as_ref())
}
