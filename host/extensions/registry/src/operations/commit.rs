//! Commit phase of a registration: checks against the rest of the registry, persistence and the swap.

use std::sync::Arc;

use serde_json::Value;
use tracing::{info, warn};
use weir_model::Registered;
use weir_types::{ClassName, Form, Kind};

use super::MAX_ATTEMPTS;
use super::checks::{
    check_all_configs, check_class_config, check_kind, check_not_rolled_back, check_reference, check_source,
    check_tenant_limit, unchanged,
};
use super::config::change_config;
use super::publish::{When, publish, publish_artifact, replaces_file, with_shared_rollbacks};
use super::successor::{NewVersion, with_version};
use crate::audit::Announced;
use crate::entry::Entry;
use crate::errors::{ConfigError, RegisterError};
use crate::loader::ArtifactLoader;
use crate::lookup::reading::Reader;
use crate::persistence::{FileRecord, StagedArtifact};
use crate::records::Origin;
use crate::source::IncomingArtifact;
use crate::state::{State, Writer};
use crate::version::Version;

/// Validates a version against the current registry state, persists it and activates it. Retries if that
/// state changes in the meantime.
pub(crate) fn commit(
    state: &State,
    loader: &ArtifactLoader,
    incoming: &IncomingArtifact,
    form: Form,
    version: &Arc<Version>,
    staged: Option<StagedArtifact>,
) -> Result<Registered, RegisterError> {
    let IncomingArtifact { bytes, checksums, origin, .. } = incoming;
    let (sha256, store) = (&checksums.sha256, &loader.store);
    let description = version.description();
    let class = version.class();
    let key = incoming.key(class);
    check_reference(state, version)?;
    state.table.load().check_group_limits(&key, checksums)?;
    publish_artifact(state, incoming).map_err(RegisterError::Store)?;
    for _ in 0..MAX_ATTEMPTS {
        let (class_config, usage) = (state.lock().class_config(&key), state.usage_of(class));
        let expected = if key.is_installed() { state.kind_to_replace(version) } else { Some(Kind::Filter) };
        expected.map_or(Ok(()), |expected| check_kind(version, expected))?;
        let config = incoming.config.clone().or_else(|| class_config.clone());
        let (default, forced_rejection) = match check_all_configs(state, &key, version, config.as_deref()) {
            Err(RegisterError::BindingConfigRejected(_, _, rejection)) if incoming.force => {
                (check_class_config(version, config.as_deref())?, Some(rejection.reason))
            }
            checked => (checked?, None),
        };
        if let (Err(rejection), false) = (&default, key.is_installed()) {
            // A group's registration cannot be configured later.
            return Err(RegisterError::ConfigRejected(class.clone(), rejection.clone()));
        }

        if let (Ok(new), false) = (&default, key.is_installed()) {
            new.check_reader(&Reader::Consumer)
                .map_err(|error| RegisterError::Rejected(error.to_string()))?;
        }

        let mut writer = state.lock();
        if writer.class_config(&key) != class_config || state.usage_of(class) != usage {
            continue;
        }
        check_not_rolled_back(state, class, incoming, config.as_deref())?;
        check_source(state, &writer, &key, origin)?;
        check_tenant_limit(state, &writer, class)?;
        let old_entry = state.table.get(&key);
        let old_entry = old_entry.as_ref();
        if let Some(registered) = unchanged(state, &key, checksums)?
            && !replaces_file(state, &key, origin)
        {
            record_loaded_file(loader, &mut writer, class, incoming);
            record_moved_file(loader, &writer, old_entry, origin)?;
            drop(writer);
            match configure_unchanged(state, class, registered, incoming.config.as_ref())? {
                Some(registered) => return Ok(registered),
                None => continue,
            }
        }
        if old_entry.is_some_and(|old_entry| writer.files.was_rejected_before(old_entry, incoming)) {
            record_loaded_file(loader, &mut writer, class, incoming);
            return Ok(checksums.outcome(class, true, false));
        }
        let (record, force) = (incoming.record(description, form), incoming.force);
        let new = NewVersion {
            key: key.clone(),
            record,
            version: Arc::clone(version),
            config,
            default,
            force,
            names_config: incoming.config.is_some(),
        };
        let mut entry = with_version(state, old_entry.map(Arc::as_ref), new);
        let is_upload = entry.registration.active.is_upload();
        // A file is loaded even while the store is unavailable.
        let when = if is_upload { When::Now } else { When::Later };
        publish(state, &writer, &mut entry.registration, entry.config.as_deref(), when)
            .map_err(RegisterError::Store)?;
        if old_entry.is_none() && !is_upload {
            entry = with_shared_rollbacks(state, entry);
        }
        let (registration, revocation) = (&entry.registration, entry.registration.revocation());
        // A file also repairs a stored version that failed to load, which changes nothing.
        let is_change = !is_upload
            && revocation.is_none()
            && old_entry.is_none_or(|old_entry| old_entry.sha256() != sha256);
        let announced = is_change.then(|| {
            let detail = format!("version {}", description.version);
            loader.options.audit.announce("extension.register", &origin.to_string(), &entry, detail)
        });
        match staged {
            Some(staged) => store.commit_artifact(staged),
            None if state.table.load().references_artifact(sha256) => Ok(()),
            // The shared artifact was deleted in the meantime.
            None => store.stage(sha256, bytes).and_then(|staged| store.commit_artifact(staged)),
        }
        .map_err(RegisterError::Store)?;
        if let Some(config) = &incoming.config {
            store.write_configured(registration, Some(config)).map_err(RegisterError::Store)?;
            writer.configs.insert(class.clone(), Arc::clone(config));
        } else {
            store.write_registration(registration).map_err(RegisterError::Store)?;
        }
        if key.is_installed() {
            writer.files.class_registered(class);
        }
        let configured = incoming.config.is_some();
        let registered = Registered { configured, ..checksums.outcome(class, false, old_entry.is_some()) };
        record_loaded_file(loader, &mut writer, class, incoming);
        let mut stale = old_entry.map(|old_entry| old_entry.registration.artifacts()).unwrap_or_default();
        let other = state.table.load().replaced_in_group(&key);
        if let Some(other) = &other {
            stale.extend(other.registration.artifacts());
            if let Err(error) = store.remove_registration(&other.registration.key) {
                // The newer registration also takes precedence after a restart.
                warn!(class = %other.registration.key, %error, "failed to delete the group's previous registration");
            }
        }
        state.enroll(&key, version);
        writer.swap_and_sweep(loader, &stale, |table| {
            if let Some(other) = &other {
                table.remove(&other.registration.key);
            }
            table.put(entry);
        });
        announced.into_iter().for_each(Announced::confirm);
        match revocation {
            Some(reason) => warn!(class = %key, sha256, %origin, reason, "extension is inactive"),
            None => {
                info!(class = %key, version = description.version, sha256, %origin, "extension activated");
            }
        }
        version.code.loaded.notes().iter().for_each(|note| info!(class = %key, "{note}"));
        if let Some(reason) = forced_rejection {
            warn!(class = %key, reason, "extension was activated by force but rejects the configuration of a binding");
        }
        return Ok(registered);
    }
    Err(RegisterError::Rejected(format!(
        "the configuration or the bindings of {class} changed repeatedly during validation; retry the registration"
    )))
}

/// Applies the uploaded configuration to an artifact that is already active. Returns `None` if the class
/// was removed in the meantime, in which case the artifact must be registered as new.
pub(crate) fn configure_unchanged(
    state: &State,
    class: &ClassName,
    registered: Registered,
    config: Option<&Arc<Value>>,
) -> Result<Option<Registered>, RegisterError> {
    let Some(config) = config else { return Ok(Some(registered)) };
    match change_config(state, class, Some(Arc::clone(config))) {
        Ok(()) => Ok(Some(Registered { configured: true, ..registered })),
        Err(ConfigError::Missing(_)) => Ok(None),
        Err(ConfigError::Rejected(class, rejection)) => Err(RegisterError::ConfigRejected(class, rejection)),
        Err(ConfigError::SetByFile(class)) => Err(RegisterError::ConfigSetByFile(class)),
        Err(ConfigError::Store(error)) => Err(RegisterError::Store(error)),
    }
}

/// Records the artifact last loaded from a file.
fn record_loaded_file(
    loader: &ArtifactLoader,
    writer: &mut Writer<'_>,
    class: &ClassName,
    incoming: &IncomingArtifact,
) {
    let Origin::File(path) = &incoming.origin else { return };
    let record = FileRecord { sha256: incoming.checksums.sha256.clone(), class: class.clone() };
    writer.files.record_loaded(path, record);
    writer.clear_file_rejection(path);
    // This is harmless: after a restart, the file is read again and found to be active.
    if let Err(error) = writer.files.save(&loader.store) {
        warn!(path = %path.display(), %error, "failed to persist the file's digest");
    }
}

/// Records that the active version's file was renamed or has reappeared.
fn record_moved_file(
    loader: &ArtifactLoader,
    writer: &Writer<'_>,
    entry: Option<&Arc<Entry>>,
    origin: &Origin,
) -> Result<(), RegisterError> {
    let Some(entry) = entry else { return Ok(()) };
    let from = &entry.registration.active.origin;
    if let (Origin::File(_) | Origin::Detached(_), Origin::File(_)) = (from, origin)
        && from != origin
    {
        let mut entry = Entry::clone(entry);
        entry.registration.active.origin = origin.clone();
        loader.store.write_registration(&entry.registration).map_err(RegisterError::Store)?;
        writer.edit(|table| table.put(entry));
    }
    Ok(())
}
