//! The state of a batch as it passes through a chain, and the failure policy's effect on its messages.

use std::sync::Arc;

use weir_registry::{ConfiguredExtension, Unavailable};
use weir_schema::decode::PayloadRead;
use weir_types::message::Claims;
use weir_types::{CallFailure, CallFailureKind, Messages};

use super::tally::{Exception, Tally};
use crate::binding::OnFailure;
use crate::call::RowResult;
use crate::chain::{ChainCounts, Evaluation, Failure, Outcome, Paused, Pinned, Step};
use crate::footprint::misread;
use crate::rewrites::Rewrites;

/// The outcomes of a batch so far.
pub(super) struct Batch<'a> {
    /// The filter that is running, and the parts of the payload that it reads in the output of earlier steps.
    step: Step,
    payload_reads: &'a [PayloadRead],
    /// The rows of the copies, by their claims.
    pub(super) copies: Vec<(Claims, Vec<u32>)>,
    /// The rows whose reject by the running filter is a failure, in order.
    pub(super) doubtful: Vec<u32>,
    pub(super) rewrites: Rewrites,
    /// The messages before this one were evaluated in an earlier time slice.
    first: usize,
    outcomes: Vec<Outcome>,
    /// The rows still to be evaluated: those that every filter so far has let through.
    pub(super) rows: Vec<u32>,
    /// For each message, the index of the filter that decided it. Empty while only the first filter has run.
    decided_by: Vec<u8>,
    pub(super) tally: Tally,
}

impl<'a> Batch<'a> {
    /// # Errors
    /// See [`Pinned::copies`].
    pub(super) fn new(view: &Messages<'_>, first: u32, chain: &Pinned) -> Result<Self, Paused> {
        Ok(Self { copies: chain.copies(view)?, ..Self::without_copies(view, first, chain) })
    }

    /// Returns a batch in which claims have no effect.
    pub(super) fn without_copies(view: &Messages<'_>, first: u32, chain: &Pinned) -> Self {
        let messages = view.len();
        let rows = (first..u32::try_from(messages).expect("batch size fits in u32")).collect();
        let outcomes = vec![Outcome::Accept; messages];
        Self {
            step: chain.step(0),
            payload_reads: &[],
            copies: Vec::new(),
            doubtful: Vec::new(),
            rewrites: Rewrites::default(),
            first: first as usize,
            outcomes,
            rows,
            decided_by: Vec::new(),
            tally: Tally::new(),
        }
    }

    /// Goes on to the filter with this index.
    pub(super) fn begin(&mut self, chain: &'a Pinned, index: u8) -> Step {
        (self.tally.step, self.step) = (index, chain.step(index.into()));
        self.payload_reads = if self.step.sees_original { &[] } else { chain.payload_reads(index.into()) };
        self.step
    }

    /// Returns the changes that the running filter sees.
    pub(super) fn input(&self) -> &Rewrites {
        if self.step.sees_original { Rewrites::NONE } else { &self.rewrites }
    }

    /// Returns why the running filter's reject of a row is a failure, if it is one.
    pub(super) fn doubt(&self, row: u32) -> Option<String> {
        if self.step.keeps_rejected || self.doubtful.binary_search(&row).is_ok() {
            return Some(
                "it rejected a copy in a retry or dead-letter topic, whose original it may have accepted"
                    .to_owned(),
            );
        }
        self.rewrites.of(row as usize).hidden_paths.iter().find_map(|path| misread(path, self.payload_reads))
    }

    pub(super) fn add_to(&self, counts: &mut ChainCounts, order: &[u8]) {
        self.tally.add_to(counts, order, self.outcomes.get(self.first..).unwrap_or_default());
    }

    /// Returns the outcomes from the first message on, and stores the index of the filter that decided each, and the changes.
    pub(super) fn finish(mut self, decided_by: &mut Vec<u8>, rewrites: &mut Rewrites) -> Evaluation {
        *rewrites = self.rewrites;
        self.outcomes.drain(..self.first.min(self.outcomes.len()));
        self.decided_by.drain(..self.first.min(self.decided_by.len()));
        *decided_by = self.decided_by;
        Evaluation::Completed(self.outcomes)
    }

    /// Leaves the messages from `end` onwards for the next time slice.
    pub(super) fn end_at(&mut self, end: u32) {
        self.tally.end_at(end, &self.outcomes, &self.decided_by);
        self.outcomes.truncate(end as usize);
        self.decided_by.truncate(end as usize);
        self.rows.retain(|row| *row < end);
    }

    /// Applies the results of the filter at `filter_index` and keeps the rows that continue to the next
    /// filter. `policy` applies to the rows that failed.
    pub(super) fn apply(
        &mut self,
        filter: &Arc<ConfiguredExtension>,
        filter_index: u8,
        policy: OnFailure,
        results: Vec<RowResult>,
    ) {
        let mut results = results.into_iter();
        if filter_index > 0 {
            self.decided_by.resize(self.outcomes.len(), 0);
        }
        let reached = self.rows.len();
        let mut rows = std::mem::take(&mut self.rows);
        rows.retain(|row| {
            let result = results.next().expect("one result per row");
            let doubt = if matches!(result, RowResult::Reject) { self.doubt(*row) } else { None };
            let outcome = &mut self.outcomes[*row as usize];
            let failure = |cause| {
                let (class, identity) = (filter.class().clone(), Arc::clone(filter.identity()));
                Arc::new(Failure::Failed { class, identity, cause })
            };
            let mut tallied = |exception, outcome| {
                self.tally.record(*row, exception);
                outcome
            };
            *outcome = match (result, policy) {
                (RowResult::Accept, _) => return true,
                (RowResult::Rewritten(rewrite), _) => {
                    self.rewrites.add(*row as usize, *rewrite);
                    return true;
                }
                (RowResult::Reject, _) if let Some(reason) = doubt => tallied(
                    Exception::Failed,
                    Outcome::Withhold(failure(CallFailure::new(CallFailureKind::Error, reason))),
                ),
                (RowResult::Reject, _) => Outcome::Reject,
                (RowResult::Reschedule(delay), _) => {
                    tallied(Exception::Rescheduled, Outcome::Reschedule(delay.into()))
                }
                (RowResult::Failed(cause), OnFailure::Deliver) => {
                    deliver(outcome, &failure(cause));
                    self.tally.record(*row, Exception::Excused);
                    return true;
                }
                (RowResult::Failed(cause), OnFailure::Discard)
                    if cause.kind != CallFailureKind::Temporary =>
                {
                    tallied(Exception::Failed, Outcome::Discard(failure(cause)))
                }
                (RowResult::Failed(cause), OnFailure::Withhold | OnFailure::Pause | OnFailure::Discard) => {
                    tallied(Exception::Failed, Outcome::Withhold(failure(cause)))
                }
                (RowResult::NotEvaluated, _) => {
                    let failure = Failure::NotEvaluated { class: filter.class().clone() };
                    tallied(Exception::Failed, Outcome::Withhold(Arc::new(failure)))
                }
            };
            if filter_index > 0 {
                self.decided_by[*row as usize] = filter_index;
            }
            false
        });
        self.rows = rows;
        self.tally.stopped[usize::from(filter_index)] = (reached - self.rows.len()) as u32;
    }

    /// Handles a filter that cannot be called. With the `deliver` policy, the remaining rows pass it with
    /// `failure`. Any other policy returns `paused`.
    pub(super) fn skip_filter(&mut self, failure: Failure, paused: Paused) -> Result<(), Paused> {
        if self.step.on_failure != OnFailure::Deliver {
            return Err(paused);
        }
        let failure = Arc::new(failure);
        for row in &self.rows {
            deliver(&mut self.outcomes[*row as usize], &failure);
            self.tally.record(*row, Exception::Excused);
        }
        Ok(())
    }

    pub(super) fn skip_unavailable(&mut self, unavailable: &Unavailable) -> Result<(), Paused> {
        self.skip_filter(unavailable.clone().into(), Paused::unavailable(unavailable.clone()))
    }

    pub(super) fn skip_hung(&mut self, filter: &ConfiguredExtension) -> Result<(), Paused> {
        self.skip_filter(Failure::Hung { class: filter.class().clone() }, Paused::hung(filter))
    }
}

/// Marks a message as delivered despite a failure. Only the first failure is reported.
fn deliver(outcome: &mut Outcome, failure: &Arc<Failure>) {
    if *outcome == Outcome::Accept {
        *outcome = Outcome::Deliver(Arc::clone(failure));
    }
}
