//! The scripts of `tests/python`: suites, and line-based drivers of the stock Python clients.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, unbounded};
use serde_json::Value;

use crate::wait::TEST_TIMEOUT;

/// A running script. Killed when dropped.
pub struct Script {
    name: String,
    child: Child,
    input: Option<ChildStdin>,
    lines: Receiver<String>,
}

/// Returns the interpreter with the stock client installed.
#[must_use]
pub fn interpreter() -> PathBuf {
    let path = crate::target().join("python/bin/python");
    crate::require(&path, "python");
    path
}

/// Returns the command that runs a script, whose path is relative to `tests/python`.
#[must_use]
pub fn command(script: &str) -> Command {
    let root = crate::workspace().join("tests/python");
    let mut command = Command::new(interpreter());
    command.env("PYTHONPATH", &root).arg("-u").arg(root.join(script));
    command
}

/// Starts a script from `tests/python/drivers`.
///
/// # Panics
/// Panics if it fails to start.
#[must_use]
pub fn start(script: &str, arguments: &[&str]) -> Script {
    let mut command = command(&format!("drivers/{script}"));
    command.args(arguments);
    Script::spawn(script, command)
}

impl Script {
    /// Spawns a process that communicates in lines on stdin and stdout.
    pub(crate) fn spawn(name: &str, mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("failed to start {name}: {error}"));
        let output = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (sender, lines) = unbounded();
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                // The test may have dropped the receiver.
                let _ = sender.send(line);
            }
        });
        let input = child.stdin.take();
        Self { name: name.to_owned(), child, input, lines }
    }

    /// Closes the script's stdin.
    pub fn end_input(&mut self) {
        self.input = None;
    }

    /// Returns the next output line, or `None` at the end of the output.
    ///
    /// # Panics
    /// Panics on a timeout.
    #[track_caller]
    pub fn line(&self) -> Option<String> {
        match self.lines.recv_timeout(TEST_TIMEOUT) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("{} printed nothing for {TEST_TIMEOUT:?}", self.name),
        }
    }

    /// Returns the next line if it arrives within `timeout`.
    #[must_use]
    pub fn line_within(&self, timeout: Duration) -> Option<String> {
        self.lines.recv_timeout(timeout).ok()
    }

    /// Returns the next line as JSON.
    ///
    /// # Panics
    /// Panics if there is no line or it is not JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        let line = self.line().unwrap_or_else(|| panic!("{} exited", self.name));
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{} printed {line:?}: {error}", self.name))
    }

    /// Returns the unread lines printed so far as JSON, without waiting.
    ///
    /// # Panics
    /// Panics if a line is not JSON.
    #[track_caller]
    #[must_use]
    pub fn drain(&self) -> Vec<Value> {
        let value = |line: String| {
            serde_json::from_str(&line)
                .unwrap_or_else(|error| panic!("{} printed {line:?}: {error}", self.name))
        };
        self.lines.try_iter().map(value).collect()
    }

    /// Closes stdin and returns all remaining lines as JSON.
    ///
    /// # Panics
    /// Panics if the script fails.
    #[track_caller]
    pub fn rest(mut self) -> Vec<Value> {
        self.input = None;
        let mut values = Vec::new();
        while let Some(line) = self.line() {
            let value = serde_json::from_str(&line);
            values.push(value.unwrap_or_else(|error| panic!("{} printed {line:?}: {error}", self.name)));
        }
        let status = self.child.wait().expect("the script exits");
        assert!(status.success(), "{} failed: {status}", self.name);
        values
    }

    /// Kills the script and returns all unread lines.
    ///
    /// # Panics
    /// Panics if its output does not end.
    #[track_caller]
    #[must_use]
    pub fn kill(mut self) -> Vec<String> {
        self.child.kill().expect("the script can be killed");
        std::iter::from_fn(|| self.line()).collect()
    }

    /// Sends a line to the script.
    ///
    /// # Panics
    /// Panics if the script has exited.
    #[track_caller]
    pub fn send(&mut self, line: &str) {
        let input = self.input.as_mut().expect("stdin is open");
        writeln!(input, "{line}").unwrap_or_else(|error| panic!("failed to write to {}: {error}", self.name));
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
