//! Final failures: those that a message's bytes determine, so that waiting for its retries is futile.
//!
//! Where such a message would block others, it is quarantined at once, or skipped if there is no quarantine. That
//! needs evidence that the filters work: a recent verdict, or one on a later entry. Without it the failure is *in
//! doubt*, and is retried like any other until evidence arrives.

use std::time::Duration;

use tokio::time::Instant;
use weir_filter::{OnFailure, Pinned};
use weir_pipeline::{TaskAction, WaitReason};
use weir_types::Position;
use weir_types::position::next;

use super::DispatchState;
use super::open_part::{PartState, WaitingMessage};
use crate::subscription::task::{Probed, TaskResult};

/// Minimum time between probes of newly published entries while failures in doubt prevent reading them.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// What the latest evaluations have shown about the chain.
#[derive(Default)]
pub(super) struct ChainEvidence {
    /// Whether the failure policy is `pause`.
    pub pauses: bool,
    /// See [`Pinned::gives_verdicts`].
    gives_verdicts: bool,
    /// The last entry that got a verdict.
    proven_up_to: Option<Position>,
    /// The last of the unread entries that have failed as probes.
    tried_up_to: Option<Position>,
    /// The first entry with a failure in doubt.
    first_doubt: Option<Position>,
    /// The topic's last entry at the latest probe that was brought forward, and its time.
    probed: Option<(Option<Position>, Instant)>,
}

impl DispatchState {
    /// Records what a batch has shown, before its results are applied.
    pub(crate) fn record_evidence(
        &mut self,
        chain: &Pinned,
        results: &[TaskResult],
        probe: Probed,
        now: Instant,
    ) {
        let has_verdict = |result: &&TaskResult| {
            let undecided = result.waits.iter().filter(|(_, wait)| *wait != WaitReason::Blocked).count();
            matches!(&result.action, TaskAction::Evaluate(all) if all.count(result.messages) as usize > undecided)
        };
        let evidence = &mut self.evidence;
        (evidence.pauses, evidence.gives_verdicts) =
            (chain.on_failure() == OnFailure::Pause, chain.gives_verdicts());
        let last = results.iter().rfind(has_verdict).filter(|_| evidence.gives_verdicts);
        let proven =
            evidence.proven_up_to.max(probe.verdict_at).max(last.map(|result| result.tag.part.position));
        evidence.proven_up_to = proven;
        evidence.tried_up_to = evidence.tried_up_to.max(probe.failed_up_to);
        if evidence.first_doubt.take_if(|first| Some(*first) <= proven).is_some() {
            self.retry_doubts(usize::MAX, now);
        }
    }

    /// Discards the evidence, because the filters may have changed.
    pub(crate) fn forget_evidence(&mut self) {
        self.evidence = ChainEvidence { first_doubt: self.evidence.first_doubt, ..ChainEvidence::default() };
    }

    /// Returns the first unread entry that has not failed as a probe.
    pub(crate) fn next_probe(&self) -> Position {
        let (unread, _) = self.read.next_read();
        self.evidence.tried_up_to.map_or(unread, |tried| next(tried).max(unread))
    }

    /// Returns whether a probe could keep failures at this entry from blocking later ones.
    pub(crate) fn wants_probe(&self, position: Position) -> bool {
        // In a long run of bad messages, probes keep the circuit breaker closed.
        let is_in_run = self.limits.final_attempts.is_some() && Some(position) < self.evidence.proven_up_to;
        !self.evidence.gives_verdicts && (self.evidence.first_doubt.is_some() || is_in_run)
    }

    /// Returns whether to end the retries of a message with a final failure, and marks it if that is in doubt.
    /// `withheld` is the number of other withheld messages.
    pub(super) fn gives_up_on(
        &mut self,
        position: Position,
        message: &mut WaitingMessage,
        withheld: usize,
    ) -> bool {
        // Half of the limit stays free for failures that a retry can cure.
        let blocks =
            !self.limits.is_durable || self.is_key_shared() || withheld >= self.limits.max_withheld / 2;
        if !blocks || self.limits.final_attempts.is_none_or(|attempts| message.attempts < attempts) {
            return false;
        }
        // A later chunk is evaluated only if its first is missing, and then no client can assemble it.
        let is_stray = self.chunks.is_later_chunk(position);
        let evidence = &mut self.evidence;
        message.is_in_doubt = !is_stray && !evidence.gives_verdicts && Some(position) > evidence.proven_up_to;
        if message.is_in_doubt {
            evidence.first_doubt = Some(evidence.first_doubt.map_or(position, |first| first.min(position)));
        }
        !message.is_in_doubt
    }

    /// Retries one failure in doubt, and so causes a probe, if the topic has grown to `last` since the previous time.
    pub(super) fn probe_unread(&mut self, last: Option<Position>, now: Instant) {
        let is_due = self.evidence.probed.is_none_or(|(seen, at)| seen < last && at + PROBE_INTERVAL <= now);
        if is_due && self.evidence.first_doubt.is_some() {
            self.evidence.probed = Some((last, now));
            self.retry_doubts(1, now);
        }
    }

    fn retry_doubts(&mut self, max_parts: usize, now: Instant) {
        let doubted = self.parts.iter().filter(|(_, open)| {
            matches!(open.state, PartState::Waiting(_)) && open.waiting.iter().any(|it| it.is_in_doubt)
        });
        let is_ordered = self.is_key_shared();
        for part in doubted.map(|(part, _)| part).take(max_parts).collect::<Vec<_>>() {
            let Some(open) = self.parts.get_mut(part) else { continue };
            self.waiting.remove(&open.waiting, &self.limits.retry);
            open.waiting
                .iter_mut()
                .filter(|it| it.is_in_doubt || is_ordered)
                .for_each(|it| it.retry_early(now));
            self.waiting.add(&open.waiting, &self.limits.retry);
            self.set_state(part, PartState::Ready);
        }
    }
}
