//! Native library loader. Each digest is probed in a child process, loaded once, and never unloaded.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use abi_stable::library::LibHeader;
use parking_lot::Mutex;
use tracing::{debug, error, info};

use weir_text::{Remedy, reason};

use super::LoadedLibrary;
use super::crash::{Suspect, read_note};
use super::dependencies::Dependencies;
use super::library::{Library, header};
use super::probe::{self, ConfigProbe};
use super::siblings::{Originals, PrivateCopy, Sibling, places};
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
    /// Number of libraries that are loaded.
    opened: AtomicUsize,
    /// Loaded libraries by digest, at most `limit`. They are never unloaded, so they are reused.
    by_digest: Mutex<HashMap<String, LoadState>>,
    /// Digests currently being loaded. Only one thread loads each, so no library is loaded twice.
    opening: NameLocks,
    dependencies: Mutex<Dependencies>,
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
    /// The files that it was mapped from.
    files: Arc<Originals>,
    suspect: &'static Suspect,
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
            dependencies: Mutex::default(),
        })
    }

    /// Returns the number of loaded libraries. Each uses about half a megabyte until the process exits.
    pub(crate) fn count(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }

    pub(crate) fn compare_dependencies(&self) {
        self.dependencies.lock().compare_with_files();
    }

    pub(crate) fn changed_dependencies(&self) -> Vec<(PathBuf, std::time::SystemTime)> {
        self.dependencies.lock().changed()
    }

    /// Loads a library from a private copy, or returns the loaded library with that digest. Nothing is read from `from`.
    ///
    /// # Errors
    /// Fails if the file is not a weir library, has an unsupported major contract version, crashes or hangs
    /// while the child process loads it, or the library limit is reached.
    pub(crate) fn extension(
        &self,
        bytes: &[u8],
        sha256: &str,
        from: &Path,
        siblings: &[Sibling],
    ) -> Result<Arc<LoadedLibrary>, OpenError> {
        let _guard = self.opening.lock(sha256);
        let open = self.by_digest.lock().get(sha256).cloned();
        let MappedLibrary { header, files, suspect } = match open {
            Some(LoadState::Loaded(extension)) => return Ok(extension),
            Some(LoadState::Rejected(mapped)) => mapped,
            None => {
                let mapped = self.map(bytes, sha256, from, siblings)?;
                self.by_digest.lock().insert(sha256.to_owned(), LoadState::Rejected(mapped.clone()));
                mapped
            }
        };
        let library = Library::from_header(header)?;
        let contract = library.version.clone();
        let mut extension = LoadedLibrary::open(library, sha256, suspect)
            .map_err(|reason| OpenError::Rejected(reason.into()))?;
        extension.config_probe = Some(ConfigProbe {
            command: self.child.clone(),
            directory: self.directory.clone(),
            files,
            timeout: self.timeout,
        });
        if let Some(crash) = suspect.crash() {
            let (class, version) = (&extension.description.class, &extension.description.version);
            error!(%class, version, sha256, "this native library ended weir with {crash}; it is not called again");
        }
        let extension = Arc::new(extension);
        info!(from = %from.display(), contract, libraries = self.count(), "native library loaded");
        self.by_digest.lock().insert(sha256.to_owned(), LoadState::Loaded(extension.clone()));
        Ok(extension)
    }

    /// Probes a library in a child process and then maps it permanently.
    fn map(
        &self,
        bytes: &[u8],
        sha256: &str,
        from: &Path,
        siblings: &[Sibling],
    ) -> Result<MappedLibrary, OpenError> {
        let unusable = |error: io::Error| {
            OpenError::Rejected(
                format!("cannot use {} for a copy of the library: {error}", self.directory.display()).into(),
            )
        };
        // The note is beside the directory, which an operator may delete as a cache.
        let note = self.directory.with_file_name(format!("crash-{sha256}"));
        let mut crashes = read_note(&note).map_err(unusable)?;
        if let [.., _, last] = &crashes[..] {
            return Err(OpenError::Crashed(format!(
                "the library ended weir with {last}, although weir no longer called it; replace it, or delete {}",
                note.display()
            )));
        }
        let files = siblings.iter().map(|it| (&*it.path, &*it.bytes));
        let copy =
            PrivateCopy::new(&self.directory, [(from, bytes)].into_iter().chain(files)).map_err(unusable)?;
        let files = Arc::new(copy.keep_open().map_err(unusable)?);
        // Probe before counting, because a library that fails here was never loaded into weir.
        let mapped = probe::probe_in_child(&self.child, copy.library(), self.timeout)?;
        let needed = Dependencies::of(&copy, &mapped, &places(from, bytes, siblings));
        // The system maps one library at a time anyway.
        let mut held = self.dependencies.lock();
        held.conflict(&needed).map_or(Ok(()), |reason| Err(OpenError::Rejected(reason.into())))?;
        if self.count() >= self.limit {
            return Err(OpenError::Rejected(reason!(
                "{} native libraries are loaded, which is the limit{}; libraries cannot be unloaded, so restart weir to \
                 load others",
                self.limit,
                Remedy::ServerNote("plugins.max-native-libraries")
            )));
        }
        let header = header(copy.library()).inspect_err(|_| {
            debug!(from = %from.display(), "a library loaded in the child process but failed to load in weir");
        })?;
        self.opened.fetch_add(1, Ordering::Relaxed);
        let suspect = Suspect::new(&note, std::ptr::from_ref(header).cast(), needed.names(), crashes.pop());
        held.add(needed);
        Ok(MappedLibrary { header, files, suspect })
    }
}
