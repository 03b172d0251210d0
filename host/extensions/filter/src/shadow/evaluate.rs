//! Candidate evaluation: calls a candidate on its own instances, without updating metrics, and stops it if it
//! fails too often.

use std::sync::Arc;
use std::time::Duration;

use weir_registry::{Candidate, ConfiguredExtension};
use weir_types::Messages;

use super::{ShadowHandle, Viewable};
use crate::call::{FilterCaller, RowResult, last_failure};
use crate::rewrites::Rewrites;

/// Time allowed for evaluating the messages of a failed batch individually. The remaining messages are not
/// evaluated.
pub(super) const ISOLATION_BUDGET: Duration = Duration::from_millis(500);

/// Number of messages after which a candidate's failure rate is checked.
const FAILURE_CHECK_MESSAGES: usize = 100;

pub(super) struct CandidateEvaluator {
    candidate: Arc<Candidate>,
    caller: FilterCaller,
    /// The last configuration, with its tables. Holding it keeps its instance for the next batch.
    last: Option<Arc<ConfiguredExtension>>,
    /// Messages since the last check, and how many of them got no verdict.
    evaluated: usize,
    failed: usize,
    /// Set if the candidate must be stopped.
    stop_reason: Option<String>,
}

/// A candidate's results, one per row, and the evaluation time if it was called.
type CandidateResults = (Vec<RowResult>, Option<Duration>);

fn not_evaluated(rows: &[u32]) -> CandidateResults {
    (rows.iter().map(|_| RowResult::NotEvaluated).collect(), None)
}

impl CandidateEvaluator {
    pub(super) fn new(candidate: Arc<Candidate>) -> Self {
        let caller = FilterCaller::new(ISOLATION_BUDGET);
        Self { candidate, caller, last: None, evaluated: 0, failed: 0, stop_reason: None }
    }

    pub(super) fn set_confidential(&mut self, is_confidential: bool) {
        self.caller.is_confidential = is_confidential;
    }

    /// Decodes the messages and evaluates the given rows.
    pub(super) fn evaluate(
        &mut self,
        ShadowHandle { config, tables, .. }: &ShadowHandle,
        (messages, inputs): (&dyn Viewable, &Rewrites),
        rows: &[u32],
    ) -> CandidateResults {
        let with_tables = |configured| match tables.as_deref() {
            Some((classes, reader)) => {
                classes.with_tables(&configured, reader).map_err(|error| error.to_string())
            }
            None => Ok(configured),
        };
        let configured = match self.candidate.configured(config.as_deref()).and_then(with_tables) {
            Ok(configured) => Arc::clone(self.last.insert(configured)),
            Err(reason) => {
                let results = RowResult::fail_all(rows, reason);
                self.check_failure_rate(&results);
                return (results, None);
            }
        };
        let mut outcome = None;
        let decoded = messages.view(configured.reads(), &mut |view| {
            outcome = Some(inputs.view(view, |view| self.evaluate_view(&configured, view, rows)));
        });
        match (decoded, outcome) {
            (Ok(()), Some(outcome)) => outcome,
            // The messages were decoded before, so a decoding failure now is not the candidate's fault.
            _ => not_evaluated(rows),
        }
    }

    /// Evaluates rows of a view that contains the fields that the candidate reads.
    pub(super) fn evaluate_view(
        &mut self,
        configured: &Arc<ConfiguredExtension>,
        view: &Messages<'_>,
        rows: &[u32],
    ) -> CandidateResults {
        if rows.iter().any(|row| *row as usize >= view.len()) {
            return not_evaluated(rows);
        }
        let (results, took) = self.caller.evaluate_uncounted(configured, view, rows);
        self.check_failure_rate(&results);
        (results, Some(took))
    }

    /// Counts the results, and marks the candidate for stopping if more than half since the last check had no
    /// verdict.
    fn check_failure_rate(&mut self, results: &[RowResult]) {
        self.evaluated += results.len();
        self.failed += results.iter().filter(|result| !result.is_verdict()).count();
        if self.evaluated < FAILURE_CHECK_MESSAGES {
            return;
        }
        let (evaluated, failed) = (std::mem::take(&mut self.evaluated), std::mem::take(&mut self.failed));
        if failed * 2 > evaluated {
            let last =
                last_failure(results).map_or_else(String::new, |cause| format!("; last failure: {cause}"));
            self.stop_reason =
                Some(format!("the candidate returned no verdict for {failed} of {evaluated} messages{last}"));
        }
    }

    /// Stops the candidate if it is marked. Call this after adding its results to the comparison, so that the
    /// comparison shows the failures that stopped it.
    pub(super) fn stop_if_due(&mut self) {
        if let Some(reason) = self.stop_reason.take() {
            self.candidate.stop(reason);
        }
    }
}
