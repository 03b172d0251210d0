//! Registration, from raw bytes to an active version.
//!
//! An artifact is read within the size limit and checksummed. Its form and signature are checked. Unless
//! it is already active, it is loaded and described. Its class, kinds, schema and configurations are then validated,
//! and it enters a draft.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;

use tracing::{debug, warn};
use weir_model::Registered;
use weir_text::Reason;
use weir_types::{ClassName, Form, Key, Scope};

use super::activation::{activate, keep_active};
use super::checks::{check_class, check_new_config, check_not_rolled_back, check_tenant_limit};
use super::draft::Draft;
use super::rollback::accept;
use crate::errors::{RegisterError, RegisterFailure};
use crate::loader::ArtifactLoader;
use crate::records::Origin;
use crate::source::{IncomingArtifact, Loading, Source};
use crate::state::State;
use crate::version::Version;

pub(crate) fn register_upload(
    state: &State,
    draft: &mut Draft,
    incoming: &IncomingArtifact,
) -> Result<Registered, RegisterError> {
    let (class, outcome) = admit(state, draft, incoming).map_err(|failure| failure.error)?;
    if incoming.scope == Scope::Installed {
        // Uploading the version that a failed trial has restored accepts the rollback.
        accept(draft, &class, |mark| mark.unchosen.has_version() && mark.sha256 == outcome.sha256);
    }
    Ok(outcome)
}

/// Records the rejection of an upload as the last error of `key`, or clears that.
pub(crate) fn report_upload(state: &State, key: &Key, result: &Result<Registered, RegisterError>) {
    let writer = state.lock();
    match result {
        Ok(outcome) => writer.clear_last_error(key, &outcome.sha256),
        // The rollback was already logged, and clients resend the artifact repeatedly.
        Err(error @ RegisterError::RolledBack { .. }) => {
            debug!(class = %key, %error, "upload of a rolled-back version rejected");
        }
        Err(error) => {
            warn!(class = %key, %error, "upload rejected{}", still_active_suffix(state, Some(key)));
            writer.record_error(key, Reason::of(&error), None);
        }
    }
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
            return Err(RegisterError::Rejected("expected an upload, but the source is a file".into()));
        }
    };
    let checksums = loader.verify_upload(&bytes, crc32, sha256.as_deref())?;
    check_new_config(&class, config.as_ref())?;
    if class.tenant().is_some() {
        // The commit checks again, but by then the artifact has been compiled.
        check_tenant_limit(state, &state.lock(), &class)?;
    }
    let origin = Origin::Upload(from);
    let config = config.map(Arc::new);
    if config.is_some() && state.set_by_file(&class) {
        return Err(RegisterError::ConfigSetByFile(class));
    }
    Ok((
        loader,
        IncomingArtifact {
            scope,
            bytes,
            checksums,
            origin,
            signature,
            declared: Some(class),
            config,
            force,
            loading: Loading::default(),
        },
    ))
}

/// Returns a log message suffix that names the version that remains active, or an empty string if there
/// is none.
pub(crate) fn still_active_suffix(state: &State, key: Option<&Key>) -> String {
    let entry = key.and_then(|key| state.classes.get(key)).filter(|entry| entry.opened.is_ok());
    entry.map_or_else(String::new, |entry| {
        format!("; version {} remains active", entry.registration.active.label())
    })
}

/// Loads, validates and activates a checksummed artifact. Also returns its class, which a file's name
/// does not reveal.
pub(crate) fn admit(
    state: &State,
    draft: &mut Draft,
    incoming: &IncomingArtifact,
) -> Result<(ClassName, Registered), RegisterFailure> {
    let IncomingArtifact { origin, declared, config, .. } = incoming;
    let expected = declared.clone().or_else(|| match origin {
        Origin::File(path) => state.lock().files.loaded(path).map(|record| record.class.clone()),
        Origin::Detached(_) | Origin::Upload(_) | Origin::BuiltIn => None,
    });
    let failed = |error| RegisterFailure { class: expected.clone(), sha256: None, error };
    let form = state.loader().and_then(|loader| loader.check_incoming(incoming)).map_err(failed)?;
    if let Some(class) = declared
        && let Some(outcome) = keep_active(state, draft, &incoming.key(class), incoming).map_err(failed)?
    {
        return Ok((class.clone(), outcome));
    }
    if let Some(class) = &expected {
        // Check before loading, so that a rolled-back artifact is not compiled each time it is sent.
        let class_config = config.clone().or_else(|| state.lock().class_config(&incoming.key(class)));
        check_not_rolled_back(state, class, incoming, class_config.as_deref()).map_err(failed)?;
    }
    let version = load(state, incoming, form, expected.as_ref()).map_err(failed)?;
    if let Some(declared) = declared {
        check_class(&version, declared).map_err(failed)?;
    }
    let class = version.class().clone();
    match activate(state, draft, incoming, form, &version) {
        Ok(outcome) => Ok((class, outcome)),
        Err(error) => Err(RegisterFailure { class: Some(class), sha256: None, error }),
    }
}

/// Loads an artifact and writes it to a temporary file, unless an earlier attempt has done so.
fn load(
    state: &State,
    incoming: &IncomingArtifact,
    form: Form,
    expected: Option<&ClassName>,
) -> Result<Arc<Version>, RegisterError> {
    let IncomingArtifact { bytes, checksums, origin, loading, .. } = incoming;
    if let Some(version) = loading.version.get() {
        return Ok(Arc::clone(version));
    }
    let loader = state.loader()?;
    let _permit = loader.permits.acquire();
    if let Some(key) = incoming.declared.as_ref().map(|class| incoming.key(class)) {
        // The same artifact may have been activated while this thread waited, or for another group.
        let active = state.classes.get(&key).filter(|entry| {
            entry.sha256() == checksums.sha256
                && entry.is_configured()
                && entry.registration.active.is_upload()
        });
        let loaded = active.and_then(|entry| entry.opened.clone().ok());
        if let Some(version) = loaded.or_else(|| state.classes.load().already_loaded(&key, &checksums.sha256))
        {
            return Ok(version);
        }
    }
    thread::scope(|scope| {
        // Write and load concurrently: the write takes about as long as loading cached code.
        let stage = || loader.store.stage(&checksums.sha256, bytes);
        let staging = thread::Builder::new().spawn_scoped(scope, stage);
        let version = loader.open(bytes, &checksums.sha256, form, origin, expected)?;
        let staged = staging.and_then(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        *loading.staged.lock() = Some(staged.map_err(RegisterError::Store)?);
        Ok(Arc::clone(loading.version.get_or_init(|| Arc::new(version))))
    })
}
