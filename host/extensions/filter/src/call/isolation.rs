//! Failure isolation: the calls that one filter needs for one batch. If a call fails, its messages are
//! evaluated individually, so that only the poison messages fail.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use weir_registry::{BatchStats, ConfiguredExtension, Unavailable};
use weir_runtime::{LogContext, log_failure, take_failure_reasons, take_last_warning, with_confidential_log};
use weir_schema::decode::Undecodable;
use weir_tasks::panic_text;
use weir_text::{ShellCommand, reason};
use weir_types::message::SOURCE_PROPERTY;
use weir_types::{CallFailure, CallFailureKind, MessageFilter, Messages, Verdict, yield_cpu};

use super::FilterCaller;
use super::batch_size::{MAX_CALL_DURATION, TimeBudget};
use super::row_result::RowResult;

/// Size of the results of a transform at which no further call starts. A transform can multiply its input.
const MAX_REWRITTEN_BYTES: usize = 32 << 20;

/// The calls of one filter on one batch, with their results so far and the time that they have used.
pub(super) struct CallSequence<'a> {
    caller: &'a mut FilterCaller,
    filter: &'a Arc<ConfiguredExtension>,
    messages: &'a Messages<'a>,
    pub(super) budget: TimeBudget,
    /// The number of calls and their failures. Verdicts are not counted.
    pub(super) stats: BatchStats,
    results: Vec<RowResult>,
    /// The size of the changes in `results`.
    rewritten_bytes: usize,
}

impl<'a> CallSequence<'a> {
    /// `time_slice` limits the time spent in successful calls.
    pub(super) fn new(
        caller: &'a mut FilterCaller,
        filter: &'a Arc<ConfiguredExtension>,
        messages: &'a Messages<'a>,
        time_slice: Option<Duration>,
    ) -> Self {
        let budget = TimeBudget::new(filter, caller.isolation_budget, time_slice);
        Self {
            caller,
            filter,
            messages,
            budget,
            stats: BatchStats::default(),
            results: Vec::new(),
            rewritten_bytes: 0,
        }
    }

    /// Returns the results for as many leading rows as the time budget allows, and at least one. No batched
    /// call starts once successful calls have taken `turn`.
    pub(super) fn run(&mut self, rows: &[u32], turn: Duration) -> Result<Vec<RowResult>, Unavailable> {
        if self.may_quote_hidden() {
            with_confidential_log(|| self.run_calls(rows, turn))
        } else {
            self.run_calls(rows, turn)
        }
    }

    /// Returns whether the filter's texts could quote what a required binding hides. Those of built-in ones quote no message.
    fn may_quote_hidden(&self) -> bool {
        self.caller.is_confidential && !self.filter.is_built_in()
    }

    fn run_calls(&mut self, rows: &[u32], turn: Duration) -> Result<Vec<RowResult>, Unavailable> {
        self.results.reserve_exact(rows.len());
        let has_time = |budget: &TimeBudget| !budget.is_exhausted() && budget.success_time() < turn;
        while self.results.len() < rows.len()
            && (self.results.is_empty()
                || (has_time(&self.budget) && self.rewritten_bytes < MAX_REWRITTEN_BYTES))
        {
            if !self.results.is_empty() {
                yield_cpu();
                self.budget.skip();
            }
            let remaining = &rows[self.results.len()..];
            let size = remaining.len().min(self.caller.batch_sizers.max_messages(self.filter));
            self.evaluate_together(&remaining[..size])?;
        }
        if self.caller.is_confidential
            && !self.caller.reveals_reasons
            && self.filter.class().as_str() != crate::redact::CLASS
        {
            self.conceal_reasons();
        }
        if self.filter.is_transform() && self.filter.class().as_str() != crate::redact::CLASS {
            self.check_outputs(rows);
        }
        Ok(std::mem::take(&mut self.results))
    }

    /// Fails each message whose new payload a typed consumer could not decode, and keeps the claims of the others.
    fn check_outputs(&mut self, rows: &[u32]) {
        for (result, row) in self.results.iter_mut().zip(rows) {
            let RowResult::Rewritten(rewrite) = result else { continue };
            rewrite.properties.retain(|(name, _)| name != SOURCE_PROPERTY);
            let Some(Undecodable(cause)) = self.messages.misfit_after(*row, rewrite) else { continue };
            let reason = reason!("its output is not valid under the message's schema: {cause}");
            log_failure(self.filter.class().as_str(), &self.filter.identity().version, &reason);
            *result = RowResult::Failed(CallFailure::new(CallFailureKind::InvalidResponse, reason));
        }
    }

    /// Leaves the reasons for failures to the class's log, which only its owner reads. They can quote a message, and
    /// would reach statistics, traces and quarantine records.
    fn conceal_reasons(&mut self) {
        for result in &mut self.results {
            if let RowResult::Failed(CallFailure { kind, reason, .. }) = result
                && *kind != CallFailureKind::Deadline
            {
                let logs = ShellCommand::new("weir extension logs").arg(self.filter.class());
                *reason = reason!("a required binding hides the reason; see {logs}");
            }
        }
    }

    /// Adds a transform's changes to the results from `first` on.
    fn add_rewrites(&mut self, instance: &mut dyn MessageFilter, first: usize) {
        let Some(rewrites) = instance.take_rewrites() else { return };
        if let Some(matches) = instance.take_matches() {
            self.caller.matches.get_or_insert_default().add(&matches);
        }
        let accepted = self.results[first..].iter_mut().filter(|result| matches!(result, RowResult::Accept));
        for (result, rewrite) in accepted.zip(rewrites) {
            self.rewritten_bytes += rewrite.size();
            *result = RowResult::Rewritten(Box::new(rewrite));
        }
    }

    /// Evaluates rows in one call, or individually if that call fails. Appends the results for the leading
    /// rows.
    fn evaluate_together(&mut self, rows: &[u32]) -> Result<(), Unavailable> {
        let filter = self.filter;
        self.caller.begin_call(filter);
        let mut verdicts = Vec::with_capacity(rows.len());
        let cached = self.caller.instances.take(filter.id());
        let is_fresh = cached.is_none();
        let mut instance = cached.map_or_else(|| instantiate(filter), Ok)?;
        if is_fresh {
            // Instance creation does not count towards the call's duration.
            self.budget.lap();
        }
        let called = self.call(&mut *instance, rows, &mut verdicts);
        let took = self.budget.lap();
        let Err(cause) = called else {
            self.results.extend(row_results(&verdicts));
            self.add_rewrites(&mut *instance, self.results.len() - verdicts.len());
            self.caller.instances.put(filter, instance);
            self.caller.batch_sizers.record_call(filter, rows.len(), took);
            return Ok(());
        };
        self.budget.failed_time += took;
        // The message already failed individually on a fresh instance.
        if is_fresh && rows.len() == 1 {
            self.results.push(RowResult::Failed(cause));
            return Ok(());
        }
        drop(instance);
        tracing::debug!(
            class = %filter.class(), about = LogContext::current().as_deref(), kind = %cause.kind, rows = rows.len(),
            reason = (!self.may_quote_hidden()).then_some(cause.reason.as_str()),
            "call failed; evaluating its messages individually"
        );
        let before = self.results.len();
        let all_succeeded = self.evaluate_individually(rows)?;
        let individual = &self.results[before..];
        if all_succeeded {
            self.caller.batch_sizers.record_oversized_call(filter, rows.len());
            self.stats.passed_on_retry += u64::from(individual.iter().all(RowResult::is_verdict));
        }
        Ok(())
    }

    /// Evaluates rows one at a time. A row that fails on a used instance is retried on a fresh one, because
    /// earlier rows may be the cause: they leave state, and use up the time for lazy initialization. The first row
    /// of the batch is always evaluated.
    ///
    /// Returns whether all calls succeeded. If so, the original call was merely too large, and after
    /// `MAX_CALL_DURATION` the remaining rows are left to smaller batched calls.
    fn evaluate_individually(&mut self, rows: &[u32]) -> Result<bool, Unavailable> {
        let mut verdicts = Vec::with_capacity(1);
        let mut used: Option<Box<dyn MessageFilter>> = None;
        let (mut all_succeeded, mut success_time) = (true, Duration::ZERO);
        for row in rows {
            // The failed batch alone may have used the budget, so the search for its first bad row has its own limit.
            let is_out_of_time =
                if all_succeeded { success_time >= MAX_CALL_DURATION } else { self.budget.is_exhausted() };
            if !self.results.is_empty() && (is_out_of_time || self.rewritten_bytes >= MAX_REWRITTEN_BYTES) {
                break;
            }
            let result = loop {
                self.caller.begin_call(self.filter);
                let is_fresh = used.is_none();
                let mut instance = used.take().map_or_else(|| instantiate(self.filter), Ok)?;
                match self.call(&mut *instance, &[*row], &mut verdicts) {
                    Ok(()) => {
                        used = Some(instance);
                        success_time += self.budget.lap();
                        break RowResult::from_verdict(verdicts[0], take_last_warning);
                    }
                    Err(cause) if is_fresh => {
                        all_succeeded = false;
                        let took = self.budget.lap();
                        self.budget.failed_time += took;
                        break RowResult::Failed(cause);
                    }
                    Err(_) => {}
                }
            };
            self.results.push(result);
            if let Some(instance) = &mut used {
                self.add_rewrites(&mut **instance, self.results.len() - 1);
            }
        }
        if let Some(instance) = used {
            self.caller.instances.put(self.filter, instance);
        }
        Ok(all_succeeded)
    }

    /// Makes one filter call. On success there is one verdict per row. On failure the instance must be dropped.
    fn call(
        &mut self,
        instance: &mut dyn MessageFilter,
        rows: &[u32],
        verdicts: &mut Vec<Verdict>,
    ) -> Result<(), CallFailure> {
        verdicts.clear();
        // Discard guest log output left on this thread by earlier calls.
        drop(take_last_warning());
        self.stats.calls += 1;
        // After a panic the instance is dropped and `verdicts` is cleared, so no partial state is observed.
        let result = catch_unwind(AssertUnwindSafe(|| instance.evaluate(self.messages, rows, verdicts)));
        let cause = match result {
            Ok(Ok(())) if verdicts.len() == rows.len() => return Ok(()),
            Ok(Ok(())) => {
                let reason =
                    format!("the filter returned {} verdicts for {} messages", verdicts.len(), rows.len());
                CallFailure::new(CallFailureKind::InvalidResponse, reason)
            }
            Ok(Err(cause)) => cause,
            Err(panic) => panicked(&*panic),
        };
        self.stats.add_failed_call(cause.kind);
        Err(cause)
    }
}

fn instantiate(filter: &Arc<ConfiguredExtension>) -> Result<Box<dyn MessageFilter>, Unavailable> {
    let created =
        catch_unwind(AssertUnwindSafe(|| filter.filter())).unwrap_or_else(|panic| Err(panicked(&*panic)));
    created.map_err(|cause| match (cause.kind, filter.class().clone()) {
        (CallFailureKind::Temporary, class) => Unavailable::Temporary { class, reason: cause.reason },
        (_, class) => {
            Unavailable::Rejected { class, reason: reason!("failed to create an instance: {cause}") }
        }
    })
}

/// Converts a call's verdicts to results, with the reasons that the guest logged for its errors.
fn row_results(verdicts: &[Verdict]) -> impl Iterator<Item = RowResult> + '_ {
    let failures = verdicts.iter().filter(|verdict| **verdict == Verdict::Failed).count();
    let known = take_failure_reasons(failures);
    let unknown = std::iter::repeat_n(None, failures.saturating_sub(known.len()));
    let mut reasons = unknown.chain(known.into_iter().map(Some));
    verdicts.iter().map(move |verdict| RowResult::from_verdict(*verdict, || reasons.next().flatten()))
}

fn panicked(panic: &(dyn Any + Send)) -> CallFailure {
    CallFailure::new(CallFailureKind::Panic, panic_text(panic))
}
