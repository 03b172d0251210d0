//! Child processes that isolate risky work: compiling a component, loading a native library for the first
//! time, and testing a configuration on it.
//!
//! A child runs the weir executable and reads its task from an environment variable. Its standard input is an
//! in-memory file, which it may overwrite. It replies with a checksummed frame on standard output. The tasks
//! are implemented in `compiled/` and `native/`.

use std::any::Any;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::retry_on_intr;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitId, WaitIdOptions, getrlimit, kill_process, kill_process_group,
    setrlimit, waitid,
};
use tracing::debug;
use weir_types::clock::{Monitor, MonitorTarget};
use weir_types::yielding_chunks;

use crate::checksummed_frame;

#[cfg(test)]
pub(crate) mod tests;

/// Environment variable that marks a process as a child and names its task.
pub const CHILD_TASK_ENV: &str = "WEIR_CHILD";

/// Environment variable with the path at which the child caches its output.
pub(crate) const CACHE_PATH_ENV: &str = "WEIR_CHILD_KEEPS_AT";

/// Exit code of a child that rejects its input. The reason is on standard error.
pub(crate) const EXIT_REJECTED: u8 = 3;

/// Maximum number of bytes retained from a child's standard error.
const MAX_STDERR_BYTES: usize = 16 << 10;

/// How long to keep reading a child's output after it exits. Its own output is already in the pipe, but a
/// descendant that left the process group can hold the pipe open indefinitely.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval for sampling the active time of a child or of its output reader thread.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// A child is starved if its active time is less than its lifetime divided by this number.
const STARVED_RATIO: u32 = 10;

/// Command that starts a child process. It runs the current executable, which must first call
/// [`run_child_task`](crate::run_child_task).
///
/// weir executes a child's output as native code. The fields are therefore private, so that no other module
/// can substitute a different program.
#[derive(Clone, Debug)]
pub struct ChildCommand {
    program: PathBuf,
    args: Vec<String>,
}

impl ChildCommand {
    /// Returns the command that runs the current executable with the argument `child`.
    pub fn this_program() -> Self {
        // This link refers to the running image even after an upgrade has replaced the file.
        let running = PathBuf::from("/proc/self/exe");
        let program = match std::env::current_exe() {
            Ok(exe) if !running.exists() => exe,
            _ => running,
        };
        Self { program, args: vec!["child".into()] }
    }

    /// Returns the command that runs the named test of the current test binary.
    pub fn this_test(test: &str) -> Self {
        Self {
            args: ["--exact", test, "--nocapture", "--include-ignored"].map(String::from).to_vec(),
            ..Self::this_program()
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChildTask {
    /// Compile a component with Winch while a caller waits.
    Winch,
    /// Compile a component with Cranelift while a caller waits.
    Cranelift,
    /// Compile a component with Cranelift in the background while its Winch code runs.
    TierUp,
    /// Load a native library.
    Library,
    /// Test a configuration on a native library.
    Configuration,
}

impl ChildTask {
    pub(crate) const ALL: [Self; 5] =
        [Self::Winch, Self::Cranelift, Self::TierUp, Self::Library, Self::Configuration];

    /// Returns the value of the environment variable, which is also the label of the child's reply frame.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Winch => "winch",
            Self::Cranelift => "cranelift",
            Self::TierUp => "behind",
            Self::Library => "library",
            Self::Configuration => "configuration",
        }
    }

    /// Returns whether the task runs code from a native library.
    fn is_native(self) -> bool {
        matches!(self, Self::Library | Self::Configuration)
    }
}

/// Sets resource limits for this process. An existing lower limit is not raised.
pub(crate) fn limit_self(limits: &[(Resource, u64)]) -> Result<(), String> {
    for (resource, max) in limits {
        // Linux checks the hard CPU limit first and sends SIGKILL. Set it higher so that the parent sees
        // SIGXCPU, which has no other cause.
        let hard = if *resource == Resource::Cpu { max + 1 } else { *max };
        let Rlimit { current, maximum } = getrlimit(*resource);
        let lower = |set: Option<u64>, new: u64| Some(set.map_or(new, |set| set.min(new)));
        let limit = Rlimit { current: lower(current, *max), maximum: lower(maximum, hard) };
        setrlimit(*resource, limit)
            .map_err(|error| format!("cannot set resource limits for the child process: {error}"))?;
    }
    Ok(())
}

/// Writes the reply frame to the parent.
pub(crate) fn write_reply(task: ChildTask, content: &[u8]) -> Result<(), String> {
    let mut stdout = io::stdout().lock();
    let header = checksummed_frame::header(task.as_str(), content);
    let written =
        stdout.write_all(&header).and_then(|()| stdout.write_all(content)).and_then(|()| stdout.flush());
    written.map_err(|error| format!("cannot write the reply to the parent process: {error}"))
}

pub(crate) struct FinishedChild {
    /// The input file, which the child may have overwritten.
    pub(crate) input: File,
    /// Standard output, truncated to the requested limit.
    pub(crate) output: Vec<u8>,
    pub(crate) stderr: String,
    pub(crate) status: ExitStatus,
    pub(crate) cause: ExitCause,
}

impl FinishedChild {
    /// Returns what the child passed to [`write_reply`], if anything.
    pub(crate) fn reply(&self, task: ChildTask) -> Option<&[u8]> {
        checksummed_frame::content(task.as_str(), &self.output)
    }
}

/// The reason why a child ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExitCause {
    /// The child exited or hit one of its resource limits.
    Exited,
    /// The child exceeded its timeout.
    TimedOut,
    /// The child got almost no CPU time; see [`ChildRequest::starved_after`].
    Starved,
    /// [`ChildCanceller::cancel`] was called, or the owner of the work was dropped.
    Cancelled,
}

/// Cancels the running child and all later ones from another thread.
#[derive(Default)]
pub(crate) struct ChildCanceller {
    state: Mutex<(bool, Option<mpsc::Sender<ExitCause>>)>,
    /// See [`ChildCanceller::set_owner`].
    owner: Mutex<Option<Weak<dyn Any + Send + Sync>>>,
}

impl ChildCanceller {
    /// Kills the running child, if any, and cancels all later ones.
    pub(crate) fn cancel(&self) {
        let mut state = self.state.lock();
        state.0 = true;
        if let Some(running) = state.1.take() {
            // The send fails only if the child has already exited.
            let _ = running.send(ExitCause::Cancelled);
        }
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.state.lock().0
    }

    /// Ties children to `owner`: a running child is killed within a second after the owner is dropped.
    pub(crate) fn set_owner(&self, owner: Weak<dyn Any + Send + Sync>) {
        *self.owner.lock() = Some(owner);
    }

    /// Waits until the child exits or has to be killed, and returns the cause.
    fn wait(&self, exits: &Receiver<ExitCause>, child: u32, request: &ChildRequest<'_>) -> ExitCause {
        let (start, mut monitor) = (Instant::now(), Monitor::start(MonitorTarget::Process(child)));
        loop {
            if let Ok(cause) = exits.recv_timeout(SAMPLE_INTERVAL) {
                return cause;
            }
            if self.owner.lock().as_ref().is_some_and(|owner| owner.strong_count() == 0) {
                return ExitCause::Cancelled;
            }
            let (active, lifetime) = (monitor.sample(), start.elapsed());
            if active >= request.timeout {
                return ExitCause::TimedOut;
            }
            if request
                .starved_after
                .is_some_and(|after| lifetime >= after && active < lifetime / STARVED_RATIO)
            {
                return ExitCause::Starved;
            }
        }
    }

    /// Connects the running child. Returns `false` if children are already cancelled.
    fn attach(&self, running: mpsc::Sender<ExitCause>) -> bool {
        let mut state = self.state.lock();
        state.1 = (!state.0).then_some(running);
        !state.0
    }
}

pub(crate) struct ChildRequest<'a> {
    pub(crate) task: ChildTask,
    pub(crate) input: &'a [u8],
    /// Path at which the child caches its output, if any.
    pub(crate) cache_path: Option<&'a Path>,
    /// Limit on the child's active time, which excludes waiting for a CPU.
    pub(crate) timeout: Duration,
    /// Wall-clock time after which a starved child is killed.
    pub(crate) starved_after: Option<Duration>,
    /// Maximum number of bytes retained from standard output.
    pub(crate) max_output: usize,
}

/// Starts a child with the given input and waits for it to end.
pub(crate) fn run(
    command: &ChildCommand,
    request: &ChildRequest<'_>,
    canceller: &ChildCanceller,
) -> io::Result<FinishedChild> {
    let mut input = memory_file()?;
    yielding_chunks(request.input).try_for_each(|chunk| input.write_all(chunk))?;
    input.rewind()?;
    let mut child = Command::new(&command.program);
    child.args(&command.args);
    if !request.task.is_native() {
        // A compiler needs only what starts the program. A library must see the same environment as in weir.
        child.env_clear().envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"));
        // In a program that uses glibc's allocator, each thread would reserve 64 MiB of the limited address space.
        child.env("MALLOC_ARENA_MAX", "2");
    }
    let mut child = child
        .env(CHILD_TASK_ENV, request.task.as_str())
        .envs(request.cache_path.map(|path| (CACHE_PATH_ENV, path)))
        // By default mimalloc reserves 1 GiB at a time, which is a child's entire address space. The value is
        // in KiB.
        .env("MIMALLOC_ARENA_RESERVE", "65536")
        .stdin(input.try_clone()?)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // A separate process group lets weir kill the child's descendants too.
        .process_group(0)
        .spawn()?;
    supervise(&mut child, input, request, canceller)
}

/// Creates an empty anonymous in-memory file.
pub(crate) fn memory_file() -> io::Result<File> {
    Ok(memfd_create("weir", MemfdFlags::CLOEXEC)?.into())
}

/// Reads the child's output while waiting for it to exit. Doing these in sequence would deadlock on a full
/// pipe.
fn supervise(
    child: &mut Child,
    input: File,
    request: &ChildRequest<'_>,
    canceller: &ChildCanceller,
) -> io::Result<FinishedChild> {
    let output = OutputReader::start(child.stdout.take().expect("stdout is piped"), request.max_output)?;
    let stderr = OutputReader::start(child.stderr.take().expect("stderr is piped"), MAX_STDERR_BYTES)?;
    let (id, pid) = (child.id(), Pid::from_child(child));
    let (ended, end) = mpsc::channel();
    let attached = canceller.attach(ended.clone());
    let cause = std::thread::scope(|scope| {
        let watch = scope.spawn(move || {
            // Do not reap the child yet, so that its pid cannot be reused before the kill below.
            let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let seen = retry_on_intr(|| waitid(WaitId::Pid(pid), options));
            // The receiver is gone if the timeout expired first.
            let _ = ended.send(ExitCause::Exited);
            seen
        });
        let cause = if attached { canceller.wait(&end, id, request) } else { ExitCause::Cancelled };
        if cause != ExitCause::Exited {
            kill(pid);
        }
        watch
            .join()
            .map_err(|_panic| io::Error::other("the thread waiting for the child process panicked"))??;
        Ok::<_, io::Error>(cause)
    })?;
    // Kill any descendants that the child left running.
    kill(pid);
    let status = child.wait()?;
    Ok(FinishedChild {
        input,
        output: output.finish(),
        stderr: String::from_utf8_lossy(&stderr.finish()).into_owned(),
        status,
        cause,
    })
}

/// Kills an unreaped child and its process group. Both are needed, because the child may have left the group.
fn kill(child: Pid) {
    for killed in [kill_process(child, Signal::KILL), kill_process_group(child, Signal::KILL)] {
        if let Err(error) = killed {
            debug!(%error, "child process exited before it could be killed");
        }
    }
}

/// A thread that collects the output of a pipe.
struct OutputReader {
    buffer: Arc<Mutex<Vec<u8>>>,
    /// Receives the reader thread's identity, and disconnects when that thread exits.
    reader: Receiver<MonitorTarget>,
}

impl OutputReader {
    /// Starts reading to end of file and retains the first `limit` bytes. If reading stopped earlier, the
    /// writer would block forever.
    fn start(pipe: impl Read + Send + 'static, limit: usize) -> io::Result<Self> {
        let buffer = Arc::default();
        let (running, reader) = mpsc::channel();
        let into = Arc::downgrade(&buffer);
        std::thread::Builder::new().name("child-output".into()).spawn(move || {
            // The receiver is gone if the reader was abandoned.
            let _ = running.send(MonitorTarget::this_thread());
            // The frame checksum decides whether output read before an error is usable.
            if let Err(error) = drain(pipe, limit, &into) {
                debug!(%error, "cannot read the output of a child process");
            }
        })?;
        Ok(Self { buffer, reader })
    }

    /// Returns the output read up to end of file, or within [`DRAIN_TIMEOUT`] of the thread's active time. An
    /// abandoned thread exits and closes the pipe on the next write to it.
    fn finish(self) -> Vec<u8> {
        if let Ok(thread) = self.reader.recv() {
            let mut monitor = Monitor::start(thread);
            while let Err(RecvTimeoutError::Timeout) = self.reader.recv_timeout(SAMPLE_INTERVAL) {
                if monitor.sample() >= DRAIN_TIMEOUT {
                    debug!("a descendant of the child process is holding its output open");
                    break;
                }
            }
        }
        std::mem::take(&mut *self.buffer.lock())
    }
}

fn drain(mut pipe: impl Read, limit: usize, into: &Weak<Mutex<Vec<u8>>>) -> io::Result<()> {
    let mut chunk = vec![0; 64 << 10];
    loop {
        let read = match pipe.read(&mut chunk) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            read => read?,
        };
        let Some(buffer) = into.upgrade().filter(|_| read > 0) else { return Ok(()) };
        let mut buffer = buffer.lock();
        let remaining = limit - buffer.len();
        buffer.extend_from_slice(&chunk[..read.min(remaining)]);
    }
}

/// Returns the number and name of the terminating signal, for error messages.
pub(crate) fn signal_of(status: ExitStatus) -> Option<String> {
    const NAMES: [(i32, &str); 8] = [
        (4, "SIGILL"),
        (6, "SIGABRT"),
        (7, "SIGBUS"),
        (8, "SIGFPE"),
        (9, "SIGKILL"),
        (11, "SIGSEGV"),
        (13, "SIGPIPE"),
        (15, "SIGTERM"),
    ];
    let signal = status.signal()?;
    let known = NAMES.iter().find(|(number, _)| *number == signal);
    Some(known.map_or_else(|| format!("signal {signal}"), |(_, name)| format!("signal {signal} ({name})")))
}

/// Collapses untrusted text to a single line of at most 300 characters.
pub(crate) fn summarize(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().take(300).collect()
}
