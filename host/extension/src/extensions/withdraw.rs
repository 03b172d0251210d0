//! Unregistration of extensions, by explicit removal or because their file was deleted.

use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use parking_lot::MutexGuard;
use tracing::{error, info, warn};

use super::errors::RemoveError;
use super::key::{ClassName, Key, Scope};
use super::table::{Entry, Origin, Registration};
use super::{Books, Door, Extensions};

impl Extensions {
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
        let mut books = self.books.lock();
        let entry = self.entry_of(key).ok_or_else(|| RemoveError::Missing { class: class.clone() })?;
        let Some(door) = self.door.as_ref().filter(|_| !entry.is_built_in()) else {
            return Err(RemoveError::BuiltIn { class: class.clone() });
        };
        forget(door, &mut books, &entry.registration).map_err(RemoveError::Store)?;
        if key.is_installed() && books.files.values().any(|taken| taken.class == *class) {
            books.removed.insert(class.clone(), SystemTime::now());
        }
        self.swap_and_sweep(door, books, &entry.registration.artifacts(), |table| {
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
    pub fn file_gone(&self, path: &Path) -> Vec<ClassName> {
        let Some(door) = &self.door else { return Vec::new() };
        let mut books = self.books.lock();
        let was_refused = books.refused.contains_key(path);
        let conflicted = books.conflicting.remove(path).is_some();
        let has_heir = |class: &ClassName| {
            books.conflicting.iter().any(|(other, waits)| waits.class == *class && other.exists())
        };
        let (heirs, of_old): (Vec<_>, Vec<_>) = self.brought_by(path).into_iter().partition(has_heir);
        let kept = heirs.iter().chain(of_old.iter().filter(|_| was_refused));
        kept.for_each(|class| self.keep_without_file(door, &books, class));
        self.forgive_file(&mut books, path);
        let taken = books.files.remove(path);
        if let Some(taken) = &taken {
            books.removed.remove(&taken.class);
        }
        if (taken.is_some() || conflicted)
            && let Err(error) = door.store.write_files(&books.files, &books.conflicting)
        {
            // This is harmless: the deletion is detected again after a restart.
            warn!(path = %path.display(), %error, "failed to persist the file's deletion");
        }
        let withdrawn = self.withdraw(door, books, path, None);
        if !heirs.is_empty() {
            // Trigger a retry of the conflicting files.
            self.swap(self.books.lock(), |_| {});
        }
        withdrawn
    }

    /// Records that the plugin directory was missing at startup, for example because a volume is not mounted
    /// yet. Extensions from its files remain active, as they do if the directory disappears at run time.
    pub fn folder_was_missing(&self, folder: &Path) {
        let Some(door) = &self.door else { return };
        let mut books = self.books.lock();
        let of_it: Vec<PathBuf> =
            books.files.keys().filter(|path| path.starts_with(folder)).cloned().collect();
        let classes: Vec<ClassName> = of_it.iter().flat_map(|path| self.brought_by(path)).collect();
        classes.iter().for_each(|class| self.keep_without_file(door, &books, class));
        books.files.retain(|path, _| !path.starts_with(folder));
        if let Err(error) = door.store.write_files(&books.files, &books.conflicting) {
            warn!(folder = %folder.display(), %error, "failed to persist that the plugin directory was missing");
        }
    }

    /// Detaches a class from its file, so that it remains active without it.
    fn keep_without_file(&self, door: &Door, books: &MutexGuard<'_, Books>, class: &ClassName) {
        let Some(entry) = self.entry(class) else { return };
        let Origin::File(path) = entry.registration.in_force.origin.clone() else { return };
        let mut entry = Entry::clone(&entry);
        entry.registration.in_force.origin = Origin::Kept(path.clone());
        if let Err(error) = door.store.write_registration(&entry.registration) {
            warn!(%class, %error, "failed to persist the loss of the extension's file; it remains active only until the \
                 next startup");
        }
        info!(%class, path = %path.display(), "extension remains active although its file is missing");
        self.edit(books, |table| table.put(entry));
    }

    /// Returns the classes whose active version comes from a file.
    pub(super) fn brought_by(&self, path: &Path) -> Vec<ClassName> {
        let table = self.table.load();
        let from_it = table.entries.values().filter(|entry| entry.origin_file() == Some(path));
        from_it.map(|entry| entry.registration.key.class.clone()).collect()
    }

    /// Unregisters the classes that are active from a file, except the one that it now provides, and returns
    /// them.
    pub(super) fn withdraw(
        &self,
        door: &Door,
        books: MutexGuard<'_, Books>,
        path: &Path,
        now: Option<&ClassName>,
    ) -> Vec<ClassName> {
        let table = self.table.load();
        let gone = self.brought_by(path).into_iter().filter(|class| Some(class) != now);
        let gone = gone.filter_map(|class| table.entries.get(&Key::installed(class)));
        let gone: Vec<_> = gone.map(|entry| entry.registration.clone()).collect();
        if gone.is_empty() {
            return Vec::new();
        }
        for registration in &gone {
            let class = &registration.key.class;
            if let Err(error) = door.store.remove_registration(&registration.key) {
                warn!(%class, %error, "failed to persist the unregistration; it lasts only until the next startup");
            }
            let why = now.map_or_else(|| "was deleted".to_owned(), |now| format!("now provides {now}"));
            match self.used_as(class) {
                None => info!(%class, path = %path.display(), "extension unregistered: its file {why}"),
                Some(kind) => warn!(
                    %class, path = %path.display(),
                    "extension unregistered: its file {why}; it is in use as a {kind}, and its users \
                         wait until it is registered again"
                ),
            }
        }
        let artifacts: Vec<String> = gone.iter().flat_map(Registration::artifacts).collect();
        self.swap_and_sweep(door, books, &artifacts, |table| {
            for registration in &gone {
                table.remove(&registration.key);
            }
        });
        gone.into_iter().map(|registration| registration.key.class).collect()
    }
}

/// Deletes a stored registration and the class configuration set through the REST API. Either both are
/// deleted or neither.
fn forget(door: &Door, books: &mut Books, registration: &Registration) -> io::Result<()> {
    let class = &registration.key.class;
    let by_rest = registration.key.is_installed() && door.options.config_of(class).is_none();
    let removed = door.store.remove_registration(&registration.key).and_then(|()| match by_rest {
        true => door.store.remove_config(class),
        false => Ok(()),
    });
    let Err(refused) = removed else {
        if by_rest {
            books.configs.remove(class);
        }
        return Ok(());
    };
    let put_back =
        door.store.write_registration(registration).and_then(|()| match books.configs.get(class) {
            Some(config) if by_rest => door.store.write_config(class, config),
            _ => Ok(()),
        });
    if let Err(error) = put_back {
        error!(%class, %error, "failed to undo a partial removal; the extension remains active, but will be incomplete at \
             the next startup");
    }
    Err(refused)
}
