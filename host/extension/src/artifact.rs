//! Artifact loading, and the interface through which the registry uses native libraries, components and
//! built-ins alike.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::compiled::{CodeCache, Compiler, TierUpWorker};
use crate::component::{self, Runtime, Tier};
use crate::filter::{CallFailure, MessageFilter};
use crate::lister::TopicLister;
use crate::message::Field;
use crate::native::LibraryLoader;
use crate::registry::{ClassName, Form, Kind, Reference};
use crate::subprocess::ChildCommand;

mod describe;
mod sniff;

pub(crate) use describe::parse_fields;
pub(crate) use sniff::{TRUNCATED_PREFIX, sniff};

/// Metadata that an artifact declares.
#[derive(Clone, Debug)]
pub(crate) struct Description {
    /// Class name.
    pub class: ClassName,
    /// Extension kinds that the artifact implements.
    pub kinds: Vec<Kind>,
    /// Version of the artifact, as free text.
    pub version: String,
    /// Contract version that the artifact was built against, as `major.minor`.
    pub contract: String,
    /// JSON Schema of the configuration.
    pub schema: Value,
}

/// A loaded native library, compiled component or built-in, from which instances are created.
pub(crate) trait LoadedArtifact: Send + Sync {
    /// Returns the metadata that the artifact declares.
    fn description(&self) -> &Description;

    /// Returns the compiler that produced the running code, or `None` if weir did not compile it.
    fn compiled_by(&self) -> Option<CompilerInfo> {
        None
    }

    /// Returns the memory use and compilation time. These are measured only for components.
    fn cost(&self) -> Arc<ComponentCost> {
        Arc::default()
    }

    /// Returns whether this is a component. Components read properties in the layout of
    /// [`Messages::for_components`]; other forms can read that layout at some extra cost.
    ///
    /// [`Messages::for_components`]: crate::Messages::for_components
    fn is_component(&self) -> bool {
        false
    }

    /// Returns the target if this is a reference. All other calls must then go to the target.
    fn refers_to(&self) -> Option<&Reference> {
        None
    }

    /// Passes a schema-validated JSON configuration to the extension and returns the fields that it will
    /// read. The list is empty for a lister.
    ///
    /// # Errors
    /// Fails if the extension rejects the configuration (kind `Error`) or the call fails.
    fn configure(&self, config: &str) -> Result<Vec<Field>, CallFailure>;

    /// Creates a filter instance. `fields` is the result of [`configure`](Self::configure).
    ///
    /// # Errors
    /// Fails if the instance cannot be created.
    fn filter(&self, config: &str, fields: &Arc<[Field]>) -> Result<Box<dyn MessageFilter>, CallFailure>;

    /// Creates a lister instance.
    ///
    /// # Errors
    /// Fails if the instance cannot be created.
    fn lister(&self, config: &str) -> Result<Box<dyn TopicLister>, CallFailure>;
}

/// The compiler that produced a component's active code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CompilerInfo {
    /// `winch` or `cranelift`.
    pub compiler: &'static str,
    /// Progress of the tier-up from Winch to Cranelift, or the reason why it will not happen.
    pub note: Option<String>,
}

/// Current memory use and total compilation time of a component.
#[derive(Default)]
pub(crate) struct ComponentCost {
    /// Total size of the memories of all instances, in bytes.
    pub(crate) memory: AtomicU64,
    /// Wall-clock microseconds spent compiling or loading cached code, summed over both compilers.
    pub(crate) compile_micros: AtomicU64,
}

impl ComponentCost {
    /// Adds the time elapsed since `start` to the compilation time.
    pub(crate) fn add_compile_time_since(&self, start: Instant) {
        let micros = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.compile_micros.fetch_add(micros, Ordering::Relaxed);
    }

    /// Adds the compilation time from an earlier load of the same code.
    pub(crate) fn add_compile_time_of(&self, before: &Self) {
        self.compile_micros.fetch_add(before.compile_micros.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

/// A capability that a component has only if the configuration file grants it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Grant {
    /// Permission to read the time. The component still cannot sleep, because its deadline counts CPU time.
    Clock,
}

/// The set of capabilities granted to a component.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    clock: bool,
}

impl Grants {
    /// The empty set.
    pub const NONE: Self = Self { clock: false };

    /// Returns whether the set contains `grant`.
    pub fn has(self, grant: Grant) -> bool {
        match grant {
            Grant::Clock => self.clock,
        }
    }

    /// Returns the grants in the set.
    pub fn list(self) -> Vec<Grant> {
        [Grant::Clock].into_iter().filter(|grant| self.has(*grant)).collect()
    }
}

impl FromIterator<Grant> for Grants {
    fn from_iter<T: IntoIterator<Item = Grant>>(grants: T) -> Self {
        let mut all = Self::NONE;
        for grant in grants {
            match grant {
                Grant::Clock => all.clock = true,
            }
        }
        all
    }
}

/// Resource limits of one extension, from `[extensions."…"]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Time limit for one message or listing. A batch gets this limit per message, up to this limit plus 500
    /// ms.
    pub deadline: Duration,
    /// Limit on the total memory of one instance, in bytes.
    pub memory: usize,
    /// Granted capabilities. A native library needs none, because it runs with weir's permissions.
    pub grants: Grants,
}

impl Limits {
    /// Maximum extra time for a batch over a single message. Bounds the dispatcher's wait for any batch size.
    const BATCH_ALLOWANCE: Duration = Duration::from_millis(500);

    /// Returns the time limit for a call with `n` messages.
    pub(crate) fn batch_deadline(&self, n: usize) -> Duration {
        let all = self.deadline.saturating_mul(u32::try_from(n).unwrap_or(u32::MAX));
        all.min(self.deadline.saturating_add(Self::BATCH_ALLOWANCE))
    }
}

impl std::fmt::Display for Limits {
    /// Formats the limits with their configuration key names. Rollback records store this text and compare
    /// it.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { deadline, memory, grants } = self;
        write!(f, "deadline {deadline:?}, memory {memory}, grants {:?}", grants.list())
    }
}

impl Default for Limits {
    /// Returns a 50 ms deadline, 64 MiB of memory and no grants.
    fn default() -> Self {
        Self { deadline: Duration::from_millis(50), memory: 64 << 20, grants: Grants::NONE }
    }
}

/// Options for compiling and loading artifacts.
#[derive(Clone, Debug)]
pub struct LoaderOptions {
    /// Directory for compiled code and copies of native libraries. Created if missing, with access for this
    /// user only.
    pub directory: PathBuf,
    /// Command for the child processes that compile components and probe libraries.
    pub child: ChildCommand,
    /// Components of at least this many bytes run Winch code until the Cranelift code is ready.
    pub winch_from: usize,
    /// Maximum number of loaded native libraries.
    pub max_libraries: usize,
}

impl LoaderOptions {
    /// Default for [`winch_from`](Self::winch_from). On a busy core, a 115 KB component takes 220 ms with
    /// Cranelift and 42 ms with Winch. A 20 KB component compiles without noticeable delay in either, so it
    /// is compiled only once.
    pub const WINCH_FROM: usize = 48 << 10;

    /// Returns the default options for `directory`.
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            child: ChildCommand::this_program(),
            winch_from: Self::WINCH_FROM,
            max_libraries: 256,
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
pub(crate) struct Loader {
    runtime: Arc<Runtime>,
    compiler: Arc<Compiler>,
    tier_up: TierUpWorker,
    libraries: LibraryLoader,
}

/// An artifact could not be loaded. The message is for the user who supplied it and states what was found and
/// what was expected.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct OpenError(pub String);

impl Loader {
    /// Starts the engines and creates the directories.
    ///
    /// # Errors
    /// Fails if a directory cannot be created or belongs to another user.
    pub(crate) fn new(options: LoaderOptions) -> std::io::Result<Self> {
        let runtime = Arc::new(Runtime::new());
        let LoaderOptions { directory: folder, child, winch_from, max_libraries } = options;
        let cache = CodeCache::open(&folder.join("compiled"))?;
        let compiler = Arc::new(Compiler::new(child.clone(), cache, winch_from));
        let tier_up = TierUpWorker::start(runtime.clone(), compiler.clone())?;
        let libraries = LibraryLoader::open(&folder.join("native"), child, max_libraries)?;
        Ok(Self { runtime, compiler, tier_up, libraries })
    }

    /// Detects the artifact form of `bytes`.
    ///
    /// # Errors
    /// Fails if the bytes are truncated, or are neither a component nor a library for this machine. The error
    /// names the detected file type.
    pub(crate) fn sniff(bytes: &[u8]) -> Result<Form, OpenError> {
        sniff(bytes)
    }

    /// Compiles a component and reads its description. Compilation runs in a resource-limited child process
    /// and is cached by digest.
    ///
    /// # Errors
    /// Fails if the bytes are not a component, or the component has the wrong world, an unknown import or an
    /// unsupported contract version, exceeds its limits, or fails in `describe`.
    pub(crate) fn component(
        &self,
        bytes: &[u8],
        sha256: &str,
        limits: Limits,
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        match sniff(bytes)? {
            Form::Component => {}
            Form::Native | Form::BuiltIn | Form::Reference => {
                return Err(OpenError(
                    "found a native library; only WebAssembly components are accepted here".into(),
                ));
            }
        }
        let start = Instant::now();
        let (component, tier) = self.compiler.initial_code(&self.runtime, bytes, sha256)?;
        let extension = component::LoadedComponent::open(&self.runtime, &component, tier, limits)?;
        extension.code().cost().add_compile_time_since(start);
        if tier == Tier::Winch {
            self.tier_up.enqueue(bytes, sha256, extension.code());
        }
        Ok(Arc::new(extension))
    }

    /// Loads a native library from a private copy of `bytes` at a unique path.
    ///
    /// # Errors
    /// Fails if the library is for another architecture, lacks weir's root module, uses an unsupported
    /// contract version, or panics.
    pub(crate) fn native(
        &self,
        bytes: &[u8],
        sha256: &str,
        from: &Path,
        limits: Limits,
    ) -> Result<Arc<dyn LoadedArtifact>, OpenError> {
        match sniff(bytes)? {
            Form::Native => {}
            Form::Component | Form::BuiltIn | Form::Reference => {
                return Err(OpenError("found a WebAssembly component, not a native library".into()));
            }
        }
        // Limits cannot be enforced on native code, which can use all resources of the process.
        let _ = limits;
        let extension = self.libraries.extension(bytes, sha256, from)?;
        Ok(extension)
    }

    /// Returns the loading metrics since startup.
    pub(crate) fn metrics(&self) -> LoaderMetrics {
        let counters = &self.compiler.counters;
        LoaderMetrics {
            libraries: self.libraries.count(),
            max_libraries: self.libraries.limit(),
            compilations: counters.compilations.load(Ordering::Relaxed),
            compile_time: Duration::from_micros(counters.micros.load(Ordering::Relaxed)),
            cache_hits: counters.cache_hits.load(Ordering::Relaxed),
            damaged: counters.damaged.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_deadline_exceeds_message_deadline_by_at_most_500_ms() {
        for (message_ms, n, batch_ms) in
            [(50, 1, 50), (50, 10, 500), (50, 12, 550), (50, usize::MAX, 550), (10_000, 2, 10_500)]
        {
            let limits = Limits { deadline: Duration::from_millis(message_ms), ..Limits::default() };
            assert_eq!(
                limits.batch_deadline(n),
                Duration::from_millis(batch_ms),
                "{n} messages at {message_ms} ms each"
            );
        }
    }
}
