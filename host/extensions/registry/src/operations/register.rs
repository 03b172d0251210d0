//! Registration, from raw bytes to an active version.
//!
//! An artifact is read within the size limit and checksummed. Its form and signature are checked. Unless
//! it is already active, it is loaded and described. Its class, kinds, schema and configurations are then validated,
//! it is persisted, and the table is swapped. An error before the swap leaves the registry unchanged.

use std::io;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;

use tracing::{debug, info, warn};
use weir_model::Registered;
use weir_types::{ClassName, Key, Scope};

use super::checks::{check_class, check_new_config, check_not_rolled_back, check_tenant_limit, unchanged};
use super::commit::{commit, configure_unchanged};
use super::publish::{When, is_outdated, publish, replaces_file};
use super::rollback::accept;
use crate::entry::Entry;
use crate::errors::{RegisterError, RegisterFailure};
use crate::loader::ArtifactLoader;
use crate::outline::Substitution;
use crate::records::Origin;
use crate::source::{IncomingArtifact, Source};
use crate::state::State;

/// Registers an upload under `key`, and records a rejection as its last error.
pub(crate) fn register_upload(state: &State, key: &Key, source: Source) -> Result<Registered, RegisterError> {
    state.loader()?;
    let result = prepare_upload(state, source).and_then(|(loader, incoming)| {
        let (_, outcome) = admit(state, loader, &incoming).map_err(|failure| failure.error)?;
        replace_signature(state, loader, key, &incoming).map_err(RegisterError::Store)?;
        if key.is_installed() {
            // Uploading the version that a failed trial has restored accepts the rollback.
            let is_uploaded = |it: &Substitution| !it.is_config_only && it.sha256 == outcome.sha256;
            accept(state, &key.class, is_uploaded).map_err(RegisterError::Store)?;
        }
        Ok(outcome)
    });
    let writer = state.lock();
    match &result {
        Ok(outcome) => writer.clear_last_error(key, &outcome.sha256),
        // The rollback was already logged, and clients resend the artifact repeatedly.
        Err(error @ RegisterError::RolledBack { .. }) => {
            debug!(class = %key, %error, "upload of a rolled-back version rejected");
        }
        // The operation runs again.
        Err(error) if is_outdated(error) => {}
        Err(error) => {
            warn!(class = %key, %error, "upload rejected{}", still_active_suffix(state, Some(key)));
            writer.record_error(key, error.to_string(), None);
        }
    }
    result
}

/// Stores the signature that came with an artifact that was already active. Operators do that before they trust
/// their first key, or another one.
fn replace_signature(
    state: &State,
    loader: &ArtifactLoader,
    key: &Key,
    incoming: &IncomingArtifact,
) -> io::Result<()> {
    let IncomingArtifact { signature: signature @ Some(_), checksums, .. } = incoming else { return Ok(()) };
    let writer = state.lock();
    let has_another = |entry: &Arc<Entry>| {
        entry.sha256() == checksums.sha256 && entry.registration.active.signature != *signature
    };
    let Some(entry) = state.table.get(key).filter(has_another) else { return Ok(()) };
    let mut entry = Entry::clone(&entry);
    entry.registration.active.signature.clone_from(signature);
    publish(state, &writer, &mut entry.registration, entry.config.as_deref(), When::Now)?;
    loader.store.write_registration(&entry.registration)?;
    writer.edit(|table| table.put(entry));
    info!(class = %key, sha256 = checksums.sha256, "stored a new signature for the active version");
    Ok(())
}

/// Validates the size, declared checksums and configuration limits of an upload.
pub(crate) fn prepare_upload(
    state: &State,
    source: Source,
) -> Result<(&ArtifactLoader, IncomingArtifact), RegisterError> {
    let loader = state.loader()?;
    let (scope, class, bytes, crc32, sha256, signature, config, force, from) = match source {
        Source::Upload { class, bytes, crc32, sha256, signature, config, force, from } => {
            (Scope::Installed, class, bytes, crc32, sha256, signature.map(Arc::from), config, force, from)
        }
        Source::Group { class, .. } if class.tenant().is_some() => {
            return Err(RegisterError::TenantClassInGroup(class));
        }
        Source::Group { group, class, bytes, from } => {
            (group, class, bytes, None, None, None, None, false, from)
        }
        Source::File(_) => {
            return Err(RegisterError::Rejected("expected an upload, but the source is a file".to_owned()));
        }
    };
    let checksums = loader.verify_upload(&bytes, crc32, sha256.as_deref())?;
    check_new_config(&class, config.as_ref())?;
    if class.tenant().is_some() {
        // The commit checks again, but by then the artifact has been compiled.
        check_tenant_limit(state, &state.lock(), &class)?;
    }
    let (origin, config) = (Origin::Upload(from), config.map(Arc::new));
    if config.is_some() && state.set_by_file(&class) {
        return Err(RegisterError::ConfigSetByFile(class));
    }
    Ok((
        loader,
        IncomingArtifact { scope, bytes, checksums, origin, signature, declared: Some(class), config, force },
    ))
}

/// Returns a log message suffix that names the version that remains active, or an empty string if there
/// is none.
pub(crate) fn still_active_suffix(state: &State, key: Option<&Key>) -> String {
    let entry = key.and_then(|key| state.table.get(key)).filter(|entry| entry.opened.is_ok());
    entry.map_or_else(String::new, |entry| {
        format!("; version {} remains active", entry.registration.active.label())
    })
}

/// Loads, validates and activates a checksummed artifact. Also returns its class, which a file's name
/// does not reveal.
pub(crate) fn admit(
    state: &State,
    loader: &ArtifactLoader,
    incoming: &IncomingArtifact,
) -> Result<(ClassName, Registered), RegisterFailure> {
    let IncomingArtifact { bytes, checksums, origin, declared, config, .. } = incoming;
    let expected = declared.clone().or_else(|| match origin {
        Origin::File(path) => state.lock().files.loaded(path).map(|record| record.class.clone()),
        Origin::Detached(_) | Origin::Upload(_) | Origin::BuiltIn => None,
    });
    let failed = |error| RegisterFailure { class: expected.clone(), sha256: None, error };
    let already_active = || {
        let declared = declared.as_ref().filter(|class| !replaces_file(state, &incoming.key(class), origin));
        let Some(class) = declared else { return Ok(None) };
        let Some(outcome) = unchanged(state, &incoming.key(class), checksums)? else { return Ok(None) };
        Ok(configure_unchanged(state, class, outcome, config.as_ref())?
            .map(|outcome| (class.clone(), outcome)))
    };
    let form = loader.check_incoming(incoming).map_err(failed)?;
    if let Some(outcome) = already_active().map_err(failed)? {
        return Ok(outcome);
    }
    if let Some(class) = &expected {
        // Check before loading, so that a rolled-back artifact is not compiled each time it is sent.
        let key = incoming.key(class);
        let class_config = config.clone().or_else(|| state.lock().class_config(&key));
        check_not_rolled_back(state, class, incoming, class_config.as_deref()).map_err(failed)?;
    }
    let permit = loader.permits.acquire();
    // An identical artifact may have been activated while this thread waited for the permit.
    if let Some(outcome) = already_active().map_err(failed)? {
        return Ok(outcome);
    }
    let already_loaded = expected
        .as_ref()
        .and_then(|class| state.table.load().already_loaded(&incoming.key(class), &checksums.sha256));
    // An artifact that is already loaded for another group is also already on disk.
    let (version, staged) = match already_loaded {
        Some(version) => (version, None),
        None => thread::scope(|scope| {
            // Write and load concurrently: the write takes about as long as loading cached code.
            let stage = || loader.store.stage(&checksums.sha256, bytes);
            let staging = thread::Builder::new().spawn_scoped(scope, stage);
            let version = loader.open(bytes, &checksums.sha256, form, origin, expected.as_ref())?;
            let staged =
                staging.and_then(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
            Ok((Arc::new(version), Some(staged.map_err(RegisterError::Store)?)))
        })
        .map_err(failed)?,
    };
    drop(permit);
    if let Some(declared) = declared {
        check_class(&version, declared).map_err(failed)?;
    }
    let class = version.class().clone();
    match commit(state, loader, incoming, form, &version, staged) {
        Ok(outcome) => Ok((class, outcome)),
        Err(error) => Err(RegisterFailure { class: Some(class), sha256: None, error }),
    }
}
