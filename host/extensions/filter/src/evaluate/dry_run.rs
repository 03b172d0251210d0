//! Dry-run evaluation, for diagnostics and probe messages. Nothing is delivered, acknowledged or counted, and
//! failures do not open a circuit breaker.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use weir_model::{Explanation, PathValues, TableRead};
use weir_registry::ConfiguredExtension;
use weir_runtime::in_shadow_mode;
use weir_table::scope::{self, Lookup};
use weir_types::Messages;

use super::Worker;
use super::batch::Batch;
use crate::binding::OnFailure;
use crate::breaker::{RecentResults, SharedBreaker};
use crate::call::RowResult;
use crate::chain::{CallableFilter, Chain, Evaluation, Failure, Paused, Pinned, Step};
use crate::retry::is_final;
use crate::shadow::ShadowReplay;

/// Rows in one call of [`Worker::evaluate_steps`]. The runtime keeps no more failure reasons for a call.
const MAX_STEP_ROWS: usize = 1024;

/// Messages of a probe on which a filter is tried, because some of them may be bad too.
const MAX_PROBE_ROWS: usize = 8;

/// One filter's verdict in [`Worker::evaluate_steps`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepVerdict {
    /// The filter accepted the message.
    Accepted,
    /// The filter rejected the message.
    Rejected,
    /// The filter rescheduled the message.
    Rescheduled,
    /// There is no verdict, for this reason.
    Failed(String),
}

impl StepVerdict {
    /// Returns the reason of a failure.
    pub fn failure(&self) -> Option<&str> {
        if let Self::Failed(reason) = self { Some(reason) } else { None }
    }
}

impl Chain {
    /// Returns whether a circuit breaker's backoff has expired, so that a [probe
    /// message](Worker::evaluate_probe) is due.
    pub fn needs_probe(self: &Arc<Self>) -> bool {
        let Some(chain) = self.try_pin() else { return false };
        chain.breakers().any(|(filter, breaker)| {
            let Some(state) = breaker.failures(filter.id()) else { return false };
            state.has_opened(filter.id()) && state.remaining_backoff(filter.id(), Instant::now()).is_none()
        })
    }
}

impl Worker {
    /// Runs `work` with a dry-run worker that has its own filter instances. Call this on a dedicated thread:
    /// it lowers the thread's priority, and a call into a native library cannot be interrupted.
    pub fn with_dry_run<T>(work: impl FnOnce(&mut Self) -> T) -> T {
        ShadowReplay::lower_priority();
        in_shadow_mode(|| work(&mut Self::default()))
    }

    /// Evaluates the last few of `messages`, taken from elsewhere in the topic, with each filter that has failed
    /// since its last verdict, or else with the first filter. Returns whether each gave a verdict.
    ///
    /// A verdict shows that the filter works and that the messages at the cursor are at fault, and closes its
    /// circuit breaker. Without the probe, a run of poison messages would block all later messages forever.
    pub fn evaluate_probe(&mut self, chain: &Pinned, messages: &Messages<'_>) -> bool {
        chain.log_context().enter();
        let is_failing = |(filter, breaker): (&Arc<ConfiguredExtension>, &SharedBreaker)| {
            breaker.recent_results(filter.id()) >= RecentResults::FewFailures
        };
        let mut remaining = chain.breakers().filter(|it| is_failing(*it)).count();
        let takes_first = remaining == 0;
        remaining = remaining.max(1);
        let (mut all_work, Ok(mut batch)) = (true, Batch::new(messages, 0, chain)) else { return false };
        for (index, (callable, breaker)) in (0..).zip(chain.filters()) {
            let step = batch.begin(chain, index);
            self.caller.is_confidential = step.is_confidential;
            let filter = match callable {
                Ok(CallableFilter { filter, is_waived: false, .. }) => filter,
                _ if step.is_required => return false,
                _ => continue,
            };
            let is_usable = !chain.is_disabled(filter);
            if takes_first || is_failing((filter, breaker)) {
                let works = step.is_for_copies
                    || (is_usable
                        && batch.input().view(messages, |view| self.gets_verdict(filter, view, &batch.rows)));
                if works {
                    breaker.lock().record_probe_success(filter.id());
                }
                (all_work, remaining) = (all_work && works, remaining - 1);
            }
            if remaining == 0 || (step.is_required && !is_usable) {
                break;
            }
            // Later filters may see only what a required one lets through, and what a transform leaves.
            if step.is_required || (filter.is_transform() && is_usable) {
                batch.rows.drain(..batch.rows.len().saturating_sub(MAX_STEP_ROWS));
                let results = self.call_uncounted((chain, index), filter, messages, &mut batch);
                batch.apply(filter, index, OnFailure::Withhold, results);
            }
        }
        all_work && remaining == 0
    }

    /// Calls a filter with the rows of a batch, as earlier transforms have left them.
    fn call_uncounted(
        &mut self,
        (chain, index): (&Pinned, u8),
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        batch: &mut Batch<'_>,
    ) -> Vec<RowResult> {
        if chain.step(index.into()).is_for_copies {
            return self.cover_copies(chain, messages, batch);
        }
        let mut results = batch.input().view(messages, |view| {
            let call = |rows| self.caller.evaluate_uncounted(filter, view, rows).0;
            Vec::from_iter(batch.rows.chunks(MAX_STEP_ROWS).flat_map(call))
        });
        self.matches.extend(self.caller.matches.take().map(|matches| (index.into(), matches)));
        self.weigh((chain, index), filter, messages, batch, &mut results);
        results
    }

    /// Tries messages from the last one backwards. A missed deadline ends the search, which would be slow.
    fn gets_verdict(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> bool {
        let rows = rows.iter().copied().rev().take(MAX_PROBE_ROWS);
        rows.flat_map(|row| self.caller.evaluate_uncounted(filter, messages, &[row]).0)
            .find(|result| !result.failure().is_some_and(is_final))
            .is_some_and(|result| result.is_verdict())
    }

    /// Returns for each message the verdicts of the filters that it reaches, as a dry run. No step is moved, so that a
    /// redaction is tried on every message.
    pub fn evaluate_steps(&mut self, chain: &Pinned, messages: &Messages<'_>) -> Vec<Vec<StepVerdict>> {
        chain.log_context().enter();
        (self.rewrites, self.matches) = Default::default();
        let mut batch = match chain.order_for(messages).and_then(|_| Batch::new(messages, 0, chain)) {
            Ok(batch) => batch,
            Err(paused) => return vec![vec![StepVerdict::Failed(paused.reason.to_string())]; messages.len()],
        };
        let steps = self.run_steps(chain, 0..chain.versions().len(), messages, &mut batch);
        self.rewrites = batch.rewrites;
        steps
    }

    /// Runs some steps of a chain on a batch, and returns for each message the verdicts of those that it reaches.
    pub(super) fn run_steps<'a>(
        &mut self,
        chain: &'a Pinned,
        indexes: Range<usize>,
        messages: &Messages<'_>,
        batch: &mut Batch<'a>,
    ) -> Vec<Vec<StepVerdict>> {
        let mut steps = vec![Vec::new(); messages.len()];
        for (index, (callable, _breaker)) in (0..).zip(chain.filters()).take(indexes.end).skip(indexes.start)
        {
            let (step, rows) = (batch.begin(chain, index), &batch.rows);
            (self.caller.is_confidential, self.caller.matches) = (step.is_confidential, None);
            let results = match callable {
                _ if rows.is_empty() => break,
                Ok(called) if called.is_waived => rows.iter().map(|_| RowResult::Accept).collect(),
                Err(unavailable) => RowResult::fail_all(rows, unavailable.to_string()),
                Ok(CallableFilter { filter, .. }) if chain.is_disabled(filter) => {
                    RowResult::fail_all(rows, Failure::Hung { class: filter.class().clone() }.to_string())
                }
                Ok(CallableFilter { filter, .. }) => {
                    self.call_uncounted((chain, index), filter, messages, batch)
                }
            };
            for (row, result) in std::mem::take(&mut batch.rows).into_iter().zip(results) {
                let is_excused = result.failure().is_some() && step.on_failure == OnFailure::Deliver;
                batch.rows.extend(
                    (is_excused || matches!(result, RowResult::Accept | RowResult::Rewritten(_)))
                        .then_some(row),
                );
                steps[row as usize].push(match result {
                    RowResult::Accept => StepVerdict::Accepted,
                    RowResult::Rewritten(rewrite) => {
                        batch.rewrites.add(row as usize, *rewrite);
                        StepVerdict::Accepted
                    }
                    RowResult::Reject => batch.doubt(row).map_or(StepVerdict::Rejected, StepVerdict::Failed),
                    RowResult::Reschedule(_) => StepVerdict::Rescheduled,
                    RowResult::Failed(cause) => StepVerdict::Failed(cause.to_string()),
                    RowResult::NotEvaluated => {
                        StepVerdict::Failed("not evaluated: the dry run ran out of time".to_owned())
                    }
                });
            }
        }
        steps
    }

    /// Runs `work`, which is a [dry run](Self::evaluate_dry_run) of one message. Also returns the explanations of the
    /// filters that the message reaches and that have one.
    pub fn explaining<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> (T, Vec<Explanation>) {
        self.explanations = Some(Vec::new());
        (work(self), self.explanations.take().unwrap_or_default())
    }

    /// Like [`evaluate`](Self::evaluate), as a dry run: returns what the chain would decide now. A version on
    /// trial is called without its fallback, and an open circuit breaker is ignored.
    pub fn evaluate_dry_run(&mut self, chain: &Pinned, messages: &Messages<'_>) -> Evaluation {
        chain.log_context().enter();
        if let Some(reason) = chain.obstacle() {
            return Evaluation::Paused(Paused::unavailable(reason.clone()));
        }
        self.matches.clear();
        let (mut batch, order) = match (Batch::new(messages, 0, chain), chain.order_for(messages)) {
            (Ok(batch), Ok(order)) => (batch, order),
            (Err(paused), _) | (_, Err(paused)) => return Evaluation::Paused(paused),
        };
        // Only a topic whose name says that it holds copies keeps a restricted caller from their explanations.
        let has_unnamed_copy = chain.chain().has_unnamed_copies() && !batch.copies.is_empty();
        for &filter_index in &*order {
            let (callable, _breaker) = chain.filter_at(filter_index);
            if batch.rows.is_empty() {
                break;
            }
            let Step { on_failure, is_confidential, is_for_copies, .. } = batch.begin(chain, filter_index);
            self.caller.is_confidential = is_confidential;
            let step = match callable {
                Ok(called) if called.is_waived => continue,
                Err(unavailable) => batch.skip_unavailable(unavailable),
                Ok(CallableFilter { filter, .. }) if chain.is_disabled(filter) => batch.skip_hung(filter),
                Ok(CallableFilter { filter, .. }) => {
                    let (results, lookups) = scope::tracing(|| {
                        self.call_uncounted((chain, filter_index), filter, messages, &mut batch)
                    });
                    if let Some(explanations) =
                        self.explanations.as_mut().filter(|_| !has_unnamed_copy && !is_for_copies)
                    {
                        explanations.extend(
                            batch
                                .input()
                                .view(messages, |view| explain(filter, view, batch.rows[0], lookups)),
                        );
                    }
                    batch.apply(filter, filter_index, on_failure, results);
                    Ok(())
                }
            };
            if let Err(paused) = step {
                return Evaluation::Paused(paused);
            }
        }
        batch.finish(&mut self.decided_by, &mut self.rewrites)
    }
}

/// Returns a built-in filter's explanation. Any other filter has one without an expression, if it declares paths or has
/// read a table.
fn explain(
    filter: &Arc<ConfiguredExtension>,
    messages: &Messages<'_>,
    row: u32,
    lookups: Vec<Lookup>,
) -> Option<Explanation> {
    let own = filter.is_built_in().then(|| filter.filter().ok()?.explain(messages, row)).flatten();
    let values = messages.path_values(row, filter.fields());
    if own.is_none() && values.is_empty() && lookups.is_empty() {
        return None;
    }
    let mut explanation = own.unwrap_or_default();
    explanation.paths =
        (!values.is_empty()).then(|| PathValues { class: filter.class().to_string(), values });
    for Lookup { table, key, is_found } in lookups {
        let (mut read, version) =
            (TableRead::default(), filter.identity().tables.iter().find(|it| it.0 == table));
        (read.table, read.sha256) = (table.to_string(), version.map(|it| it.1.clone()).unwrap_or_default());
        (read.key, read.found) = (Some(key), Some(is_found));
        explanation.lookups.push(read);
    }
    Some(explanation)
}
