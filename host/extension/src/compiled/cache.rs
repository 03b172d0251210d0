//! Compiled code by the artifact's digest and the engine, in a folder that only this user may enter.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use tracing::{debug, warn};

use super::{MAX_COMPILED, write_code};
use crate::child::in_memory;
use crate::frame;

/// How many compiled components are kept; the ones written longest ago go first. A host with more
/// extensions than this recompiles some at each start.
const MAX_CACHED: usize = 512;

/// What the name of a file begins with while it is written.
const UNFINISHED: &str = ".tmp";

/// The folder. It has one file for each artifact and engine that code was made for, up to [`MAX_CACHED`].
pub(crate) struct Cache {
    folder: PathBuf,
}

/// What names compiled code: an artifact and an engine, with its version, settings and processor features.
pub(crate) struct Name(String);

impl Name {
    pub(super) fn new(sha256: &str, engine: &str) -> Self {
        Self(format!("{sha256}-{engine}"))
    }
}

/// A file of compiled code that weir can have written.
pub(super) struct Cached {
    file: File,
    name: Name,
}

impl Cached {
    /// The code, as a file in memory that nobody else has.
    ///
    /// # Errors
    /// When it is not whole, or not that of its name.
    pub(super) fn code(self) -> io::Result<File> {
        let mut code = in_memory()?;
        frame::copy_content(&self.name.0, self.file, &mut code)?;
        Ok(code)
    }
}

impl Cache {
    /// Opens the folder, making it if need be.
    ///
    /// # Errors
    /// When it cannot be made, or belongs to another user.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        private_folder(folder)?;
        // A child may be ended at any moment.
        for entry in fs::read_dir(folder)?.flatten() {
            if entry.file_name().to_string_lossy().starts_with(UNFINISHED)
                && let Err(error) = fs::remove_file(entry.path())
            {
                debug!(%error, "unfinished compiled code not removed");
            }
        }
        Ok(Self { folder: folder.to_owned() })
    }

    pub(super) fn path(&self, name: &Name) -> PathBuf {
        self.folder.join(format!("{}.cwasm", name.0))
    }

    /// The file kept under this name; `None` if there is none that weir can have written. Whether it is
    /// whole is for [`Cached::code`] to say.
    pub(super) fn get(&self, name: Name) -> Option<Cached> {
        let path = self.path(&name);
        match open_own(&path) {
            Ok(file) => Some(Cached { file, name }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                warn!(path = %path.display(), %error, "compiled code cannot be read; compiling again");
                None
            }
        }
    }

    /// Removes the oldest files above [`MAX_CACHED`].
    pub(super) fn prune(&self) {
        if let Err(error) = self.prune_to(MAX_CACHED) {
            warn!(folder = %self.folder.display(), %error, "old compiled code not removed");
        }
    }

    /// Lets code go that nobody will ask for.
    pub(super) fn remove(&self, name: &Name) {
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                debug!(%error, "old compiled code not removed");
            }
            _ => {}
        }
    }

    fn prune_to(&self, most: usize) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            // Another thread may have removed it meanwhile.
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

/// Keeps code at a [`Cache::path`].
pub(super) fn put(path: &Path, code: &[u8]) -> io::Result<()> {
    let (folder, name) = path.parent().zip(path.file_stem()).ok_or(io::ErrorKind::InvalidFilename)?;
    let mut file = tempfile::NamedTempFile::with_prefix_in(UNFINISHED, folder)?;
    file.write_all(&frame::header(&name.to_string_lossy(), code))?;
    write_code(&mut file, code)?;
    file.persist(path).map(drop).map_err(|error| error.error)
}

/// Opens a file that is to be run: a plain file of this user that nobody else may write.
fn open_own(path: &Path) -> io::Result<File> {
    let flags = i32::try_from((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits()).expect("open flags are small");
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    let metadata = file.metadata()?;
    let most = MAX_COMPILED + frame::HEADER as u64;
    if !metadata.is_file() || metadata.len() > most {
        return Err(io::Error::other("weir did not write it: it is no file, or too large"));
    }
    if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.mode() & 0o022 != 0 {
        return Err(io::Error::other("weir did not write it: another user owns it or may write it"));
    }
    Ok(file)
}

/// Makes a folder that only this user may enter, or checks that it is one. What lies in it is run.
///
/// # Errors
/// When it cannot be made, is a link, or belongs to another user.
pub(crate) fn private_folder(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let metadata = fs::symlink_metadata(folder)?;
    let refuse = |why: &str| Err(io::Error::other(format!("{} {why}", folder.display())));
    if !metadata.is_dir() {
        return refuse("is not a folder; code that is run may not lie behind a link");
    }
    if metadata.uid() != rustix::process::geteuid().as_raw() {
        return refuse("belongs to another user; code that is run may not lie there");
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
    fn whole_files_are_given_back() {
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
    fn damaged_and_foreign_files_are_not() {
        let folder = tempfile::tempdir().unwrap();
        let cache = cache(&folder);
        put(&cache.path(&name("00")), b"code").unwrap();
        let whole = fs::read(cache.path(&name("00"))).unwrap();
        let place = cache.path(&name("01"));
        // Code of another artifact, whole as it is.
        fs::write(&place, &whole).unwrap();
        fs::set_permissions(&place, fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(kept(&cache, "01"), None);
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x80;
            fs::write(cache.path(&name("00")), damaged).unwrap();
            assert_eq!(kept(&cache, "00"), None, "damaged at {at}");
            fs::write(cache.path(&name("00")), &whole[..at]).unwrap();
            assert_eq!(kept(&cache, "00"), None, "cut at {at}");
        }
        fs::write(cache.path(&name("00")), &whole).unwrap();
        assert!(kept(&cache, "00").is_some());
        // What others may write, others may have written.
        fs::set_permissions(cache.path(&name("00")), fs::Permissions::from_mode(0o666)).unwrap();
        assert_eq!(kept(&cache, "00"), None);
        fs::remove_file(&place).unwrap();
        std::os::unix::fs::symlink(cache.path(&name("00")), &place).unwrap();
        assert!(cache.get(name("01")).is_none(), "a link may lead anywhere");
    }

    #[test]
    fn a_number_of_files_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let cache = cache(&folder);
        for sha256 in ["00", "01", "02"] {
            put(&cache.path(&name(sha256)), b"code").unwrap();
        }
        cache.prune_to(1).unwrap();
        assert_eq!(fs::read_dir(&cache.folder).unwrap().count(), 1);
    }

    #[test]
    fn what_a_child_did_not_finish_goes_at_the_next_start() {
        let folder = tempfile::tempdir().unwrap();
        let before = cache(&folder);
        put(&before.path(&name("00")), b"code").unwrap();
        fs::write(before.folder.join(format!("{UNFINISHED}x")), b"co").unwrap();
        assert!(kept(&cache(&folder), "00").is_some());
        assert_eq!(fs::read_dir(&before.folder).unwrap().count(), 1);
    }

    #[test]
    fn a_folder_that_others_may_enter_is_closed_and_a_link_refused() {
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
