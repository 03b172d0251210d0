//! Extension runtime. It loads WebAssembly components and native libraries, and calls them.
//!
//! No other crate of the host names wasmtime or `abi_stable`. The runtime has no notion of an active version;
//! that is the job of `weir-registry`.
//!
//! Reading order, bottom-up:
//!
//! 1. `limits`, `name_locks`, `artifact`, `source_digest` and `guest_log`: what all forms of extension have in common.
//! 2. `checksummed_frame` and `subprocess`: child processes for risky work.
//! 3. `component` runs components, and `compiled` compiles and caches them.
//! 4. `native` loads and calls libraries.
//! 5. The entry points: `loader` in weir, and `child` in a child process.

mod artifact;
mod checksummed_frame;
mod child;
mod compiled;
mod component;
mod guest_log;
mod limits;
mod loader;
mod name_locks;
mod native;
mod source_digest;
mod subprocess;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

pub use artifact::{
    CompilerInfo, ComponentCost, ConfigureError, Description, LoadedArtifact, NotAnArtifact, OpenError,
    Strain, sniff,
};
pub use child::run_child_task;
pub use guest_log::{
    CapturedLine, LogCapture, LogContext, LogLagged, LogMetrics, candidate_log, in_shadow_mode, last_lines,
    lines_after, log_about_version, log_failed_message, log_failure, log_metrics, take_failure_reasons,
    take_last_warning, with_confidential_log,
};
pub use limits::{Grant, Grants, Limits, SharedLimits};
pub use loader::{Loader, LoaderMetrics, LoaderOptions};
pub use name_locks::{NameGuard, NameLocks};
pub use native::{Sibling, is_open_for_writing, record_native_crashes, siblings};
pub use source_digest::{source_digest, with_source_digest};
pub use subprocess::{CHILD_TASK_ENV, ChildCommand};
