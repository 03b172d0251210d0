//! Checks of a version against the current state of the registry. They change nothing.

use std::collections::HashSet;

use serde_json::Value;
use weir_model::Registered;
use weir_table::TableName;
use weir_text::{Reason, Remedy, reason};
use weir_types::{ClassName, Key, Kind, Scope};

use super::draft::Draft;
use crate::checksums::Checksums;
use crate::config_cache::ConfigResult;
use crate::configured::ConfiguredExtension;
use crate::errors::{ConfigRejection, RegisterError, Unavailable};
use crate::lookup::reading::{Reader, declared};
use crate::records::{Origin, RollbackRecord};
use crate::reference::Reference;
use crate::schema::check_config_limits;
use crate::source::IncomingArtifact;
use crate::state::{State, Writer};
use crate::version::Version;

/// Checks that an artifact declares the class that it was uploaded as.
pub(crate) fn check_class(version: &Version, declared: &ClassName) -> Result<(), RegisterError> {
    match version.class() {
        found if found == declared => Ok(()),
        found => Err(RegisterError::ClassMismatch { declared: declared.clone(), found: found.clone() }),
    }
}

pub(crate) fn check_kind(version: &Version, expected: Kind) -> Result<(), RegisterError> {
    let class = version.class();
    let kinds = &version.description().kinds;
    match version.implements(expected) {
        true => Ok(()),
        false => Err(RegisterError::WrongKind { class: class.clone(), expected, found: kinds.clone() }),
    }
}

/// Checks that a tenant may have `class` beside those of the draft. A class also counts if it has only a configuration, and a tenant that is
/// above a lowered limit can still update its classes.
pub(crate) fn check_tenant_limit(
    state: &State,
    draft: &Draft,
    class: &ClassName,
) -> Result<(), RegisterError> {
    let Some(tenant) = class.tenant() else { return Ok(()) };
    let limit = state.loader()?.options.max_tenant_extensions;
    let (table, writer) = (draft.registry().state.classes.load(), state.lock());
    let configured = writer.configs.keys().filter(|class| !draft.removed().any(|removed| removed == *class));
    let classes = table.entries().map(|entry| entry.class()).chain(configured);
    let owned: HashSet<&ClassName> = classes.filter(|class| class.tenant() == Some(tenant)).collect();
    match owned.len() < limit || (limit > 0 && owned.contains(class)) {
        true => Ok(()),
        false => Err(RegisterError::TenantLimitReached { tenant: tenant.to_owned(), limit }),
    }
}

/// Checks the limits of a configuration that arrives with an artifact.
pub(crate) fn check_new_config(class: &ClassName, config: Option<&Value>) -> Result<(), RegisterError> {
    let checked = config.map_or(Ok(()), check_config_limits);
    checked.map_err(|reason| RegisterError::ConfigRejected(class.clone(), ConfigRejection::whole(reason)))
}

/// Rejects a rolled-back artifact unless the registration is forced.
pub(crate) fn check_not_rolled_back(
    state: &State,
    class: &ClassName,
    incoming: &IncomingArtifact,
    config: Option<&Value>,
) -> Result<(), RegisterError> {
    let limits =
        state.loader.as_ref().map(|loader| loader.options.limits_of(Some(class))).unwrap_or_default();
    match rollback_of(state, class, incoming).filter(|record| record.bars(&incoming.origin, config, limits)) {
        Some(RollbackRecord { checksums, version, reason, .. }) => Err(RegisterError::RolledBack {
            class: class.clone(),
            version: weir_model::build_label(&version, &checksums.sha256),
            reason,
            remedy: how_to_force(incoming),
        }),
        None => Ok(()),
    }
}

/// Returns a warning if someone has rolled back an artifact that has passed [`check_not_rolled_back`]. A failed trial
/// needs none, because the artifact gets another trial.
pub(crate) fn warn_if_rolled_back(
    state: &State,
    class: &ClassName,
    incoming: &IncomingArtifact,
) -> Option<String> {
    let record = rollback_of(state, class, incoming).filter(RollbackRecord::is_manual)?;
    Some(record.warning(class, "because the configuration, limits or grants of the class have changed since"))
}

/// Returns the rollback of an artifact or of another build of its source, unless the registration is forced.
fn rollback_of(state: &State, class: &ClassName, incoming: &IncomingArtifact) -> Option<RollbackRecord> {
    let key = incoming.key(class);
    let entry = state.classes.get(&key);
    let own = entry.as_ref().map(|entry| entry.registration.rolled_back.clone());
    // If the active version has this source, someone has accepted it again.
    let active = entry.as_ref().and_then(|entry| entry.registration.active.source_digest.as_deref());
    let source = weir_runtime::source_digest(&incoming.bytes).filter(|source| active != Some(source));
    // A file is registered with the shared rollbacks instead, so that its subscriptions pause.
    let sharing = state.sharing.get().filter(|_| matches!(incoming.origin, Origin::Upload(_)));
    let records = own.or_else(|| Some(sharing?.rollbacks.lock().get(&key)?.records.clone()))?;
    let is_same = |record: &RollbackRecord| {
        record.checksums.sha256 == incoming.checksums.sha256
            || (source.is_some() && record.source_digest.as_deref() == source)
    };
    records.into_iter().find(|record| !incoming.force && is_same(record))
}

/// Checks that a version accepts the class configuration and those of all bindings. A binding
/// configuration that the active version also rejects is ignored.
pub(crate) fn check_all_configs(
    state: &State,
    key: &Key,
    version: &Version,
    config: Option<&Value>,
) -> Result<ConfigResult, RegisterError> {
    let active = state.classes.get(key).filter(|_| key.is_installed());
    let Some(active) = active.and_then(|entry| entry.opened.clone().ok()) else {
        // A first version is registered during an outage, and starts when that ends.
        return match version.configured_or_empty(config) {
            Err(rejection) if !rejection.is_temporary => check_default(version, config, Err(rejection)),
            default => Ok(default),
        };
    };
    let default = check_class_config(version, config)?;
    if let (Ok(new), Ok(_), true) =
        (&default, active.configured_or_empty(config), state.needs_config(&key.class))
    {
        check_new_tables(state, new, false)
            .map_err(|rejection| RegisterError::ConfigRejected(key.class.clone(), rejection))?;
    }
    let binding_configs = state.configs_in_use(&key.class);
    for config in binding_configs.into_iter().filter(|config| active.configured(config).is_ok()) {
        if let Err(rejection) =
            version.configured(&config).and_then(|new| check_new_tables(state, &new, true))
        {
            return Err(RegisterError::BindingConfigRejected(
                key.class.clone(),
                config.into(),
                rejection.into(),
            ));
        }
    }
    Ok(default)
}

/// Checks the tables that a class in use is about to read. Its subscriptions would pause otherwise. A class's own
/// configuration serves every tenant, whereas that of a binding may name the tables of the binding's tenant.
pub(crate) fn check_new_tables(
    state: &State,
    new: &ConfiguredExtension,
    is_of_binding: bool,
) -> Result<(), ConfigRejection> {
    let of_binding = new.tables().keys().find_map(TableName::tenant).filter(|_| is_of_binding);
    let reader = Reader::Operator(new.class().tenant().or(of_binding).map(str::to_owned));
    declared(&state.classes.load().lookup, new, &reader).try_for_each(|entry| entry.map(drop)).map_err(
        |error| match error {
            Unavailable::Rejected { reason, .. } => ConfigRejection::whole(reason),
            other => ConfigRejection::whole(Reason::of(&other)),
        },
    )
}

pub(crate) fn check_class_config(
    version: &Version,
    config: Option<&Value>,
) -> Result<ConfigResult, RegisterError> {
    check_default(version, config, version.configured_or_empty(config))
}

fn check_default(
    version: &Version,
    config: Option<&Value>,
    default: ConfigResult,
) -> Result<ConfigResult, RegisterError> {
    let class = version.class();
    match default {
        Err(rejection) if rejection.crashed => Err(RegisterError::Crashed(rejection.reason.to_string())),
        Err(rejection) if rejection.call_failed => Err(RegisterError::Rejected(rejection.reason)),
        // Rejecting `{}` is not an error if the class has no configuration, because bindings may supply
        // their own.
        Err(rejection) if config.is_some() => Err(RegisterError::ConfigRejected(class.clone(), rejection)),
        default => Ok(default),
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
    if state.classes.get(key).is_some_and(|entry| entry.is_built_in()) {
        return Err(RegisterError::BuiltIn(class.clone()));
    }
    let Origin::File(path) = origin else { return Ok(()) };
    let is_uploaded = || state.classes.get(key).is_some_and(|entry| entry.registration.active.is_upload());
    if state.sharing.get().is_some() && is_uploaded() {
        return Err(RegisterError::SharedUpload(class.clone()));
    }
    // The class that the file provided before would be unregistered, which is not allowed while it is in
    // use.
    let previous =
        state.classes.load().classes_provided_by(path).into_iter().find(|previous| previous != class);
    if let Some(previous) = previous
        && let Some(kind) = state.used_as(&previous)
    {
        return Err(RegisterError::ClassChanged { class: class.clone(), previous, kind });
    }
    let Some(entry) = state.classes.get(key) else { return Ok(()) };
    match writer.files.other_provider(&entry.registration, path) {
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
    let Some(entry) = state.classes.get(key) else { return Ok(None) };
    if entry.is_built_in() {
        return Err(RegisterError::BuiltIn(class.clone()));
    }
    let registered = &entry.registration.active.checksums;
    if registered.sha256 == checksums.sha256 {
        // Retry an artifact that failed to load or rejected its configuration.
        let unchanged = (entry.opened.is_ok() && entry.is_configured()) || entry.is_compiling;
        return Ok(unchanged.then(|| checksums.outcome(class, true, false)));
    }
    registered.check_distinct(checksums, class)?;
    Ok(None)
}

/// Checks that the target of a reference exists and accepts the reference's configuration.
pub(crate) fn check_reference(state: &State, version: &Version) -> Result<(), RegisterError> {
    let Some(Reference { class, config }) = &version.refers_to else { return Ok(()) };
    check_new_config(class, config.as_ref())?;
    let key = Key::installed(class.clone());
    let allowed = state.classes.load().check_consumer_config(&key, config.as_ref());
    let target = allowed.and_then(|()| state.classes.require(&key));
    let found = target.and_then(|target| target.configured(Kind::Filter, config.as_ref()));
    found
        .and_then(|filter| filter.check_reader(&Reader::Consumer))
        .map_err(|error| RegisterError::Rejected(Reason::of(&error)))
}

/// Returns the remedy to show when a rolled-back artifact is registered again.
fn how_to_force(incoming: &IncomingArtifact) -> Reason {
    match &incoming.origin {
        _ if incoming.scope != Scope::Installed => "the group must register a different version".into(),
        Origin::File(path) if path.extension().is_some_and(|extension| extension == "so") => {
            reason!("to force it, {} and copy the file in again", Remedy::RemoveClass)
        }
        _ => {
            reason!("to force it, {}", Remedy::ForceRegistration)
        }
    }
}
