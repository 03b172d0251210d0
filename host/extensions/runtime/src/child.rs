//! Entry point of a child process, which dispatches to the task that its parent requested.

use std::io::{self, Write};

use rustix::process::Signal;

use crate::subprocess::{CHILD_TASK_ENV, ChildTask, EXIT_REJECTED};
use crate::{compiled, native};

/// If this process is a child, sets its resource limits, runs its task and exits.
pub fn run_child_task() {
    if std::env::var_os(CHILD_TASK_ENV).is_some() {
        std::process::exit(run_task().into());
    }
}

/// Runs the child's task and returns the exit code.
fn run_task() -> u8 {
    let task_name = std::env::var(CHILD_TASK_ENV).unwrap_or_default();
    let result = exit_with_parent().and_then(|()| {
        match ChildTask::ALL.into_iter().find(|task| task.as_str() == task_name) {
            Some(ChildTask::Library) => native::probe_library(),
            Some(ChildTask::Configuration) => native::probe_configuration(),
            Some(task) => compiled::compile(task),
            None => Err(format!(
                "invalid {CHILD_TASK_ENV} value {task_name:?}: only weir itself should start child processes"
            )),
        }
    });
    match result {
        Ok(()) => 0,
        Err(message) => {
            // The write fails only if the parent has exited, and then the error cannot be reported.
            let _ = write!(io::stderr(), "{message}");
            EXIT_REJECTED
        }
    }
}

/// Asks the kernel to kill this process when the parent thread exits, so that a looping child cannot outlive
/// a killed weir.
fn exit_with_parent() -> Result<(), String> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|error| format!("cannot set the parent-death signal of the child process: {error}"))?;
    Ok(())
}
