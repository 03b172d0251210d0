//! Drafts: what the registry would be after some changes, for checks and dry runs. Nothing is stored or activated.

use std::sync::Arc;

use serde_json::Value;
use weir_types::{ClassName, Key, Kind};

use super::checks::{
    check_all_configs, check_class, check_class_config, check_kind, check_new_config, check_not_rolled_back,
    check_source, unchanged,
};
use super::register::prepare_upload;
use crate::Registry;
use crate::entry::Entry;
use crate::errors::{RegisterError, RemoveError};
use crate::records::Registration;
use crate::source::Upload;

/// A copy of a registry that shares its loaded versions.
pub struct Draft {
    live: Arc<Registry>,
    copy: Arc<Registry>,
}

impl Registry {
    /// Starts a draft from the installed classes.
    pub fn draft(self: &Arc<Self>) -> Draft {
        let draft = Draft { live: Arc::clone(self), copy: Self::with_builtins(Vec::new()) };
        let table = self.state.table.load();
        draft.set(table.entries().map(|entry| &**entry));
        draft
    }

    /// Returns the digest and the signature of a class's active version, if that was uploaded.
    pub fn upload_of(&self, class: &ClassName) -> Option<(String, Option<String>)> {
        let entry =
            self.state.table.installed(class).filter(|entry| entry.registration.active.is_upload())?;
        Some((entry.sha256().to_owned(), entry.registration.active.signature.as_deref().map(str::to_owned)))
    }
}

impl Draft {
    /// Returns the registry with the changes so far.
    pub fn registry(&self) -> &Arc<Registry> {
        &self.copy
    }

    pub(super) fn set<'a>(&self, entries: impl Iterator<Item = &'a Entry>) {
        let installed = entries.filter(|entry| entry.registration.key.is_installed());
        self.copy.state.lock().swap(|table| {
            installed.for_each(|entry| table.put(Entry { trial: None, candidate: None, ..entry.clone() }));
        });
    }

    /// Gives a class this configuration, and the version in `upload` if there is one. Blocks while that is compiled.
    ///
    /// # Errors
    /// Fails as the same change of the registry would.
    pub fn put(
        &self,
        class: &ClassName,
        upload: Option<Upload>,
        config: Option<&Value>,
    ) -> Result<(), RegisterError> {
        let (state, key) = (&self.live.state, Key::installed(class.clone()));
        check_new_config(class, config)?;
        let (registration, version) = match upload {
            Some(upload) => {
                let (loader, incoming) = prepare_upload(state, upload.into_source(class.clone()))?;
                let form = loader.check_incoming(&incoming)?;
                check_source(state, &state.lock(), &key, &incoming.origin)?;
                unchanged(state, &key, &incoming.checksums)?;
                check_not_rolled_back(state, class, &incoming, config)?;
                self.check_room(class, loader.options.max_tenant_extensions)?;
                let _permit = loader.permits.acquire();
                let version = loader.open(
                    &incoming.bytes,
                    &incoming.checksums.sha256,
                    form,
                    &incoming.origin,
                    Some(class),
                )?;
                check_class(&version, class)?;
                state.used_as(class).map_or(Ok(()), |kind| check_kind(&version, kind))?;
                if !incoming.force {
                    // The version is activated while today's bindings still apply.
                    drop(check_all_configs(state, &key, &version, config)?);
                }
                (Registration::first(key, incoming.record(version.description(), form)), Arc::new(version))
            }
            None => {
                let entry = state
                    .table
                    .require(&key)
                    .map_err(|missing| RegisterError::Rejected(missing.to_string()))?;
                (entry.registration.clone(), entry.opened.clone().map_err(RegisterError::Rejected)?)
            }
        };
        drop(check_class_config(&version, config)?);
        let entry = Entry::new(registration, Ok(version), config.cloned().map(Arc::new));
        if let Some(rejection) =
            entry.default.as_ref().err().filter(|_| state.table.load().is_referred_to(class))
        {
            return Err(RegisterError::Rejected(format!(
                "a RocketMQ group needs its configuration: {rejection}"
            )));
        }
        self.set([&entry].into_iter());
        Ok(())
    }

    /// Counts the classes that the draft has added too.
    fn check_room(&self, class: &ClassName, limit: usize) -> Result<(), RegisterError> {
        let table = self.copy.state.table.load();
        let Some(tenant) = class.tenant().filter(|_| self.copy.state.table.installed(class).is_none()) else {
            return Ok(());
        };
        match table.entries().filter(|entry| entry.class().tenant() == Some(tenant)).count() < limit {
            true => Ok(()),
            false => Err(RegisterError::TenantLimitReached { tenant: tenant.to_owned(), limit }),
        }
    }

    /// Removes a class.
    ///
    /// # Errors
    /// Fails if a RocketMQ group refers to it.
    pub fn remove(&self, class: &ClassName) -> Result<(), RemoveError> {
        if self.live.state.table.load().is_referred_to(class) {
            return Err(RemoveError::InUse { class: class.clone(), kind: Kind::Filter });
        }
        self.copy.state.lock().swap(|table| table.remove(&Key::installed(class.clone())));
        Ok(())
    }
}
