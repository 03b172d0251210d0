//! Atomic and durable file operations. A reader, or a restart after a crash, finds either the old or the new file.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use tempfile::{NamedTempFile, TempPath};

/// The start and the end of a temporary file's name. The owner of a directory removes those that a crash leaves.
pub const TEMPORARY: &str = ".tmp";

/// How long [`wait_for_lock`] waits.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Who may read a new file.
#[derive(Clone, Copy)]
pub enum Readers {
    /// Only this user.
    Owner = 0o600,
    /// All users that the umask allows.
    Umask = 0o666,
}

/// A temporary file that is being written. Dropping it removes it.
pub struct Staged(NamedTempFile);

impl Staged {
    /// Creates a file with a random name in a directory, which must be on the file system of its destination.
    pub fn new(directory: &Path, readers: Readers) -> io::Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder.prefix(TEMPORARY).suffix(TEMPORARY).permissions(Permissions::from_mode(readers as u32));
        builder.tempfile_in(directory).map(Self)
    }

    /// Creates or truncates the file at `path`, for an owner that has to find it again after a crash.
    pub fn at(path: &Path) -> io::Result<Self> {
        Ok(Self(NamedTempFile::from_parts(File::create(path)?, TempPath::try_from_path(path)?)))
    }

    /// Creates a file with this content beside `path`.
    pub fn beside(path: &Path, content: &[u8], readers: Readers) -> io::Result<Self> {
        let mut staged = Self::new(parent(path), readers)?;
        staged.write_all(content).map(|()| staged)
    }

    /// Returns the open file.
    pub fn file(&self) -> &File {
        self.0.as_file()
    }

    /// Moves the file to `path` without syncing. After a power loss, its content may be incomplete.
    pub fn rename(self, path: &Path) -> io::Result<File> {
        Ok(self.0.persist(path)?)
    }

    /// Moves the file to `path` durably.
    pub fn commit(self, path: &Path) -> io::Result<File> {
        self.file().sync_all()?;
        let file = self.rename(path)?;
        sync_directory(parent(path)).map(|()| file)
    }

    /// Like [`commit`](Self::commit), but returns false and changes nothing if `path` exists.
    pub fn commit_new(self, path: &Path) -> io::Result<bool> {
        self.file().sync_all()?;
        // Unlike a rename, a link fails if the name is taken, on network file systems too.
        match fs::hard_link(self.0.path(), path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            linked => linked.and_then(|()| sync_directory(parent(path))).map(|()| true),
        }
    }
}

impl Write for Staged {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.as_file_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Replaces or creates a file, atomically and durably.
pub fn replace(path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    Staged::beside(path, content, readers)?.commit(path).map(drop)
}

/// Makes the creations, renames and removals in a directory durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Turns the error for a missing file into `None`.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Repeats `attempt` for a few seconds, while it fails because a lock `is_held`.
///
/// A killed process keeps its locks until it has exited, and so does a child that it was just starting. Without this
/// wait, an immediate restart can fail.
#[expect(clippy::disallowed_methods, reason = "a blocking file lock has no timeout")]
pub fn wait_for_lock<T, E>(
    mut attempt: impl FnMut() -> Result<T, E>,
    is_held: impl Fn(&E) -> bool,
) -> Result<T, E> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match attempt() {
            Err(error) if is_held(&error) && Instant::now() < deadline => thread::sleep(LOCK_POLL_INTERVAL),
            result => return result,
        }
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_held_lock_is_waited_for() {
        let is_held = |error: &&str| *error == "held";
        let mut results = [Err("held"), Ok(1), Err("denied"), Ok(2)].into_iter();
        assert_eq!(wait_for_lock(|| results.next().unwrap(), is_held), Ok(1));
        assert_eq!(wait_for_lock(|| results.next().unwrap(), is_held), Err("denied"));
    }

    #[test]
    fn only_committed_content_is_visible_and_no_temporary_file_remains() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("f");
        let stage = |content: &str| Staged::beside(&path, content.as_bytes(), Readers::Owner).unwrap();
        assert!(stage("first").commit_new(&path).unwrap());
        assert!(!stage("second").commit_new(&path).unwrap());
        drop(stage("dropped"));
        let mut reader = File::open(&path).unwrap();
        replace(&path, b"third", Readers::Owner).unwrap();
        assert_eq!(
            [io::read_to_string(&mut reader).unwrap(), fs::read_to_string(&path).unwrap()],
            ["first", "third"]
        );
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}
