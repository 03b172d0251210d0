//! Probing of native libraries in a child process. A library's constructors and initializer run
//! unconditionally and can crash, hang or exit, which then affects only the child.
//!
//! Each configuration is also tested in a child. weir itself creates an instance only for the first batch, on
//! a thread that a watchdog monitors.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Resource, Signal, getpid, kill_process};

use super::Extension;
use super::library::{Library, Refusal};
use crate::artifact::fields_of;
use crate::child::{self, ChildCommand, End, Ended, Ender, Errand, REFUSED, Task, sentence, signal_of};
use crate::extensions::ClassName;
use crate::filter::{Broke, BrokeKind};
use crate::frame;
use crate::message::Field;

/// Maximum output retained from the child. If a library prints more than this, the reply is lost.
const MAX_OUTPUT: u64 = 1 << 20;

/// Runs in the child: loads the library whose path is on standard input, starts it, reads its description and
/// reports the result.
///
/// # Errors
/// Fails if the input cannot be read or the reply cannot be written.
pub(crate) fn rehearse() -> Result<(), String> {
    let path = told()?;
    let answer = match open(&path) {
        Ok(_) => String::new(),
        Err(Refusal { sentence, report }) => format!("{sentence}\0{}", report.unwrap_or_default()),
    };
    end_with(Task::Library, &answer)
}

/// Runs in the child: reads a library path and a configuration from standard input, creates an instance and
/// reports the fields that it reads.
///
/// # Errors
/// Fails if the input cannot be read or the reply cannot be written.
pub(crate) fn rehearse_configuration() -> Result<(), String> {
    let told = told()?;
    let mut parts = told.splitn(2, |byte| *byte == 0);
    let (path, config) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let config =
        str::from_utf8(config).map_err(|error| format!("the configuration is not valid UTF-8: {error}"))?;
    let answer = match open(path) {
        Ok(extension) => match extension.reads(config) {
            Ok(reads) => format!("{READS}\0{reads}"),
            Err(Broke { kind, reason }) => format!("{kind}\0{reason}"),
        },
        Err(Refusal { sentence, .. }) => {
            format!("{}\0cannot reload the library: {sentence}", BrokeKind::Panic)
        }
    };
    end_with(Task::Configuration, &answer)
}

/// The reply tag for success, sent in place of a failure kind.
const READS: &str = "reads";

fn told() -> Result<Vec<u8>, String> {
    child::limit_self(&[(Resource::Core, 0)])?;
    let mut input = Vec::new();
    io::stdin()
        .lock()
        .read_to_end(&mut input)
        .map_err(|error| format!("cannot read the library path: {error}"))?;
    Ok(input)
}

fn open(path: &[u8]) -> Result<Extension, Refusal> {
    let library = Library::open(Path::new(OsStr::from_bytes(path)))?;
    Extension::open(library).map_err(|error| Refusal::from(error.0))
}

fn end_with(task: Task, answer: &str) -> Result<(), String> {
    child::answer(task, answer.as_bytes())?;
    // Kill the process so that the library's exit handlers do not run.
    kill_process(getpid(), Signal::KILL)
        .map_err(|error| format!("cannot terminate the child process: {error}"))
}

/// Tests a library's configurations in child processes.
#[derive(Clone)]
pub(super) struct Rehearsals {
    pub(super) command: ChildCommand,
    /// Directory for each child's temporary copy of the library.
    pub(super) folder: PathBuf,
    /// The unlinked library file. Locked while it is copied.
    pub(super) file: Arc<Mutex<File>>,
    pub(super) patience: Duration,
}

impl Rehearsals {
    /// Returns the fields that an instance with `config` reads.
    ///
    /// # Errors
    /// Fails if the library rejects the configuration, fails or times out, or the child cannot be started.
    pub(super) fn configure(&self, class: &ClassName, config: &str) -> Result<Vec<Field>, Broke> {
        let not_run = |error: io::Error| Broke {
            kind: BrokeKind::Panic,
            reason: format!("cannot run the child process that tests the configuration: {error}"),
        };
        let copy = self.copy().map_err(not_run)?;
        let input = [copy.as_os_str().as_bytes(), b"\0", config.as_bytes()].concat();
        let errand = Errand {
            task: Task::Configuration,
            input: &input,
            keep_at: None,
            timeout: self.patience,
            starved_after: None,
            max_output: MAX_OUTPUT,
        };
        let ended = child::run(&self.command, &errand, &Ender::default()).map_err(not_run)?;
        let answer = frame::content(Task::Configuration.as_str(), &ended.output).map(String::from_utf8_lossy);
        match answer.as_deref().and_then(|answer| answer.split_once('\0')) {
            Some((READS, reads)) => fields_of(reads),
            Some((how, reason)) => {
                let kind = BrokeKind::ALL.into_iter().find(|kind| kind.as_str() == how);
                Err(Broke { kind: kind.unwrap_or(BrokeKind::BadAnswer), reason: reason.to_owned() })
            }
            None => {
                let kind = if ended.by == End::Clock { BrokeKind::Deadline } else { BrokeKind::Panic };
                let what = What {
                    doing: format!("creating an instance of {class}"),
                    when: "while creating an instance",
                    hint: "its constructor blocks or loops; move slow work to a separate thread, or use a \
                         different configuration",
                };
                Err(Broke { kind, reason: died(&ended, self.patience, &what) })
            }
        }
    }

    fn copy(&self) -> io::Result<tempfile::TempPath> {
        let mut copy = tempfile::Builder::new().suffix(".so").tempfile_in(&self.folder)?;
        let mut file = self.file.lock();
        file.rewind()?;
        io::copy(&mut *file, copy.as_file_mut())?;
        Ok(copy.into_temp_path())
    }
}

/// Loads the library in a child process.
///
/// # Errors
/// Fails if the library is rejected or the child ends without a reply.
pub(super) fn in_child(command: &ChildCommand, path: &Path, patience: Duration) -> Result<(), Refusal> {
    let input = path.as_os_str().as_bytes();
    let errand = Errand {
        task: Task::Library,
        input,
        keep_at: None,
        timeout: patience,
        starved_after: None,
        max_output: MAX_OUTPUT,
    };
    let ended = child::run(command, &errand, &Ender::default())
        .map_err(|error| format!("cannot run the child process that probes the library: {error}"))?;
    match frame::content(Task::Library.as_str(), &ended.output) {
        Some([]) => Ok(()),
        Some(refusal) => {
            let refusal = String::from_utf8_lossy(refusal);
            let (sentence, report) = refusal.split_once('\0').unwrap_or((&refusal, ""));
            let report = (!report.is_empty()).then(|| report.to_owned());
            Err(Refusal { sentence: sentence.to_owned(), report })
        }
        None => {
            let what = What {
                doing: "loading the library".to_owned(),
                when: "while loading",
                hint: "one of its initializers blocks or loops",
            };
            Err(died(&ended, patience, &what).into())
        }
    }
}

/// Phrases that describe a child's task in error messages.
struct What {
    doing: String,
    when: &'static str,
    /// The likely cause of a timeout.
    hint: &'static str,
}

/// Part of every message about a library that terminated its child process, and of no other message.
const CRASH_MARK: &str = "; only a child process of weir was affected";

/// Returns whether an error message reports that a library crashed or exited its child process.
pub(crate) fn is_crash(message: &str) -> bool {
    message.contains(CRASH_MARK)
}

/// Describes a child that ended without a reply.
fn died(ended: &Ended, patience: Duration, What { doing, when, hint }: &What) -> String {
    let said = match sentence(&ended.complaint) {
        said if said.is_empty() => String::new(),
        said => format!("; stderr: {said}"),
    };
    match (ended.by, signal_of(ended.status), ended.status.code()) {
        (End::Clock | End::Starved, ..) => {
            format!("{doing} did not finish within {patience:?}: {hint}{said}")
        }
        (End::Ender, ..) => format!("{doing} was cancelled because weir is shutting down"),
        (End::Itself, Some(signal), _) if ended.status.signal() == Some(Signal::KILL.as_raw()) => {
            format!(
                "the child process was killed {when}, with {signal}; the system may be out of \
                     memory{said}"
            )
        }
        (End::Itself, Some(signal), _) => {
            format!("the library crashed {when}, with {signal}{CRASH_MARK}{said}")
        }
        (End::Itself, None, Some(code)) if code == i32::from(REFUSED) && !said.is_empty() => {
            format!("the child process could not load the library{said}")
        }
        (End::Itself, None, code) => format!(
            "the library exited the process {when}, with exit code {}{CRASH_MARK}{said}",
            code.unwrap_or_default()
        ),
    }
}
