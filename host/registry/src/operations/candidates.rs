//! Candidate lifecycle: upload, removal and promotion. A candidate passes the same validation as a version to
//! be activated.

use std::io;
use std::sync::Arc;

use serde_json::Value;
use tracing::{info, warn};
use weir_model::Registered;
use weir_runtime::in_shadow_mode;
use weir_types::{ClassName, Form, Key, Kind, Scope};

use super::checks::check_all_configs;
use super::register::{admit, prepare_upload};
use crate::candidate::Candidate;
use crate::checksums::Checksums;
use crate::entry::Entry;
use crate::errors::{RegisterError, RemoveError};
use crate::loader::ArtifactLoader;
use crate::options::{MAX_CANDIDATES, config_key};
use crate::records::{Origin, StoredCandidate, VersionRecord};
use crate::schema::empty_config;
use crate::source::{IncomingArtifact, Source};
use crate::state::State;
use crate::version::Version;

/// Maximum number of validation attempts if the active version keeps changing.
const MAX_ATTEMPTS: usize = 16;

/// Implements [`Registry::put_candidate`](crate::Registry::put_candidate).
pub(crate) fn put_candidate(state: &State, source: Source) -> Result<Registered, RegisterError> {
    let class = match &source {
        Source::Upload { class, .. } => class.clone(),
        Source::File(_) | Source::Group { .. } => {
            let reason = "a candidate must be uploaded; files in the plugin directory are activated directly";
            return Err(RegisterError::Rejected(reason.to_owned()));
        }
    };
    let result = prepare_upload(state, source)
        .and_then(|(loader, incoming)| admit_candidate(state, loader, &class, &incoming));
    if let Err(error) = &result {
        warn!(%class, %error, "candidate rejected; nothing was changed");
    }
    result
}

/// Implements [`Registry::load_for_replay`](crate::Registry::load_for_replay).
pub(crate) fn load_for_replay(state: &State, source: Source) -> Result<Arc<Candidate>, RegisterError> {
    let (loader, incoming) = prepare_upload(state, source)?;
    let class = incoming.declared.clone().expect("an upload names its class");
    let entry = entry_for_candidate(state, &class)?;
    let version = open_candidate(state, loader, &class, &incoming)?;
    let effective_config = incoming.config.as_deref().or(entry.config.as_deref());
    // A missing class configuration is not an error, because a binding may supply one.
    let _configured = in_shadow_mode(|| {
        check_all_configs(state, &Key::installed(class.clone()), &version, effective_config)
    })?;
    let stored = stored(&incoming, &version);
    Ok(Candidate::new(class, stored, Ok(version), entry.config.as_ref()))
}

/// Implements [`Registry::promote`](crate::Registry::promote).
pub(crate) fn promote(
    state: &State,
    class: &ClassName,
    by: &str,
    force: bool,
) -> Result<Registered, RegisterError> {
    let missing = || RegisterError::NoCandidate { class: class.clone() };
    let loader = state.loader.as_ref().ok_or_else(missing)?;
    let candidate =
        state.table.installed(class).and_then(|entry| entry.candidate.clone()).ok_or_else(missing)?;
    let StoredCandidate { record, config } = candidate.stored();
    let sha256 = &record.checksums.sha256;
    let bytes = loader.store.artifact(sha256).map_err(RegisterError::Store)?;
    if Checksums::of(&bytes) != record.checksums {
        let reason =
            format!("the candidate's stored artifact {sha256} is corrupt: its digest does not match");
        return Err(RegisterError::Rejected(reason));
    }
    let config = config.clone().map(Arc::new);
    if config.is_some() && state.set_by_file(class) {
        return Err(RegisterError::ConfigSetByFile { key: config_key(class) });
    }
    let incoming = IncomingArtifact {
        scope: Scope::Installed,
        bytes: bytes.into(),
        checksums: record.checksums.clone(),
        origin: Origin::Upload(format!("{}, promoted by {by}", record.origin)),
        declared: Some(class.clone()),
        config,
        force,
    };
    let (_, registered) = admit(state, loader, &incoming).map_err(|failure| failure.error)?;
    // If the artifact was already active, only its configuration was applied and the candidate still
    // exists.
    delete_candidate(state, loader, class, Some(candidate.stored())).map_err(RegisterError::Store)?;
    info!(%class, version = candidate.version(), by, "candidate promoted");
    Ok(registered)
}

/// Implements [`Registry::remove_candidate`](crate::Registry::remove_candidate).
pub(crate) fn remove_candidate(state: &State, class: &ClassName) -> Result<(), RemoveError> {
    let missing = || RemoveError::NoCandidate { class: class.clone() };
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
    if entry
        .candidate
        .as_ref()
        .is_some_and(|candidate| candidate.matches(&checksums.sha256, config.as_deref()))
    {
        return Ok(registered(false, true));
    }
    check_differs(&entry, checksums, config.as_deref())?;
    let version = open_candidate(state, loader, class, incoming)?;
    let staged = loader.store.stage(&checksums.sha256, bytes).map_err(RegisterError::Store)?;
    for _ in 0..MAX_ATTEMPTS {
        let entry = entry_for_candidate(state, class)?;
        check_differs(&entry, checksums, config.as_deref())?;
        let effective_config = config.as_deref().or(entry.config.as_deref());
        // Hold the result until the candidate is in the table, so that it is not configured twice.
        let key = Key::installed(class.clone());
        let _configured = in_shadow_mode(|| check_all_configs(state, &key, &version, effective_config))?;

        let writer = state.lock();
        let Some(current) = state.table.installed(class).filter(|current| current.is_same_as(&entry)) else {
            continue;
        };
        let candidate_count = state.table.load().entries().filter(|entry| entry.candidate.is_some()).count();
        if current.candidate.is_none() && candidate_count >= MAX_CANDIDATES {
            return Err(RegisterError::TooManyCandidates);
        }
        let candidate =
            Candidate::new(class.clone(), stored(incoming, &version), Ok(version), current.config.as_ref());
        let mut updated = Entry { candidate: Some(Arc::clone(&candidate)), ..Entry::clone(&current) };
        updated.registration.candidate = Some(candidate.stored().clone());
        loader.store.commit_artifact(staged).map_err(RegisterError::Store)?;
        loader.store.write_registration(&updated.registration).map_err(RegisterError::Store)?;
        let stale: Vec<String> = current
            .candidate
            .iter()
            .map(|replaced_candidate| replaced_candidate.sha256().to_owned())
            .collect();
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
    let entry = state
        .table
        .installed(class)
        .ok_or_else(|| RegisterError::NoActiveVersion { class: class.clone() })?;
    match entry.is_built_in() {
        true => Err(RegisterError::BuiltIn { class: class.clone() }),
        false => Ok(entry),
    }
}

fn open_candidate(
    state: &State,
    loader: &ArtifactLoader,
    class: &ClassName,
    incoming: &IncomingArtifact,
) -> Result<Arc<Version>, RegisterError> {
    let IncomingArtifact { scope, bytes, checksums, origin, .. } = incoming;
    let form = loader.form(bytes, origin, scope)?;
    let permit = loader.permit();
    let version = in_shadow_mode(|| loader.open(bytes, checksums, form, origin, Some(class)))?;
    drop(permit);
    let description = version.description();
    if description.class != *class {
        let (declared, found) = (class.clone(), description.class.clone());
        return Err(RegisterError::ClassMismatch { declared, found });
    }
    // Only filters can be candidates, because listings cannot be compared message by message.
    let wanted = state.used_as(class).unwrap_or(Kind::Filter);
    for expected in [wanted, Kind::Filter] {
        if !version.implements(expected) {
            let found = description.kinds.clone();
            return Err(RegisterError::WrongKind { class: class.clone(), expected, found });
        }
    }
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
    let entry = state.table.installed(class);
    let is_target = |candidate: &Arc<Candidate>| only.is_none_or(|only| candidate.stored() == only);
    let Some((entry, candidate)) = entry.and_then(|entry| {
        let candidate = entry.candidate.clone().filter(is_target)?;
        Some((entry, candidate))
    }) else {
        return Ok(false);
    };
    let mut updated = Entry { candidate: None, ..Entry::clone(&entry) };
    updated.registration.candidate = None;
    loader.store.write_registration(&updated.registration)?;
    writer.swap_and_sweep(loader, &[candidate.sha256().to_owned()], |table| table.put(updated));
    Ok(true)
}

/// Checks that a candidate differs from the active version and could be activated.
fn check_differs(entry: &Entry, checksums: &Checksums, config: Option<&Value>) -> Result<(), RegisterError> {
    let class = &entry.registration.key.class;
    let active = &entry.registration.active.checksums;
    if active.sha256 == checksums.sha256 {
        let same = config.is_none_or(|config| entry.config.as_deref().unwrap_or(&empty_config()) == config);
        return if same { Err(RegisterError::AlreadyActive { class: class.clone() }) } else { Ok(()) };
    }
    active.check_distinct(checksums, class)
}

fn stored(incoming: &IncomingArtifact, version: &Version) -> StoredCandidate {
    let IncomingArtifact { checksums, origin, .. } = incoming;
    let record =
        VersionRecord::new(version.description(), checksums.clone(), Form::Component, origin.clone());
    StoredCandidate { record, config: incoming.config.as_deref().cloned() }
}
