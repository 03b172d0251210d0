//! Decision log for RocketMQ groups.
//!
//! A message is identified by its physical offset, which is consecutive within a queue of the embedded
//! broker.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use weir_filter::{FilterVersion, Outcome, Worker};
use weir_pipeline::Indexes;
use weir_types::{MessagePosition, Position, TopicName};

use super::{BatchRecord, Decision, DecisionLog, DecisionLogs, OutcomeKind};
use crate::dry_run::DryRuns;
use crate::error::ToolError;

/// Maximum number of (group, topic) pairs with a log. Beyond it, their records start over.
const MAX_LOGS: usize = 10_000;

/// Maximum number of decisions returned for one message.
const MAX_FOUND: usize = 32;

/// The decisions about one batch of messages.
pub struct GroupBatch {
    evaluated: BatchRecord,
    /// One record per message that could not be evaluated.
    unreadable: Vec<BatchRecord>,
}

impl GroupBatch {
    /// Creates an empty batch for a filter chain.
    pub fn new(filters: &Arc<[FilterVersion]>) -> Self {
        Self { evaluated: BatchRecord::new(filters), unreadable: Vec::new() }
    }

    /// Adds a message with its outcome and the index of the filter that decided it.
    pub fn push(&mut self, physical_offset: i64, outcome: &Outcome, decided_by: u8) {
        self.evaluated.push_entry(location(physical_offset).position, &Indexes::All, 1);
        self.evaluated.outcome(outcome, decided_by);
    }

    /// Adds a message that no filter could evaluate.
    pub fn push_unreadable(&mut self, physical_offset: i64, outcome: OutcomeKind, reason: Arc<str>) {
        let (filters, position) = (&self.evaluated.filters, location(physical_offset).position);
        self.unreadable.push(BatchRecord::unreadable(filters, position, &Indexes::All, 1, outcome, reason));
    }

    /// Returns the decision about a message of this batch.
    pub fn find(&self, physical_offset: i64) -> Option<Decision> {
        let location = location(physical_offset);
        self.unreadable.iter().chain([&self.evaluated]).find_map(|record| record.find(location))
    }
}

/// The recent decisions of all groups.
pub struct GroupDecisions {
    decisions: Arc<DecisionLogs>,
    dry_runs: DryRuns,
    /// Keyed by group and topic.
    logs: Mutex<HashMap<(String, String), Arc<DecisionLog>>>,
}

impl GroupDecisions {
    pub(crate) fn new(decisions: Arc<DecisionLogs>, dry_runs: DryRuns) -> Self {
        Self { decisions, dry_runs, logs: Mutex::default() }
    }

    /// Returns whether any trace is open.
    pub fn is_traced(&self) -> bool {
        self.decisions.traces.is_active()
    }

    /// Sends decisions to the open traces. `id` gives the message id for a physical offset.
    pub fn trace(&self, topic: &str, group: &str, batch: &GroupBatch, id: &dyn Fn(i64) -> String) {
        if !self.is_traced() {
            return;
        }
        // Every name that a RocketMQ broker accepts is also a valid local name.
        let Ok(topic) = TopicName::new(topic) else { return };
        let id = |location: MessagePosition| Some(id(location.position.entry.cast_signed()));
        for records in [std::slice::from_ref(&batch.evaluated), &batch.unreadable] {
            self.decisions.traces.publish_with_ids(&topic, group, records, &id);
        }
    }

    /// Adds decisions to the log of a group on a topic.
    pub fn append(&self, topic: &str, group: &str, batch: GroupBatch) {
        let decisions = &self.decisions;
        let key = (group.to_owned(), topic.to_owned());
        let mut logs = self.logs.lock();
        if logs.len() >= MAX_LOGS && !logs.contains_key(&key) {
            // Groups that are still active start new logs.
            logs.clear();
        }
        let log = Arc::clone(logs.entry(key).or_insert_with(|| decisions.log()));
        drop(logs);
        let records = batch.unreadable.into_iter().chain([batch.evaluated]);
        decisions.append(&log, records.filter(|record| !record.is_empty()));
    }

    /// Returns the decisions about a message, newest first, and the time of the oldest decision in the log.
    pub fn find(&self, topic: &str, group: &str, physical_offset: i64) -> (Vec<Decision>, Option<u64>) {
        let log = self.logs.lock().get(&(group.to_owned(), topic.to_owned())).cloned();
        log.map(|log| (log.find(location(physical_offset), MAX_FOUND), log.oldest_time())).unwrap_or_default()
    }

    /// Drops the logs of a group.
    pub fn remove_group(&self, group: &str) {
        self.logs.lock().retain(|(name, _), _| name != group);
    }

    /// Runs a dry-run evaluation on a dedicated thread.
    ///
    /// # Errors
    /// Fails if the evaluation times out or no thread is available.
    pub async fn dry_run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> Result<T, ToolError> {
        self.dry_runs.run(|worker| Ok(work(worker))).await
    }
}

fn location(physical_offset: i64) -> MessagePosition {
    MessagePosition { position: Position { ledger: 0, entry: physical_offset.cast_unsigned() }, index: 0 }
}
