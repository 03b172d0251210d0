//! Dry-run evaluation, for diagnostics and probe messages. Nothing is delivered, acknowledged or counted, and
//! failures do not open a circuit breaker.

use std::sync::Arc;
use std::time::Instant;

use weir_model::Explanation;
use weir_registry::ConfiguredExtension;
use weir_runtime::in_shadow_mode;
use weir_types::Messages;

use super::Worker;
use super::batch::Batch;
use crate::binding::OnFailure;
use crate::breaker::Evidence;
use crate::call::RowResult;
use crate::chain::{CallableFilter, Chain, Evaluation, Failure, Pinned};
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
        let mut probed: Vec<_> = chain.breakers().collect();
        probed.retain(|(filter, breaker)| breaker.evidence(filter.id()) >= Evidence::FewFailures);
        if probed.is_empty() {
            probed.extend(chain.breakers().next());
        }
        let mut all_work = !probed.is_empty();
        for (filter, breaker) in probed {
            if !chain.is_disabled(filter) && self.gets_verdict(filter, messages) {
                breaker.lock().record_probe_success(filter.id());
            } else {
                all_work = false;
            }
        }
        all_work
    }

    /// Tries messages from the last one backwards. A missed deadline ends the search, which would be slow.
    fn gets_verdict(&mut self, filter: &Arc<ConfiguredExtension>, messages: &Messages<'_>) -> bool {
        let rows = (0..u32::try_from(messages.len()).unwrap_or(u32::MAX)).rev().take(MAX_PROBE_ROWS);
        rows.flat_map(|row| self.caller.evaluate_uncounted(filter, messages, &[row]).0)
            .find(|result| !result.failure().is_some_and(is_final))
            .is_some_and(|result| result.is_verdict())
    }

    /// Returns for each message the verdicts of the filters that it reaches, as a dry run.
    pub fn evaluate_steps(&mut self, chain: &Pinned, messages: &Messages<'_>) -> Vec<Vec<StepVerdict>> {
        chain.log_context().enter();
        let mut steps = vec![Vec::new(); messages.len()];
        let mut rows: Vec<u32> = (0..).take(messages.len()).collect();
        for (callable, _breaker) in chain.filters() {
            let results = match callable {
                _ if rows.is_empty() => break,
                Ok(called) if called.is_waived => rows.iter().map(|_| RowResult::Accept).collect(),
                Err(unavailable) => RowResult::fail_all(&rows, unavailable.to_string()),
                Ok(CallableFilter { filter, .. }) if chain.is_disabled(filter) => {
                    RowResult::fail_all(&rows, Failure::Hung { class: filter.class().clone() }.to_string())
                }
                Ok(CallableFilter { filter, .. }) => {
                    let call = |rows| self.caller.evaluate_uncounted(filter, messages, rows).0;
                    rows.chunks(MAX_STEP_ROWS).flat_map(call).collect()
                }
            };
            for (row, result) in std::mem::take(&mut rows).into_iter().zip(results) {
                let is_excused = result.failure().is_some() && chain.on_failure() == OnFailure::Deliver;
                rows.extend((is_excused || matches!(result, RowResult::Accept)).then_some(row));
                steps[row as usize].push(match result {
                    RowResult::Accept => StepVerdict::Accepted,
                    RowResult::Reject => StepVerdict::Rejected,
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
        let mut batch = Batch::new(messages.len(), 0, chain.on_failure());
        for (filter_index, (callable, _breaker)) in (0..).zip(chain.filters()) {
            if batch.rows.is_empty() {
                break;
            }
            let step = match callable {
                Ok(called) if called.is_waived => continue,
                Err(unavailable) => batch.skip_unavailable(unavailable),
                Ok(CallableFilter { filter, .. }) if chain.is_disabled(filter) => batch.skip_hung(filter),
                Ok(CallableFilter { filter, .. }) => {
                    let (results, _took) = self.caller.evaluate_uncounted(filter, messages, &batch.rows);
                    if let Some(explanations) = self.explanations.as_mut().filter(|_| filter.is_built_in()) {
                        explanations.extend(
                            filter.filter().ok().and_then(|mut it| it.explain(messages, batch.rows[0])),
                        );
                    }
                    batch.apply(filter, filter_index, chain.on_failure(), results);
                    Ok(())
                }
            };
            if let Err(paused) = step {
                return Evaluation::Paused(paused);
            }
        }
        batch.finish(&mut self.decided_by)
    }
}
