//! Compilation cache, keyed by artifact digest and engine, in a directory private to this user.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use tracing::{debug, warn};

use super::{MAX_COMPILED, write_code};
use crate::child::in_memory;
use crate::frame;

/// Maximum number of cached components. The oldest files are evicted first. A host with more extensions
/// recompiles some of them at each startup.
const MAX_CACHED: usize = 512;

/// File name prefix used while a cache file is being written.
const UNFINISHED: &str = ".tmp";

/// The cache directory. It holds one file per artifact and engine, up to [`MAX_CACHED`].
pub(crate) struct Cache {
    folder: PathBuf,
}

/// Identifies compiled code by artifact and engine, including the engine's version, settings and CPU
/// features.
pub(crate) struct Name(String);

impl Name {
    pub(super) fn new(sha256: &str, engine: &str) -> Self {
        Self(format!("{sha256}-{engine}"))
    }
}

/// A cache file that passed the owner, mode and size checks.
pub(super) struct Cached {
    file: File,
    name: Name,
}

impl Cached {
    /// Copies the code into a private in-memory file.
    ///
    /// # Errors
    /// Fails if the file is corrupt or was written for another key.
    pub(super) fn code(self) -> io::Result<File> {
        let mut code = in_memory()?;
        frame::copy_content(&self.name.0, self.file, &mut code)?;
        Ok(code)
    }
}

impl Cache {
    /// Opens the cache directory, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or belongs to another user.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        private_folder(folder)?;
        // A child can be killed at any time and leave a partial file.
        for entry in fs::read_dir(folder)?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(UNFINISHED)
                && let Err(error) = fs::remove_file(entry.path())
            {
                debug!(%error, "failed to remove a partial cache file");
            }
        }
        Ok(Self { folder: folder.to_owned() })
    }

    pub(super) fn path(&self, name: &Name) -> PathBuf {
        self.folder.join(format!("{}.cwasm", name.0))
    }

    /// Opens the file for a key. Returns `None` if it is missing or weir cannot have written it.
    /// [`CacheFile::code`] verifies the content.
    pub(super) fn get(&self, name: Name) -> Option<Cached> {
        let path = self.path(&name);
        match open_own(&path) {
            Ok(file) => Some(Cached { file, name }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                warn!(path = %path.display(), %error, "cannot read cached code; recompiling");
                None
            }
        }
    }

    /// Removes the oldest files in excess of [`MAX_CACHED`].
    pub(super) fn prune(&self) {
        if let Err(error) = self.prune_to(MAX_CACHED) {
            warn!(folder = %self.folder.display(), %error, "failed to evict cached code");
        }
    }

    /// Removes code that is no longer needed.
    pub(super) fn remove(&self, name: &Name) {
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                debug!(%error, "failed to remove obsolete cached code");
            }
            _ => {}
        }
    }

    fn prune_to(&self, most: usize) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            // Another thread may have removed the file.
            if let Ok(modified) = entry.metadata().and_then(|metadata| metadata.modified()) {
                files.push((modified, entry.path()));
            }
        }
        files.sort();
        for (_, path) in files.iter().take(files.len().saturating_sub(most)) {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Writes code to a path returned by [`CodeCache::path`].
pub(super) fn put(path: &Path, code: &[u8]) -> io::Result<()> {
    let (folder, name) = path.parent().zip(path.file_stem()).ok_or(io::ErrorKind::InvalidFilename)?;
    let mut file = tempfile::NamedTempFile::with_prefix_in(UNFINISHED, folder)?;
    file.write_all(&frame::header(&name.to_string_lossy(), code))?;
    write_code(&mut file, code)?;
    file.persist(path).map(drop).map_err(|error| error.error)
}

/// Opens a file of executable code. It must be a regular file that this user owns and no other user can
/// write.
fn open_own(path: &Path) -> io::Result<File> {
    let flags =
        i32::try_from((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits()).expect("open flags fit in an i32");
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    let metadata = file.metadata()?;
    let most = MAX_COMPILED + frame::HEADER as u64;
    if !metadata.is_file() || metadata.len() > most {
        return Err(io::Error::other("untrusted cache file: it is not a regular file, or is too large"));
    }
    if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.mode() & 0o022 != 0 {
        return Err(io::Error::other("untrusted cache file: another user owns it or can write to it"));
    }
    Ok(file)
}

/// Creates a directory that only this user can access, or verifies an existing one. weir executes the files
/// in it.
///
/// # Errors
/// Fails if the directory cannot be created, is a symbolic link, or belongs to another user.
pub(crate) fn private_folder(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let metadata = fs::symlink_metadata(folder)?;
    let refuse = |why: &str| Err(io::Error::other(format!("{} {why}", folder.display())));
    if !metadata.is_dir() {
        return refuse("is not a directory; executable code must not be stored behind a symbolic link");
    }
    if metadata.uid() != rustix::process::geteuid().as_raw() {
        return refuse("belongs to another user; executable code must not be stored there");
    }
    if metadata.mode() & 0o077 != 0 {
        File::open(folder)?.set_permissions(fs::Permissions::from_mode(0o700))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek};

    use super::*;

    fn cache(folder: &tempfile::TempDir) -> Cache {
        Cache::open(&folder.path().join("a/b")).unwrap()
    }

    fn name(sha256: &str) -> Name {
        Name::new(sha256, "engine")
    }

    fn kept(cache: &Cache, sha256: &str) -> Option<Vec<u8>> {
        let (mut file, mut code) = (cache.get(name(sha256))?.code().ok()?, Vec::new());
        file.rewind().and_then(|()| file.read_to_end(&mut code)).unwrap();
        Some(code)
    }

    #[test]
    fn returns_intact_files() {
        let folder = tempfile::tempdir().unwrap();
        let cache = cache(&folder);
        assert_eq!(kept(&cache, "00"), None);
        put(&cache.path(&name("00")), b"code").unwrap();
        assert_eq!(kept(&cache, "00").as_deref(), Some(&b"code"[..]));
        assert!(cache.get(Name::new("00", "other engine")).is_none());
        cache.remove(&name("00"));
        assert_eq!(kept(&cache, "00"), None);
    }

    #[test]
    fn ignores_corrupt_and_untrusted_files() {
        let folder = tempfile::tempdir().unwrap();
        let cache = cache(&folder);
        put(&cache.path(&name("00")), b"code").unwrap();
        let whole = fs::read(cache.path(&name("00"))).unwrap();
        let place = cache.path(&name("01"));
        // An intact file that belongs to another artifact.
        fs::write(&place, &whole).unwrap();
        fs::set_permissions(&place, fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(kept(&cache, "01"), None);
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x80;
            fs::write(cache.path(&name("00")), damaged).unwrap();
            assert_eq!(kept(&cache, "00"), None, "corrupted at {at}");
            fs::write(cache.path(&name("00")), &whole[..at]).unwrap();
            assert_eq!(kept(&cache, "00"), None, "truncated at {at}");
        }
        fs::write(cache.path(&name("00")), &whole).unwrap();
        assert!(kept(&cache, "00").is_some());
        // A file that other users can write is not trusted.
        fs::set_permissions(cache.path(&name("00")), fs::Permissions::from_mode(0o666)).unwrap();
        assert_eq!(kept(&cache, "00"), None);
        fs::remove_file(&place).unwrap();
        std::os::unix::fs::symlink(cache.path(&name("00")), &place).unwrap();
        assert!(cache.get(name("01")).is_none(), "symbolic links are not followed");
    }

    #[test]
    fn prune_limits_the_file_count() {
        let folder = tempfile::tempdir().unwrap();
        let cache = cache(&folder);
        for sha256 in ["00", "01", "02"] {
            put(&cache.path(&name(sha256)), b"code").unwrap();
        }
        cache.prune_to(1).unwrap();
        assert_eq!(fs::read_dir(&cache.folder).unwrap().count(), 1);
    }

    #[test]
    fn partial_files_are_removed_at_startup() {
        let folder = tempfile::tempdir().unwrap();
        let before = cache(&folder);
        put(&before.path(&name("00")), b"code").unwrap();
        fs::write(before.folder.join(format!("{UNFINISHED}x")), b"co").unwrap();
        assert!(kept(&cache(&folder), "00").is_some());
        assert_eq!(fs::read_dir(&before.folder).unwrap().count(), 1);
    }

    #[test]
    fn private_directory_fixes_mode_and_rejects_symlinks() {
        let folder = tempfile::tempdir().unwrap();
        let open = folder.path().join("open");
        fs::create_dir(&open).unwrap();
        fs::set_permissions(&open, fs::Permissions::from_mode(0o777)).unwrap();
        private_folder(&open).unwrap();
        assert_eq!(fs::metadata(&open).unwrap().mode() & 0o777, 0o700);
        let link = folder.path().join("link");
        std::os::unix::fs::symlink(&open, &link).unwrap();
        assert!(private_folder(&link).unwrap_err().to_string().contains("link"));
    }
}
