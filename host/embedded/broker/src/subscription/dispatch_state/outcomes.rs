//! Evaluation outcomes: the state transitions of a part once its messages have verdicts.

use tokio::time::Instant;
use weir_filter::OnFailure;
use weir_inspect::quarantine_row;
use weir_pipeline::{Clearance, FilterStats, Indexes, OutboundEntry, TaskAction, WaitReason, WithholdCause};
use weir_types::position::next;
use weir_types::{MessagePosition, Position, QuarantineRow};

use super::chunks::ChunkVerdict;
use super::open_part::{Deferral, OpenPart, PartState, PreparedPart, WaitingMessage};
use super::{DispatchState, consumer_verdicts};
use crate::clock;
use crate::delivery_budget::{Reservation, cost};
use crate::subscription::part::Part;
use crate::subscription::task::TaskResult;

impl DispatchState {
    /// Applies the results of a batch. Deliverable parts take their share of `reservation`. `read_to` is the
    /// last entry read, if all entries were evaluated.
    pub(crate) fn apply(
        &mut self,
        epoch: u64,
        results: Vec<TaskResult>,
        read_to: Option<Position>,
        stats: &FilterStats,
        reservation: &mut Reservation,
        now: Instant,
    ) {
        self.filter_stats.add(stats);
        if epoch != self.read.epoch() {
            return;
        }
        if read_to.is_some() {
            let rejected = results.iter().filter(|result| result.is_rejected()).count();
            self.read.adapt_read_size(rejected, results.len());
        }
        for result in results {
            self.apply_one(result, reservation, now);
        }
        if read_to > self.read.frontier() {
            self.read.advance_to(read_to);
            self.version.advance();
        }
        if let Some(frontier) = self.read.frontier() {
            self.open_resumed_aliases(frontier);
        }
    }

    fn apply_one(&mut self, result: TaskResult, reservation: &mut Reservation, now: Instant) {
        let part = result.tag.part;
        if self.halt.as_ref().is_some_and(|halt| halt.part == part) {
            self.halt = None;
        }
        if !result.waits.is_empty() && !self.keeps_order() {
            self.history.record_held_back(&mut self.version);
        }
        if result.outbound.as_ref().is_some_and(|outbound| outbound.is_view) {
            self.view_end = self.view_end.max(next(part.position));
        }
        let is_new = self.read.is_unread(part.position);
        if is_new {
            self.open_new(&result);
        }
        // The part may have been acknowledged during evaluation.
        let Some(open) = self.parts.get(part).filter(|open| open.state == PartState::Busy) else { return };
        match &result.action {
            // Some messages were acknowledged in the meantime.
            TaskAction::Deliver(wanted) if *wanted != open.unacked => {
                return self.set_state(part, PartState::Ready);
            }
            TaskAction::Evaluate(_) if !is_new && open.has_completed_any_of(&result.action) => {
                return self.set_state(part, PartState::Ready);
            }
            TaskAction::Deliver(_) if result.waits.is_empty() => {}
            // Accepted messages wait too if their batch cannot be built.
            TaskAction::Deliver(indexes) | TaskAction::Evaluate(indexes) => {
                self.apply_verdicts(&result, indexes, now);
            }
        }
        if self.parts.get(part).is_some_and(|open| open.is_reduced) {
            self.history.record_reduced(part.position);
        }
        if result.outbound.is_none() {
            self.withdraw_later_chunks(part);
        }
        if !is_new {
            self.wake_later_chunks(part, now);
        }
        self.record_wait(&result);
        let Some(open) = self.parts.get(part) else { return };
        // Where the order is kept, accepted messages go out only together with all the others of their batch.
        let is_incomplete = |outbound: &OutboundEntry| {
            !open.waiting.is_empty()
                || outbound.accepted.count(open.messages) < open.unacked.count(open.messages)
        };
        let outbound = result.outbound.filter(|outbound| !(self.keeps_order() && is_incomplete(outbound)));
        let has_accepted = open.unacked_count() > 0;
        match (outbound, open.next_due()) {
            (Some(outbound), _) => {
                self.split_off_waiting(part);
                if outbound.is_rewritten() {
                    self.history.record_rewritten(part.position, &mut self.version);
                }
                if part.alias.is_none() {
                    self.read.record_accepted(part.position, &outbound);
                }
                self.set_state(part, PartState::Prepared);
                let reservation = reservation.split(cost(outbound.size()));
                let filled_slots = result.tag.filled_slots;
                self.parts.put_prepared(part, PreparedPart { outbound, reservation, filled_slots });
            }
            (None, Some(until)) => {
                self.set_state(part, PartState::Waiting(until));
                let is_stray = self.chunks.is_later_chunk(part.position)
                    && matches!(result.waits[..], [(_, WaitReason::Withhold(_))]);
                if (result.tag.is_delayed || is_stray || self.limits.is_non_persistent)
                    && let Some(keys) = &mut self.keys
                {
                    keys.let_others_overtake(part);
                }
            }
            (None, None) if has_accepted && self.keeps_order() => self.set_state(part, PartState::Ready),
            (None, None) => self.finish(part),
        }
    }

    /// Advances the frontier to a newly read entry, and opens the entry unless it is complete.
    fn open_new(&mut self, result: &TaskResult) {
        let part = result.tag.part;
        let position = result.tag.part.position;
        self.read.advance_to(Some(position));
        // Rejected entries are not tracked, because a filter may reject nearly all.
        let is_rejected = result.is_rejected() && self.keys.is_none() && !self.chunks.is_chunk(position);
        if is_rejected || self.unread.is_acked_early(position) {
            self.version.advance();
            return;
        }
        let open = OpenPart {
            is_reduced: self.history.may_be_reduced(position, result.action.indexes()),
            was_whole: *result.action.indexes() == Indexes::All,
            deferred: self.history.may_be_deferred(position).then(Deferral::default),
            ..OpenPart::new(result.tag.previous, result.messages, self.history.numbering_of_new(position))
        };
        self.parts.insert(part, open);
        self.chunks.open(position);
        if let Some(keys) = &mut self.keys {
            keys.open(part);
            if self.chunks.is_later_chunk(position) {
                keys.make_sticky(part);
            }
        }
    }

    /// Sorts the `evaluated` messages into accepted, waiting, quarantined and complete.
    fn apply_verdicts(&mut self, result: &TaskResult, evaluated: &Indexes, now: Instant) {
        let position = result.tag.part.position;
        let Some(open) = self.parts.get_mut(result.tag.part) else { return };
        let try_next_consumer = consumer_verdicts::record_decline(&self.consumers, open, result);
        let mut before = std::mem::take(&mut open.waiting);
        before.sort_unstable_by_key(|waiting| waiting.index);
        let mut after: Vec<WaitingMessage> =
            before.iter().filter(|message| !evaluated.contains(message.index)).copied().collect();
        let not_evaluated = after.len();
        let now_millis = clock::now();
        let messages = open.messages;
        let may_wait_forever = result.only_for_consumer.is_some() || self.evidence.policy == OnFailure::Pause;
        let mut has_quarantined = false;
        for (index, wait) in &result.waits {
            let previous =
                before.binary_search_by_key(index, |waiting| waiting.index).ok().map(|at| &before[at]);
            let mut waiting = super::retry::wait(&self.limits.retry, *index, wait, previous, now, now_millis);
            if may_wait_forever && matches!(wait, WaitReason::Reschedule(..)) {
                // A message that was declined for one consumer is not at fault, and may wait for another
                // indefinitely. The policy `pause` skips no message.
                waiting.attempts = self.limits.retry.below_limit(waiting.attempts);
                if try_next_consumer {
                    waiting.until = now;
                    waiting.attempts = previous.map_or(0, |previous| previous.attempts);
                }
            }
            let withheld_before = previous.is_some_and(|previous| previous.was_withheld);
            self.filter_stats.failed_withheld += u64::from(waiting.was_withheld && !withheld_before);
            waiting.was_withheld |= withheld_before;
            waiting.is_delayed = result.tag.is_delayed;
            // Without a quarantine, the retry policy never ends a failure that is the message's own.
            let is_used_up = |cause: &WithholdCause| {
                !self.limits.is_durable
                    && cause.counts_as_attempt()
                    && !cause.is_temporary()
                    && self.limits.skip.is_exhausted(waiting.attempts)
            };
            let is_final = matches!(wait, WaitReason::Withhold(cause)
                if (cause.is_final() || is_used_up(cause)) && self.may_give_up(position, cause))
                && self.gives_up_on(position, &mut waiting, self.waiting.withheld() + after.len());
            if (is_final || self.limits.retry.is_exhausted(waiting.attempts))
                && (!self.limits.is_durable || self.quarantine.has_capacity(self.limits.max_quarantined))
                && let Some(cause) = WithholdCause::for_quarantine(wait)
            {
                let row = quarantine_row(&cause, messages, waiting.since, now_millis, waiting.attempts);
                self.give_up(MessagePosition { position, index: *index }, row, cause);
                has_quarantined = true;
            } else {
                self.hasten_discard(position, wait, &mut waiting);
                after.push(waiting);
            }
        }
        let (keeps_order, keeps_key_order) = (self.keeps_order(), self.keeps_key_order());
        let Some(open) = self.parts.get_mut(result.tag.part) else { return };
        let is_earlier = |index: &u32| keeps_order && !evaluated.contains(*index);
        let mut accepted = Vec::from_iter(open.unacked.iter(messages).filter(is_earlier));
        open.is_outdated &= !accepted.is_empty();
        open.unacked =
            result.outbound.as_ref().map_or(Indexes::Only([].into()), |outbound| outbound.accepted.clone());
        match &result.outbound {
            Some(outbound) => {
                let clearance = Clearance::after_first_chunk(outbound);
                self.chunks.record_verdict(position, ChunkVerdict::Accepted(clearance));
            }
            None if result.waits.is_empty() => self.chunks.record_verdict(position, ChunkVerdict::Rejected),
            None if keeps_order => {}
            None => open.deferred = Some(Deferral::default()),
        }
        if open.unacked_count() + ((after.len() - not_evaluated) as u64)
            < u64::from(evaluated.count(result.messages))
        {
            open.is_reduced = true;
            self.version.advance();
        }
        if !accepted.is_empty() {
            accepted.extend(open.unacked.iter(messages));
            accepted.sort_unstable();
            open.unacked = Indexes::Only(accepted.into());
        }
        if keeps_key_order {
            enforce_order(&mut after);
        }
        open.waiting.clone_from(&after);
        if has_quarantined && (keeps_order || open.len() > 0) {
            // Persist first. After a crash, the quarantined messages would otherwise reappear under the id
            // with which the others are sent, or below one that a consumer has acknowledged cumulatively.
            self.version.require_persist();
        }
        self.waiting.remove(&before, &self.limits.retry);
        self.waiting.add(&after, &self.limits.retry);
    }

    /// Quarantines a message, or skips it on a subscription that has no quarantine.
    fn give_up(&mut self, location: MessagePosition, row: QuarantineRow, cause: WithholdCause) {
        self.version.advance();
        if self.limits.is_durable {
            self.chunks.record_verdict(location.position, ChunkVerdict::Quarantined(cause));
            self.quarantine.put(location, row, self.version.current());
            self.filter_stats.quarantined += 1;
        } else {
            self.chunks.record_verdict(location.position, ChunkVerdict::Rejected);
            self.skipped.push((location, row));
            // The message was counted as withheld when it was evaluated.
            let stats = &mut self.filter_stats;
            stats.withheld_attempts = stats.withheld_attempts.saturating_sub(1);
            stats.failed_discarded += 1;
        }
    }

    /// Withdraws the prepared later chunks of a message whose chunk `part` is not deliverable now.
    fn withdraw_later_chunks(&mut self, part: Part) {
        let is_prepared = |other: &Part| *other > part && self.parts.prepared().contains_key(other);
        let later: Vec<Part> = self.chunks.other_chunks(part).filter(is_prepared).collect();
        for other in later {
            self.set_state(other, PartState::Ready);
        }
    }

    /// Makes the later chunks due if `part` has been evaluated again, possibly early, and no longer waits.
    fn wake_later_chunks(&mut self, part: Part, now: Instant) {
        if self.parts.get(part).is_none_or(|open| !open.waiting.is_empty()) {
            return;
        }
        let later: Vec<Part> = self.chunks.other_chunks(part).filter(|other| *other > part).collect();
        for other in later {
            if let Some(open @ OpenPart { state: PartState::Waiting(_), .. }) = self.parts.get_mut(other) {
                for waiting in &mut open.waiting {
                    waiting.until = now;
                }
                self.set_state(other, PartState::Ready);
            }
        }
    }
}

/// Adjusts the due times so that no message of a batch is evaluated before an earlier one.
fn enforce_order(waiting: &mut [WaitingMessage]) {
    waiting.sort_unstable_by_key(|message| message.index);
    for at in 1..waiting.len() {
        waiting[at].until = waiting[at].until.max(waiting[at - 1].until);
    }
}
