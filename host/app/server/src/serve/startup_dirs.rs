//! Directories created during startup, which are removed again if startup fails.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tracing::debug;

/// Guard for a directory that is created if missing.
///
/// Unless [`keep`](Self::keep) is called, dropping it removes the created directories that are empty. Of
/// their contents, only entries passed to [`discard`](Self::discard) are deleted.
pub(super) struct StartupDir {
    path: PathBuf,
    /// Directories that this guard created, outermost first.
    created: Vec<PathBuf>,
    /// Temporary directory that holds only the discarded entries.
    trash: Option<PathBuf>,
}

impl StartupDir {
    /// Creates the directory and any missing parents.
    ///
    /// # Errors
    /// Fails if it cannot be created, or if the path exists and is not a directory.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        Self::create_with(path, |path| fs::create_dir(path))
    }

    fn create_with(path: &Path, create: impl Fn(&Path) -> io::Result<()>) -> io::Result<Self> {
        let mut dir = Self { path: path.to_owned(), created: Vec::new(), trash: None };
        let missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let missing: Vec<&Path> = path.ancestors().take_while(missing).collect();
        for path in missing.into_iter().rev() {
            match create(path) {
                Ok(()) => dir.created.push(path.to_owned()),
                // Another process created it first, so it must not be removed.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        match path.is_dir() {
            true => Ok(dir),
            false => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    /// Keeps the directory permanently.
    pub(super) fn keep(&mut self) {
        self.created.clear();
    }

    /// Discards the named entries if this guard created the directory, then removes the directory if it is
    /// empty. Other entries, and the directory that contains them, remain.
    ///
    /// Call this while holding the lock that excludes other instances, and list the entry with that lock
    /// last. No other instance can then have opened the entries, and one that starts now finds none of them
    /// instead of partly deleted data.
    pub(super) fn discard(&mut self, entries: &[&str]) {
        if self.created.last() != Some(&self.path) {
            return;
        }
        if let Err(error) = self.move_to_trash(entries) {
            debug!(path = %self.path.display(), %error, "cannot discard the contents of a newly created directory");
        }
        self.created.pop();
        if let Err(error) = fs::remove_dir(&self.path) {
            debug!(path = %self.path.display(), %error, "cannot remove a newly created directory");
        }
    }

    fn move_to_trash(&mut self, entries: &[&str]) -> io::Result<()> {
        let mut trash = self.path.clone().into_os_string();
        trash.push(format!(".unused-{}", std::process::id()));
        fs::create_dir(&trash)?;
        let trash = self.trash.insert(trash.into());
        for name in entries {
            match fs::rename(self.path.join(name), trash.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Drop for StartupDir {
    fn drop(&mut self) {
        if let Some(trash) = &self.trash
            && let Err(error) = fs::remove_dir_all(trash)
        {
            debug!(path = %trash.display(), %error, "cannot remove an unused directory");
        }
        for path in self.created.iter().rev() {
            if let Err(error) = fs::remove_dir(path) {
                debug!(path = %path.display(), %error, "cannot remove a newly created directory");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_created_directories_are_removed() {
        let home = tempfile::tempdir().unwrap();
        let (existing, deep) = (home.path().join("there"), home.path().join("a/b/c"));
        fs::create_dir(&existing).unwrap();
        for path in [&existing, &deep] {
            drop(StartupDir::create(path).unwrap());
        }
        assert!(existing.exists() && !home.path().join("a").exists());

        let mut dir = StartupDir::create(&existing).unwrap();
        fs::write(existing.join("token"), "kept").unwrap();
        dir.discard(&["token"]);
        drop(dir);
        assert!(existing.join("token").exists(), "a pre-existing directory must be kept");

        let dir = StartupDir::create(&deep).unwrap();
        fs::write(deep.join("x"), "unknown owner").unwrap();
        drop(dir);
        assert!(deep.join("x").exists(), "entries that were not discarded must be kept");
        fs::remove_dir_all(home.path().join("a")).unwrap();

        let mut dir = StartupDir::create(&deep).unwrap();
        fs::write(deep.join("x"), "ours").unwrap();
        dir.discard(&["not there", "x"]);
        assert!(!deep.exists());
        drop(dir);
        assert!(!home.path().join("a").exists());

        StartupDir::create(&deep).unwrap().keep();
        assert!(deep.is_dir());
        fs::write(deep.join("file"), "").unwrap();
        assert!(StartupDir::create(&deep.join("file")).is_err());
    }

    #[test]
    fn discard_removes_only_the_named_entries() {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("data");
        let mut dir = StartupDir::create(&data).unwrap();
        for name in ["store", "plugins"] {
            fs::create_dir(data.join(name)).unwrap();
            fs::write(data.join(name).join("file"), "").unwrap();
        }
        dir.discard(&["store"]);
        drop(dir);
        assert!(!data.join("store").exists());
        assert!(data.join("plugins/file").exists(), "a file added by another process must be kept");
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1, "the temporary directory must be removed");
    }

    #[test]
    fn directory_created_by_another_process_is_kept() {
        let home = tempfile::tempdir().unwrap();
        let (parent, data) = (home.path().join("a"), home.path().join("a/data"));
        let foreign = parent.join("store");
        let mut dir = StartupDir::create_with(&data, |path| {
            if path == data {
                fs::create_dir(path)?;
                fs::write(path.join("store"), "theirs")?;
                fs::write(&foreign, "theirs")?;
            }
            fs::create_dir(path)
        })
        .unwrap();
        assert_eq!(dir.created, [parent.as_path()]);
        dir.discard(&["store"]);
        drop(dir);
        assert!(data.join("store").exists() && foreign.exists());
    }
}
