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
mod child;
pub mod clock;
mod compiled;
mod component;
mod courtesy;
pub mod extensions;
pub mod filter;
mod frame;
pub mod lister;
pub mod message;
pub mod names;
mod native;
mod said;
#[cfg(test)]
mod testing;
pub mod watch;

#[doc(hidden)]
pub use artifact::{FilterAndFields, opened};
pub use artifact::{Grant, Grants, Limits, LoaderFigures, LoaderOptions};
pub use builtin::Builtin;
pub use child::{CHILD, ChildCommand, child_main};
pub use courtesy::{Courtesy, give_way};
pub use extensions::{
    Candidate, CandidateInfo, ClassConfig, ClassName, ClassOptions, ConfigError, Configured, Counts,
    ExtensionInfo, Extensions, Fit, Form, Identity, Inspection, KeptVersion, Key, Kind, MAX_CANDIDATES,
    MAX_CONFIG_BYTES, MAX_GROUP_BYTES, MAX_GROUPS, OfGroup, Options, Reference, RefusedFile, RegisterError,
    Registered, RemoveError, RollbackError, RolledBack, Scope, Source, TakenBackVersion, Tally, Times, Trial,
    TrialInfo, TrialRule, Unavailable, Usage, VersionTotals, check_config_limits, digest_of,
};
pub use filter::{Broke, BrokeKind, Delay, MessageFilter, Verdict};
pub use lister::{ListRequest, Mode, TopicLister, TopicSet, Topics};
pub use message::{Cell, Field, Messages, Offer, Properties, Row, Rows, SharedView};
pub use names::{Domain, NameError, NamespaceName, TopicName};
pub use said::{
    About, Level, LogFigures, LogLine, Overtaken, aside, last_lines, last_words, lines_after, log_figures,
};
pub use watch::{WatchOptions, Watcher};
