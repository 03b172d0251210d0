//! Compiled components: made by a child process with limits, kept under the artifact's digest.
//!
//! wasmtime promises nothing of the time and memory that compiling takes, so it happens where both end
//! with a process. Large components are compiled by Winch first, which takes a fifth of the time; the
//! better code of Cranelift follows (`compiled/behind.rs`). What a child hands back is trusted as our own
//! code is: the folder belongs to this user alone (`compiled/cache.rs`), and each file is compared with a
//! digest before it is used.
//!
//! Code has megabytes, and whoever copies those in weir holds up messages for milliseconds. So the child writes it both where
//! weir maps it and where it is kept.

#![expect(
    unsafe_code,
    reason = "takes back code that our own compiler child made, and has a timer in that child"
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

/// Address space of the child. A component of 2.6 MB needed 192 MB.
const CHILD_MEMORY: u64 = 1 << 30;

/// Processor seconds of the child, which has one thread.
const CHILD_CPU_SECONDS: u64 = 60;

/// The active time that a child may use. One that works reaches [`CHILD_CPU_SECONDS`] first, so this ends one that blocks.
const CHILD_TIMEOUT: Duration = Duration::from_secs(120);

/// As above, where nobody waits for it.
const BEHIND_TIMEOUT: Duration = Duration::from_secs(900);

/// The niceness of a child that somebody waits for: a tenth of a busy processor. Under `SCHED_IDLE` others waited longer
/// (bench `neighbour`): the kernel takes a processor that runs such a thread for a free one, and wakes them there.
const CHILD_NICE: i32 = 10;

/// As above, where nobody waits for it: a seventieth.
const BEHIND_NICE: i32 = 19;

/// A child that a caller waits for is restarted at weir's own priority if other work has starved it for this long.
const STARVED_AFTER: Duration = Duration::from_secs(10);

/// The most compiled code that is taken from a child. A component of 13 MB compiles to three times that.
const MAX_COMPILED: u64 = 256 << 20;

/// The most that is read of its answer, which is a sentence.
const MAX_ANSWER: u64 = 16 << 10;

/// The part of a child that compiles: limits itself before it reads a byte of the component, and writes the code over that.
/// Answers why the code is not kept, or nothing.
///
/// # Errors
/// A sentence, when it is no valid component, or none that this compiler can compile.
pub(crate) fn compile(task: Task) -> Result<(), String> {
    child::limit_self(&limits(CHILD_CPU_SECONDS))?;
    give_way_often();
    let mut bytes = Vec::new();
    let file = io::stdin().as_fd().try_clone_to_owned().map(File::from);
    let file = file
        .and_then(|mut file| file.read_to_end(&mut bytes).map(|_| file))
        .map_err(|error| format!("the component cannot be read: {error}"))?;
    let tier = if task == Task::Winch { Tier::Winch } else { Tier::Cranelift };
    let code = code_of(&bytes, tier).map_err(|error| format!("{error:#}"))?;
    if code.len() as u64 > MAX_COMPILED {
        return Err(format!("its code has {} bytes, at most {MAX_COMPILED} are taken", code.len()));
    }
    write_over(file, &code).map_err(|error| format!("its code cannot be written: {error}"))?;
    let not_kept = std::env::var_os(KEEP_AT).and_then(|path| cache::put(path.as_ref(), &code).err());
    child::answer(task, not_kept.map(|error| error.to_string()).unwrap_or_default().as_bytes())
}

/// Has this process [`give_way`] every [`BETWEEN_TIMED_OFFERS`] until its end: a compiler has no other place to do so. Without it, a
/// quarter of the messages beside a compiler that has just begun waited for milliseconds.
fn give_way_often() {
    extern "C" fn on_alarm(_: libc::c_int) {
        give_way();
    }
    let every = libc::timeval { tv_sec: 0, tv_usec: BETWEEN_TIMED_OFFERS.subsec_micros().into() };
    let timer = libc::itimerval { it_interval: every, it_value: every };
    // SAFETY: `give_way` is fit for a signal handler, and nothing else in a compiler's process calls it or uses SIGALRM; calls
    // that are interrupted go on. `timer` outlives the call, and the one before is not asked for. Neither call fails with these values.
    unsafe {
        libc::signal(libc::SIGALRM, on_alarm as *const () as libc::sighandler_t);
        libc::setitimer(libc::ITIMER_REAL, &raw const timer, std::ptr::null_mut());
    }
}

/// In pieces: a signal waits for the end of a write.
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
        // Its error is the one that people read: with offsets into the bytes that they have.
        Tier::Cranelift => engine.precompile_component(component).err().unwrap_or(error),
        Tier::Winch => error,
    })
}

/// The limits of a child that may work for so many seconds.
fn limits(cpu_seconds: u64) -> [(Resource, u64); 4] {
    let file = MAX_COMPILED + frame::HEADER as u64;
    [(Resource::As, CHILD_MEMORY), (Resource::Cpu, cpu_seconds), (Resource::Core, 0), (Resource::Fsize, file)]
}

/// Compiles components, or finds them compiled.
pub(crate) struct Compiler {
    command: ChildCommand,
    cache: Cache,
    /// Components of this many bytes and more are compiled by Winch first.
    winch_from: usize,
    pub(crate) counters: Counters,
}

/// What compiling has cost since the start.
#[derive(Default)]
pub(crate) struct Counters {
    /// Children started.
    pub(crate) compilations: AtomicU64,
    /// Time that they took by the clock, in microseconds.
    pub(crate) micros: AtomicU64,
    /// Components that were found compiled.
    pub(crate) found: AtomicU64,
    /// Files of compiled code that were damaged or foreign.
    pub(crate) damaged: AtomicU64,
}

/// Why there is no compiled code.
#[derive(Debug, thiserror::Error)]
enum NotCompiled {
    /// It is no component, or has what this compiler cannot compile.
    #[error("it is not a valid component: {0}")]
    Refused(String),
    /// It takes more than the limits.
    #[error("it is too large: compiling it took {0}")]
    TooLarge(String),
    /// Weir is stopping.
    #[error("compiling it was given up, as weir is stopping")]
    GivenUp,
    /// Anything else.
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

    /// The best code of these bytes that there is at once, and by whom: what is kept, else Winch's for a
    /// large component, else Cranelift's. Two at once for the same bytes both compile; one's file replaces
    /// the other's, which is equal.
    ///
    /// # Errors
    /// When the bytes are no valid component, or compiling them takes more than the limits.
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
                // What takes Winch too long takes Cranelift longer.
                Err(error @ NotCompiled::TooLarge(_)) => return Err(error.into()),
                // It lacks some of what Cranelift has: garbage collection, tail calls, exceptions.
                Err(error) => debug!(sha256, %error, "not compiled by Winch; Cranelift is next"),
            }
        }
        let component =
            self.compiled(runtime.cranelift(), Task::Cranelift, bytes, sha256, &Ender::default())?;
        Ok((component, Tier::Cranelift))
    }

    /// The code of Cranelift, kept or made behind; Winch's, if kept, is let go then.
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
                warn!(sha256, reason, "compiled code is damaged or foreign; compiling again");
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
            .ok_or_else(|| NotCompiled::Failed("the compiler ended without an answer".to_owned()))?;
        if !not_kept.is_empty() {
            // That costs a compilation later, and no more.
            warn!(path = %path.display(), error = %String::from_utf8_lossy(not_kept), "compiled code not kept");
        }
        self.cache.prune();
        load(engine, Checked::Made(ended.input)).map_err(|error| {
            NotCompiled::Failed(format!("its compiled code was not taken by the engine: {error:#}"))
        })
    }
}

/// Code that is known to be ours.
enum Checked {
    /// What a compiler child of ours has left, which has answered and ended.
    Made(File),
    /// What such a child has kept.
    Kept(Cached),
}

/// Makes compiled code callable. The engine maps a file, where it would copy bytes into pages that it has to touch one by one.
fn load(engine: &Engine, code: Checked) -> wasmtime::Result<Component> {
    let file = match code {
        Checked::Made(file) => file,
        Checked::Kept(cached) => cached.code()?,
    };
    // SAFETY: `Checked` is what a process of our own image wrote to a file without a name before it ended, or
    // into a folder of this user alone (`cache.rs` checks owner and mode, of the file too), with its
    // digest compared. `file` is one that nobody else has, so it stays as it is. wasmtime itself checks
    // version and settings.
    #[expect(clippy::disallowed_methods, reason = "this is the one place that may")]
    unsafe {
        Component::deserialize_file(engine, format!("/proc/self/fd/{}", file.as_raw_fd()))
    }
}

/// What an engine's code is kept under: changes with its version and settings, and with the processor's
/// features, with the form of its file, and with the checks that are put into it.
fn key_of(engine: &Engine) -> String {
    let mut hasher = DefaultHasher::new();
    (frame::MAGIC, epochs::REVISION, engine.precompile_compatibility_hash()).hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Starts the compiler, hands it a component, and says where to keep its code.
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
    // A child is as nice as the thread that starts it: so it is from its first instruction, and its start takes milliseconds.
    let nicely = || {
        // A courtesy: who is nicer already stays so.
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
    .map_err(|error| NotCompiled::Failed(format!("the compiler cannot be run: {error}")))?;
    match (ended.by, ended.status.code()) {
        (End::Clock | End::Starved, _) => Err(NotCompiled::Failed(format!(
            "the compiler was stuck for longer than {} s",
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

/// What a child's end without an answer means.
fn died(status: ExitStatus, complaint: &str) -> NotCompiled {
    const SIGABRT: i32 = 6;
    const SIGKILL: i32 = 9;
    const SIGSEGV: i32 = 11;
    const SIGXCPU: i32 = 24;
    match status.signal() {
        Some(SIGXCPU) => NotCompiled::TooLarge(format!("more than {CHILD_CPU_SECONDS} s of processor time")),
        // What cannot be allocated ends in SIGABRT, a stack that cannot grow in SIGSEGV.
        Some(SIGABRT | SIGSEGV) => {
            NotCompiled::TooLarge(format!("more than {} MiB of memory", CHILD_MEMORY >> 20))
        }
        Some(SIGKILL) => NotCompiled::Failed(
            "the compiler was killed: by somebody, or by a system that has run out of memory".to_owned(),
        ),
        _ if complaint.trim().is_empty() => NotCompiled::Failed(format!("the compiler ended with {status}")),
        _ => NotCompiled::Failed(format!("the compiler ended with {status}: {}", sentence(complaint))),
    }
}
