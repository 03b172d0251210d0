//! Unregistration of extensions, by explicit removal or because their file was deleted.

use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use parking_lot::MutexGuard;
use tracing::{error, info, warn};
use weir_types::{ClassName, Key, Scope};

use super::errors::RemoveError;
use super::table::{Entry, Origin, Registration};
use super::{ArtifactLoader, Registry, WriterState};

impl Registry {
    /// Removes an extension, its previous versions, and any configuration set through the REST API. Calls in
    /// flight finish on it. Its source file, if any, is left in place and listed in
    /// [`rejected_files`](Self::rejected_files); rewriting the file restores the class.
    ///
    /// # Errors
    /// Fails if the class is not registered, is built in, or is in use and `force` is not set.
    pub fn remove(&self, class: &ClassName, force: bool) -> Result<(), RemoveError> {
        if !force && let Some(kind) = self.used_as(class) {
            return Err(RemoveError::InUse { class: class.clone(), kind });
        }
        self.remove_key(&Key::installed(class.clone()))
    }

    /// Removes a group's registration. The group's consumers send it again for as long as they run.
    ///
    /// # Errors
    /// Fails if there is no such registration.
    pub fn remove_from_group(&self, group: &Scope, class: &ClassName) -> Result<(), RemoveError> {
        self.remove_key(&Key { scope: group.clone(), class: class.clone() })
    }

    fn remove_key(&self, key: &Key) -> Result<(), RemoveError> {
        let class = &key.class;
        let mut writer = self.writer.lock();
        let entry = self.entry_of(key).ok_or_else(|| RemoveError::Missing { class: class.clone() })?;
        let Some(loader) = self.loader.as_ref().filter(|_| !entry.is_built_in()) else {
            return Err(RemoveError::BuiltIn { class: class.clone() });
        };
        delete_stored(loader, &mut writer, &entry.registration).map_err(RemoveError::Store)?;
        if key.is_installed() && writer.files.values().any(|record| record.class == *class) {
            writer.removed.insert(class.clone(), SystemTime::now());
        }
        self.swap_and_sweep(loader, writer, &entry.registration.artifacts(), |table| {
            table.remove(key);
        });
        info!(class = %key, "extension removed");
        Ok(())
    }

    /// Handles the deletion of a file from the plugin directory: forgets its digest and unregisters the
    /// classes that are active from it. Returns those classes. There can be several if the file's class has
    /// changed.
    ///
    /// If the file's last content was rejected, its earlier version remains active, because the operator
    /// meant to delete only the bad content. A class that a conflicting file is waiting to provide also
    /// remains active until that file replaces it.
    pub fn file_deleted(&self, path: &Path) -> Vec<ClassName> {
        let Some(loader) = &self.loader else { return Vec::new() };
        let mut writer = self.writer.lock();
        let was_rejected = writer.rejected_files.contains_key(path);
        let conflicted = writer.conflicting.remove(path).is_some();
        let has_successor = |class: &ClassName| {
            writer.conflicting.iter().any(|(other, conflict)| conflict.class == *class && other.exists())
        };
        let (with_successor, without_successor): (Vec<_>, Vec<_>) =
            self.classes_provided_by(path).into_iter().partition(has_successor);
        let retained = with_successor.iter().chain(without_successor.iter().filter(|_| was_rejected));
        retained.for_each(|class| self.detach_from_file(loader, &writer, class));
        self.clear_file_rejection(&mut writer, path);
        let record = writer.files.remove(path);
        if let Some(record) = &record {
            writer.removed.remove(&record.class);
        }
        if (record.is_some() || conflicted)
            && let Err(error) = loader.store.write_files(&writer.files, &writer.conflicting)
        {
            // This is harmless: the deletion is detected again after a restart.
            warn!(path = %path.display(), %error, "failed to persist the file's deletion");
        }
        let unregistered = self.unregister_file_classes(loader, writer, path, None);
        if !with_successor.is_empty() {
            // Trigger a retry of the conflicting files.
            self.swap(self.writer.lock(), |_| {});
        }
        unregistered
    }

    /// Records that the plugin directory was missing at startup, for example because a volume is not mounted
    /// yet. Extensions from its files remain active, as they do if the directory disappears at run time.
    pub fn directory_was_missing(&self, directory: &Path) {
        let Some(loader) = &self.loader else { return };
        let mut writer = self.writer.lock();
        let paths: Vec<PathBuf> =
            writer.files.keys().filter(|path| path.starts_with(directory)).cloned().collect();
        let classes: Vec<ClassName> = paths.iter().flat_map(|path| self.classes_provided_by(path)).collect();
        classes.iter().for_each(|class| self.detach_from_file(loader, &writer, class));
        writer.files.retain(|path, _| !path.starts_with(directory));
        if let Err(error) = loader.store.write_files(&writer.files, &writer.conflicting) {
            warn!(folder = %directory.display(), %error, "failed to persist that the plugin directory was missing");
        }
    }

    /// Detaches a class from its file, so that it remains active without it.
    fn detach_from_file(
        &self,
        loader: &ArtifactLoader,
        writer: &MutexGuard<'_, WriterState>,
        class: &ClassName,
    ) {
        let Some(entry) = self.entry(class) else { return };
        let Origin::File(path) = entry.registration.active.origin.clone() else { return };
        let mut entry = Entry::clone(&entry);
        entry.registration.active.origin = Origin::Detached(path.clone());
        if let Err(error) = loader.store.write_registration(&entry.registration) {
            warn!(%class, %error, "failed to persist the loss of the extension's file; it remains active only until the \
                 next startup");
        }
        info!(%class, path = %path.display(), "extension remains active although its file is missing");
        self.edit(writer, |table| table.put(entry));
    }

    /// Returns the classes whose active version comes from a file.
    pub(super) fn classes_provided_by(&self, path: &Path) -> Vec<ClassName> {
        let table = self.table.load();
        let entries = table.entries.values().filter(|entry| entry.origin_file() == Some(path));
        entries.map(|entry| entry.registration.key.class.clone()).collect()
    }

    /// Unregisters the classes that are active from a file, except the one that it now provides, and returns
    /// them.
    pub(super) fn unregister_file_classes(
        &self,
        loader: &ArtifactLoader,
        writer: MutexGuard<'_, WriterState>,
        path: &Path,
        current: Option<&ClassName>,
    ) -> Vec<ClassName> {
        let table = self.table.load();
        let removed = self.classes_provided_by(path).into_iter().filter(|class| Some(class) != current);
        let removed = removed.filter_map(|class| table.entries.get(&Key::installed(class)));
        let removed: Vec<_> = removed.map(|entry| entry.registration.clone()).collect();
        if removed.is_empty() {
            return Vec::new();
        }
        for registration in &removed {
            let class = &registration.key.class;
            if let Err(error) = loader.store.remove_registration(&registration.key) {
                warn!(%class, %error, "failed to persist the unregistration; it lasts only until the next startup");
            }
            let cause =
                current.map_or_else(|| "was deleted".to_owned(), |current| format!("now provides {current}"));
            match self.used_as(class) {
                None => info!(%class, path = %path.display(), "extension unregistered: its file {cause}"),
                Some(kind) => warn!(
                    %class, path = %path.display(),
                    "extension unregistered: its file {cause}; it is in use as a {kind}, and its users \
                         wait until it is registered again"
                ),
            }
        }
        let artifacts: Vec<String> = removed.iter().flat_map(Registration::artifacts).collect();
        self.swap_and_sweep(loader, writer, &artifacts, |table| {
            for registration in &removed {
                table.remove(&registration.key);
            }
        });
        removed.into_iter().map(|registration| registration.key.class).collect()
    }
}

/// Deletes a stored registration and the class configuration set through the REST API. Either both are
/// deleted or neither.
fn delete_stored(
    loader: &ArtifactLoader,
    writer: &mut WriterState,
    registration: &Registration,
) -> io::Result<()> {
    let class = &registration.key.class;
    let by_rest = registration.key.is_installed() && loader.options.config_of(class).is_none();
    let removed = loader.store.remove_registration(&registration.key).and_then(|()| match by_rest {
        true => loader.store.remove_config(class),
        false => Ok(()),
    });
    let Err(removal_error) = removed else {
        if by_rest {
            writer.configs.remove(class);
        }
        return Ok(());
    };
    let restored =
        loader.store.write_registration(registration).and_then(|()| match writer.configs.get(class) {
            Some(config) if by_rest => loader.store.write_config(class, config),
            _ => Ok(()),
        });
    if let Err(error) = restored {
        error!(%class, %error, "failed to undo a partial removal; the extension remains active, but will be incomplete at \
             the next startup");
    }
    Err(removal_error)
}
