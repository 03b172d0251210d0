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

#![expect(
    unsafe_code,
    reason = "deserializes code from weir's own compiler process, and installs a timer in that process"
)]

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

use rustix::process::{Resource, setpriority_process};
use tracing::{debug, warn};
use wasmtime::Engine;
use wasmtime::component::Component;

use crate::artifact::OpenError;
use crate::child::{self, ChildCommand, End, Ended, Ender, Errand, KEEP_AT, REFUSED, Task, sentence};
use crate::component::{Runtime, Tier};
use crate::courtesy::{BETWEEN_TIMED_OFFERS, give_way};
use crate::frame;

mod behind;
mod cache;
mod epochs;
#[cfg(test)]
mod tests;

pub(crate) use behind::Behind;
pub(crate) use cache::{Cache, private_folder};
use cache::{Cached, Name};

/// Address space limit of the child. A 2.6 MB component needed 192 MB.
const CHILD_MEMORY: u64 = 1 << 30;

/// CPU time limit of the child, which is single-threaded.
const CHILD_CPU_SECONDS: u64 = 60;

/// Active time limit of the child. A busy child reaches [`CHILD_CPU_SECONDS`] first, so this limit catches a
/// blocked one.
const CHILD_TIMEOUT: Duration = Duration::from_secs(120);

/// Active time limit of a background compilation.
const BEHIND_TIMEOUT: Duration = Duration::from_secs(900);

/// Niceness of a child that a caller waits for, which gives it a tenth of a busy CPU. `SCHED_IDLE` delays
/// other threads more (benchmark `neighbour`), because the kernel treats a CPU that runs such a thread as
/// idle and wakes them there.
const CHILD_NICE: i32 = 10;

/// Niceness of a background compilation, which gives it a seventieth of a busy CPU.
const BEHIND_NICE: i32 = 19;

/// A child that a caller waits for is restarted at weir's own priority if other work has starved it for this long.
const STARVED_AFTER: Duration = Duration::from_secs(10);

/// Maximum size of compiled code. A 13 MB component compiles to three times its size.
const MAX_COMPILED: u64 = 256 << 20;

/// Maximum size of the child's reply, which is at most an error message.
const MAX_ANSWER: u64 = 16 << 10;

/// Compiles a component in the child process. Sets resource limits before reading any input, then overwrites
/// the input with the code. The reply is empty, or the reason why the code could not be cached.
///
/// # Errors
/// Returns a message if the component is invalid or this compiler does not support it.
pub(crate) fn compile(task: Task) -> Result<(), String> {
    child::limit_self(&limits(CHILD_CPU_SECONDS))?;
    give_way_often();
    let mut bytes = Vec::new();
    let file = io::stdin().as_fd().try_clone_to_owned().map(File::from);
    let file = file
        .and_then(|mut file| file.read_to_end(&mut bytes).map(|_| file))
        .map_err(|error| format!("cannot read the component: {error}"))?;
    let tier = if task == Task::Winch { Tier::Winch } else { Tier::Cranelift };
    let code = code_of(&bytes, tier).map_err(|error| format!("{error:#}"))?;
    if code.len() as u64 > MAX_COMPILED {
        return Err(format!("the compiled code has {} bytes; the limit is {MAX_COMPILED}", code.len()));
    }
    write_over(file, &code).map_err(|error| format!("cannot write the compiled code: {error}"))?;
    let not_kept = std::env::var_os(KEEP_AT).and_then(|path| cache::put(path.as_ref(), &code).err());
    child::answer(task, not_kept.map(|error| error.to_string()).unwrap_or_default().as_bytes())
}

/// Installs a timer that calls [`yield_cpu`] every [`YIELD_INTERVAL`] until the process exits, because the
/// compiler has no yield points. Without it, a quarter of the messages were delayed by milliseconds while a
/// compilation was starting.
fn give_way_often() {
    extern "C" fn on_alarm(_: libc::c_int) {
        give_way();
    }
    let every = libc::timeval { tv_sec: 0, tv_usec: BETWEEN_TIMED_OFFERS.subsec_micros().into() };
    let timer = libc::itimerval { it_interval: every, it_value: every };
    // SAFETY: `yield_cpu` is async-signal-safe, and nothing else in the compiler process calls it or uses
    // SIGALRM. Interrupted system calls are restarted. `timer` outlives the call, and the previous timer
    // value is not requested. Neither call can fail with these arguments.
    unsafe {
        libc::signal(libc::SIGALRM, on_alarm as *const () as libc::sighandler_t);
        libc::setitimer(libc::ITIMER_REAL, &raw const timer, std::ptr::null_mut());
    }
}

/// Writes in chunks, because the timer signal is not delivered during a write.
fn write_code(file: &mut impl Write, code: &[u8]) -> io::Result<()> {
    code.chunks(64 << 10).try_for_each(|piece| file.write_all(piece))
}

fn write_over(mut file: File, code: &[u8]) -> io::Result<()> {
    file.rewind()?;
    write_code(&mut file, code)?;
    file.set_len(code.len() as u64)
}

fn code_of(component: &[u8], tier: Tier) -> wasmtime::Result<Vec<u8>> {
    let engine = Runtime::compiling_engine(tier)?;
    let checked = epochs::with_checks(component, tier);
    checked.and_then(|checked| engine.precompile_component(&checked)).map_err(|error| match tier {
        // Compile the original for the error message, so that its offsets refer to the user's file.
        Tier::Cranelift => engine.precompile_component(component).err().unwrap_or(error),
        Tier::Winch => error,
    })
}

/// Returns the resource limits for a child with the given CPU time limit.
fn limits(cpu_seconds: u64) -> [(Resource, u64); 4] {
    let file = MAX_COMPILED + frame::HEADER as u64;
    [(Resource::As, CHILD_MEMORY), (Resource::Cpu, cpu_seconds), (Resource::Core, 0), (Resource::Fsize, file)]
}

/// Compiles components or loads them from the cache.
pub(crate) struct Compiler {
    command: ChildCommand,
    cache: Cache,
    /// Components of at least this many bytes are compiled with Winch first.
    winch_from: usize,
    pub(crate) counters: Counters,
}

/// Compilation counters since startup.
#[derive(Default)]
pub(crate) struct Counters {
    /// Number of child processes started.
    pub(crate) compilations: AtomicU64,
    /// Total wall-clock time of the child processes, in microseconds.
    pub(crate) micros: AtomicU64,
    /// Number of components loaded from the cache.
    pub(crate) found: AtomicU64,
    /// Number of corrupt or incompatible cache files.
    pub(crate) damaged: AtomicU64,
}

/// A compilation failure.
#[derive(Debug, thiserror::Error)]
enum NotCompiled {
    /// The component is invalid or uses a feature that this compiler lacks.
    #[error("the artifact is not a valid component: {0}")]
    Refused(String),
    /// The compilation exceeded a resource limit.
    #[error("the component is too large: compilation took {0}")]
    TooLarge(String),
    /// weir is shutting down.
    #[error("compilation was cancelled because weir is shutting down")]
    GivenUp,
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

impl From<NotCompiled> for OpenError {
    fn from(error: NotCompiled) -> Self {
        Self(error.to_string())
    }
}

impl Compiler {
    pub(crate) fn new(command: ChildCommand, cache: Cache, winch_from: usize) -> Self {
        Self { command, cache, winch_from, counters: Counters::default() }
    }

    /// Returns the best code that is available quickly, and its tier: cached code, otherwise Winch code for a
    /// large component, otherwise Cranelift code. Concurrent calls for the same bytes each compile and write
    /// identical cache files.
    ///
    /// # Errors
    /// Fails if the component is invalid or its compilation exceeds the limits.
    pub(crate) fn first(
        &self,
        runtime: &Runtime,
        bytes: &[u8],
        sha256: &str,
    ) -> Result<(Component, Tier), OpenError> {
        for tier in [Tier::Cranelift, Tier::Winch] {
            if let Some(component) = runtime.engine(tier).and_then(|engine| self.kept(engine, sha256)) {
                return Ok((component, tier));
            }
        }
        if let Some(winch) = runtime.engine(Tier::Winch).filter(|_| bytes.len() >= self.winch_from) {
            match self.compiled(winch, Task::Winch, bytes, sha256, &Ender::default()) {
                Ok(component) => return Ok((component, Tier::Winch)),
                // Cranelift would need even more resources than Winch.
                Err(error @ NotCompiled::TooLarge(_)) => return Err(error.into()),
                // Winch lacks some Cranelift features: garbage collection, tail calls and exceptions.
                Err(error) => {
                    debug!(sha256, %error, "compilation with Winch failed; falling back to Cranelift")
                }
            }
        }
        let component =
            self.compiled(runtime.cranelift(), Task::Cranelift, bytes, sha256, &Ender::default())?;
        Ok((component, Tier::Cranelift))
    }

    /// Returns Cranelift code from the cache or from a background compilation, and removes the cached Winch
    /// code.
    fn best(
        &self,
        runtime: &Runtime,
        bytes: &[u8],
        sha256: &str,
        ender: &Ender,
    ) -> Result<Component, NotCompiled> {
        let engine = runtime.cranelift();
        let component = match self.kept(engine, sha256) {
            Some(component) => component,
            None => self.compiled(engine, Task::Behind, bytes, sha256, ender)?,
        };
        if let Some(winch) = runtime.engine(Tier::Winch) {
            self.cache.remove(&Name::new(sha256, &key_of(winch)));
        }
        Ok(component)
    }

    fn kept(&self, engine: &Engine, sha256: &str) -> Option<Component> {
        let file = self.cache.get(Name::new(sha256, &key_of(engine)))?;
        let component = load(engine, Checked::Kept(file)).map_err(|error| format!("{error:#}"));
        match component {
            Ok(component) => {
                self.counters.found.fetch_add(1, Ordering::Relaxed);
                Some(component)
            }
            Err(reason) => {
                self.counters.damaged.fetch_add(1, Ordering::Relaxed);
                warn!(sha256, reason, "cached code is corrupt or incompatible; recompiling");
                None
            }
        }
    }

    fn compiled(
        &self,
        engine: &Engine,
        task: Task,
        bytes: &[u8],
        sha256: &str,
        ender: &Ender,
    ) -> Result<Component, NotCompiled> {
        let timeout = if task == Task::Behind { BEHIND_TIMEOUT } else { CHILD_TIMEOUT };
        let began = Instant::now();
        let path = self.cache.path(&Name::new(sha256, &key_of(engine)));
        let ended = run(&self.command, task, (bytes, &path), timeout, ender);
        self.counters.compilations.fetch_add(1, Ordering::Relaxed);
        let micros = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.counters.micros.fetch_add(micros, Ordering::Relaxed);
        let ended = ended?;
        let not_kept = frame::content(task.as_str(), &ended.output)
            .ok_or_else(|| NotCompiled::Failed("the compiler process exited without a reply".to_owned()))?;
        if !not_kept.is_empty() {
            // The only consequence is another compilation later.
            warn!(path = %path.display(), error = %String::from_utf8_lossy(not_kept), "failed to cache compiled code");
        }
        self.cache.prune();
        load(engine, Checked::Made(ended.input))
            .map_err(|error| NotCompiled::Failed(format!("the engine rejected the compiled code: {error:#}")))
    }
}

/// Compiled code that weir itself produced.
enum Checked {
    /// The output of a compiler process that has replied and exited.
    Made(File),
    /// A cache file written by a compiler process.
    Kept(Cached),
}

/// Loads compiled code into the engine. It is passed as a file, which the engine maps; a byte slice would be
/// copied page by page.
fn load(engine: &Engine, code: Checked) -> wasmtime::Result<Component> {
    let file = match code {
        Checked::Made(file) => file,
        Checked::Kept(cached) => cached.code()?,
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
fn key_of(engine: &Engine) -> String {
    let mut hasher = DefaultHasher::new();
    (frame::MAGIC, epochs::REVISION, engine.precompile_compatibility_hash()).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Runs the compiler process on a component, with the path at which to cache the code.
fn run(
    command: &ChildCommand,
    task: Task,
    (input, keep_at): (&[u8], &Path),
    timeout: Duration,
    ender: &Ender,
) -> Result<Ended, NotCompiled> {
    let starved_after = (task != Task::Behind).then_some(STARVED_AFTER);
    let errand =
        Errand { task, input, keep_at: Some(keep_at), timeout, starved_after, max_output: MAX_ANSWER };
    // A child inherits the niceness of the thread that spawns it. Lowering the priority here also covers its
    // startup, which takes milliseconds.
    let nicely = || {
        // Best effort: a thread that already has a lower priority keeps it.
        let _ = setpriority_process(None, if task == Task::Behind { BEHIND_NICE } else { CHILD_NICE });
        child::run(command, &errand, ender)
    };
    let ended = thread::scope(|scope| {
        let thread = thread::Builder::new().name("weir-child".into()).spawn_scoped(scope, nicely)?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
    // An unprivileged process cannot raise the priority of a child that is already running.
    .and_then(|ended| match ended.by {
        End::Starved => child::run(command, &Errand { starved_after: None, ..errand }, ender),
        End::Itself | End::Clock | End::Ender => Ok(ended),
    })
    .map_err(|error| NotCompiled::Failed(format!("cannot run the compiler process: {error}")))?;
    match (ended.by, ended.status.code()) {
        (End::Clock | End::Starved, _) => Err(NotCompiled::Failed(format!(
            "the compiler process hung for longer than {} s",
            timeout.as_secs()
        ))),
        (End::Ender, _) => Err(NotCompiled::GivenUp),
        (End::Itself, Some(0)) => Ok(ended),
        (End::Itself, Some(code)) if code == i32::from(REFUSED) => {
            Err(NotCompiled::Refused(sentence(&ended.complaint)))
        }
        (End::Itself, _) => Err(died(ended.status, &ended.complaint)),
    }
}

/// Maps an abnormal exit of the child to an error.
fn died(status: ExitStatus, complaint: &str) -> NotCompiled {
    const SIGABRT: i32 = 6;
    const SIGKILL: i32 = 9;
    const SIGSEGV: i32 = 11;
    const SIGXCPU: i32 = 24;
    match status.signal() {
        Some(SIGXCPU) => NotCompiled::TooLarge(format!("more than {CHILD_CPU_SECONDS} s of CPU time")),
        // A failed allocation causes SIGABRT, and a stack that cannot grow causes SIGSEGV.
        Some(SIGABRT | SIGSEGV) => {
            NotCompiled::TooLarge(format!("more than {} MiB of memory", CHILD_MEMORY >> 20))
        }
        Some(SIGKILL) => NotCompiled::Failed(
            "the compiler process was killed by another process or by the out-of-memory killer".to_owned(),
        ),
        _ if complaint.trim().is_empty() => {
            NotCompiled::Failed(format!("the compiler process ended with {status}"))
        }
        _ => {
            NotCompiled::Failed(format!("the compiler process ended with {status}: {}", sentence(complaint)))
        }
    }
}
