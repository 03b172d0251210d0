//! Native library loading. Each digest is probed in a child process, loaded once, and never unloaded.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use abi_stable::library::{LibHeader, LibraryError, lib_header_from_path};
use abi_stable::std_types::{RResult, RStr, RString};
use parking_lot::{Condvar, Mutex};
use tracing::{debug, info, warn};
use weir_plugin_api::native::{Failure, FilterBox, Host, ListerBox, v1_0};

use super::{ConfigProbe, LoadedLibrary, probe};
use crate::artifact::OpenError;
use crate::compiled::ensure_private_directory;
use crate::subprocess::ChildCommand;

/// Time limit for loading a library or creating an instance in the child process. Both normally take
/// milliseconds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The loaded libraries, and the directory in which each gets a unique path.
pub(crate) struct LibraryLoader {
    directory: PathBuf,
    child: ChildCommand,
    limit: usize,
    pub(super) timeout: Duration,
    /// Number of libraries that are loaded or being loaded.
    opened: AtomicUsize,
    /// Loaded libraries by digest, at most `limit`. They are never unloaded, so they are reused.
    by_digest: Mutex<HashMap<String, LoadState>>,
    /// Digests currently being loaded. Only one thread loads each, so no library is loaded twice.
    opening: Mutex<HashSet<String>>,
    /// Signalled when a digest leaves `opening`.
    load_finished: Condvar,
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

/// The root module functions of a loaded weir library.
pub(crate) struct Library {
    pub(super) version: String,
    pub(super) start: extern "C" fn(Host),
    pub(super) describe: extern "C" fn() -> RString,
    pub(super) filter: extern "C" fn(RStr<'_>) -> RResult<FilterBox, Failure>,
    pub(super) lister: extern "C" fn(RStr<'_>) -> RResult<ListerBox, Failure>,
}

/// The reason why a library was rejected.
#[derive(Debug)]
pub(crate) struct LibraryRejection {
    /// The message for the user.
    pub(super) message: String,
    /// The `abi_stable` report on mismatched types, which is tens of kilobytes long.
    pub(super) report: Option<String>,
}

impl From<LibraryRejection> for OpenError {
    fn from(rejection: LibraryRejection) -> Self {
        if let Some(report) = rejection.report {
            debug!(report, "the types of a native library do not match the host's");
        }
        Self(rejection.message)
    }
}

impl From<String> for LibraryRejection {
    fn from(message: String) -> Self {
        Self { message, report: None }
    }
}

impl LibraryLoader {
    /// Opens the directory, creating it if necessary. At most `limit` libraries are loaded, and `child`
    /// starts the process that probes each.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or belongs to another user.
    pub(crate) fn open(directory: &Path, child: ChildCommand, limit: usize) -> io::Result<Self> {
        ensure_private_directory(directory)?;
        Ok(Self {
            directory: directory.to_owned(),
            child,
            limit,
            timeout: PROBE_TIMEOUT,
            opened: AtomicUsize::new(0),
            by_digest: Mutex::default(),
            opening: Mutex::default(),
            load_finished: Condvar::new(),
        })
    }

    /// Returns the number of loaded libraries. Each uses about half a megabyte until the process exits.
    pub(crate) fn count(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }

    /// Returns the maximum number of loaded libraries.
    pub(crate) fn limit(&self) -> usize {
        self.limit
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
        let _guard = self.lock_digest(sha256);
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
        let library = Library::from_header(header, header.version_strings().version.to_string())?;
        let contract = library.version.clone();
        let mut extension = LoadedLibrary::open(library)?;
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
        let file = Arc::new(Mutex::new(file.map_err(OpenError)?));
        // Probe before counting, because a library that fails here was never loaded into weir.
        probe::probe_in_child(&self.child, &copy.0, self.timeout)?;
        let count = self.opened.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |open| {
            (open < self.limit).then_some(open + 1)
        });
        if count.is_err() {
            return Err(OpenError(format!(
                "{} native libraries are loaded, which is the limit (plugins.max-native-libraries); \
                     libraries cannot be unloaded, so restart weir to load others",
                self.limit
            )));
        }
        header(&copy.0).map(|header| MappedLibrary { header, file }).map_err(|rejection| {
            // The system did not map the library, or `abi_stable` has unloaded it again.
            self.opened.fetch_sub(1, Ordering::Relaxed);
            debug!(from = %from.display(), "a library loaded in the child process but failed to load in weir");
            rejection.into()
        })
    }

    /// Waits until no other thread is loading this digest.
    fn lock_digest<'a>(&'a self, sha256: &'a str) -> DigestGuard<'a> {
        let mut opening = self.opening.lock();
        while !opening.insert(sha256.to_owned()) {
            self.load_finished.wait(&mut opening);
        }
        DigestGuard { libraries: self, sha256 }
    }

    /// Writes a private copy of a library. `dlopen` identifies a library by path and inode and keeps
    /// returning the first match, so each copy gets a path that this process has never used. The inode cannot
    /// be reused while the library is mapped, which is until the process exits.
    pub(super) fn copy(&self, bytes: &[u8], sha256: &str) -> Result<PrivateCopy, OpenError> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let next = NEXT.fetch_add(1, Ordering::Relaxed);
        let copy = PrivateCopy(self.directory.join(format!("{sha256}-{}-{next}.so", std::process::id())));
        let written = fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&copy.0)
            .and_then(|mut file| file.write_all(bytes));
        match written {
            Ok(()) => Ok(copy),
            Err(error) => {
                Err(OpenError(format!("cannot write the private copy {}: {error}", copy.0.display())))
            }
        }
    }
}

/// Exclusive permission to load one digest.
struct DigestGuard<'a> {
    libraries: &'a LibraryLoader,
    sha256: &'a str,
}

impl Drop for DigestGuard<'_> {
    fn drop(&mut self) {
        self.libraries.opening.lock().remove(self.sha256);
        self.libraries.load_finished.notify_all();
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

impl Library {
    /// Loads a library, which runs its constructors, and checks its types against the host's.
    ///
    /// # Errors
    /// Fails if it is not a weir library or has an unsupported major contract version.
    pub(super) fn open(path: &Path) -> Result<Self, LibraryRejection> {
        let header = header(path)?;
        Self::from_header(header, header.version_strings().version.to_string())
    }

    pub(super) fn from_header(header: &'static LibHeader, version: String) -> Result<Self, LibraryRejection> {
        let (major, minor) = version.split_once('.').unwrap_or((&version, "0"));
        if major != "1" {
            return Err(format!(
                "the library was built for contract version {version}, but this host supports 1.x"
            )
            .into());
        }
        match minor.split('.').next() {
            #[cfg(test)]
            Some(minor) if minor != "0" => super::tests::open_as_next_minor(header, version),
            // Load a later minor version as the latest known one, because minor versions only extend the
            // types.
            _ => Self::from_v1_0(header, version),
        }
    }

    pub(super) fn from_v1_0(header: &'static LibHeader, version: String) -> Result<Self, LibraryRejection> {
        let root: v1_0::RootRef = header.init_root_module().map_err(|error| describe_error(&error))?;
        Ok(Self {
            version,
            start: root.start(),
            describe: root.describe(),
            filter: root.filter(),
            lister: root.lister(),
        })
    }
}

pub(super) fn header(path: &Path) -> Result<&'static LibHeader, LibraryRejection> {
    lib_header_from_path(path).map_err(|error| describe_error(&error))
}

/// Converts an `abi_stable` error into a short message.
pub(super) fn describe_error(error: &LibraryError) -> LibraryRejection {
    let message = match error {
        LibraryError::OpenError { err, .. } => {
            format!("the system cannot load the library: {}", first_line(err))
        }
        LibraryError::GetSymbolError { .. } => {
            "the native library does not export weir's root module; add the SDK's export! macro to \
                 its crate"
                .into()
        }
        LibraryError::IncompatibleVersionNumber { expected_version, actual_version, .. } => {
            format!(
                "the library was built for contract version {actual_version}, but this host supports \
                 {expected_version}"
            )
        }
        LibraryError::InvalidAbiHeader(_) | LibraryError::InvalidCAbi { .. } => {
            "the library was built with a different version of abi_stable; rebuild it with this \
                 host's SDK"
                .into()
        }
        LibraryError::AbiInstability(report) => {
            let message = "the library's types do not match the contract version that it declares; rebuild it with \
                 the unmodified SDK (the full report is logged at debug level)";
            return LibraryRejection { message: message.into(), report: Some(report.to_string()) };
        }
        LibraryError::RootModule { err, .. } => {
            format!("cannot initialize the library's root module: {}", first_line(err))
        }
        other => format!("cannot load the library: {}", first_line(other)),
    };
    message.into()
}

fn first_line(error: &impl std::fmt::Display) -> String {
    let text = error.to_string();
    text.lines().find(|line| !line.trim().is_empty()).unwrap_or("").trim().chars().take(300).collect()
}
