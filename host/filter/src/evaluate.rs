//! Batch evaluation: runs a chain, isolates poison messages and applies the failure policy.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use weir_extension::clock::Stopwatch;
use weir_extension::{
    BatchStats, CallFailure, CallFailureKind, ConfiguredExtension, LogContext, MessageFilter, Messages,
    Trial, Unavailable, Verdict, take_last_warning, yield_cpu,
};

use crate::binding::OnFailure;
use crate::breaker::{Breaker, MIN_FAILED_MESSAGES};
use crate::chain::{CallableFilter, Evaluation, Failure, Outcome, Paused, Pinned};
use crate::evaluate::batch_size::{MAX_CALL_DURATION, TimeBudget};
use crate::shadow::FilterVerdict;
use crate::workers::{Worker, panic_text};

/// Time that a filter may spend in failed calls for one batch before the remaining messages are deferred.
/// Each message can take a full deadline, and as long again to recreate the instance, while other
/// subscriptions wait for the thread.
pub(crate) const ISOLATION_BUDGET: Duration = Duration::from_secs(2);

/// Time slice of one subscription on a filter worker, per filter.
const TIME_SLICE: Duration = Duration::from_millis(200);

/// If time ran out before the whole batch was evaluated, each failed message counts as this many. A filter
/// that loops on every message then opens the breaker quickly, while one that loops only on the first message
/// does not.
const FAILURE_WEIGHT: usize = 8;

/// One filter's result for one message.
pub(crate) enum RowResult {
    Accept,
    Reject,
    Reschedule(Duration),
    Failed(CallFailure),
    /// Other messages of the batch failed and used up the isolation budget.
    NotEvaluated,
}

/// Parameters of one batch evaluation.
struct BatchOptions {
    /// The first message to evaluate.
    first: u32,
    /// If set, messages left when the time slice ends wait for the next slice. Otherwise every message is
    /// evaluated or withheld.
    time_sliced: bool,
    /// The messages are being retried, so their failures do not count towards opening the circuit breaker.
    is_retry: bool,
}

/// The state of a batch as it passes through a chain.
struct Batch {
    /// The binding's failure policy.
    policy: OnFailure,
    outcomes: Vec<Outcome>,
    /// The rows still to be evaluated: those that every filter so far has let through.
    rows: Vec<u32>,
    /// See [`Worker::decided_by`].
    decided_by: Vec<u8>,
}

impl Worker {
    /// Evaluates a batch. Each filter receives the messages that the previous filters accepted. If a call
    /// fails, its messages are evaluated individually on a fresh instance of the same version. The failure
    /// policy applies only to messages that fail individually or for which the filter returned an error.
    ///
    /// A correct but slow filter gets fewer messages per call, so that each call meets its deadline. The
    /// policy never applies to a message that passes individually.
    ///
    /// `messages` must contain the fields of [`Pinned::reads`]. After two seconds in failed calls, the
    /// remaining messages are withheld regardless of the policy. The circuit breaker opens after three
    /// batches in which every message failed. Before a filter's first verdict, and after several consecutive
    /// failures, messages are withheld instead of discarded, because the filter itself may be faulty.
    pub fn evaluate(&mut self, chain: &Pinned, messages: &Messages<'_>) -> Evaluation {
        self.evaluate_at(chain, messages, Instant::now())
    }

    /// Like [`evaluate`](Self::evaluate), for one time slice that starts at message `first`. Stops after
    /// about 200 ms per filter and returns the outcomes of the messages evaluated so far, in order, and at
    /// least one. A failing filter is no longer called once another version is active.
    pub fn evaluate_slice(&mut self, chain: &Pinned, messages: &Messages<'_>, first: u32) -> Evaluation {
        let options = BatchOptions { first, time_sliced: true, is_retry: false };
        self.evaluate_with(chain, messages, Instant::now(), &options)
    }

    /// Like [`evaluate_slice`](Self::evaluate_slice), for messages that failed or were rescheduled earlier.
    /// Repeated failures of these messages are no evidence about others, so they do not open the circuit
    /// breaker. They do count while the breaker is half-open.
    pub fn evaluate_retry_slice(
        &mut self,
        chain: &Pinned,
        messages: &Messages<'_>,
        first: u32,
    ) -> Evaluation {
        let options = BatchOptions { first, time_sliced: true, is_retry: true };
        self.evaluate_with(chain, messages, Instant::now(), &options)
    }

    pub(crate) fn evaluate_at(
        &mut self,
        chain: &Pinned,
        messages: &Messages<'_>,
        start: Instant,
    ) -> Evaluation {
        let options = BatchOptions { first: 0, time_sliced: false, is_retry: false };
        self.evaluate_with(chain, messages, start, &options)
    }

    fn evaluate_with(
        &mut self,
        chain: &Pinned,
        messages: &Messages<'_>,
        start: Instant,
        options: &BatchOptions,
    ) -> Evaluation {
        if let Some(paused) = chain.paused() {
            return Evaluation::Paused(paused.clone());
        }
        if let Some(class) = chain.replaced_class().filter(|_| options.time_sliced) {
            return Evaluation::Paused(Paused::replaced(class.clone()));
        }
        chain.log_context().enter();
        let clock = Instant::now();
        self.clear_batch_state();
        let mut batch = Batch::new(messages.len(), chain.on_failure());
        batch.rows.drain(..(options.first as usize).min(messages.len()));
        for (filter_index, (filter, breaker)) in (0..).zip(chain.filters()) {
            if batch.rows.is_empty() {
                break;
            }
            let CallableFilter { filter, trial, shadow: beside } = match filter {
                Ok(called) => called,
                Err(unavailable) => {
                    if let Some(paused) = batch.skip_unavailable(unavailable.clone()) {
                        return Evaluation::Paused(paused);
                    }
                    continue;
                }
            };
            let (id, class) = (filter.id(), filter.class());
            if chain.is_disabled(filter) {
                if batch.policy != OnFailure::Deliver {
                    return chain.pause_on(id, Paused::hung(filter));
                }
                batch.deliver_all(Failure::Hung { class: class.clone() });
                continue;
            }
            if let Some((remaining, cause)) = breaker.remaining_backoff(id, start) {
                if batch.policy != OnFailure::Deliver {
                    return Evaluation::Paused(Paused::circuit_open(class, cause, remaining));
                }
                batch.deliver_all(Failure::CircuitOpen { class: class.clone(), cause });
                continue;
            }
            // Each subscription has its own circuit breaker. If the filter has only failed for others, a few
            // samples are enough here. Evaluating the whole batch would take threads from subscriptions with
            // working filters.
            let is_suspect = options.time_sliced
                && trial.is_none()
                && batch.policy != OnFailure::Deliver
                && filter.failures_without_verdict() >= MIN_FAILED_MESSAGES as u64
                && (!options.is_retry || breaker.lock().has_opened(id));
            // The breaker must not be locked across a call.
            let sample = if is_suspect { breaker.lock().sample(id, &batch.rows) } else { None };
            if let Some(cause) = sample.and_then(|sample| self.probe_samples(filter, messages, sample)) {
                let backoff =
                    breaker.lock().record_failure(id, MIN_FAILED_MESSAGES, &cause, start + clock.elapsed());
                if let Some(backoff) = backoff {
                    tracing::warn!(
                        %class, about = %chain.log_context(), %cause, ?backoff,
                        "circuit breaker opened: filter failed on sample messages of this \
                             subscription and on all messages of others"
                    );
                    return chain.pause_on(id, Paused::circuit_open(class, cause, backoff));
                }
            }
            let shadow_timer =
                beside.as_ref().map(|shadow| (shadow, Stopwatch::start(!filter.is_component())));
            let n_requested = batch.rows.len();
            let results = match self.evaluate_with_fallback(
                filter,
                trial.as_ref(),
                messages,
                &batch.rows,
                options.time_sliced,
            ) {
                Ok(results) => results,
                Err(unavailable) => {
                    if let Some(paused) = batch.skip_unavailable(unavailable) {
                        return chain.pause_on(id, paused);
                    }
                    continue;
                }
            };
            if let Some(end) = batch.rows.get(results.len()).copied() {
                batch.end_at(end);
                self.truncate_shadow_batches(end);
            }
            if let Some((shadow, mut shadow_timer)) = shadow_timer {
                let verdicts = batch.rows.iter().copied().zip(results.iter().map(RowResult::to_verdict));
                self.push_shadow_batch(shadow.record(verdicts, shadow_timer.lap()));
            }
            let mut policy = batch.policy;
            match all_failed(&results) {
                None => breaker.record_success(id),
                Some(cause) => {
                    let n_failed_rows = results.iter().filter_map(RowResult::failure).count();
                    let n_failed = n_requested.min(n_failed_rows * FAILURE_WEIGHT);
                    let record =
                        if options.is_retry { Breaker::retry_failure } else { Breaker::record_failure };
                    let (backoff, may_be_faulty) = {
                        let mut breaker = breaker.lock();
                        let backoff = record(&mut breaker, id, n_failed, cause, start + clock.elapsed());
                        (backoff, breaker.is_suspect())
                    };
                    if may_be_faulty && policy == OnFailure::Discard {
                        policy = OnFailure::Withhold;
                    }
                    if let Some(backoff) = backoff {
                        tracing::warn!(
                            %class, about = %chain.log_context(), %cause, ?backoff,
                            "circuit breaker opened: filter failed on every message"
                        );
                        if batch.policy != OnFailure::Deliver {
                            return chain.pause_on(id, Paused::circuit_open(class, cause.clone(), backoff));
                        }
                    }
                }
            }
            batch.apply(filter, filter_index, policy, results);
        }
        chain.clear_pause();
        batch.begin_at(options.first);
        self.set_decided_by(batch.decided_by);
        Evaluation::Completed(batch.outcomes)
    }

    /// Evaluates the sample rows. Returns the last failure if none of them got a verdict.
    fn probe_samples(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        rows: [u32; 3],
    ) -> Option<CallFailure> {
        let (results, _) = self.evaluate_uncounted(filter, messages, &rows);
        all_failed(&results).cloned()
    }

    /// Evaluates rows with one filter. While its version is on trial, the last good version evaluates the
    /// rows that it fails on or is too slow for. In a time slice, rows beyond the returned results are left
    /// for the next slice.
    fn evaluate_with_fallback(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        trial: Option<&Trial>,
        messages: &Messages<'_>,
        rows: &[u32],
        time_sliced: bool,
    ) -> Result<Vec<RowResult>, Unavailable> {
        // A version with a hung call cannot serve as the fallback.
        let last_good = trial.and_then(Trial::last_good).filter(|good| good.hung_calls() == 0);
        let primary = self.evaluate_rows(filter, messages, rows, time_sliced);
        let Some(trial) = trial else { return primary };
        let Some(last_good) = last_good else {
            if let Ok(results) = &primary {
                let last_failure = results.iter().rev().find_map(RowResult::failure);
                let failed = results.iter().filter_map(RowResult::failure).count();
                trial.count(verdicts(results), failed as u64, last_failure);
            }
            return primary;
        };
        // Failure to create an instance counts as a failure on every row.
        let (mut results, instantiation_error) = match primary {
            Ok(results) => (results, None),
            Err(unavailable) => {
                let failed = CallFailure { kind: CallFailureKind::Error, reason: unavailable.to_string() };
                (rows.iter().map(|_| RowResult::Failed(failed.clone())).collect(), Some(unavailable))
            }
        };
        let needs_fallback = |(_, answer): &(_, &RowResult)| !answer.is_verdict();
        let (positions, fallback_rows): (Vec<usize>, Vec<u32>) = results
            .iter()
            .enumerate()
            .filter(needs_fallback)
            .map(|(position, _)| (position, rows[position]))
            .unzip();
        let fallback = if fallback_rows.is_empty() {
            Ok(Vec::new())
        } else {
            self.evaluate_rows(last_good, messages, &fallback_rows, time_sliced)
        };
        let fallback = match (fallback, instantiation_error) {
            (Ok(fallback), _) => fallback,
            // Neither version can be called.
            (Err(_), Some(instantiation_error)) => return Err(instantiation_error),
            (Err(_), None) => fallback_rows.iter().map(|_| RowResult::NotEvaluated).collect(),
        };
        if let Some(end) = positions.get(fallback.len()) {
            results.truncate(*end);
        }
        let verdicts = verdicts(&results);
        let (mut failed, mut last_failure) = (0, None);
        for (position, answer) in positions.into_iter().zip(fallback) {
            if answer.is_verdict()
                && let RowResult::Failed(before) = std::mem::replace(&mut results[position], answer)
            {
                failed += 1;
                last_failure = Some(before);
            }
        }
        trial.count(verdicts, failed, last_failure.as_ref());
        Ok(results)
    }

    /// Evaluates rows with one filter and updates its metrics. In a time slice, the results may cover only
    /// the first rows.
    fn evaluate_rows(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        rows: &[u32],
        time_sliced: bool,
    ) -> Result<Vec<RowResult>, Unavailable> {
        let mut tally = BatchStats::default();
        let mut clock = TimeBudget::new(filter, self.isolation_budget(), time_sliced.then_some(TIME_SLICE));
        let results =
            self.evaluate_within_budget(filter, messages, rows, &mut clock, &mut tally).map(|mut results| {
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
                results
            });
        tally.elapsed = clock.spent();
        for answer in results.iter().flatten() {
            match answer {
                RowResult::Accept => tally.accepted += 1,
                RowResult::Reject => tally.rejected += 1,
                RowResult::Reschedule(_) => tally.rescheduled += 1,
                RowResult::Failed(_) => tally.failed += 1,
                RowResult::NotEvaluated => {}
            }
        }
        filter.count(&tally);
        if tally.failed > 0
            && let Some(last_failure) = results.iter().flatten().rev().find_map(RowResult::failure)
        {
            filter.record_failure(last_failure);
        }
        results
    }

    /// Like [`evaluate_rows`](Self::evaluate_rows), without updating metrics. If no instance can be created,
    /// every row fails.
    pub(crate) fn evaluate_uncounted(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        rows: &[u32],
    ) -> (Vec<RowResult>, Duration) {
        let mut clock = TimeBudget::new(filter, self.isolation_budget(), Some(self.isolation_budget()));
        let results =
            self.evaluate_within_budget(filter, messages, rows, &mut clock, &mut BatchStats::default());
        let took = clock.active();
        let results = results.map(|mut results| {
            results.resize_with(rows.len(), || RowResult::NotEvaluated);
            results
        });
        let results = results.unwrap_or_else(|unavailable| {
            let cause = CallFailure { kind: CallFailureKind::Error, reason: unavailable.to_string() };
            rows.iter().map(|_| RowResult::Failed(cause.clone())).collect()
        });
        (results, took)
    }

    /// Returns the results for as many leading rows as the time budget allows, and at least one.
    fn evaluate_within_budget(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        rows: &[u32],
        clock: &mut TimeBudget,
        tally: &mut BatchStats,
    ) -> Result<Vec<RowResult>, Unavailable> {
        let mut results = Vec::with_capacity(rows.len());
        while results.len() < rows.len() && (results.is_empty() || !clock.is_exhausted()) {
            if !results.is_empty() {
                yield_cpu();
                clock.skip();
            }
            let remaining = &rows[results.len()..];
            let call_rows = &remaining[..remaining.len().min(self.batch_sizers.max_messages(filter))];
            self.evaluate_call(filter, messages, call_rows, clock, tally, &mut results)?;
        }
        Ok(results)
    }

    /// Evaluates rows in one call, or individually if that call fails. Appends the results for the leading
    /// rows.
    fn evaluate_call(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        rows: &[u32],
        clock: &mut TimeBudget,
        tally: &mut BatchStats,
        results: &mut Vec<RowResult>,
    ) -> Result<(), Unavailable> {
        self.begin_call(filter);
        let mut verdicts = Vec::with_capacity(rows.len());
        let warm = self.take_instance(filter.id());
        let fresh = warm.is_none();
        let mut instance = match warm {
            Some(instance) => instance,
            None => {
                let created = instantiate(filter)?;
                // Instance creation does not count towards the call's duration.
                clock.lap();
                created
            }
        };
        let called = call(&mut *instance, messages, rows, &mut verdicts, tally);
        let took = clock.lap();
        let Err(cause) = called else {
            self.cache_instance(filter, instance);
            self.batch_sizers.record_call(filter, rows.len(), took);
            results.extend(row_results(&verdicts));
            return Ok(());
        };
        clock.record_failed_call(took);
        // The message already failed individually on a fresh instance.
        if fresh && rows.len() == 1 {
            results.push(RowResult::Failed(cause));
            return Ok(());
        }
        drop(instance);
        tracing::debug!(
            class = %filter.class(), about = LogContext::current().as_deref(), %cause, rows = rows.len(),
            "call failed; evaluating its messages individually"
        );
        let before = results.len();
        let all_succeeded = self.evaluate_individually(filter, messages, rows, clock, tally, results)?;
        let individual = &results[before..];
        // If time ran out, a message that was not evaluated may have caused the failure.
        if all_succeeded && (individual.len() == rows.len() || !clock.is_exhausted()) {
            self.batch_sizers.record_oversized_call(filter, rows.len());
            tally.passed_on_retry += u64::from(individual.iter().all(RowResult::is_verdict));
        }
        Ok(())
    }

    /// Evaluates rows one at a time. A row that fails on a used instance is retried on a fresh one, because
    /// state from earlier rows may be the cause. A missed deadline is not retried, which would double the
    /// wait. The first row of the batch is always evaluated.
    ///
    /// Returns whether all calls succeeded. If so, the original call was merely too large, and after
    /// `MAX_CALL_DURATION` the remaining rows are left to smaller batched calls.
    fn evaluate_individually(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        messages: &Messages<'_>,
        rows: &[u32],
        clock: &mut TimeBudget,
        tally: &mut BatchStats,
        results: &mut Vec<RowResult>,
    ) -> Result<bool, Unavailable> {
        let mut verdicts = Vec::with_capacity(1);
        let mut used = None;
        let (mut all_succeeded, mut success_time) = (true, Duration::ZERO);
        for row in rows {
            if !results.is_empty()
                && (clock.is_exhausted() || (all_succeeded && success_time >= MAX_CALL_DURATION))
            {
                break;
            }
            self.begin_call(filter);
            let answer = loop {
                let fresh = used.is_none();
                let mut instance = match used.take() {
                    Some(instance) => instance,
                    None => instantiate(filter)?,
                };
                match call(&mut *instance, messages, &[*row], &mut verdicts, tally) {
                    Ok(()) => {
                        used = Some(instance);
                        success_time += clock.lap();
                        break RowResult::from_verdict(verdicts[0], take_last_warning);
                    }
                    Err(cause) if fresh || cause.kind == CallFailureKind::Deadline => {
                        all_succeeded = false;
                        let took = clock.lap();
                        clock.record_failed_call(took);
                        break RowResult::Failed(cause);
                    }
                    Err(_) => {}
                }
            };
            results.push(answer);
        }
        if let Some(instance) = used {
            self.cache_instance(filter, instance);
        }
        Ok(all_succeeded)
    }
}

/// Makes one filter call. On success there is one verdict per row. On failure the instance must be dropped.
fn call(
    instance: &mut dyn MessageFilter,
    messages: &Messages<'_>,
    rows: &[u32],
    verdicts: &mut Vec<Verdict>,
    tally: &mut BatchStats,
) -> Result<(), CallFailure> {
    verdicts.clear();
    // Discard guest log output left on this thread by earlier calls.
    drop(take_last_warning());
    tally.calls += 1;
    // After a panic the instance is dropped and `verdicts` is cleared, so no partial state is observed.
    let result = catch_unwind(AssertUnwindSafe(|| instance.evaluate(messages, rows, verdicts)));
    let result = match result {
        Ok(Ok(())) if verdicts.len() == rows.len() => return Ok(()),
        Ok(Ok(())) => {
            let reason =
                format!("the filter returned {} verdicts for {} messages", verdicts.len(), rows.len());
            CallFailure { kind: CallFailureKind::InvalidResponse, reason }
        }
        Ok(Err(cause)) => cause,
        Err(panic) => CallFailure { kind: CallFailureKind::Panic, reason: panic_text(&*panic) },
    };
    tally.add_failed_call(result.kind);
    Err(result)
}

fn instantiate(filter: &Arc<ConfiguredExtension>) -> Result<Box<dyn MessageFilter>, Unavailable> {
    let created = catch_unwind(AssertUnwindSafe(|| filter.filter()));
    let created = created.unwrap_or_else(|panic| {
        Err(CallFailure { kind: CallFailureKind::Panic, reason: panic_text(&*panic) })
    });
    created.map_err(|cause| Unavailable::Rejected {
        class: filter.class().clone(),
        reason: format!("failed to create an instance: {cause}"),
    })
}

/// Returns the last failure if no row got a verdict.
fn all_failed(results: &[RowResult]) -> Option<&CallFailure> {
    let mut last = None;
    for answer in results {
        match answer {
            RowResult::Failed(cause) => last = Some(cause),
            RowResult::NotEvaluated => {}
            RowResult::Accept | RowResult::Reject | RowResult::Reschedule(_) => return None,
        }
    }
    last
}

/// Converts a call's verdicts to results. The guest's last log message belongs to the last message that it
/// returned an error for.
fn row_results(verdicts: &[Verdict]) -> impl Iterator<Item = RowResult> + '_ {
    let last_error = verdicts.iter().rposition(|verdict| *verdict == Verdict::Failed);
    let guest_message = move |at| if Some(at) == last_error { take_last_warning() } else { None };
    verdicts
        .iter()
        .enumerate()
        .map(move |(at, verdict)| RowResult::from_verdict(*verdict, || guest_message(at)))
}

impl RowResult {
    fn from_verdict(verdict: Verdict, guest_message: impl FnOnce() -> Option<String>) -> Self {
        match verdict {
            Verdict::Accept => Self::Accept,
            Verdict::Reject => Self::Reject,
            Verdict::Reschedule(delay) => Self::Reschedule(delay.into()),
            Verdict::Failed => Self::Failed(CallFailure {
                kind: CallFailureKind::Error,
                reason: match guest_message() {
                    Some(guest_message) => {
                        format!("the filter returned an error for this message: {guest_message}")
                    }
                    None => "the filter returned an error for this message".to_owned(),
                },
            }),
        }
    }

    pub(crate) fn failure(&self) -> Option<&CallFailure> {
        match self {
            Self::Failed(failure) => Some(failure),
            Self::Accept | Self::Reject | Self::Reschedule(_) | Self::NotEvaluated => None,
        }
    }

    /// Returns the result in the form used for comparisons, or `None` if the row was not evaluated.
    pub(crate) fn to_verdict(&self) -> Option<FilterVerdict> {
        Some(match self {
            Self::Accept => FilterVerdict::Accept,
            Self::Reject => FilterVerdict::Reject,
            Self::Reschedule(delay) => {
                FilterVerdict::Reschedule(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))
            }
            Self::Failed(_) => FilterVerdict::Failed,
            Self::NotEvaluated => return None,
        })
    }

    pub(crate) fn is_verdict(&self) -> bool {
        matches!(self, Self::Accept | Self::Reject | Self::Reschedule(_))
    }
}

fn verdicts(results: &[RowResult]) -> u64 {
    results.iter().filter(|answer| answer.is_verdict()).count() as u64
}

impl Batch {
    fn new(messages: usize, policy: OnFailure) -> Self {
        let rows = 0..u32::try_from(messages).expect("batch size fits in u32");
        let outcomes = vec![Outcome::Accept; messages];
        Self { policy, outcomes, rows: rows.collect(), decided_by: Vec::new() }
    }

    /// Leaves the messages from `end` onwards for the next time slice.
    fn end_at(&mut self, end: u32) {
        self.outcomes.truncate(end as usize);
        self.decided_by.truncate(end as usize);
        self.rows.retain(|row| *row < end);
    }

    /// Drops the outcomes before `first`, which were evaluated in an earlier time slice.
    fn begin_at(&mut self, first: u32) {
        let first = first as usize;
        self.outcomes.drain(..first.min(self.outcomes.len()));
        self.decided_by.drain(..first.min(self.decided_by.len()));
    }

    /// Applies the results of the filter at `filter_index` and keeps the rows that continue to the next
    /// filter. `policy` applies to the rows that failed.
    fn apply(
        &mut self,
        filter: &ConfiguredExtension,
        filter_index: u8,
        policy: OnFailure,
        results: Vec<RowResult>,
    ) {
        let mut results = results.into_iter();
        let outcomes = &mut self.outcomes;
        if filter_index > 0 {
            self.decided_by.resize(outcomes.len(), 0);
        }
        let decided_by = &mut self.decided_by;
        self.rows.retain(|row| {
            let outcome = &mut outcomes[*row as usize];
            let failure = |cause| {
                let (class, identity) = (filter.class().clone(), Arc::clone(filter.identity()));
                Arc::new(Failure::Failed { class, identity, cause })
            };
            match (results.next().expect("one result per row"), policy) {
                (RowResult::Accept, _) => return true,
                (RowResult::Reject, _) => *outcome = Outcome::Reject,
                (RowResult::Reschedule(delay), _) => *outcome = Outcome::Reschedule(delay),
                (RowResult::Failed(cause), OnFailure::Deliver) => {
                    deliver(outcome, &failure(cause));
                    return true;
                }
                (RowResult::Failed(cause), OnFailure::Withhold) => {
                    *outcome = Outcome::Withhold(failure(cause))
                }
                (RowResult::Failed(cause), OnFailure::Discard) => *outcome = Outcome::Discard(failure(cause)),
                (RowResult::NotEvaluated, _) => {
                    let class = filter.class().clone();
                    *outcome = Outcome::Withhold(Arc::new(Failure::NotEvaluated { class }));
                }
            }
            if filter_index > 0 {
                decided_by[*row as usize] = filter_index;
            }
            false
        });
    }

    /// Handles a filter that cannot be called. Returns a pause unless the policy is `deliver`.
    fn skip_unavailable(&mut self, unavailable: Unavailable) -> Option<Paused> {
        if self.policy != OnFailure::Deliver {
            return Some(Paused::unavailable(unavailable));
        }
        self.deliver_all(unavailable.into());
        None
    }

    /// Treats all remaining rows as accepted by a filter that was skipped.
    fn deliver_all(&mut self, failure: Failure) {
        let failure = Arc::new(failure);
        for row in &self.rows {
            deliver(&mut self.outcomes[*row as usize], &failure);
        }
    }
}

/// Marks a message as delivered despite a failure. Only the first failure is reported.
fn deliver(outcome: &mut Outcome, failure: &Arc<Failure>) {
    if *outcome == Outcome::Accept {
        *outcome = Outcome::Deliver(Arc::clone(failure));
    }
}

pub(crate) mod batch_size;
mod dry_run;
#[cfg(test)]
mod tests;
