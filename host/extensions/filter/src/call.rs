//! Calls to a single filter: cached instances, call sizes and failure isolation. Chains and failure policies
//! are not known here.

mod activity;
mod batch_size;
mod instances;
mod isolation;
mod row_result;

use std::sync::Arc;
use std::time::Duration;

use weir_registry::{BatchStats, ConfiguredExtension, GroupCounters, Unavailable};
use weir_runtime::LogContext;
use weir_types::{Field, Messages, ReadName, RuleMatches};

pub(crate) use activity::CallActivity;
use batch_size::BatchSizers;
use instances::InstanceCache;
use isolation::CallSequence;
pub(crate) use row_result::{RowResult, all_failed, last_failure};

/// Time slice of one subscription on a filter worker, per filter, unless the pool shortens it.
pub(crate) const TIME_SLICE: Duration = Duration::from_millis(200);

/// Calls filters on one thread.
pub(crate) struct FilterCaller {
    pub(crate) instances: InstanceCache,
    batch_sizers: BatchSizers,
    /// Time that a filter may spend in failed calls for one batch.
    isolation_budget: Duration,
    /// Time after which a time-sliced evaluation starts no further batched call. Isolating a failure always
    /// gets the full [`TIME_SLICE`], which it needs to tell a call that was too large from a poison message.
    pub(crate) time_slice: Duration,
    /// Whether the reasons for failures must not quote the filter; see [`Step`](crate::chain::Step).
    pub(crate) is_confidential: bool,
    /// Whether the reasons for failures are returned even then.
    pub(crate) reveals_reasons: bool,
    /// The matches of redaction rules, added up until they are taken.
    pub(crate) matches: Option<RuleMatches>,
    /// Receives the start of each call. `None` if no watchdog monitors the thread.
    pub(crate) activity: Option<Arc<CallActivity>>,
}

impl FilterCaller {
    pub(crate) fn new(isolation_budget: Duration) -> Self {
        let (instances, batch_sizers) = Default::default();
        Self {
            instances,
            batch_sizers,
            isolation_budget,
            time_slice: TIME_SLICE,
            is_confidential: false,
            reveals_reasons: false,
            matches: None,
            activity: None,
        }
    }

    /// Evaluates rows with one filter, and updates its metrics and those of the `group` that has registered it. In a time
    /// slice, the results may cover only the first rows.
    pub(crate) fn evaluate(
        &mut self,
        (filter, group): (&Arc<ConfiguredExtension>, Option<&GroupCounters>),
        messages: &Messages<'_>,
        rows: &[u32],
        time_sliced: bool,
    ) -> Result<Vec<RowResult>, Unavailable> {
        let turn = if time_sliced { self.time_slice } else { Duration::MAX };
        let mut calls = CallSequence::new(self, filter, messages, time_sliced.then_some(TIME_SLICE));
        let results = calls.run(rows, turn);
        let mut stats = BatchStats { elapsed: calls.budget.spent(), ..calls.stats };
        for result in results.iter().flatten() {
            match result {
                RowResult::Accept | RowResult::Rewritten(_) => stats.accepted += 1,
                RowResult::Reject => stats.rejected += 1,
                RowResult::Reschedule(_) => stats.rescheduled += 1,
                RowResult::Failed(_) => stats.failed += 1,
                RowResult::NotEvaluated => {}
            }
        }
        filter.count(&stats);
        let failure = results.as_deref().ok().filter(|_| stats.failed > 0).and_then(last_failure);
        if let Some(failure) = failure {
            filter.record_failure(failure);
        }
        if let Some(group) = group {
            group.count(&stats, failure);
        }
        let mut results = results?;
        if !time_sliced && results.len() < rows.len() {
            tracing::warn!(
                class = %filter.class(),
                about = LogContext::current().as_deref(),
                evaluated = results.len(),
                rows = rows.len(),
                "filter failed on a batch and is too slow to evaluate its messages individually; \
            deferring the remaining messages"
            );
            results.resize_with(rows.len(), || RowResult::NotEvaluated);
        }
        Ok(results)
    }

    /// Like [`evaluate`](Self::evaluate), without updating metrics. Also returns the active time. The filter
    /// gets the isolation budget for successful calls, and the same again for failed ones. If no instance can
    /// be created, every row fails.
    pub(crate) fn evaluate_uncounted(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> (Vec<RowResult>, Duration) {
        let time_slice = Some(self.isolation_budget);
        let mut calls = CallSequence::new(self, filter, messages, time_slice);
        let mut results = calls
            .run(rows, Duration::MAX)
            .unwrap_or_else(|error| RowResult::fail_all(rows, error.to_string()));
        results.resize_with(rows.len(), || RowResult::NotEvaluated);
        (results, calls.budget.active)
    }

    /// Asks the instance that has just evaluated the rows which of its names they all lack, unless that call has failed.
    pub(crate) fn absent_names(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        rows: &[u32],
        in_payload: bool,
    ) -> Option<Vec<ReadName>> {
        let mut instance = self.instances.take(filter.id())?;
        let absent = instance.absent_names(messages, rows, in_payload);
        self.instances.put(filter, instance);
        Some(absent)
    }

    /// Asks the instance that has just rejected a row whether the fields that are unknown could not have changed that.
    pub(crate) fn rejects_regardless(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        (messages, row): (&Messages<'_>, u32),
        is_unknown: fn(&Field) -> bool,
    ) -> bool {
        let Some(mut instance) = self.instances.take(filter.id()) else { return false };
        let rejects = instance.rejects_regardless(messages, row, is_unknown);
        self.instances.put(filter, instance);
        rejects
    }

    fn begin_call(&self, filter: &ConfiguredExtension) {
        if let Some(activity) = &self.activity {
            activity.begin(filter.id());
        }
    }
}
