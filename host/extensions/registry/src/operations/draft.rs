//! Drafts: what the registry would be after some changes. Checks and dry runs read a draft, and a commit activates it.

use std::io;
use std::sync::Arc;

use serde_json::Value;
use weir_types::{ClassName, Key, Kind};

use super::checks::{
    check_class, check_class_config, check_kind, check_new_config, check_not_rolled_back, check_source,
    unchanged,
};
use super::publish::{replace_in, round_times};
use super::register::prepare_upload;
use super::successor::{NewVersion, with_config, with_version};
use super::transaction::{Change, ClassChanges};
use crate::entry::Entry;
use crate::errors::{RegisterError, RemoveError};
use crate::shared::{Local, SharedExtension, SharedExtensions};
use crate::source::Upload;
use crate::table::Table;
use crate::{Registry, Snapshot};

/// A copy of a registry that shares its loaded versions. Each class can be changed once.
pub struct Draft {
    pub(crate) live: Arc<Registry>,
    pub(crate) base: Snapshot,
    pub(crate) staged: ClassChanges,
    copy: Arc<Registry>,
}

impl Registry {
    /// Starts a draft.
    pub fn draft(self: &Arc<Self>) -> Draft {
        let (base, copy) = (self.snapshot(), Self::with_builtins(Vec::new()));
        copy.state.lock().swap(|table| table.clone_from(&base.table));
        let draft = Draft { live: Arc::clone(self), base, staged: ClassChanges::default(), copy };
        let entries = draft.base.table.entries().map(Arc::as_ref);
        draft.show(entries.filter(|entry| entry.trial.is_some() || entry.candidate.is_some()));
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

    /// Puts entries into the copy. A dry run must not count for their trials and candidates.
    pub(super) fn show<'a>(&self, entries: impl Iterator<Item = &'a Entry>) {
        self.copy.state.lock().swap(|table| {
            entries.for_each(|entry| table.put(Entry { trial: None, candidate: None, ..entry.clone() }));
        });
    }

    /// Gives a class this configuration, and the version in `upload` if there is one. Blocks while that is compiled.
    /// `confirms` accepts an automatic rollback to the active version.
    ///
    /// # Errors
    /// Fails as the same change of the registry would, except that the caller has to check the bindings.
    pub fn put(
        &mut self,
        class: &ClassName,
        upload: Option<Upload>,
        config: Option<&Value>,
        confirms: bool,
    ) -> Result<(), RegisterError> {
        let key = Key::installed(class.clone());
        check_new_config(class, config)?;
        let old = self.base.table.get(&key).cloned();
        let mut entry = match (upload, old.as_deref()) {
            (Some(upload), old) => {
                let new = self.load(&key, upload, config)?;
                with_version(&self.live.state, old, new)
            }
            (None, Some(old)) => {
                let version = old.opened.clone().map_err(RegisterError::Rejected)?;
                with_config(
                    &self.live.state,
                    old,
                    config.cloned().map(Arc::new),
                    check_class_config(&version, config)?,
                )
            }
            (None, None) => return Err(RegisterError::Rejected(format!("{class} is not registered"))),
        };
        if let Some(rejection) =
            entry.default.as_ref().err().filter(|_| self.base.table.is_referred_to(class))
        {
            return Err(RegisterError::Rejected(format!(
                "a RocketMQ group needs its configuration: {rejection}"
            )));
        }
        entry.registration.substitution.take_if(|_| confirms);
        round_times(&mut entry.registration);
        self.show([&entry].into_iter());
        self.stage(key, Some(entry));
        Ok(())
    }

    fn load(
        &mut self,
        key: &Key,
        upload: Upload,
        config: Option<&Value>,
    ) -> Result<NewVersion, RegisterError> {
        let (state, class) = (&self.live.state, &key.class);
        let (loader, incoming) = prepare_upload(state, upload.into_source(class.clone()))?;
        let form = loader.check_incoming(&incoming)?;
        check_source(state, &state.lock(), key, &incoming.origin)?;
        unchanged(state, key, &incoming.checksums)?;
        check_not_rolled_back(state, class, &incoming, config)?;
        self.check_room(class, loader.options.max_tenant_extensions)?;
        let (_permit, sha256) = (loader.permits.acquire(), &incoming.checksums.sha256);
        let version = Arc::new(loader.open(&incoming.bytes, sha256, form, &incoming.origin, Some(class))?);
        check_class(&version, class)?;
        state.kind_to_replace(&version).map_or(Ok(()), |kind| check_kind(&version, kind))?;
        let (default, record) =
            (check_class_config(&version, config)?, incoming.record(version.description(), form));
        self.staged.artifacts.insert(sha256.clone(), incoming.bytes.clone());
        let config = config.cloned().map(Arc::new);
        let names_config = self.base.table.get(key).is_none_or(|old| old.config != config);
        Ok(NewVersion {
            names_config,
            key: key.clone(),
            record,
            version,
            config,
            default,
            force: incoming.force,
        })
    }

    fn stage(&mut self, key: Key, entry: Option<Entry>) {
        let state = &self.live.state;
        let (old, shares_config) = (self.base.table.get(&key).cloned(), !state.set_by_file(&key.class));
        let config = state.lock().class_config(&key).filter(|_| shares_config);
        let local = Local { key, entry: old, config, shares_config };
        let config = entry.as_ref().and_then(|entry| entry.config.clone()).filter(|_| shares_config);
        self.staged.changes.push(Change { local, entry, config });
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
    pub fn remove(&mut self, class: &ClassName) -> Result<(), RemoveError> {
        if self.live.state.table.load().is_referred_to(class) {
            return Err(RemoveError::InUse { class: class.clone(), kind: Kind::Filter });
        }
        let key = Key::installed(class.clone());
        self.copy.state.lock().swap(|table| table.remove(&key));
        self.stage(key, None);
        Ok(())
    }

    /// Returns whether it changes nothing that is stored.
    pub fn is_empty(&self) -> bool {
        self.staged.changes.is_empty() && self.staged.tables.is_empty()
    }

    /// Returns the classes that exist before and after, with another version or configuration.
    pub fn replaced(&self) -> impl Iterator<Item = &ClassName> {
        self.staged
            .changes
            .iter()
            .filter(|it| it.local.entry.is_some())
            .filter_map(|it| Some(it.entry.as_ref()?.class()))
    }

    /// Returns whether the installed classes and the tables are still as the draft found them.
    pub fn is_current(&self) -> bool {
        let (base, now) = (&self.base.table, self.live.state.table.load());
        let includes = |one: &Table, other: &Table| {
            other.entries().filter(|entry| entry.registration.key.is_installed()).all(|entry| {
                one.get(&entry.registration.key)
                    .is_some_and(|it| Arc::ptr_eq(it, entry) || it.is_same_as(entry))
            })
        };
        includes(base, &now) && includes(&now, base) && self.fits_tables(&self.live.shared_tables())
    }

    /// Returns the new artifacts, with their digests.
    pub fn artifacts(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.staged.artifacts.iter().map(|(sha256, bytes)| (sha256.as_str(), &bytes[..]))
    }

    /// Makes the changes in a generation of the shared state.
    ///
    /// # Errors
    /// Fails if this instance does not have that generation's version of a class that changes.
    pub fn apply_to(&self, shared: &mut SharedExtensions) -> io::Result<()> {
        self.staged.changes.iter().try_for_each(|Change { local, entry, config }| {
            let new =
                SharedExtension::of(&local.key, entry.as_ref().map(|it| &it.registration), config.as_deref());
            replace_in(shared, &self.live.state.lock(), local, new)
        })
    }

    /// Takes the changes out, for [`Registry::begin`].
    pub fn take_changes(&mut self) -> ClassChanges {
        std::mem::take(&mut self.staged)
    }
}
