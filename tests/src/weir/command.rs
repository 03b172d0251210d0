//! Runs the `weir` binary as a command.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::thread;

use crossbeam_channel::unbounded;

use super::Weir;
use crate::wait::TEST_TIMEOUT;

impl Weir {
    /// Runs a CLI command against this instance.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Output {
        self.prepare(arguments).stdin(Stdio::null()).output().expect("the command starts")
    }

    /// Runs a CLI command like [`command`](Self::command), with additional environment variables.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn command_with_env(&self, environment: &[(&str, &str)], arguments: &[&str]) -> Output {
        let mut command = self.prepare(arguments);
        command.envs(environment.iter().copied()).stdin(Stdio::null()).output().expect("the command starts")
    }

    /// Starts a CLI command whose stdin the test writes to.
    ///
    /// # Panics
    /// Panics if it fails to start.
    #[must_use]
    pub fn start_command(&self, arguments: &[&str]) -> RunningCommand {
        let mut command = self.prepare(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        RunningCommand { child: Some(command.spawn().expect("the command starts")) }
    }

    fn prepare(&self, arguments: &[&str]) -> Command {
        let mut command = isolated(binary());
        command
            .args(arguments)
            .env("WEIR_URL", format!("http://{}", self.admin))
            .env("WEIR_SERVICE_URL", self.service_url())
            .envs(self.home().token.as_ref().map(|token| ("WEIR_TOKEN", token)));
        command
    }
}

/// A running CLI command with piped stdin. Killed when dropped.
pub struct RunningCommand {
    child: Option<Child>,
}

impl RunningCommand {
    /// Writes a line to the command's stdin.
    ///
    /// # Panics
    /// Panics if the command has exited.
    pub fn write_line(&mut self, line: &str) {
        let input = self.child.as_mut().and_then(|child| child.stdin.as_mut());
        writeln!(input.expect("stdin is open"), "{line}").expect("the command reads its input");
    }

    /// Returns whether the command has exited.
    ///
    /// # Panics
    /// Panics if its status cannot be read.
    pub fn has_exited(&mut self) -> bool {
        let child = self.child.as_mut().expect("the child is present until `end`");
        child.try_wait().expect("the command's status is readable").is_some()
    }

    /// Waits for the next line on stderr. This consumes stderr, so the output of [`end`](Self::end) will not
    /// contain it.
    ///
    /// # Panics
    /// Panics on a timeout.
    pub fn next_stderr_line(&mut self) -> String {
        let stderr =
            self.child.as_mut().and_then(|child| child.stderr.take()).expect("stderr has not been taken");
        let (sender, receiver) = unbounded();
        // The thread ends when the command exits.
        thread::spawn(move || {
            BufReader::new(stderr).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        receiver.recv_timeout(TEST_TIMEOUT).expect("the command writes to stderr")
    }

    /// Closes stdin and waits for the command to exit.
    ///
    /// # Panics
    /// Panics if waiting fails.
    #[must_use]
    pub fn end(mut self) -> Output {
        let child = self.child.take().expect("the child is present until `end`");
        child.wait_with_output().expect("the command exits")
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Returns a command that inherits no `WEIR_` variable, because weir reads them as settings and warns about
/// unknown ones.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"WEIR_")) {
        command.env_remove(name);
    }
    command
}

/// Returns the binary under test: `WEIR_BIN`, or the one that Cargo built with the same profile (debug for
/// tests, release for benchmarks).
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("WEIR_BIN") {
        return path.into();
    }
    let path = weir_guests::profile().join("weir");
    let make = if cfg!(debug_assertions) { "build" } else { "release" };
    assert!(path.exists(), "{} is missing; run `make {make}`", path.display());
    path
}
