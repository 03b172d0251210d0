//! Native library loader. Each digest is probed in a child process, loaded once, and never unloaded.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use abi_stable::library::LibHeader;
use parking_lot::Mutex;
use tracing::{debug, info, warn};

use super::LoadedLibrary;
use super::library::{Library, header};
use super::probe::{self, ConfigProbe};
use crate::artifact::OpenError;
use crate::compiled::ensure_private_directory;
use crate::name_locks::NameLocks;
use crate::subprocess::ChildCommand;

/// Time limit for loading a library or creating an instance in the child process. Both normally take
/// milliseconds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The loaded libraries, and the directory in which each gets a unique path.
pub(crate) struct LibraryLoader {
    directory: PathBuf,
    child: ChildCommand,
    pub(crate) limit: usize,
    pub(super) timeout: Duration,
    /// Number of libraries that are loaded or being loaded.
    opened: AtomicUsize,
    /// Loaded libraries by digest, at most `limit`. They are never unloaded, so they are reused.
    by_digest: Mutex<HashMap<String, LoadState>>,
    /// Digests currently being loaded. Only one thread loads each, so no library is loaded twice.
    opening: NameLocks,
}

/// The load state of a digest. No lock is held while library code runs.
#[derive(Clone)]
enum LoadState {
    Loaded(Arc<LoadedLibrary>),
    /// The library is mapped, but starting or describing it failed. The cause may be transient.
    Rejected(MappedLibrary),
}

/// A permanently mapped library.
#[derive(Clone)]
struct MappedLibrary {
    header: &'static LibHeader,
    /// The file that it was mapped from.
    file: Arc<Mutex<File>>,
}

impl LibraryLoader {
    /// Opens the directory, creating it if necessary. At most `limit` libraries are loaded, and `child`
    /// starts the process that probes each.
    pub(crate) fn open(directory: &Path, child: ChildCommand, limit: usize) -> io::Result<Self> {
        ensure_private_directory(directory)?;
        Ok(Self {
            directory: directory.to_owned(),
            child,
            limit,
            timeout: PROBE_TIMEOUT,
            opened: AtomicUsize::new(0),
            by_digest: Mutex::default(),
            opening: NameLocks::default(),
        })
    }

    /// Returns the number of loaded libraries. Each uses about half a megabyte until the process exits.
    pub(crate) fn count(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }

    /// Loads a library from a private copy, or returns the loaded library with that digest. `from` is used
    /// only for logging.
    ///
    /// # Errors
    /// Fails if the file is not a weir library, has an unsupported major contract version, crashes or hangs
    /// while the child process loads it, or the library limit is reached.
    pub(crate) fn extension(
        &self,
        bytes: &[u8],
        sha256: &str,
        from: &Path,
    ) -> Result<Arc<LoadedLibrary>, OpenError> {
        let _guard = self.opening.lock(sha256);
        let open = self.by_digest.lock().get(sha256).cloned();
        let MappedLibrary { header, file } = match open {
            Some(LoadState::Loaded(extension)) => return Ok(extension),
            Some(LoadState::Rejected(mapped)) => mapped,
            None => {
                let mapped = self.map(bytes, sha256, from)?;
                self.by_digest.lock().insert(sha256.to_owned(), LoadState::Rejected(mapped.clone()));
                mapped
            }
        };
        let library = Library::from_header(header)?;
        let contract = library.version.clone();
        let mut extension = LoadedLibrary::open(library, sha256).map_err(OpenError::Rejected)?;
        extension.config_probe = Some(ConfigProbe {
            command: self.child.clone(),
            directory: self.directory.clone(),
            file,
            timeout: self.timeout,
        });
        let extension = Arc::new(extension);
        info!(from = %from.display(), contract, libraries = self.count(), "native library loaded");
        self.by_digest.lock().insert(sha256.to_owned(), LoadState::Loaded(extension.clone()));
        Ok(extension)
    }

    /// Probes a library in a child process and then maps it permanently.
    fn map(&self, bytes: &[u8], sha256: &str, from: &Path) -> Result<MappedLibrary, OpenError> {
        let copy = self.copy(bytes, sha256)?;
        let file = File::open(&copy.0)
            .map_err(|error| format!("cannot read the private copy of the library: {error}"));
        let file = Arc::new(Mutex::new(file.map_err(OpenError::Rejected)?));
        // Probe before counting, because a library that fails here was never loaded into weir.
        probe::probe_in_child(&self.child, &copy.0, self.timeout)?;
        let count = self.opened.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |open| {
            (open < self.limit).then_some(open + 1)
        });
        if count.is_err() {
            return Err(OpenError::Rejected(format!(
                "{} native libraries are loaded, which is the limit (plugins.max-native-libraries); \
                     libraries cannot be unloaded, so restart weir to load others",
                self.limit
            )));
        }
        header(&copy.0).map(|header| MappedLibrary { header, file }).map_err(|rejection| {
            // The system did not map the library, or it was unloaded again.
            self.opened.fetch_sub(1, Ordering::Relaxed);
            debug!(from = %from.display(), "a library loaded in the child process but failed to load in weir");
            rejection.into()
        })
    }

    /// Writes a private copy of a library. `dlopen` identifies a library by path and inode and keeps
    /// returning the first match, so each copy gets a path that this process has never used. The inode cannot
    /// be reused while the library is mapped, which is until the process exits.
    pub(super) fn copy(&self, bytes: &[u8], sha256: &str) -> Result<PrivateCopy, OpenError> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let next = NEXT.fetch_add(1, Ordering::Relaxed);
        let copy = PrivateCopy(self.directory.join(format!("{sha256}-{}-{next}.so", std::process::id())));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&copy.0);
        file.and_then(|mut file| file.write_all(bytes)).map_err(|error| {
            OpenError::Rejected(format!("cannot write the private copy {}: {error}", copy.0.display()))
        })?;
        Ok(copy)
    }
}

/// A private copy of a library, unlinked on drop. A loaded library no longer needs its path.
pub(super) struct PrivateCopy(pub(super) PathBuf);

impl Drop for PrivateCopy {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0) {
            warn!(path = %self.0.display(), %error, "failed to remove the private copy of a library");
        }
    }
}
