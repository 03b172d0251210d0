//! The entry point of the child processes that compile components and test-load libraries.

use std::sync::OnceLock;

use weir_runtime::ChildCommand;

use crate::error::{Error, ErrorKind};

/// The command that makes this executable reach [`run_child_if_requested`].
static COMMAND: OnceLock<ChildCommand> = OnceLock::new();

/// Lets the host use this program as its child process. Call it first in `main`, and first in each `#[test]` that
/// opens a host.
///
/// The host compiles components and test-loads libraries by starting the current executable again, under time and
/// memory limits. In such a process, this function does that work and exits. Otherwise it returns at once. Whatever
/// precedes the call also runs in every child, with other arguments and possibly without environment variables.
pub fn run_child_if_requested() {
    weir_runtime::run_child_task();
    // Rust's test harness names each thread after its test, so the child can run that test up to this call.
    COMMAND.get_or_init(|| match std::thread::current().name() {
        None | Some("main") => ChildCommand::this_program(),
        Some(test) => ChildCommand::this_test(test),
    });
}

pub(crate) fn command() -> Result<ChildCommand, Error> {
    COMMAND.get().cloned().ok_or_else(|| {
        let reason = "the host starts this program again to compile extensions, and the program is not prepared for \
                      that; call weir_host::run_child_if_requested() first in main, or first in the test";
        Error::new(ErrorKind::Setup, reason)
    })
}
