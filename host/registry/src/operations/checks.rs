//! Checks of a version against the current state of the registry. They change nothing.

use std::sync::Arc;

use serde_json::Value;
use weir_model::Registered;
use weir_types::{ClassName, Key, Kind, Scope};

use crate::checksums::Checksums;
use crate::configured::ConfiguredExtension;
use crate::errors::{RegisterError, Unavailable};
use crate::records::{Origin, RollbackRecord};
use crate::schema::{ConfigRejection, check_config_limits, empty_config};
use crate::source::IncomingArtifact;
use crate::state::{State, Writer};
use crate::version::Version;

/// Rejects a rolled-back artifact unless the registration is forced.
pub(crate) fn check_not_rolled_back(
    state: &State,
    class: &ClassName,
    incoming: &IncomingArtifact,
    config: Option<&Value>,
) -> Result<(), RegisterError> {
    let sha256 = &incoming.checksums.sha256;
    let entry = state.table.get(&incoming.key(class)).filter(|_| !incoming.force);
    let limits =
        state.loader.as_ref().map(|loader| loader.options.limits_of(Some(class))).unwrap_or_default();
    let rolled_back =
        entry.as_deref().and_then(|entry| entry.registration.rollback_record(sha256, config, limits));
    match rolled_back {
        Some(RollbackRecord { version, reason, .. }) => Err(RegisterError::RolledBack {
            class: class.clone(),
            version: version.clone(),
            reason: reason.clone(),
            remedy: how_to_force(incoming),
        }),
        None => Ok(()),
    }
}

/// Checks that a version accepts the class configuration and those of all bindings. A binding
/// configuration that the active version also rejects is ignored.
pub(crate) fn check_all_configs(
    state: &State,
    key: &Key,
    version: &Version,
    config: Option<&Value>,
) -> Result<Result<Arc<ConfiguredExtension>, ConfigRejection>, RegisterError> {
    let default = check_class_config(&key.class, version, config)?;
    let active = state.table.get(key).filter(|_| key.is_installed());
    let Some(active) = active.and_then(|entry| entry.opened.clone().ok()) else { return Ok(default) };
    let binding_configs = state.configs_in_use(&key.class);
    for config in binding_configs.into_iter().filter(|config| active.configured(config).is_ok()) {
        version.configured(&config).map_err(|ConfigRejection { path, reason, .. }| {
            RegisterError::BindingConfigRejected {
                class: key.class.clone(),
                config: Box::new(config),
                path,
                reason,
            }
        })?;
    }
    Ok(default)
}

/// Checks that a version accepts the class configuration.
pub(crate) fn check_class_config(
    class: &ClassName,
    version: &Version,
    config: Option<&Value>,
) -> Result<Result<Arc<ConfiguredExtension>, ConfigRejection>, RegisterError> {
    let default = version.configured(config.unwrap_or(&empty_config()));
    match &default {
        Err(rejection) if rejection.crashed => Err(RegisterError::Crashed(rejection.reason.clone())),
        Err(rejection) if rejection.call_failed => Err(RegisterError::Rejected(rejection.reason.clone())),
        // Rejecting `{}` is not an error if the class has no configuration, because bindings may supply
        // their own.
        Err(ConfigRejection { path, reason, .. }) if config.is_some() => {
            let (class, path, reason) = (class.clone(), path.clone(), reason.clone());
            Err(RegisterError::ConfigRejected { class, path, reason })
        }
        _ => Ok(default),
    }
}

/// Checks that each active class has one source file and each file provides one class. A rejected file
/// provides no class.
pub(crate) fn check_source(
    state: &State,
    writer: &Writer<'_>,
    key: &Key,
    origin: &Origin,
) -> Result<(), RegisterError> {
    let class = &key.class;
    if state.table.get(key).is_some_and(|entry| entry.is_built_in()) {
        return Err(RegisterError::BuiltIn { class: class.clone() });
    }
    let Origin::File(path) = origin else { return Ok(()) };
    // The class that the file provided before would be unregistered, which is not allowed while it is in
    // use.
    let previous =
        state.table.load().classes_provided_by(path).into_iter().find(|previous| previous != class);
    if let Some(previous) = previous
        && let Some(kind) = state.used_as(&previous)
    {
        return Err(RegisterError::ClassChanged { class: class.clone(), previous, kind });
    }
    if state.table.get(key).is_none() {
        return Ok(());
    }
    match writer.files.other_provider(class, path) {
        Some(first) => Err(RegisterError::SourceConflict { class: class.clone(), first: first.clone() }),
        None => Ok(()),
    }
}

/// Returns an outcome if this artifact is already active. Fails if a different artifact with the same
/// CRC32 is active.
pub(crate) fn unchanged(
    state: &State,
    key: &Key,
    checksums: &Checksums,
) -> Result<Option<Registered>, RegisterError> {
    let class = &key.class;
    let Some(entry) = state.table.get(key) else { return Ok(None) };
    if entry.is_built_in() {
        return Err(RegisterError::BuiltIn { class: class.clone() });
    }
    let registered = &entry.registration.active.checksums;
    if registered.sha256 == checksums.sha256 {
        // Retry an artifact that failed to load or rejected its configuration.
        let unchanged = entry.opened.is_ok() && entry.is_configured();
        return Ok(unchanged.then(|| checksums.outcome(class, true, false)));
    }
    registered.check_distinct(checksums, class)?;
    Ok(None)
}

/// Checks that the target of a reference exists and accepts the reference's configuration.
pub(crate) fn check_reference(state: &State, version: &Version) -> Result<(), RegisterError> {
    let Some(reference) = version.refers_to() else { return Ok(()) };
    if let Some(Err(reason)) = reference.config.as_ref().map(check_config_limits) {
        return Err(RegisterError::ConfigRejected {
            class: reference.class.clone(),
            path: String::new(),
            reason,
        });
    }
    let found = state
        .table
        .installed(&reference.class)
        .ok_or_else(|| Unavailable::Missing { class: reference.class.clone() })
        .and_then(|entry| entry.configured(Kind::Filter, reference.config.as_ref()));
    found.map(drop).map_err(|unavailable| RegisterError::Rejected(unavailable.to_string()))
}

/// Returns the remedy to show when a rolled-back artifact is registered again.
fn how_to_force(incoming: &IncomingArtifact) -> &'static str {
    match &incoming.origin {
        _ if incoming.scope != Scope::Installed => "the group must register a different version",
        Origin::File(path) if path.extension().is_some_and(|extension| extension == "so") => {
            "to force it, run weir extension remove and copy the file in again"
        }
        _ => "to force it, run weir extension register FILE --force, or PUT with ?force=true",
    }
}
