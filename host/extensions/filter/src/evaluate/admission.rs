//! Admission: whether a filter's circuit breaker lets a batch through, and what the results mean for it.

use std::time::Instant;

use weir_registry::ConfiguredExtension;
use weir_types::Messages;

use super::batch::Batch;
use crate::binding::OnFailure;
use crate::breaker::{Breaker, MIN_FAILED_MESSAGES, SharedBreaker};
use crate::call::{FilterCaller, RowResult, all_failed};
use crate::chain::{CallableFilter, Failure, Paused, Pinned};
use crate::rewrites::Rewrites;

/// If time ran out before the whole batch was evaluated, each failed message counts as this many. A filter
/// that loops on every message then opens the breaker quickly, while one that loops only on the first message
/// does not.
const FAILURE_WEIGHT: usize = 8;

/// What happens to a batch whose filter has an open circuit breaker.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum OnOpenCircuit {
    Pause,
    Evaluate,
}

impl Pinned {
    /// Returns the pause of the first step whose circuit breaker was open at `time` or has opened since.
    pub fn open_circuit(&self, time: Instant) -> Option<Paused> {
        self.filters().find_map(|(callable, breaker)| {
            let filter = &callable.as_ref().ok()?.filter;
            let (remaining, cause) = breaker.remaining_backoff(filter.id(), time)?;
            Some(Paused::circuit_open(filter.class(), cause, remaining.saturating_sub(time.elapsed())))
        })
    }
}

pub(super) struct Admission<'a> {
    chain: &'a Pinned,
    /// The start of the batch on the breakers' clock, which tests control, and on the real one.
    start: Instant,
    real_start: Instant,
    /// The messages are being retried, so their failures do not count towards opening a breaker.
    is_retry: bool,
    on_open_circuit: OnOpenCircuit,
}

/// The rows that reach a filter, with the changes of earlier transforms.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) messages: &'a Messages<'a>,
    pub(super) rewrites: &'a Rewrites,
    pub(super) rows: &'a [u32],
}

impl<'a> Admission<'a> {
    pub(super) fn new(
        chain: &'a Pinned,
        start: Instant,
        is_retry: bool,
        on_open_circuit: OnOpenCircuit,
    ) -> Self {
        Self { chain, start, real_start: Instant::now(), is_retry, on_open_circuit }
    }

    /// Returns whether the filter may be called. If it hangs or its breaker is open, the batch skips it or
    /// pauses, depending on the failure policy.
    pub(super) fn admit(
        &self,
        filter: &ConfiguredExtension,
        breaker: &SharedBreaker,
        batch: &mut Batch<'_>,
    ) -> Result<bool, Paused> {
        let id = filter.id();
        let class = filter.class();
        if self.chain.is_disabled(filter) {
            batch.skip_hung(filter).map_err(|paused| self.chain.pause_on(id, paused))?;
            return Ok(false);
        }
        if self.on_open_circuit == OnOpenCircuit::Evaluate {
            return Ok(true);
        }
        let Some((remaining, cause)) = breaker.remaining_backoff(id, self.start) else { return Ok(true) };
        let paused = Paused::circuit_open(class, cause.clone(), remaining);
        batch.skip_filter(Failure::CircuitOpen { class: class.clone(), cause }, paused)?;
        Ok(false)
    }

    /// Tests a filter that has only failed for other subscriptions on a few of `rows`, and opens its breaker
    /// if it fails on those too. Each subscription has its own breaker, and evaluating a whole batch for each
    /// would take threads from subscriptions with working filters.
    pub(super) fn check_samples(
        &self,
        caller: &mut FilterCaller,
        CallableFilter { filter, trial, .. }: &CallableFilter,
        policy: OnFailure,
        breaker: &SharedBreaker,
        Input { messages, rewrites, rows }: Input<'_>,
    ) -> Result<(), Paused> {
        let id = filter.id();
        let class = filter.class();
        let is_suspect = trial.is_none()
            && self.on_open_circuit == OnOpenCircuit::Pause
            && policy != OnFailure::Deliver
            && filter.failures_without_verdict() >= MIN_FAILED_MESSAGES as u64
            && (!self.is_retry || breaker.lock().has_opened(id));
        // The breaker must not be locked across a call.
        let Some(sample) = is_suspect.then(|| breaker.lock().sample(id, rows)).flatten() else {
            return Ok(());
        };
        let (results, _took) =
            rewrites.view(messages, |view| caller.evaluate_uncounted(filter, view, &sample));
        let Some(cause) = all_failed(&results) else { return Ok(()) };
        let backoff = breaker.lock().record_failure(id, MIN_FAILED_MESSAGES, cause, self.now());
        let Some(backoff) = backoff else { return Ok(()) };
        tracing::warn!(
            %class, about = %self.chain.log_context(), %cause, ?backoff,
            "circuit breaker opened: filter failed on sample messages of this subscription and on all \
             messages of others"
        );
        Err(self.chain.pause_on(id, Paused::circuit_open(class, cause.clone(), backoff)))
    }

    /// Records a filter's results for `n_requested` rows in its breaker. Returns the policy for the rows that
    /// failed, or a pause if the breaker opens.
    pub(super) fn record(
        &self,
        filter: &ConfiguredExtension,
        policy: OnFailure,
        breaker: &SharedBreaker,
        results: &[RowResult],
        n_requested: usize,
    ) -> Result<OnFailure, Paused> {
        let id = filter.id();
        let class = filter.class();
        let Some(cause) = all_failed(results) else {
            breaker.record_success(id);
            return Ok(policy);
        };
        if self.on_open_circuit == OnOpenCircuit::Evaluate
            && breaker.remaining_backoff(id, self.start).is_some()
        {
            // Only a failure after the backoff doubles it.
            return Ok(OnFailure::Withhold);
        }
        let n_failed =
            n_requested.min(results.iter().filter_map(RowResult::failure).count() * FAILURE_WEIGHT);
        let record = if self.is_retry { Breaker::retry_failure } else { Breaker::record_failure };
        let (backoff, may_be_faulty) = {
            let mut breaker = breaker.lock();
            (record(&mut breaker, id, n_failed, cause, self.now()), breaker.is_suspect())
        };
        if let Some(backoff) = backoff {
            tracing::warn!(
                %class, about = %self.chain.log_context(), %cause, ?backoff,
                "circuit breaker opened: filter failed on every message"
            );
            if policy != OnFailure::Deliver && self.on_open_circuit == OnOpenCircuit::Pause {
                return Err(self.chain.pause_on(id, Paused::circuit_open(class, cause.clone(), backoff)));
            }
        }
        Ok(if may_be_faulty && policy == OnFailure::Discard { OnFailure::Withhold } else { policy })
    }

    fn now(&self) -> Instant {
        self.start + self.real_start.elapsed()
    }
}
