//! Batch evaluation: runs a chain's filters in order and applies the failure policy.
//!
//! For each filter, `admission` consults the circuit breaker, `fallback` makes the calls, `weigh` corrects the
//! results that cannot be trusted, and `batch` turns them into outcomes. `copies` is the step that calls no single filter.

mod admission;
mod batch;
mod copies;
mod dry_run;
mod fallback;
mod tally;
#[cfg(test)]
mod tests;
mod weigh;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use weir_model::{Explanation, timestamp};
use weir_registry::Unavailable;
use weir_table::scope::{self, Lookups};
use weir_types::clock::Stopwatch;
use weir_types::{Messages, RuleMatches};

use crate::binding::OnFailure;
use crate::call::{FilterCaller, RowResult};
use crate::chain::{CallableFilter, ChainCounts, Evaluation, PauseReason, Paused, Pinned};
use crate::rewrites::Rewrites;
use crate::shadow::ShadowBatch;
use admission::{Admission, Input, OnOpenCircuit};
use batch::Batch;
pub use dry_run::StepVerdict;
use fallback::{CallContext, evaluate_with_fallback};

/// Time that a filter may spend in failed calls for one batch before the remaining messages are deferred.
/// Each message can take a full deadline, and as long again to recreate the instance, while other
/// subscriptions wait for the thread.
const ISOLATION_BUDGET: Duration = Duration::from_secs(2);

/// Maximum number of cells, of 16 bytes each, in a view that is reused for the next batch. Enough for a
/// thousand messages with 64 fields.
const MAX_SPARE_CELLS: usize = 1 << 16;

/// How a batch is evaluated.
#[derive(Clone, Copy, PartialEq)]
enum Pass {
    /// Every message is evaluated or withheld.
    Whole,
    /// Messages left when the time slice ends wait for the next slice.
    Slice,
    /// A slice of retried messages, whose failures do not count towards opening the circuit breaker.
    RetrySlice,
}

/// Evaluates batches on one thread, with its own filter instances.
pub struct Worker {
    pub(crate) caller: FilterCaller,
    /// The last view's allocation, reused for the next view with the same fields.
    spare: Option<Messages<'static>>,
    shadow_batches: Vec<ShadowBatch>,
    decided_by: Vec<u8>,
    rewrites: Rewrites,
    /// By the index of their step.
    matches: Vec<(usize, RuleMatches)>,
    published: Option<u64>,
    /// Set during [`explaining`](Self::explaining).
    explanations: Option<Vec<Explanation>>,
    on_open_circuit: OnOpenCircuit,
}

impl Default for Worker {
    fn default() -> Self {
        Self::with_isolation_budget(ISOLATION_BUDGET)
    }
}

impl Worker {
    /// Returns a worker for a program that has the messages itself. It also tells why a required step failed. It evaluates
    /// messages even while a circuit breaker is [open](Pinned::open_circuit), so that the first verdict closes it.
    pub fn for_library() -> Self {
        let mut worker = Self { on_open_circuit: OnOpenCircuit::Evaluate, ..Self::default() };
        worker.caller.reveals_reasons = true;
        worker
    }

    fn with_isolation_budget(isolation_budget: Duration) -> Self {
        let caller = FilterCaller::new(isolation_budget);
        Self {
            caller,
            spare: None,
            shadow_batches: Vec::new(),
            decided_by: Vec::new(),
            rewrites: Rewrites::default(),
            matches: Vec::new(),
            published: None,
            explanations: None,
            on_open_circuit: OnOpenCircuit::Pause,
        }
    }

    /// Returns an empty view with the fields that a chain reads. If the last [recycled](Self::recycle) view
    /// had the same fields, reuses its memory and cached state.
    pub fn view<'a>(&mut self, chain: &Pinned) -> Messages<'a> {
        match self.spare.take() {
            Some(spare) if Arc::ptr_eq(spare.fields(), chain.reads()) => spare.recycle(),
            _ => chain.view(),
        }
    }

    /// Returns the time after which the current job should end, because others wait for the thread.
    pub fn time_slice(&self) -> Duration {
        self.caller.time_slice
    }

    /// Keeps a view's memory for the next batch, unless it is large.
    pub fn recycle(&mut self, view: Messages<'_>) {
        if view.len() * view.fields().len() <= MAX_SPARE_CELLS {
            self.spare = Some(view.recycle());
        }
    }

    /// Takes the last batch's verdicts from filters that have a shadow candidate. The caller offers them to
    /// the candidates along with the messages. Usually empty.
    pub fn shadow_batches(&mut self) -> Vec<ShadowBatch> {
        std::mem::take(&mut self.shadow_batches)
    }

    /// Takes, for each message of the last batch, the zero-based index of the filter that decided it. Missing
    /// entries mean the first filter, so the vector is usually empty. The entry of a message that all filters
    /// accepted has no meaning.
    pub fn decided_by(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.decided_by)
    }

    /// Takes the changes that transforms have made to the last batch, by the rows of its view.
    pub fn rewrites(&mut self) -> Rewrites {
        std::mem::take(&mut self.rewrites)
    }

    /// Takes the matches of the redaction rules in the last batch, each with the index of its step.
    pub fn matches(&mut self) -> Vec<(usize, RuleMatches)> {
        std::mem::take(&mut self.matches)
    }

    /// Sets the earliest publish time in the next batch, in milliseconds since the Unix epoch. If a filter stops
    /// accepting messages, that is the time to rewind to. The default is the time of the evaluation.
    pub fn set_publish_time(&mut self, millis: Option<u64>) {
        self.published = millis;
    }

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
        self.evaluate_at(chain, messages, 0, Pass::Whole, Instant::now()).unwrap_or_else(Evaluation::Paused)
    }

    /// Like [`evaluate`](Self::evaluate), for one time slice that starts at message `first`. Stops after
    /// about one [`time_slice`](Self::time_slice) per filter and returns the outcomes of the messages evaluated
    /// so far, in order, and at least one. A failing filter is no longer called once another version is
    /// active.
    pub fn evaluate_slice(&mut self, chain: &Pinned, messages: &Messages<'_>, first: u32) -> Evaluation {
        self.evaluate_at(chain, messages, first, Pass::Slice, Instant::now())
            .unwrap_or_else(Evaluation::Paused)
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
        self.evaluate_at(chain, messages, first, Pass::RetrySlice, Instant::now())
            .unwrap_or_else(Evaluation::Paused)
    }

    fn evaluate_at(
        &mut self,
        chain: &Pinned,
        messages: &Messages<'_>,
        first: u32,
        pass: Pass,
        start: Instant,
    ) -> Result<Evaluation, Paused> {
        let (time_sliced, published) = (pass != Pass::Whole, self.published.take());
        match (chain.paused(), self.on_open_circuit) {
            (None, _)
            | (Some(Paused { reason: PauseReason::CircuitOpen { .. }, .. }), OnOpenCircuit::Evaluate) => {}
            (Some(paused), _) => return Err(paused.clone()),
        }
        // Resolving may configure a filter, whose log must not name the topic of the previous batch.
        chain.log_context().enter();
        if let Some(class) = chain.replaced_class().filter(|_| time_sliced).cloned() {
            return Err(Paused { reason: PauseReason::Replaced { class }, retry_after: Duration::ZERO });
        }
        self.shadow_batches.clear();
        self.decided_by.clear();
        self.matches.clear();
        let (mut batch, order) = (Batch::new(messages, first, chain)?, chain.order_for(messages)?);
        let admission = Admission::new(chain, start, pass == Pass::RetrySlice, self.on_open_circuit);
        let mut lookups = Vec::new();
        for &filter_index in &*order {
            let (callable, breaker) = chain.filter_at(filter_index);
            if batch.rows.is_empty() {
                break;
            }
            let step = batch.begin(chain, filter_index);
            self.caller.is_confidential = step.is_confidential;
            let callable = match callable {
                Ok(callable) if callable.is_waived => continue,
                Ok(callable) => callable,
                Err(unavailable) => {
                    batch.skip_unavailable(unavailable)?;
                    continue;
                }
            };
            let filter = &callable.filter;
            if step.is_for_copies {
                // Any producer can claim a source, so a failure is the message's fault, and opens no circuit breaker.
                breaker.record_success(filter.id());
                let results = self.cover_copies(chain, messages, &batch);
                batch.apply(filter, filter_index, step.on_failure, results);
                continue;
            }
            if !admission.admit(filter, breaker, &mut batch)? {
                continue;
            }
            if time_sliced {
                let input = Input { messages, rewrites: batch.input(), rows: &batch.rows };
                admission.check_samples(&mut self.caller, callable, step.on_failure, breaker, input)?;
            }
            let n_requested = batch.rows.len();
            let mut own_lookups = Lookups::new();
            let context = CallContext { time_sliced, is_required: step.is_required };
            let run = || self.run_filter(callable, messages, context, &mut batch);
            let result = scope::counting(&mut own_lookups, run);
            if !own_lookups.is_empty() {
                lookups.push((filter_index.into(), own_lookups));
            }
            match result {
                Ok((mut results, lacks_fallback)) => {
                    self.matches.extend(self.caller.matches.take().map(|it| (filter_index.into(), it)));
                    if filter.is_built_in() && pass != Pass::RetrySlice {
                        chain.search_names(filter_index.into(), &results, |in_payload| {
                            let find = |view: &Messages<'_>| {
                                self.caller.absent_names(filter, view, &batch.rows, in_payload)
                            };
                            batch.input().view(messages, find)
                        });
                    }
                    self.weigh((chain, filter_index), filter, messages, &mut batch, &mut results);
                    let policy = admission.record(filter, step.on_failure, breaker, &results, n_requested)?;
                    // Only the version on trial is at fault, so its messages are neither discarded nor let through.
                    let policy = if lacks_fallback && policy != OnFailure::Pause {
                        OnFailure::Withhold
                    } else {
                        policy
                    };
                    batch.apply(filter, filter_index, policy, results);
                }
                Err(unavailable) => {
                    let skipped = batch.skip_unavailable(&unavailable);
                    skipped.map_err(|paused| chain.pause_on(filter.id(), paused))?;
                }
            }
        }
        chain.clear_pause();
        let mut counts = ChainCounts::new(chain.versions().len());
        batch.add_to(&mut counts, &order);
        let published =
            (pass != Pass::RetrySlice).then(|| published.unwrap_or_else(|| timestamp(SystemTime::now())));
        chain.record(&counts, &self.matches, &lookups, published, start);
        Ok(batch.finish(&mut self.decided_by, &mut self.rewrites))
    }

    /// Returns a filter's result for each row of the batch, and keeps the verdicts for its shadow candidate.
    /// If the time slice ends first, the batch ends there too.
    ///
    /// The flag says whether the last good version has a result that must not be used; see [`evaluate_with_fallback`].
    fn run_filter(
        &mut self,
        callable: &CallableFilter,
        messages: &Messages<'_>,
        context: CallContext,
        batch: &mut Batch<'_>,
    ) -> Result<(Vec<RowResult>, bool), Unavailable> {
        let CallableFilter { filter, shadow, .. } = callable;
        let shadow = shadow.as_ref().map(|shadow| (shadow, Stopwatch::start(!filter.is_component())));
        let mut lacks_fallback = false;
        self.caller.matches = None;
        let results = batch.input().view(messages, |view| {
            evaluate_with_fallback(
                &mut self.caller,
                callable,
                view,
                &batch.rows,
                context,
                &mut lacks_fallback,
            )
        })?;
        if let Some(end) = batch.rows.get(results.len()).copied() {
            batch.end_at(end);
            self.shadow_batches.iter_mut().for_each(|earlier| earlier.end_at(end));
        }
        if let Some((shadow, mut stopwatch)) = shadow {
            let inputs = (batch.input(), self.caller.is_confidential);
            self.shadow_batches.extend(shadow.record(inputs, &batch.rows, &results, stopwatch.lap()));
        }
        Ok((results, lacks_fallback))
    }
}
