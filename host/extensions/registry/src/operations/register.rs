//! Registration, from raw bytes to an active version. `admission` has the checks.

use std::sync::Arc;

use tracing::{debug, warn};
use weir_model::Registered;
use weir_text::Reason;
use weir_types::{ClassName, Key, Scope};

use super::activation::{activate, keep_active};
use super::admission::{Purpose, screen};
use super::checks::check_new_config;
use super::draft::Draft;
use super::rollback::accept;
use crate::errors::{RegisterError, RegisterFailure};
use crate::records::Origin;
use crate::source::{IncomingArtifact, Loading, Source};
use crate::state::State;

pub(crate) fn register_upload(
    state: &State,
    draft: &mut Draft,
    incoming: &IncomingArtifact,
) -> Result<Registered, RegisterError> {
    let (class, outcome) = admit(state, draft, incoming)?;
    if incoming.scope == Scope::Installed {
        // Uploading the version that a failed trial has restored accepts the rollback.
        accept(draft, &class, |mark| mark.unchosen.has_version() && mark.sha256 == outcome.sha256);
    }
    Ok(outcome)
}

/// Logs the rejection of an upload, and records it as the last error of `key`.
pub(crate) fn report_rejection(state: &State, key: &Key, error: &RegisterError) {
    match error {
        // The rollback was already logged, and clients resend the artifact repeatedly.
        RegisterError::RolledBack { .. } => {
            debug!(class = %key, %error, "upload of a rolled-back version rejected");
        }
        _ => {
            warn!(class = %key, %error, "upload rejected{}", still_active_suffix(state, Some(key)));
            state.lock().record_error(key, Reason::of(error), None);
        }
    }
}

/// Validates the size, declared checksums and configuration limits of an upload.
pub(crate) fn prepare_upload(state: &State, source: Source) -> Result<IncomingArtifact, RegisterError> {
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
    let origin = Origin::Upload(from);
    let config = config.map(Arc::new);
    if config.is_some() && state.set_by_file(&class) {
        return Err(RegisterError::ConfigSetByFile(class));
    }
    Ok(IncomingArtifact {
        scope,
        bytes,
        checksums,
        origin,
        signature,
        declared: Some(class),
        config,
        force,
        loading: Loading::default(),
    })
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
    let screened = screen(state, draft, incoming, Purpose::Activation)?;
    let failed =
        |class: &ClassName, error| RegisterFailure { class: Some(class.clone()), sha256: None, error };
    if let Some(class) = &incoming.declared
        && let Some(outcome) =
            keep_active(state, draft, &incoming.key(class), incoming).map_err(|error| failed(class, error))?
    {
        return Ok((class.clone(), outcome));
    }
    let loaded = screened.load(draft)?;
    let class = loaded.class().clone();
    draft.rely_on_uses(&class);
    let outcome =
        activate(state, draft, incoming, loaded.accept()?).map_err(|error| failed(&class, error))?;
    Ok((class, outcome))
}
