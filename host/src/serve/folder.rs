//! Directories created during startup, which are removed again if startup fails.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tracing::debug;

/// Guard for a directory that is created if missing.
///
/// Unless [`keep`](Self::keep) is called, dropping it removes the created directories that are empty. Of
/// their contents, only entries passed to [`discard`](Self::discard) are deleted.
pub(super) struct Folder {
    path: PathBuf,
    /// Directories that this guard created, outermost first.
    made: Vec<PathBuf>,
    /// Temporary directory that holds only the discarded entries.
    aside: Option<PathBuf>,
}

impl Folder {
    /// Creates the directory and any missing parents.
    ///
    /// # Errors
    /// Fails if it cannot be created, or if the path exists and is not a directory.
    pub(super) fn make(path: &Path) -> io::Result<Self> {
        Self::make_by(path, |path| fs::create_dir(path))
    }

    fn make_by(path: &Path, create: impl Fn(&Path) -> io::Result<()>) -> io::Result<Self> {
        let mut folder = Self { path: path.to_owned(), made: Vec::new(), aside: None };
        let missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let missing: Vec<&Path> = path.ancestors().take_while(missing).collect();
        for path in missing.into_iter().rev() {
            match create(path) {
                Ok(()) => folder.made.push(path.to_owned()),
                // Another process created it first, so it must not be removed.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        match path.is_dir() {
            true => Ok(folder),
            false => Err(io::ErrorKind::NotADirectory.into()),
        }
    }

    /// Keeps the directory permanently.
    pub(super) fn keep(mut self) {
        self.made.clear();
    }

    /// Discards the named entries if this guard created the directory, then removes the directory if it is
    /// empty. Other entries, and the directory that contains them, remain.
    ///
    /// Call this while holding the lock that excludes other instances, and list the entry with that lock
    /// last. No other instance can then have opened the entries, and one that starts now finds none of them
    /// instead of partly deleted data.
    pub(super) fn set_aside(&mut self, own: &[&str]) {
        if self.made.last() != Some(&self.path) {
            return;
        }
        if let Err(error) = self.move_aside(own) {
            debug!(path = %self.path.display(), %error, "cannot discard the contents of a newly created directory");
        }
        self.made.pop();
        if let Err(error) = fs::remove_dir(&self.path) {
            debug!(path = %self.path.display(), %error, "cannot remove a newly created directory");
        }
    }

    fn move_aside(&mut self, own: &[&str]) -> io::Result<()> {
        let mut aside = self.path.clone().into_os_string();
        aside.push(format!(".unused-{}", std::process::id()));
        fs::create_dir(&aside)?;
        let aside = self.aside.insert(aside.into());
        for name in own {
            match fs::rename(self.path.join(name), aside.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if let Some(aside) = &self.aside
            && let Err(error) = fs::remove_dir_all(aside)
        {
            debug!(path = %aside.display(), %error, "cannot remove an unused directory");
        }
        for path in self.made.iter().rev() {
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
        let (there, deep) = (home.path().join("there"), home.path().join("a/b/c"));
        fs::create_dir(&there).unwrap();
        for path in [&there, &deep] {
            drop(Folder::make(path).unwrap());
        }
        assert!(there.exists() && !home.path().join("a").exists());

        let mut folder = Folder::make(&there).unwrap();
        fs::write(there.join("token"), "kept").unwrap();
        folder.set_aside(&["token"]);
        drop(folder);
        assert!(there.join("token").exists(), "a pre-existing directory must be kept");

        let folder = Folder::make(&deep).unwrap();
        fs::write(deep.join("x"), "unknown owner").unwrap();
        drop(folder);
        assert!(deep.join("x").exists(), "entries that were not discarded must be kept");
        fs::remove_dir_all(home.path().join("a")).unwrap();

        let mut folder = Folder::make(&deep).unwrap();
        fs::write(deep.join("x"), "ours").unwrap();
        folder.set_aside(&["not there", "x"]);
        assert!(!deep.exists());
        drop(folder);
        assert!(!home.path().join("a").exists());

        Folder::make(&deep).unwrap().keep();
        assert!(deep.is_dir());
        fs::write(deep.join("file"), "").unwrap();
        assert!(Folder::make(&deep.join("file")).is_err());
    }

    #[test]
    fn discard_removes_only_the_named_entries() {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("data");
        let mut folder = Folder::make(&data).unwrap();
        for name in ["store", "plugins"] {
            fs::create_dir(data.join(name)).unwrap();
            fs::write(data.join(name).join("file"), "").unwrap();
        }
        folder.set_aside(&["store"]);
        drop(folder);
        assert!(!data.join("store").exists());
        assert!(data.join("plugins/file").exists(), "a file added by another process must be kept");
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1, "the temporary directory must be removed");
    }

    #[test]
    fn directory_created_by_another_process_is_kept() {
        let home = tempfile::tempdir().unwrap();
        let (parent, data) = (home.path().join("a"), home.path().join("a/data"));
        let theirs = parent.join("store");
        let mut folder = Folder::make_by(&data, |path| {
            if path == data {
                fs::create_dir(path)?;
                fs::write(path.join("store"), "theirs")?;
                fs::write(&theirs, "theirs")?;
            }
            fs::create_dir(path)
        })
        .unwrap();
        assert_eq!(folder.made, [parent.as_path()]);
        folder.set_aside(&["store"]);
        drop(folder);
        assert!(data.join("store").exists() && theirs.exists());
    }
}
