//! The loader, which turns the bytes of a component or native library into a [`LoadedArtifact`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use tracing::debug;
use weir_types::Form;

use crate::artifact::{Description, LoadedArtifact, OpenError, sniff};
use crate::compiled::{CodeCache, Compiler, TierUpWorker};
use crate::component::{LoadedComponent, Runtime, Tier};
use crate::limits::{Limits, SharedLimits};
use crate::native::{LibraryLoader, Sibling};
use crate::source_digest::source_digest;
use crate::subprocess::ChildCommand;

/// Options for compiling and loading artifacts.
#[derive(Clone, Debug)]
pub struct LoaderOptions {
    /// Directory for compiled code and copies of native libraries. Created if missing, with access for this
    /// user only.
    pub directory: PathBuf,
    /// Directory for compiled code that the commands of this user share. If it is not set or cannot be used, the code is
    /// kept in `directory`.
    pub shared_cache: Option<PathBuf>,
    /// Command for the child processes that compile components and probe libraries.
    pub child: ChildCommand,
    /// Whether large components are compiled with Winch first. It has an effect on x86-64 only.
    pub tiered_compilation: bool,
    /// Whether Cranelift code then replaces the Winch code. A short-lived process would not get to use it.
    pub tier_up: bool,
    /// Components of at least this many bytes run Winch code until the Cranelift code is ready. On a busy
    /// core, a 115 KB component takes 220 ms with Cranelift and 42 ms with Winch. A 20 KB component compiles
    /// without noticeable delay in either, so by default it is compiled only once.
    pub winch_from: usize,
    /// Maximum number of loaded native libraries.
    pub max_libraries: usize,
    /// The limits that components share.
    pub shared_limits: SharedLimits,
}

impl LoaderOptions {
    /// Returns the default options for `directory`.
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            shared_cache: None,
            child: ChildCommand::this_program(),
            tiered_compilation: true,
            tier_up: true,
            winch_from: 48 << 10,
            max_libraries: 256,
            shared_limits: SharedLimits::default(),
        }
    }
}

/// Artifact loading metrics since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoaderMetrics {
    /// Number of loaded native libraries. They are never unloaded, because their code may still be running.
    pub libraries: usize,
    /// Maximum number of loaded native libraries.
    pub max_libraries: usize,
    /// Number of compilations by either compiler.
    pub compilations: u64,
    /// Total wall-clock time of those compilations.
    pub compile_time: Duration,
    /// Number of components loaded from the compilation cache.
    pub cache_hits: u64,
    /// Number of cache files that were corrupt or incompatible and had to be recompiled.
    pub damaged: u64,
}

/// Compiles and loads artifacts. There is one per process. It owns the engines, the compilation cache and the
/// directory in which each native library gets a unique path.
pub struct Loader {
    runtime: Arc<Runtime>,
    compiler: Arc<Compiler>,
    tier_up: TierUpWorker,
    libraries: LibraryLoader,
}

impl Loader {
    /// Starts the engines and creates the directories.
    ///
    /// # Errors
    /// Fails if a directory cannot be created or belongs to another user.
    pub fn new(options: LoaderOptions) -> std::io::Result<Self> {
        let LoaderOptions {
            directory,
            shared_cache,
            child,
            tiered_compilation,
            tier_up,
            winch_from,
            max_libraries,
            shared_limits,
        } = options;
        let runtime = Arc::new(Runtime::with_limits(tiered_compilation, shared_limits));
        let cache = match shared_cache.as_deref().map(CodeCache::open_shared) {
            Some(Ok(cache)) => cache,
            other => {
                if let Some(Err(error)) = other {
                    debug!(%error, "cannot use the shared cache of compiled code");
                }
                CodeCache::open(&directory.join("compiled"))?
            }
        };
        let mut compiler = Compiler::new(child.clone(), cache, winch_from);
        compiler.tiers_up = tier_up;
        let compiler = Arc::new(compiler);
        let tier_up = TierUpWorker::start(runtime.clone(), compiler.clone())?;
        let libraries = LibraryLoader::open(&directory.join("native"), child, max_libraries)?;
        Ok(Self { runtime, compiler, tier_up, libraries })
    }

    /// Compiles a component and reads its description. Compilation runs in a resource-limited child process
    /// and is cached by digest.
    ///
    /// # Errors
    /// Fails if the bytes are not a component, or the component has the wrong world, an unknown import or an
    /// unsupported contract version, exceeds its limits, or fails in `describe`.
    pub fn component(
        &self,
        bytes: &[u8],
        sha256: &str,
        limits: Limits,
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        self.component_of(None, bytes, sha256, limits)
    }

    /// Like [`component`](Self::component), for a component that `tenant` may own. It is then charged to that
    /// tenant's memory limit, and logs as `CLASS@TENANT`. Its description has the class that it declares.
    ///
    /// # Errors
    /// As for `component`.
    pub fn component_of(
        &self,
        tenant: Option<&str>,
        bytes: &[u8],
        sha256: &str,
        limits: Limits,
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        let (extension, tier) = self.open_component(tenant, bytes, sha256, limits)?;
        if tier == Tier::Winch && self.compiler.tiers_up {
            self.tier_up.enqueue(bytes, sha256, &extension.code);
        }
        Ok(Arc::new(extension))
    }

    /// Reads the description of a component. Its code stays in the cache, and is not optimized.
    ///
    /// # Errors
    /// As for [`component`](Self::component).
    pub fn describe(
        &self,
        tenant: Option<&str>,
        bytes: &[u8],
        sha256: &str,
        limits: Limits,
    ) -> Result<Description, OpenError> {
        let (extension, _) = self.open_component(tenant, bytes, sha256, limits)?;
        Ok(extension.description().clone())
    }

    fn open_component(
        &self,
        tenant: Option<&str>,
        bytes: &[u8],
        sha256: &str,
        limits: Limits,
    ) -> Result<(LoadedComponent, Tier), OpenError> {
        if sniff(bytes)? != Form::Component {
            let reason = "found a native library; only WebAssembly components are accepted here";
            return Err(OpenError::Rejected(reason.into()));
        }
        let start = Instant::now();
        let (component, tier) = self.compiler.initial_code(&self.runtime, bytes, sha256)?;
        let mut extension = LoadedComponent::open(&self.runtime, &component, tier, limits, tenant, sha256)
            .map_err(OpenError::Rejected)?;
        // weir has built it around an interpreter, which has these imports whatever the author's code does.
        if source_digest(bytes).is_some() {
            extension.note = None;
        }
        extension.code.settings.cost.add_compile_time_since(start);
        Ok((extension, tier))
    }

    /// Loads a native library from a private copy of `bytes` and of its `siblings`. It has no limits, because
    /// they cannot be enforced on native code.
    ///
    /// # Errors
    /// Fails if the library is for another architecture, lacks weir's root module, uses an unsupported
    /// contract version, or panics.
    pub fn native(
        &self,
        bytes: &[u8],
        sha256: &str,
        from: &Path,
        siblings: &[Sibling],
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        if sniff(bytes)? != Form::Native {
            return Err(OpenError::Rejected("found a WebAssembly component, not a native library".into()));
        }
        Ok(self.libraries.extension(bytes, sha256, from, siblings)?)
    }

    /// Compares the dependencies of the native libraries with their files, and logs each change.
    pub fn compare_dependencies(&self) {
        self.libraries.compare_dependencies();
    }

    /// Returns the dependencies that differed from their files at the last comparison, each with the time since when.
    pub fn changed_dependencies(&self) -> Vec<(PathBuf, SystemTime)> {
        self.libraries.changed_dependencies()
    }

    /// Returns the loading metrics since startup.
    pub fn metrics(&self) -> LoaderMetrics {
        let counters = &self.compiler.counters;
        LoaderMetrics {
            libraries: self.libraries.count(),
            max_libraries: self.libraries.limit,
            compilations: counters.compilations.load(Ordering::Relaxed),
            compile_time: Duration::from_micros(counters.micros.load(Ordering::Relaxed)),
            cache_hits: counters.cache_hits.load(Ordering::Relaxed),
            damaged: counters.damaged.load(Ordering::Relaxed),
        }
    }
}
