//! Operations that load an artifact without storing it.

use std::path::Path;
use std::sync::Arc;

use serde_json::Value;
use weir_types::{ClassName, Field, Form, Key, Scope};

use crate::checksums::Checksums;
use crate::entry::Entry;
use crate::errors::RegisterError;
use crate::info::Inspection;
use crate::loader::{read_artifact, registered_name};
use crate::records::{Origin, Registration, VersionRecord};
use crate::source::Upload;
use crate::state::State;
use crate::version::Version;

fn load_file(state: &State, path: &Path) -> Result<(Version, Checksums, Form), RegisterError> {
    let loader = state.loader()?;
    let bytes = read_artifact(path, loader.options.max_artifact_size)?;
    let checksums = Checksums::of(&bytes);
    let origin = Origin::File(path.to_owned());
    let form = loader.form(&bytes, &origin, &Scope::Installed)?;
    Ok((loader.open(&bytes, &checksums.sha256, form, &origin, None)?, checksums, form))
}

pub(crate) fn inspect(state: &State, path: &Path) -> Result<Inspection, RegisterError> {
    let (version, checksums, form) = load_file(state, path)?;
    let description = version.description();
    let unconfigured = version.configured_or_empty(None);
    Ok(Inspection {
        reads: unconfigured.as_ref().ok().map(|configured| Field::names(configured.fields())),
        reads_note: unconfigured.err().map(|rejection| rejection.to_string()),
        class: description.class.clone(),
        kinds: description.kinds.clone(),
        form,
        version: description.version.clone(),
        contract: description.contract.clone(),
        crc32: format!("{:08x}", checksums.crc32),
        sha256: checksums.sha256,
        size: checksums.size,
        schema: description.schema.clone(),
    })
}

pub(crate) fn activate_unstored(
    state: &State,
    path: &Path,
    config: &Value,
) -> Result<ClassName, RegisterError> {
    let (version, checksums, form) = load_file(state, path)?;
    let class = version.class().clone();
    if state.classes.installed(&class).is_some_and(|entry| entry.is_built_in()) {
        return Err(RegisterError::BuiltIn(class));
    }
    state.totals.enroll(&version);
    let record = VersionRecord::new(version.description(), checksums, form, Origin::File(path.to_owned()));
    let registration = Registration::first(Key::installed(class.clone()), record);
    let entry = Entry::new(registration, Ok(Arc::new(version)), Some(Arc::new(config.clone())));
    state.lock().swap(|table| table.put(entry));
    Ok(class)
}

pub(crate) fn class_of(
    state: &State,
    upload: &Upload,
    tenant: Option<&str>,
) -> Result<ClassName, RegisterError> {
    let loader = state.loader()?;
    let Upload { bytes, crc32, sha256, signature, from, .. } = upload;
    let sha256 = loader.verify_upload(bytes, *crc32, sha256.as_deref())?.sha256;
    if let (Some(tenant), limit @ 0) = (tenant, loader.options.max_tenant_extensions) {
        return Err(RegisterError::TenantLimitReached { tenant: tenant.to_owned(), limit });
    }
    if let Some(class) = active_class(state, &sha256, tenant) {
        return Ok(class);
    }
    let origin = Origin::Upload(from.clone());
    let form = loader.form(bytes, &origin, &Scope::Installed)?;
    loader.check_signature(bytes, form, signature.as_deref(), &origin, &Scope::Installed)?;
    let _permit = loader.permits.acquire();
    let description = loader.opener.describe(tenant, bytes, &sha256, loader.options.widest_limits(tenant))?;
    let class = registered_name(&description.class, None)?;
    match tenant {
        Some(tenant) => ClassName::new(&format!("{class}@{tenant}")).map_err(RegisterError::rejected),
        None => Ok(class),
    }
}

/// Returns the class of `tenant` whose active version has this digest.
fn active_class(state: &State, sha256: &str, tenant: Option<&str>) -> Option<ClassName> {
    let table = state.classes.load();
    let mut keys =
        table.entries().filter(|entry| entry.sha256() == sha256).map(|entry| &entry.registration.key);
    keys.find(|key| key.is_installed() && key.class.tenant() == tenant).map(|key| key.class.clone())
}
