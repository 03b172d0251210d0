//! What operators can learn about filters, in either mode: the decision log, traces, dry runs and replays.
//!
//! The modules, from the bottom up:
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `decisions` | The decision log and traces, for subscriptions and RocketMQ groups |
//! | `failure_log`, `quarantine` | Log lines and records about messages on which a filter failed |
//! | `dry_run` | Threads that evaluate without delivering or counting |
//! | `chunk_scan`, `replay` | Messages for evaluation outside dispatch: replays and shadow batches |
//! | `recording` | The pipeline hooks that feed all of these |
//! | `diagnosis`, `backlog_analysis` | Why a message was not delivered, and how much of a backlog would be |
//! | `remote` | Recorded evaluation of the entries that another broker stores |
//! | `roster` | The roles of a subscription's consumers |
//! | `stats` | The statistics of a topic's subscriptions, as Pulsar reports them |
//! | `own_reader` | The names by which a cluster lists weir's own readers |
//! | `findings` | The results of `weir gateway check` |

mod backlog_analysis;
mod chunk_scan;
mod decisions;
mod diagnosis;
mod dry_run;
mod error;
mod failure_log;
mod findings;
pub mod own_reader;
mod positions;
mod quarantine;
mod recording;
mod remote;
mod replay;
mod roster;
mod stats;

use std::sync::Arc;

use weir_pipeline::EntryDecoder;

pub use backlog_analysis::BacklogAnalysis;
pub use chunk_scan::{MAX_ASSEMBLED_BYTES, scan_for_chunks};
pub use decisions::{
    BatchRecord, Decision, DecisionLog, DecisionLogs, GroupBatch, GroupDecisions, MAX_TRACES, OutcomeKind,
    Trace, TraceQuery, TraceRecord, Traces,
};
pub use diagnosis::{Diagnosis, MAX_DECISIONS, Reevaluation, resolve_index};
pub use dry_run::DryRuns;
pub use error::ToolError;
pub use failure_log::{StoredTag, log_quarantined, log_skipped};
pub use findings::{Finding, Findings, Level};
pub use positions::{NoRetention, Positions};
pub use quarantine::quarantine_row;
pub use recording::{DecodeCache, RecordingHooks};
pub use remote::{RemoteEvaluator, RemoteTag};
pub use replay::scan::ScannedEntry;
pub use replay::{EntrySource, Replay, ReplayBatch, ShadowSubmission, Start};
pub use roster::{Roster, RosterEntry, SubscriptionRoles};
pub use stats::{ConsumerStats, SubscriptionStats, TopicStats};

/// The decision logs, traces and dry-run threads of one instance. Clones share them.
#[derive(Clone, Default)]
pub struct Inspector {
    /// The decision logs and traces.
    pub decisions: Arc<DecisionLogs>,
    /// The limit on concurrent dry runs.
    pub dry_runs: DryRuns,
}

impl Inspector {
    /// Starts a trace of filter decisions. Dispatch never waits for a trace: records that do not fit in its
    /// buffer are dropped and counted.
    ///
    /// # Errors
    /// Fails if [`MAX_TRACES`] traces are already open.
    pub fn trace(&self, query: TraceQuery) -> Result<Trace, ToolError> {
        self.decisions.traces.open(query)
    }

    /// Creates an evaluator for a subscription of another broker, with a decision log of its own.
    pub fn remote_evaluator(&self, decoder: Arc<dyn EntryDecoder>) -> RemoteEvaluator {
        let Self { decisions, dry_runs } = self;
        RemoteEvaluator {
            dry_runs: dry_runs.clone(),
            decoder,
            decisions: Arc::clone(decisions),
            log: decisions.log(),
        }
    }

    /// Creates a decision log for RocketMQ groups. It shares its memory limit and its traces with the
    /// subscriptions.
    pub fn group_decisions(&self) -> GroupDecisions {
        GroupDecisions::new(Arc::clone(&self.decisions), self.dry_runs.clone())
    }
}
