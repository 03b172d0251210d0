//! Temporary facade over `weir-types`, `weir-runtime` and `weir-registry`.

pub use weir_registry::{
    BatchStats, Builtin, CallStats, Candidate, CandidateInfo, ClassConfig, ClassOptions, ClassUsage,
    ConfigCheck, ConfigError, ConfiguredExtension, ExtensionInfo, GroupRegistration, Inspection,
    MAX_CANDIDATES, MAX_CONFIG_BYTES, MAX_GROUP_BYTES, MAX_GROUPS, Options, PreviousVersion, Reference,
    RegisterError, RegisterOutcome, Registry, RejectedFile, RemoveError, RollbackError, RollbackOutcome,
    RolledBackVersion, Source, Trial, TrialInfo, TrialRule, Unavailable, VersionIdentity, VersionTotals,
    WatchOptions, Watcher, check_config_limits, digest_of,
};
pub use weir_runtime::{
    CHILD_TASK_ENV, ChildCommand, Grant, Grants, Level, Limits, LoaderMetrics, LoaderOptions, LogContext,
    LogLagged, LogLine, LogMetrics, child_main, in_shadow_mode, last_lines, lines_after, log_metrics,
    take_last_warning,
};
pub use weir_types::{
    CallFailure, CallFailureKind, Cell, ClassName, CpuYielder, Delay, DeliveryContext, Domain, Field, Form,
    Key, Kind, LatencyHistogram, ListRequest, MessageFilter, Messages, Mode, NameError, NamespaceName,
    Properties, Row, Rows, Scope, SharedView, TopicLister, TopicName, TopicSet, Topics, Verdict, clock,
    filter, lister, message, names, yield_cpu,
};
