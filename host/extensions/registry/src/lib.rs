//! Extension registry: the active version of each class, with trials, candidates and rollback, persisted on
//! disk and fed by uploads and the plugin directory. `weir-runtime` loads and calls the artifacts.
//!
//! Reading order, bottom-up:
//!
//! 1. Vocabulary: `options`, `errors`, `schema`, `reference`, `stats`, `info`, `checksums` and `audit`.
//! 2. Stored data: `outline`, `records` and `persistence`; `source` and `signatures` for what arrives.
//! 3. A loaded version: `configured`, `config_cache` and `version`; `builtin` for those built into weir.
//! 4. What lookups read: `candidate`, `trial`, `entry`, `class_map` and `snapshot`. `substitute` decides where a previous
//!    version may run.
//! 5. The parts that own state: `loader` (with `opener` and `load_permits`), `plugin_files`, `crashes`,
//!    `trial_policy`, `version_metrics` and `group_counters`. `state` joins them and holds the writer lock. `shared` is the
//!    part that several instances can share.
//! 6. `operations`: one module for each kind of change. `lookup` has the tables that extensions read.
//! 7. The entry points: [`Registry`], [`ClassRequests`], and [`Watcher`] for the plugin directory.

mod audit;
mod builtin;
mod candidate;
mod checksums;
mod class_map;
mod config_cache;
mod configured;
mod crashes;
mod entry;
mod errors;
#[cfg(test)]
mod fixture;
mod group_counters;
mod info;
mod load_permits;
mod loader;
mod lookup;
mod opener;
mod operations;
mod options;
mod outline;
mod persistence;
mod plugin_files;
mod reactivation;
mod records;
mod reference;
mod registry;
mod requests;
mod retained;
mod retry;
mod schema;
mod shared;
mod signatures;
mod similar;
mod snapshot;
mod source;
mod state;
mod stats;
mod substitute;
#[cfg(test)]
mod tests;
mod trial;
mod trial_policy;
mod version;
mod version_metrics;
mod watch;

pub use audit::{ClassChange, Recorders};
pub use builtin::Builtin;
pub use candidate::Candidate;
pub use checksums::digest_of;
pub use configured::{ConfiguredExtension, VersionIdentity};
pub use errors::{
    ActivateError, ConfigError, ConfigRejection, RegisterError, RemoveError, RollbackError, Unavailable,
};
pub use group_counters::GroupCounters;
pub use info::{
    CandidateInfo, ClassConfig, ExtensionInfo, GroupRegistration, Inspection, PreviousVersion, RejectedFile,
    RolledBackVersion, Substitute, TrialInfo,
};
pub use lookup::draft::{NewTable, TableError};
pub use lookup::reading::Reader;
pub use lookup::record::SharedTables;
pub use operations::adopt::{FetchArtifact, GroupCode};
pub use operations::config_check::ConfigCheck;
pub use operations::draft::Draft;
pub use operations::transaction::{ClassChanges, Transaction};
pub use options::{ClassOptions, ClassSections, MAX_GROUPS, Options, TrialRule};
pub use outline::{
    Outline, OutlinedBinding, OutlinedBindings, OutlinedTarget, Revisions, Setting, Step, Use,
};
pub use persistence::journal::Rest;
pub use reference::Reference;
pub use registry::Registry;
pub use requests::{ClassRequests, Edits, Received};
pub use retained::find_version;
pub use retry::{Patience, retry};
pub use schema::{MAX_CONFIG_BYTES, check_config_limits};
pub use shared::{SharedExtensions, TrialOutcomes};
pub use signatures::{MAX_SIGNATURE_BYTES, SignatureVerifier};
pub use snapshot::Snapshot;
pub use source::{Source, Upload};
pub use state::ClassUsage;
pub use stats::{BatchStats, CallStats};
pub use substitute::Place;
pub use trial::Trial;
pub use version_metrics::VersionTotals;
pub use watch::{Inventory, WatchOptions, Watcher};
