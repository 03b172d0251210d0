//! Compilation cache, keyed by artifact digest and engine, in a directory private to this user.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::OFlags;
use tracing::{debug, warn};
use weir_files::{Readers, Staged, TEMPORARY, if_found};

use super::MAX_FILE_BYTES;
use crate::checksummed_frame;
use crate::subprocess::memory_file;

/// Maximum size of all cached files. Those that were loaded longest ago are evicted first. A host with more code
/// recompiles some of it at each startup.
const MAX_CACHED_BYTES: u64 = 2 << 30;

/// The same for the cache that a user's commands share. It holds about ten builds of a Python project.
const MAX_USER_CACHED_BYTES: u64 = 512 << 20;

/// The cache directory. It holds one file per artifact and engine.
pub(crate) struct CodeCache {
    directory: PathBuf,
    max_bytes: u64,
}

/// Identifies compiled code by artifact and engine, including the engine's version, settings and CPU
/// features.
pub(crate) struct CacheKey(String);

impl CacheKey {
    pub(super) fn new(sha256: &str, engine: &str) -> Self {
        Self(format!("{sha256}-{engine}"))
    }
}

/// A cache file that passed the owner, mode and size checks.
pub(super) struct CacheFile {
    file: File,
    name: CacheKey,
}

impl CacheFile {
    /// Copies the code into a private in-memory file.
    ///
    /// # Errors
    /// Fails if the file is corrupt or was written for another key.
    pub(super) fn code(self) -> io::Result<File> {
        let mut code = memory_file()?;
        checksummed_frame::copy_content(&self.name.0, self.file, &mut code)?;
        Ok(code)
    }
}

impl CodeCache {
    /// Opens the cache directory, creating it if necessary.
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        ensure_private_directory(directory)?;
        #[cfg(feature = "testing")]
        if let Some(shared) = Self::of_tests() {
            return shared;
        }
        // A child can be killed at any time and leave a partial file.
        for entry in fs::read_dir(directory)?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(TEMPORARY)
                && let Err(error) = fs::remove_file(entry.path())
            {
                debug!(%error, "failed to remove a partial cache file");
            }
        }
        Ok(Self { directory: directory.to_owned(), max_bytes: MAX_CACHED_BYTES })
    }

    /// Like [`open`](Self::open), for a directory that other processes of this user may be writing to. A partial file
    /// may be theirs, so it stays until it is evicted.
    pub(crate) fn open_shared(directory: &Path) -> io::Result<Self> {
        #[cfg(feature = "testing")]
        if let Some(shared) = Self::of_tests() {
            return shared;
        }
        ensure_private_directory(directory)?;
        Ok(Self { directory: directory.to_owned(), max_bytes: MAX_USER_CACHED_BYTES })
    }

    /// Returns the cache that the processes of the integration tests share.
    #[cfg(feature = "testing")]
    fn of_tests() -> Option<io::Result<Self>> {
        let directory = PathBuf::from(std::env::var_os("SHARED_CODE_CACHE")?);
        Some(ensure_private_directory(&directory).map(|()| Self { directory, max_bytes: MAX_CACHED_BYTES }))
    }

    pub(super) fn path(&self, name: &CacheKey) -> PathBuf {
        self.directory.join(format!("{}.cwasm", name.0))
    }

    /// Opens the file for a key. Returns `None` if it is missing or weir cannot have written it.
    /// [`CacheFile::code`] verifies the content.
    pub(super) fn get(&self, name: CacheKey) -> Option<CacheFile> {
        let path = self.path(&name);
        match open_trusted(&path) {
            Ok(file) => {
                if let Err(error) = file.set_modified(SystemTime::now()) {
                    debug!(%error, "failed to note the use of cached code");
                }
                Some(CacheFile { file, name })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                warn!(path = %path.display(), %error, "cannot read cached code; recompiling");
                None
            }
        }
    }

    /// Removes the oldest files in excess of the size limit.
    pub(super) fn prune(&self) {
        if let Err(error) = self.prune_to(self.max_bytes) {
            warn!(directory = %self.directory.display(), %error, "failed to evict cached code");
        }
    }

    pub(super) fn remove(&self, name: &CacheKey) {
        if let Err(error) = if_found(fs::remove_file(self.path(name))) {
            debug!(%error, "failed to remove obsolete cached code");
        }
    }

    fn prune_to(&self, limit: u64) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            // Another thread may have removed the file.
            if let Ok(metadata) = entry.metadata() {
                files.push((metadata.modified()?, metadata.len(), entry.path()));
            }
        }
        files.sort();
        let mut total = 0;
        for (_, bytes, path) in files.iter().rev() {
            total += bytes;
            if total > limit {
                if_found(fs::remove_file(path))?;
            }
        }
        Ok(())
    }
}

/// Writes code to a path returned by [`CodeCache::path`].
pub(super) fn put(path: &Path, code: &[u8]) -> io::Result<()> {
    let (directory, name) = path.parent().zip(path.file_stem()).ok_or(io::ErrorKind::InvalidFilename)?;
    ensure_private_directory(directory)?;
    let mut file = Staged::new(directory, Readers::Owner)?;
    file.write_all(&checksummed_frame::header(&name.to_string_lossy(), code))?;
    file.write_all(code)?;
    // The checksum reveals an incomplete file.
    file.rename(path).map(drop)
}

/// Opens a file of executable code. It must be a regular file that this user owns and no other user can
/// write.
fn open_trusted(path: &Path) -> io::Result<File> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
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
pub(crate) fn ensure_private_directory(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let metadata = fs::symlink_metadata(directory)?;
    let reject = |reason: &str| Err(io::Error::other(format!("{} {reason}", directory.display())));
    if !metadata.is_dir() {
        return reject("is not a directory; executable code must not be stored behind a symbolic link");
    }
    if metadata.uid() != rustix::process::geteuid().as_raw() {
        return reject("belongs to another user; executable code must not be stored there");
    }
    if metadata.mode() & 0o077 != 0 {
        File::open(directory)?.set_permissions(fs::Permissions::from_mode(0o700))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek};

    use super::*;

    fn cache(directory: &tempfile::TempDir) -> CodeCache {
        CodeCache::open(&directory.path().join("a/b")).unwrap()
    }

    fn name(sha256: &str) -> CacheKey {
        CacheKey::new(sha256, "engine")
    }

    fn read_cached(cache: &CodeCache, sha256: &str) -> Option<Vec<u8>> {
        let (mut file, mut code) = (cache.get(name(sha256))?.code().ok()?, Vec::new());
        file.rewind().and_then(|()| file.read_to_end(&mut code)).unwrap();
        Some(code)
    }

    #[test]
    fn returns_intact_files() {
        let directory = tempfile::tempdir().unwrap();
        let cache = cache(&directory);
        assert_eq!(read_cached(&cache, "00"), None);
        put(&cache.path(&name("00")), b"code").unwrap();
        assert_eq!(read_cached(&cache, "00").as_deref(), Some(&b"code"[..]));
        assert!(cache.get(CacheKey::new("00", "other engine")).is_none());
        cache.remove(&name("00"));
        assert_eq!(read_cached(&cache, "00"), None);
    }

    #[test]
    fn ignores_corrupt_and_untrusted_files() {
        let directory = tempfile::tempdir().unwrap();
        let cache = cache(&directory);
        put(&cache.path(&name("00")), b"code").unwrap();
        let intact = fs::read(cache.path(&name("00"))).unwrap();
        let path = cache.path(&name("01"));
        // An intact file that belongs to another artifact.
        fs::write(&path, &intact).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(read_cached(&cache, "01"), None);
        for at in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[at] ^= 0x80;
            fs::write(cache.path(&name("00")), damaged).unwrap();
            assert_eq!(read_cached(&cache, "00"), None, "corrupted at {at}");
            fs::write(cache.path(&name("00")), &intact[..at]).unwrap();
            assert_eq!(read_cached(&cache, "00"), None, "truncated at {at}");
        }
        fs::write(cache.path(&name("00")), &intact).unwrap();
        assert!(read_cached(&cache, "00").is_some());
        // A file that other users can write is not trusted.
        fs::set_permissions(cache.path(&name("00")), fs::Permissions::from_mode(0o666)).unwrap();
        assert_eq!(read_cached(&cache, "00"), None);
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(cache.path(&name("00")), &path).unwrap();
        assert!(cache.get(name("01")).is_none(), "symbolic links are not followed");
    }

    #[test]
    fn prune_limits_the_size_and_keeps_what_was_loaded_last() {
        let directory = tempfile::tempdir().unwrap();
        let (cache, all) = (cache(&directory), ["00", "01", "02"]);
        for (seconds, sha256) in (1..).zip(all) {
            let path = cache.path(&name(sha256));
            put(&path, &[0; 10_000]).unwrap();
            let written = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
            File::open(path).unwrap().set_modified(written).unwrap();
        }
        read_cached(&cache, "00").unwrap();
        for (limit, kept) in
            [(35_000, [true; 3]), (25_000, [true, false, true]), (15_000, [true, false, false])]
        {
            cache.prune_to(limit).unwrap();
            assert_eq!(all.map(|sha256| cache.path(&name(sha256)).exists()), kept);
        }
    }

    #[test]
    fn partial_files_are_removed_at_startup() {
        let directory = tempfile::tempdir().unwrap();
        let before = cache(&directory);
        put(&before.path(&name("00")), b"code").unwrap();
        fs::write(before.directory.join(format!("{TEMPORARY}x")), b"co").unwrap();
        CodeCache::open_shared(&before.directory).unwrap();
        assert_eq!(fs::read_dir(&before.directory).unwrap().count(), 2, "another process may be writing it");
        assert!(read_cached(&cache(&directory), "00").is_some());
        assert_eq!(fs::read_dir(&before.directory).unwrap().count(), 1);
    }

    #[test]
    fn private_directory_fixes_mode_and_rejects_symlinks() {
        let directory = tempfile::tempdir().unwrap();
        let open = directory.path().join("open");
        fs::create_dir(&open).unwrap();
        fs::set_permissions(&open, fs::Permissions::from_mode(0o777)).unwrap();
        ensure_private_directory(&open).unwrap();
        assert_eq!(fs::metadata(&open).unwrap().mode() & 0o777, 0o700);
        let link = directory.path().join("link");
        std::os::unix::fs::symlink(&open, &link).unwrap();
        assert!(ensure_private_directory(&link).unwrap_err().to_string().contains("link"));
    }
}
