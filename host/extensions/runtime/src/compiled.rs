//! Component compilation in a resource-limited child process, cached by artifact digest.
//!
//! wasmtime does not bound the time or memory of a compilation, so it runs in a process that can be limited
//! and killed. Large components are first compiled with Winch, which takes a fifth of the time, and later
//! with Cranelift for faster code (`compiled/tier_up.rs`). The child's output is trusted like weir's own
//! code: only this user can access the cache directory (`compiled/cache.rs`), and each file is verified
//! against a checksum before use.
//!
//! Compiled code is megabytes in size, and copying it inside weir would delay messages by milliseconds. The
//! child therefore writes both the file that weir maps and the cache file.

#![expect(unsafe_code, reason = "deserializes code from weir's own compiler process")]

use std::collections::hash_map::DefaultHasher;
use std::fs::File;
use std::hash::{Hash, Hasher};
use std::io::{self, Read, Seek, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::ExitStatusExt;
use std::panic::resume_unwind;
use std::path::Path;
use std::process::ExitStatus;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Signal, setpriority_process};
use tracing::{debug, warn};
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::artifact::OpenError;
use crate::checksummed_frame;
use crate::component::{Runtime, Tier};
use crate::subprocess::{
    self, CACHE_PATH_ENV, ChildCanceller, ChildCommand, ChildRequest, ChildTask, EXIT_REJECTED, ExitCause,
    FinishedChild, summarize,
};

mod cache;
mod deadline_checks;
#[cfg(test)]
mod tests;
mod tier_up;

use cache::{CacheFile, CacheKey};
pub(crate) use cache::{CodeCache, ensure_private_directory};
pub(crate) use tier_up::TierUpWorker;

/// Address space limit of the child. A 2.6 MB component needed 192 MB.
const CHILD_MEMORY_BYTES: u64 = 1 << 30;

/// CPU time limit of the child, which is single-threaded.
const CHILD_CPU_SECONDS: u64 = 60;

/// Active time limit of the child. A busy child reaches [`CHILD_CPU_SECONDS`] first, so this limit catches a
/// blocked one.
const CHILD_TIMEOUT: Duration = Duration::from_secs(120);

/// Active time limit of a background compilation.
const TIER_UP_TIMEOUT: Duration = Duration::from_secs(900);

/// Niceness of a child that a caller waits for, which gives it a tenth of a busy CPU. `SCHED_IDLE` delays
/// other threads more (benchmark `neighbour`), because the kernel treats a CPU that runs such a thread as
/// idle and wakes them there.
const CHILD_NICE: i32 = 10;

/// Niceness of a background compilation, which gives it a seventieth of a busy CPU.
const TIER_UP_NICE: i32 = 19;

/// A child that a caller waits for is restarted at weir's own priority if other work has starved it for this long.
const STARVED_AFTER: Duration = Duration::from_secs(10);

/// Maximum size of compiled code. A 13 MB component compiles to three times its size.
const MAX_COMPILED_BYTES: u64 = 256 << 20;
const MAX_FILE_BYTES: u64 = MAX_COMPILED_BYTES + checksummed_frame::HEADER_BYTES as u64;

/// Maximum size of the child's reply, which is at most an error message.
const MAX_REPLY_BYTES: usize = 16 << 10;

/// Compiles a component in the child process. Sets resource limits before reading any input, then overwrites
/// the input with the code. The reply is empty, or the reason why the code could not be cached.
///
/// # Errors
/// Returns a message if the component is invalid or this compiler does not support it.
pub(crate) fn compile(task: ChildTask) -> Result<(), String> {
    subprocess::limit_self(&limits(CHILD_CPU_SECONDS))?;

    let mut bytes = Vec::new();
    let file = io::stdin().as_fd().try_clone_to_owned().map(File::from);
    let file = file
        .and_then(|mut file| file.read_to_end(&mut bytes).map(|_| file))
        .map_err(|error| format!("cannot read the component: {error}"))?;
    let tier = if task == ChildTask::Winch { Tier::Winch } else { Tier::Cranelift };
    let code = precompile(&bytes, tier).map_err(|error| format!("{error:#}"))?;
    if code.len() as u64 > MAX_COMPILED_BYTES {
        return Err(format!("the compiled code has {} bytes; the limit is {MAX_COMPILED_BYTES}", code.len()));
    }
    overwrite(file, &code).map_err(|error| format!("cannot write the compiled code: {error}"))?;
    let cache_error =
        std::env::var_os(CACHE_PATH_ENV).and_then(|path| cache::put(path.as_ref(), &code).err());
    subprocess::write_reply(task, cache_error.map(|error| error.to_string()).unwrap_or_default().as_bytes())
}

fn overwrite(mut file: File, code: &[u8]) -> io::Result<()> {
    file.rewind()?;
    file.write_all(code)?;
    file.set_len(code.len() as u64)
}

fn precompile(component: &[u8], tier: Tier) -> wasmtime::Result<Vec<u8>> {
    let engine = Runtime::compiling_engine(tier)?;
    let checked = deadline_checks::with_checks(component, tier);
    checked.and_then(|checked| engine.precompile_component(&checked)).map_err(|error| match tier {
        // Compile the original for the error message, so that its offsets refer to the user's file.
        Tier::Cranelift => engine.precompile_component(component).err().unwrap_or(error),
        Tier::Winch => error,
    })
}

fn limits(cpu_seconds: u64) -> [(Resource, u64); 4] {
    [
        (Resource::As, CHILD_MEMORY_BYTES),
        (Resource::Cpu, cpu_seconds),
        (Resource::Core, 0),
        (Resource::Fsize, MAX_FILE_BYTES),
    ]
}

/// Compiles components or loads them from the cache.
pub(crate) struct Compiler {
    command: ChildCommand,
    cache: CodeCache,
    /// Components of at least this many bytes are compiled with Winch first.
    winch_from: usize,
    /// Whether Cranelift code replaces Winch code. Otherwise it does not even if it is cached.
    pub(crate) tiers_up: bool,
    pub(crate) counters: CompileCounters,
}

/// The counters behind [`LoaderMetrics`](crate::LoaderMetrics).
#[derive(Default)]
pub(crate) struct CompileCounters {
    pub(crate) compilations: AtomicU64,
    /// Total wall-clock time of the child processes, in microseconds.
    pub(crate) micros: AtomicU64,
    pub(crate) cache_hits: AtomicU64,
    pub(crate) damaged: AtomicU64,
}

#[derive(Debug, thiserror::Error)]
enum CompileError {
    /// The component is invalid or uses a feature that this compiler lacks.
    #[error("the artifact is not a valid component: {0}")]
    Rejected(String),
    /// The compilation exceeded a resource limit.
    #[error("the component is too large: compilation took {0}")]
    TooLarge(String),
    #[error("compilation was cancelled because weir is shutting down")]
    Cancelled,
    #[error("{0}")]
    Failed(String),
}

impl From<CompileError> for OpenError {
    fn from(error: CompileError) -> Self {
        Self::Rejected(error.to_string().into())
    }
}

impl Compiler {
    pub(crate) fn new(command: ChildCommand, cache: CodeCache, winch_from: usize) -> Self {
        Self { command, cache, winch_from, tiers_up: true, counters: CompileCounters::default() }
    }

    /// Returns the best code that is available quickly, and its tier: cached code, otherwise Winch code for a
    /// large component, otherwise Cranelift code. Concurrent calls for the same bytes each compile and write
    /// identical cache files.
    ///
    /// # Errors
    /// Fails if the component is invalid or its compilation exceeds the limits.
    pub(crate) fn initial_code(
        &self,
        runtime: &Runtime,
        bytes: &[u8],
        sha256: &str,
    ) -> Result<(Component, Tier), OpenError> {
        let cached = |tier| Some((self.load_cached(runtime.engine(tier)?, sha256)?, tier));
        let optimized = if self.tiers_up { cached(Tier::Cranelift) } else { None };
        if let Some(code) = optimized.or_else(|| cached(Tier::Winch)) {
            return Ok(code);
        }
        let compile =
            |engine, task| self.compile_in_child(engine, task, bytes, sha256, &ChildCanceller::default());
        if let Some(winch) = runtime.engine(Tier::Winch).filter(|_| bytes.len() >= self.winch_from) {
            match compile(winch, ChildTask::Winch) {
                Ok(component) => return Ok((component, Tier::Winch)),
                // Cranelift would need even more resources than Winch.
                Err(error @ CompileError::TooLarge(_)) => return Err(error.into()),
                // Winch lacks some Cranelift features: garbage collection, tail calls and exceptions.
                Err(error) => {
                    debug!(sha256, %error, "compilation with Winch failed; falling back to Cranelift");
                }
            }
        }
        if !self.tiers_up
            && let Some(code) = cached(Tier::Cranelift)
        {
            return Ok(code);
        }
        Ok((compile(&runtime.cranelift, ChildTask::Cranelift)?, Tier::Cranelift))
    }

    /// Returns Cranelift code from the cache or from a background compilation, and removes the cached Winch
    /// code.
    fn optimized_code(
        &self,
        runtime: &Runtime,
        bytes: &[u8],
        sha256: &str,
        canceller: &ChildCanceller,
    ) -> Result<Component, CompileError> {
        let engine = &runtime.cranelift;
        let component = match self.load_cached(engine, sha256) {
            Some(component) => component,
            None => self.compile_in_child(engine, ChildTask::TierUp, bytes, sha256, canceller)?,
        };
        if let Some(winch) = runtime.engine(Tier::Winch) {
            self.cache.remove(&CacheKey::new(sha256, &engine_key(winch)));
        }
        Ok(component)
    }

    fn load_cached(&self, engine: &Engine, sha256: &str) -> Option<Component> {
        let file = self.cache.get(CacheKey::new(sha256, &engine_key(engine)))?;
        match load(engine, TrustedCode::FromCache(file)).map_err(|error| format!("{error:#}")) {
            Ok(component) => {
                self.counters.cache_hits.fetch_add(1, Ordering::Relaxed);
                Some(component)
            }
            Err(reason) => {
                self.counters.damaged.fetch_add(1, Ordering::Relaxed);
                warn!(sha256, reason, "cached code is corrupt or incompatible; recompiling");
                None
            }
        }
    }

    fn compile_in_child(
        &self,
        engine: &Engine,
        task: ChildTask,
        bytes: &[u8],
        sha256: &str,
        canceller: &ChildCanceller,
    ) -> Result<Component, CompileError> {
        let timeout = if task == ChildTask::TierUp { TIER_UP_TIMEOUT } else { CHILD_TIMEOUT };
        let start = Instant::now();
        let path = self.cache.path(&CacheKey::new(sha256, &engine_key(engine)));
        let finished = run(&self.command, task, (bytes, &path), timeout, canceller);
        self.counters.compilations.fetch_add(1, Ordering::Relaxed);
        let micros = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.counters.micros.fetch_add(micros, Ordering::Relaxed);
        let finished = finished?;
        let cache_error = finished
            .reply(task)
            .ok_or_else(|| CompileError::Failed("the compiler process exited without a reply".to_owned()))?;
        if !cache_error.is_empty() {
            // The only consequence is another compilation later.
            warn!(path = %path.display(), error = %String::from_utf8_lossy(cache_error), "failed to cache compiled code");
        }
        self.cache.prune();
        load(engine, TrustedCode::Fresh(finished.input)).map_err(|error| {
            CompileError::Failed(format!("the engine rejected the compiled code: {error:#}"))
        })
    }
}

/// Compiled code that weir itself produced.
enum TrustedCode {
    /// The output of a compiler process that has replied and exited.
    Fresh(File),
    /// A cache file written by a compiler process.
    FromCache(CacheFile),
}

/// Loads compiled code into the engine. It is passed as a file, which the engine maps; a byte slice would be
/// copied page by page.
fn load(engine: &Engine, code: TrustedCode) -> wasmtime::Result<Component> {
    let file = match code {
        TrustedCode::Fresh(file) => file,
        TrustedCode::FromCache(cached) => cached.code()?,
    };
    // SAFETY: `TrustedCode` was written by a process running weir's own executable, either to an anonymous
    // file before it exited, or to a directory private to this user (`cache.rs` checks the owner and mode of
    // the directory and the file) and then verified by checksum. No other process has `file`, so it cannot
    // change. wasmtime checks the version and settings itself.
    #[expect(clippy::disallowed_methods, reason = "the only place that may deserialize code")]
    unsafe {
        Component::deserialize_file(engine, format!("/proc/self/fd/{}", file.as_raw_fd()))
    }
}

/// Returns the cache key of an engine. It covers the engine's version and settings, the CPU features, the
/// file format and the revision of the inserted deadline checks.
fn engine_key(engine: &Engine) -> String {
    let mut hasher = DefaultHasher::new();
    (checksummed_frame::MAGIC, deadline_checks::REVISION, engine.precompile_compatibility_hash())
        .hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Runs the compiler process on a component, with the path at which to cache the code.
fn run(
    command: &ChildCommand,
    task: ChildTask,
    (input, cache_path): (&[u8], &Path),
    timeout: Duration,
    canceller: &ChildCanceller,
) -> Result<FinishedChild, CompileError> {
    let starved_after = (task != ChildTask::TierUp).then_some(STARVED_AFTER);
    let (cache_path, max_output) = (Some(cache_path), MAX_REPLY_BYTES);
    let request = ChildRequest { task, input, cache_path, timeout, starved_after, max_output };
    // A child inherits the niceness of the thread that spawns it. Lowering the priority here also covers its
    // startup, which takes milliseconds.
    let run_at_low_priority = || {
        // Best effort: a thread that already has a lower priority keeps it.
        let _ = setpriority_process(None, if task == ChildTask::TierUp { TIER_UP_NICE } else { CHILD_NICE });
        subprocess::run(command, &request, canceller)
    };
    let finished = thread::scope(|scope| {
        let thread =
            thread::Builder::new().name("weir-child".into()).spawn_scoped(scope, run_at_low_priority)?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
    // An unprivileged process cannot raise the priority of a child that is already running.
    .and_then(|finished| match finished.cause {
        ExitCause::Starved => {
            subprocess::run(command, &ChildRequest { starved_after: None, ..request }, canceller)
        }
        ExitCause::Exited | ExitCause::TimedOut | ExitCause::Cancelled => Ok(finished),
    })
    .map_err(|error| CompileError::Failed(format!("cannot run the compiler process: {error}")))?;
    match (finished.cause, finished.status.code()) {
        (ExitCause::TimedOut | ExitCause::Starved, _) => Err(CompileError::Failed(format!(
            "the compiler process hung for longer than {} s",
            timeout.as_secs()
        ))),
        (ExitCause::Cancelled, _) => Err(CompileError::Cancelled),
        (ExitCause::Exited, Some(0)) => Ok(finished),
        (ExitCause::Exited, Some(code)) if code == i32::from(EXIT_REJECTED) => {
            Err(CompileError::Rejected(summarize(&finished.stderr)))
        }
        (ExitCause::Exited, _) => Err(exit_error(finished.status, &finished.stderr)),
    }
}

/// Maps an abnormal exit of the child to an error.
fn exit_error(status: ExitStatus, stderr: &str) -> CompileError {
    match status.signal().and_then(Signal::from_named_raw) {
        Some(Signal::XCPU) => CompileError::TooLarge(format!("more than {CHILD_CPU_SECONDS} s of CPU time")),
        // A failed allocation causes SIGABRT, and a stack that cannot grow causes SIGSEGV.
        Some(Signal::ABORT | Signal::SEGV) => {
            CompileError::TooLarge(format!("more than {} MiB of memory", CHILD_MEMORY_BYTES >> 20))
        }
        Some(Signal::KILL) => CompileError::Failed(
            "the compiler process was killed by another process or by the out-of-memory killer".to_owned(),
        ),
        _ if stderr.trim().is_empty() => {
            CompileError::Failed(format!("the compiler process ended with {status}"))
        }
        _ => CompileError::Failed(format!("the compiler process ended with {status}: {}", summarize(stderr))),
    }
}
