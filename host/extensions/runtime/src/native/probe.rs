//! Probing of native libraries in a child process. A library's constructors and initializer run
//! unconditionally and can crash, hang or exit, which then affects only the child.
//!
//! Each configuration is also tested in a child. weir itself creates an instance only for the first batch, on
//! a thread that a watchdog monitors.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, Signal, getpid, kill_process};
use weir_table::scope::{self, Declarations};
use weir_types::{CallFailure, CallFailureKind, ClassName, Field};

use super::LoadedLibrary;
use super::crash::Suspect;
use super::dependencies::mapped_files;
use super::library::{Library, LibraryRejection, header};
use super::siblings::Originals;
use crate::artifact::calls::invalid_response;
use crate::artifact::{ConfigureError, OpenError, parse_fields};
use crate::subprocess::{
    self, ChildCanceller, ChildCommand, ChildRequest, ChildTask, EXIT_REJECTED, ExitCause, FinishedChild,
    signal_of, summarize,
};

/// Maximum output retained from the child. If a library prints more than this, the reply is lost.
const MAX_OUTPUT_BYTES: usize = 1 << 20;

/// Runs in the child: loads the library whose path is on standard input, starts it, reads its description and
/// reports a rejection, or a zero and the files that have been mapped.
pub(crate) fn probe_library() -> Result<(), String> {
    let (path, before) = (read_input()?, mapped_files());
    let reply = match open(&path) {
        Ok(_) => mapped_files().difference(&before).flat_map(|file| ["\0", file]).collect(),
        Err(LibraryRejection { message, report }) => format!("{message}\0{}", report.unwrap_or_default()),
    };
    reply_and_exit(ChildTask::Library, &reply)
}

/// Runs in the child: reads a library path and a configuration from standard input, creates an instance and
/// reports the tables and fields that it reads.
pub(crate) fn probe_configuration() -> Result<(), String> {
    let input = read_input()?;
    let mut parts = input.splitn(2, |byte| *byte == 0);
    let (path, config) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let config =
        str::from_utf8(config).map_err(|error| format!("the configuration is not valid UTF-8: {error}"))?;
    let reply = match open(path) {
        Ok(extension) => match scope::recording(|| extension.reads(config)) {
            (Ok(reads), tables) => format!("{READS}\0{}\0{reads}", serde_json::json!(tables)),
            (Err(CallFailure { kind, reason, .. }), _) => format!("{kind}\0{reason}"),
        },
        Err(LibraryRejection { message, .. }) => {
            format!("{}\0cannot reload the library: {message}", CallFailureKind::Panic)
        }
    };
    reply_and_exit(ChildTask::Configuration, &reply)
}

/// The reply tag for success, sent in place of a failure kind.
const READS: &str = "reads";

fn read_input() -> Result<Vec<u8>, String> {
    subprocess::limit_self(&[(Resource::Core, 0)])?;
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input).map_err(|error| format!("cannot read the library path: {error}"))?;
    Ok(input)
}

fn open(path: &[u8]) -> Result<LoadedLibrary, LibraryRejection> {
    let library = Library::from_header(header(Path::new(OsStr::from_bytes(path)))?)?;
    Ok(LoadedLibrary::open(library, "", Suspect::new("".as_ref(), std::ptr::null(), Vec::new(), None))?)
}

fn reply_and_exit(task: ChildTask, reply: &str) -> Result<(), String> {
    subprocess::write_reply(task, reply.as_bytes())?;
    // Kill the process so that the library's exit handlers do not run.
    kill_process(getpid(), Signal::KILL)
        .map_err(|error| format!("cannot terminate the child process: {error}"))
}

/// Tests a library's configurations in child processes.
#[derive(Clone)]
pub(super) struct ConfigProbe {
    pub(super) command: ChildCommand,
    /// Directory for each child's temporary copy of the library.
    pub(super) directory: PathBuf,
    pub(super) files: Arc<Originals>,
    pub(super) timeout: Duration,
}

impl ConfigProbe {
    /// Returns the fields that an instance with `config` reads.
    pub(super) fn configure(&self, class: &ClassName, config: &str) -> Result<Vec<Field>, ConfigureError> {
        let spawn_error = |error: io::Error| {
            let reason = format!("cannot run the child process that tests the configuration: {error}");
            CallFailure::new(CallFailureKind::Panic, reason)
        };
        let copy = self.files.copy(&self.directory).map_err(spawn_error)?;
        let input = [copy.library().as_os_str().as_bytes(), b"\0", config.as_bytes()].concat();
        let finished =
            run(&self.command, ChildTask::Configuration, &input, self.timeout).map_err(spawn_error)?;
        let reply = finished.reply(ChildTask::Configuration).map(String::from_utf8_lossy);
        match reply.as_deref().and_then(|reply| reply.split_once('\0')) {
            Some((READS, reads)) => {
                let (tables, fields) = reads.split_once('\0').unwrap_or_default();
                declare_again(tables).map_err(invalid_response)?;
                Ok(parse_fields(fields)?)
            }
            Some((kind_name, reason)) => {
                let kind = CallFailureKind::ALL.into_iter().find(|kind| kind.as_str() == kind_name);
                Err(CallFailure::new(kind.unwrap_or(CallFailureKind::InvalidResponse), reason).into())
            }
            None => {
                let timed_out = finished.cause == ExitCause::TimedOut;
                let kind = if timed_out { CallFailureKind::Deadline } else { CallFailureKind::Panic };
                let phrases = TaskPhrases {
                    action: format!("creating an instance of {class}"),
                    when: "while creating an instance",
                    hint: "its constructor blocks or loops; move slow work to a separate thread, or use a \
                         different configuration",
                };
                let error = describe_exit(&finished, self.timeout, &phrases);
                let crashed = matches!(error, OpenError::Crashed(_));
                Err(ConfigureError { failure: CallFailure::new(kind, error.to_string()), crashed })
            }
        }
    }
}

/// Declares the tables of a child's reply, as the library would have done in this process.
fn declare_again(json: &str) -> Result<(), String> {
    let tables: Declarations = serde_json::from_str(json).map_err(|error| error.to_string())?;
    tables
        .iter()
        .try_for_each(|(name, columns)| scope::declare(name.as_str(), columns.iter().map(String::as_str)))
}

/// Loads the library in a child process, and returns the files that this has mapped.
pub(super) fn probe_in_child(
    command: &ChildCommand,
    path: &Path,
    timeout: Duration,
) -> Result<Vec<PathBuf>, OpenError> {
    let finished =
        run(command, ChildTask::Library, path.as_os_str().as_bytes(), timeout).map_err(|error| {
            OpenError::Rejected(
                format!("cannot run the child process that probes the library: {error}").into(),
            )
        })?;
    match finished.reply(ChildTask::Library) {
        Some(files @ ([] | [0, ..])) => {
            Ok(files.split(|byte| *byte == 0).skip(1).map(|file| OsStr::from_bytes(file).into()).collect())
        }
        Some(rejection) => {
            let rejection = String::from_utf8_lossy(rejection);
            let (message, report) = rejection.split_once('\0').unwrap_or((&rejection, ""));
            let report = (!report.is_empty()).then(|| report.to_owned());
            Err(LibraryRejection { message: message.to_owned(), report }.into())
        }
        None => {
            let phrases = TaskPhrases {
                action: "loading the library".to_owned(),
                when: "while loading",
                hint: "one of its initializers blocks or loops",
            };
            Err(describe_exit(&finished, timeout, &phrases))
        }
    }
}

fn run(
    command: &ChildCommand,
    task: ChildTask,
    input: &[u8],
    timeout: Duration,
) -> io::Result<FinishedChild> {
    let request = ChildRequest {
        task,
        input,
        cache_path: None,
        timeout,
        starved_after: None,
        max_output: MAX_OUTPUT_BYTES,
    };
    subprocess::run(command, &request, &ChildCanceller::default())
}

/// Phrases that describe a child's task in error messages.
struct TaskPhrases {
    action: String,
    when: &'static str,
    /// The likely cause of a timeout.
    hint: &'static str,
}

/// Reassurance in the message about a library that terminated its child process.
const ONLY_CHILD: &str = "; only a child process of weir was affected";

/// Describes a child that ended without a reply.
fn describe_exit(
    finished: &FinishedChild,
    timeout: Duration,
    TaskPhrases { action, when, hint }: &TaskPhrases,
) -> OpenError {
    let stderr = match summarize(&finished.stderr) {
        stderr if stderr.is_empty() => String::new(),
        stderr => format!("; stderr: {stderr}"),
    };
    match (finished.cause, signal_of(finished.status), finished.status.code()) {
        (ExitCause::TimedOut | ExitCause::Starved, ..) => {
            OpenError::Rejected(format!("{action} did not finish within {timeout:?}: {hint}{stderr}").into())
        }
        (ExitCause::Cancelled, ..) => {
            OpenError::Rejected(format!("{action} was cancelled because weir is shutting down").into())
        }
        (ExitCause::Exited, Some(signal), _) if finished.status.signal() == Some(Signal::KILL.as_raw()) => {
            OpenError::Rejected(
                format!(
                    "the child process was killed {when}, with {signal}; the system may be out of \
                     memory{stderr}"
                )
                .into(),
            )
        }
        (ExitCause::Exited, Some(signal), _) => {
            OpenError::Crashed(format!("the library crashed {when}, with {signal}{ONLY_CHILD}{stderr}"))
        }
        (ExitCause::Exited, None, Some(code)) if code == i32::from(EXIT_REJECTED) && !stderr.is_empty() => {
            OpenError::Rejected(format!("the child process could not load the library{stderr}").into())
        }
        (ExitCause::Exited, None, code) => OpenError::Crashed(format!(
            "the library exited the process {when}, with exit code {}{ONLY_CHILD}{stderr}",
            code.unwrap_or_default()
        )),
    }
}
