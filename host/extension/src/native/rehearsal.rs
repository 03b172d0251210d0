//! A library's first opening, in a child of weir: its constructors and its initialiser run whatever it is,
//! and may crash, hang or end the process. Then that was a child.
//!
//! Whether it takes a configuration is found out there, too. In weir itself an instance is made for the first batch
//! alone, on a thread that is watched.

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

/// The most that a library may print in the child before what it is refused for is not found any more.
const MAX_OUTPUT: u64 = 1 << 20;

/// The child's part: opens the library whose path stands on standard input, starts it, asks it what it is,
/// and says how that went.
///
/// # Errors
/// When it cannot be asked or answered.
pub(crate) fn rehearse() -> Result<(), String> {
    let path = told()?;
    let answer = match open(&path) {
        Ok(_) => String::new(),
        Err(Refusal { sentence, report }) => format!("{sentence}\0{}", report.unwrap_or_default()),
    };
    end_with(Task::Library, &answer)
}

/// The child's part: opens the library whose path stands on standard input, makes an instance with the configuration
/// that stands behind it, and says what that reads.
///
/// # Errors
/// When it cannot be asked or answered.
pub(crate) fn rehearse_configuration() -> Result<(), String> {
    let told = told()?;
    let mut parts = told.splitn(2, |byte| *byte == 0);
    let (path, config) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let config = str::from_utf8(config).map_err(|error| format!("no configuration: {error}"))?;
    let answer = match open(path) {
        Ok(extension) => match extension.reads(config) {
            Ok(reads) => format!("{READS}\0{reads}"),
            Err(Broke { kind, reason }) => format!("{kind}\0{reason}"),
        },
        Err(Refusal { sentence, .. }) => {
            format!("{}\0it cannot be opened again: {sentence}", BrokeKind::Panic)
        }
    };
    end_with(Task::Configuration, &answer)
}

/// What is answered in place of how it broke, if it did not.
const READS: &str = "reads";

fn told() -> Result<Vec<u8>, String> {
    child::limit_self(&[(Resource::Core, 0)])?;
    let mut told = Vec::new();
    io::stdin().lock().read_to_end(&mut told).map_err(|error| format!("no path: {error}"))?;
    Ok(told)
}

fn open(path: &[u8]) -> Result<Extension, Refusal> {
    let library = Library::open(Path::new(OsStr::from_bytes(path)))?;
    Extension::open(library).map_err(|error| Refusal::from(error.0))
}

fn end_with(task: Task, answer: &str) -> Result<(), String> {
    child::answer(task, answer.as_bytes())?;
    // Nothing more of the library is to run: what it does at a process's end is not what was asked.
    kill_process(getpid(), Signal::KILL).map_err(|error| format!("the child cannot end: {error}"))
}

/// What children need who are given a library's configurations first.
#[derive(Clone)]
pub(super) struct Rehearsals {
    pub(super) command: ChildCommand,
    /// Where each child's copy lies while it runs.
    pub(super) folder: PathBuf,
    /// The library's own file, which has no name any more. Locked while it is copied.
    pub(super) file: Arc<Mutex<File>>,
    pub(super) patience: Duration,
}

impl Rehearsals {
    /// The fields that an instance with this configuration reads.
    ///
    /// # Errors
    /// When the library refuses it, breaks, or does not come back in time; or no child can be run.
    pub(super) fn configure(&self, class: &ClassName, config: &str) -> Result<Vec<Field>, Broke> {
        let not_run = |error: io::Error| Broke {
            kind: BrokeKind::Panic,
            reason: format!("the child that is to be given it first cannot be run: {error}"),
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
                    doing: format!("making an instance of {class}"),
                    when: "as an instance was made",
                    hint: "its constructor waits or loops; let it do what takes long on a thread of its own, or \
                           give it another configuration",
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

/// Has a child open the library.
///
/// # Errors
/// When it is refused, or the child ended otherwise.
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
        .map_err(|error| format!("the child that is to open it first cannot be run: {error}"))?;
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
                doing: "opening it".to_owned(),
                when: "as it was opened",
                hint: "an initialiser of it waits or loops",
            };
            Err(died(&ended, patience, &what).into())
        }
    }
}

/// What a child was at, for sentences.
struct What {
    doing: String,
    when: &'static str,
    /// Why it may not come to an end.
    hint: &'static str,
}

/// Part of every message about a library that ended its child process, and of no other.
const CRASH_MARK: &str = "; that was a child of weir";

/// Whether an error message reports that a library crashed or ended its child process.
pub(crate) fn is_crash(message: &str) -> bool {
    message.contains(CRASH_MARK)
}

/// What a child's end without an answer means.
fn died(ended: &Ended, patience: Duration, What { doing, when, hint }: &What) -> String {
    let said = match sentence(&ended.complaint) {
        said if said.is_empty() => String::new(),
        said => format!("; it said: {said}"),
    };
    match (ended.by, signal_of(ended.status), ended.status.code()) {
        (End::Clock | End::Starved, ..) => {
            format!("{doing} did not end within {patience:?}: {hint}{said}")
        }
        (End::Ender, ..) => format!("{doing} was given up, as weir is stopping"),
        (End::Itself, Some(signal), _) if ended.status.signal() == Some(Signal::KILL.as_raw()) => {
            format!(
                "the child process was killed {when}, with {signal}; the system may be out of memory{said}"
            )
        }
        (End::Itself, Some(signal), _) => {
            format!("it crashed {when}, with {signal}{CRASH_MARK}{said}")
        }
        (End::Itself, None, Some(code)) if code == i32::from(REFUSED) && !said.is_empty() => {
            format!("a child of weir could not open it{said}")
        }
        (End::Itself, None, code) => format!(
            "it ended the process {when}, with exit code {}{CRASH_MARK}{said}",
            code.unwrap_or_default()
        ),
    }
}
