//! Crashes of native libraries. A signal handler writes a note that names the library, and the next process reads it.
//!
//! A library is blamed only if the faulting thread was in a call to it, or has its code or that of its dependencies on
//! the stack, as a thread that they have started does. SIGKILL and a power failure run no handler, and so leave no note.

#![expect(unsafe_code, reason = "handles fatal signals")]

use std::cell::Cell;
use std::ffi::{CStr, CString, OsStr, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::{fs, io, iter, mem, ptr};

use parking_lot::Mutex;
use weir_files::if_found;

use crate::guest_log::LogContext;

const SIGNALS: [(c_int, &str); 5] = [
    (libc::SIGSEGV, "a segmentation fault or stack overflow (SIGSEGV)"),
    (libc::SIGBUS, "a bus error (SIGBUS)"),
    (libc::SIGILL, "an illegal instruction (SIGILL)"),
    (libc::SIGFPE, "an arithmetic fault (SIGFPE)"),
    (libc::SIGABRT, "an abort (SIGABRT)"),
];

/// The actions that the handler has replaced, in the order of [`SIGNALS`].
static PREVIOUS: OnceLock<[libc::sigaction; SIGNALS.len()]> = OnceLock::new();

/// The process that records crashes. A child that a library forks inherits the handlers.
static PROCESS: AtomicU32 = AtomicU32::new(0);

/// The start of the list of all libraries, which a handler can read without a lock.
static FIRST: OnceLock<&'static Suspect> = OnceLock::new();

thread_local! {
    /// The library that this thread is calling, and the text of its [`LogContext`].
    static RUNNING: Cell<Option<(&'static Suspect, *const str)>> = const { Cell::new(None) };
}

/// A loaded library, as the handler needs it. Like the library, it is never freed.
pub(super) struct Suspect {
    /// The path of its note, which has one line for each crash.
    note: CString,
    /// The address at which it is mapped.
    base: usize,
    /// The file names of the libraries that weir holds for it.
    dependencies: Vec<PathBuf>,
    /// The last line of the note.
    crash: Mutex<Option<String>>,
    next: OnceLock<&'static Suspect>,
}

/// Marks the thread as calling a library until it is dropped.
pub(super) struct Running(Option<(&'static Suspect, *const str)>);

impl Drop for Running {
    #[inline]
    fn drop(&mut self) {
        RUNNING.set(self.0);
    }
}

/// Returns the crashes that a note records, oldest first.
pub(super) fn read_note(note: &Path) -> io::Result<Vec<String>> {
    let text = if_found(fs::read(note))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&text).lines().map(str::to_owned).collect())
}

impl Suspect {
    /// Adds the library that contains `address`. `crash` is from its note.
    pub(super) fn new(
        note: &Path,
        address: *const c_void,
        dependencies: Vec<PathBuf>,
        crash: Option<String>,
    ) -> &'static Self {
        let note = CString::new(note.as_os_str().as_bytes()).unwrap_or_default();
        let new = Self {
            note,
            base: object_at(address).0,
            dependencies,
            crash: Mutex::new(crash),
            next: OnceLock::new(),
        };
        let new: &'static Self = Box::leak(Box::new(new));
        let mut link = &FIRST;
        while link.set(new).is_err() {
            link = &link.wait().next;
        }
        new
    }

    /// Marks a call that concerns no message.
    pub(super) fn enter(&'static self) -> Running {
        Running(RUNNING.replace(Some((self, ""))))
    }

    /// Marks a call on the messages that the thread's log context describes. That does not change during a call.
    #[inline]
    pub(super) fn enter_batch(&'static self) -> Running {
        Running(RUNNING.replace(Some((self, LogContext::current_text()))))
    }

    pub(super) fn crash(&self) -> Option<String> {
        self.crash.lock().clone()
    }

    pub(super) fn clear_crash(&self) -> io::Result<()> {
        let mut crash = self.crash.lock();
        if_found(fs::remove_file(OsStr::from_bytes(self.note.as_bytes())))?;
        *crash = None;
        Ok(())
    }

    /// Appends a line to the note. It allocates nothing and takes no lock.
    fn blame(&self, cause: &str, about: &str) {
        // An overflowing stack raises two signals, and several threads can crash at once.
        static HAS_BLAMED: AtomicBool = AtomicBool::new(false);
        static HAS_WRITTEN: AtomicBool = AtomicBool::new(false);
        if HAS_BLAMED.swap(true, Ordering::Relaxed) {
            if !HAS_WRITTEN.load(Ordering::Relaxed) {
                // SAFETY: `sleep` has no precondition. Returning would end the process before the note exists.
                unsafe { libc::sleep(1) };
            }
            return;
        }
        let line = [cause, if about.is_empty() { "" } else { " while it evaluated " }, about, "\n"];
        // SAFETY: The path ends in a zero, and each buffer has the given length. Both functions are async-signal-safe.
        unsafe {
            let file = libc::open(self.note.as_ptr(), libc::O_WRONLY | libc::O_CREAT | libc::O_APPEND, 0o600);
            let log = iter::once("weir: a native library is ending the process with ").chain(line);
            let parts =
                line.into_iter().map(|part| (file, part)).chain(log.map(|part| (libc::STDERR_FILENO, part)));
            parts.for_each(|(to, part)| _ = libc::write(to, part.as_ptr().cast(), part.len()));
        }
        HAS_WRITTEN.store(true, Ordering::Relaxed);
    }
}

/// Returns the address at which the object that contains `address` is mapped, or zero, and its file name.
fn object_at(address: *const c_void) -> (usize, Option<&'static OsStr>) {
    // SAFETY: `Dl_info` has only pointers, which may be null. `dladdr` does not dereference the address, and gives a path
    // that ends in a zero and lives as long as the object.
    unsafe {
        let mut info: libc::Dl_info = mem::zeroed();
        libc::dladdr(address, &raw mut info);
        let path =
            (!info.dli_fname.is_null()).then(|| OsStr::from_bytes(CStr::from_ptr(info.dli_fname).to_bytes()));
        (info.dli_fbase.addr(), path.and_then(|path| Path::new(path).file_name()))
    }
}

/// Returns the innermost library on this thread's stack, or else the newest that needs a dependency which is there.
fn on_stack() -> Option<&'static Suspect> {
    let mut frames = [ptr::null_mut(); 32];
    // SAFETY: The buffer has the given length.
    let count = unsafe { libc::backtrace(frames.as_mut_ptr(), 32) };
    let libraries = || iter::successors(FIRST.get(), |it| it.next.get()).copied();
    let frames = frames.get(..usize::try_from(count).ok()?)?;
    let objects = || frames.iter().map(|frame| object_at(*frame)).filter(|(base, _)| *base != 0);
    let needing = |name: &OsStr| libraries().filter(|it| it.dependencies.iter().any(|it| it == name)).last();
    let own = objects().find_map(|(base, _)| libraries().find(|it| it.base == base));
    own.or_else(|| objects().find_map(|(_, name)| needing(name?)))
}

fn blame_this_thread(cause: &str) {
    if std::process::id() != PROCESS.load(Ordering::Relaxed) {
        return;
    }
    if let Some((suspect, about)) = RUNNING.get() {
        // SAFETY: The text is static, or the thread's log context keeps it alive until the call has returned.
        suspect.blame(cause, unsafe { &*about });
    } else if FIRST.get().is_some() {
        // SAFETY: `alarm` has no precondition. It ends the process if unwinding waits for a lock that is never released.
        unsafe { libc::alarm(5) };
        on_stack().inspect(|suspect| suspect.blame(cause, ""));
    }
}

extern "C" fn on_exit() {
    blame_this_thread("a call to exit");
}

extern "C" fn on_signal(signal: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    let Some(at) = SIGNALS.iter().position(|(known, _)| *known == signal) else { return };
    // SAFETY: The kernel passes a valid `info`, which has a sender if its code is negative. The actions are valid, and the
    // functions async-signal-safe.
    unsafe {
        let is_fault = (*info).si_code > 0;
        // `abort` and `raise` signal their own thread. Any other signal arrives on an arbitrary one.
        if is_fault || ((*info).si_code < 0 && (*info).si_pid() == libc::getpid()) {
            blame_this_thread(SIGNALS[at].1);
        }
        match PREVIOUS.get().filter(|_| is_fault) {
            // The instruction faults again, and Rust's handler reports a stack overflow.
            Some(previous) => libc::sigaction(signal, &raw const previous[at], ptr::null_mut()),
            None => {
                libc::signal(signal, libc::SIG_DFL);
                libc::raise(signal)
            }
        };
    }
}

/// Makes a crash of a native library leave a note, which keeps the next process from calling that library. Call it before
/// the first [`Loader`](crate::Loader) exists: wasmtime then handles the traps of components, and passes on other signals.
pub fn record_native_crashes() {
    PREVIOUS.get_or_init(|| {
        PROCESS.store(std::process::id(), Ordering::Relaxed);
        // The first use loads the unwinder, which a handler must not do.
        on_stack();
        // SAFETY: A zeroed `sigaction` is valid, and both handlers have the required signatures.
        unsafe {
            libc::atexit(on_exit);
            let [mut action, none]: [libc::sigaction; 2] = mem::zeroed();
            action.sa_sigaction = (on_signal as *const ()).addr();
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            SIGNALS.map(|(signal, _)| {
                let mut previous = none;
                libc::sigaction(signal, &raw const action, &raw mut previous);
                previous
            })
        }
    });
}
