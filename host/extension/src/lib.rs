//! Extension host. Extensions are user code that decides which topics a client sees and which messages a
//! subscription receives.
//!
//! This crate loads artifacts, maintains the registry of active extensions, and calls them. Other crates
//! apply verdicts to subscriptions (`weir-filter`), track topics (`weir-listing`) and receive uploads
//! (`weir`).
//!
//! Reading order: the data types ([`names`], [`message`]), the two traits ([`filter`], [`lister`]), the
//! registry ([`registry`]), the plugin directory watcher ([`watch`]) and built-in extensions ([`builtin`]).

mod artifact;
pub mod builtin;
mod checksummed_frame;
pub mod clock;
mod compiled;
mod component;
mod cpu_yield;
pub mod filter;
mod guest_log;
pub mod lister;
pub mod message;
pub mod names;
mod native;
pub mod registry;
mod subprocess;
#[cfg(test)]
mod testing;
pub mod watch;

pub use artifact::{Grant, Grants, Limits, LoaderMetrics, LoaderOptions};
pub use builtin::Builtin;
pub use cpu_yield::{CpuYielder, yield_cpu};
pub use filter::{CallFailure, CallFailureKind, Delay, MessageFilter, Verdict};
pub use guest_log::{
    Level, LogContext, LogLagged, LogLine, LogMetrics, in_shadow_mode, last_lines, lines_after, log_metrics,
    take_last_warning,
};
pub use lister::{ListRequest, Mode, TopicLister, TopicSet, Topics};
pub use message::{Cell, DeliveryContext, Field, Messages, Properties, Row, Rows, SharedView};
pub use names::{Domain, NameError, NamespaceName, TopicName};
pub use registry::{
    BatchStats, CallStats, Candidate, CandidateInfo, ClassConfig, ClassName, ClassOptions, ClassUsage,
    ConfigCheck, ConfigError, ConfiguredExtension, ExtensionInfo, Form, GroupRegistration, Inspection, Key,
    Kind, LatencyHistogram, MAX_CANDIDATES, MAX_CONFIG_BYTES, MAX_GROUP_BYTES, MAX_GROUPS, Options,
    PreviousVersion, Reference, RegisterError, RegisterOutcome, Registry, RejectedFile, RemoveError,
    RollbackError, RollbackOutcome, RolledBackVersion, Scope, Source, Trial, TrialInfo, TrialRule,
    Unavailable, VersionIdentity, VersionTotals, check_config_limits, digest_of,
};
pub use subprocess::{CHILD_TASK_ENV, ChildCommand, child_main};
pub use watch::{WatchOptions, Watcher};
