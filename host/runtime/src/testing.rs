//! Test support for this crate and, with the `testing` feature, for the crates above it.

use std::path::PathBuf;

use crate::child::run_task;
use crate::subprocess::CHILD_TASK_ENV;

/// Runs the task and exits if this process is a child. Call it from the test that
/// [`ChildCommand::this_test`](crate::ChildCommand::this_test) names.
pub fn run_child_task() {
    if std::env::var_os(CHILD_TASK_ENV).is_some() {
        std::process::exit(run_task().into());
    }
}

/// Reads a guest built by `make guests`.
#[track_caller]
pub fn guest(file: &str) -> Vec<u8> {
    let target = std::env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../../target")), PathBuf::from);
    let path = target.join("guests").join(file);
    match std::fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) => panic!("cannot read {} ({error}); run `make guests` first", path.display()),
    }
}
