//! Evaluation outcomes: the state transitions of a part once its messages have verdicts.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use weir_pipeline::{FilterStats, Indexes, TaskAction, WaitReason, WithholdCause};
use weir_store::{MessagePosition, Position};

use super::chunks::ChunkVerdict;
use super::entry::{Deferral, OpenPart, PartState, PreparedPart, WaitingMessage};
use super::{DispatchLimits, DispatchState, consumer_verdicts};
use crate::clock::millis;
use crate::delivery_budget::{Reservation, cost};
use crate::subscription::quarantine_state::quarantine_row;
use crate::subscription::task::TaskResult;
use crate::subscription::types::SubscriptionType;

/// Maximum factor by which the read size grows if filters reject nearly everything. With small batches,
/// hand-offs between threads would take most of the time.
const MAX_READ_SIZE_FACTOR: usize = 4;

/// Maximum delay by which a filter can reschedule a message.
const MAX_RESCHEDULE_DELAY: Duration = Duration::from_secs(24 * 60 * 60);

impl DispatchState {
    /// Applies the results of a batch. Deliverable parts take their share of `reservation`. `read_to` is the
    /// last entry read, if all entries were evaluated.
    pub(crate) fn apply(
        &mut self,
        epoch: u64,
        result: Vec<TaskResult>,
        read_to: Option<Position>,
        stats: &FilterStats,
        reservation: &mut Reservation,
        now: Instant,
    ) {
        self.filter.add(stats);
        if epoch != self.epoch {
            return;
        }
        if read_to.is_some() {
            let rejected = result.iter().filter(|result| result.is_rejected()).count();
            let (base, max) =
                (self.limits.max_read_entries, self.limits.max_read_entries * MAX_READ_SIZE_FACTOR);
            self.read_size = if rejected * 4 > result.len() * 3 { max.min(self.read_size * 2) } else { base };
        }
        for result in result {
            self.apply_one(result, reservation, now);
        }
        if read_to > self.frontier {
            self.frontier = read_to;
            self.version += 1;
        }
        if let Some(frontier) = self.frontier {
            self.open_resumed_aliases(frontier);
        }
        self.discard_read_state();
    }

    fn apply_one(&mut self, result: TaskResult, reservation: &mut Reservation, now: Instant) {
        let part = result.tag.part;
        if !result.waits.is_empty() {
            self.record_held_back();
        }
        let is_new = Some(part.position) > self.frontier;
        if is_new {
            self.open_new(&result);
        }
        // The part may have been acknowledged during evaluation.
        let Some(open) = self.open.get(&part).filter(|open| open.state == PartState::Busy) else { return };
        match &result.action {
            // Some messages were acknowledged in the meantime.
            TaskAction::Deliver(wanted) if *wanted != open.unacked => {
                return self.set_state(part, PartState::Ready);
            }
            TaskAction::Evaluate(_) if !is_new && open.has_completed_any_of(&result.action) => {
                return self.set_state(part, PartState::Ready);
            }
            TaskAction::Deliver(_) => {}
            TaskAction::Evaluate(evaluated) => self.apply_verdicts(&result, evaluated, now),
        }
        if self.open.get(&part).is_some_and(|open| open.is_reduced) {
            self.record_reduced(part.position);
        }
        if result.outbound.is_none() {
            self.withdraw_later_chunks(part);
        }
        if !is_new {
            self.wake_later_chunks(part, now);
        }
        match (result.outbound, self.open.get(&part).and_then(OpenPart::next_due)) {
            (Some(outbound), _) => {
                self.split_off_waiting(part);
                if outbound.is_rewritten() {
                    self.record_rewritten(part.position);
                }
                if part.alias.is_none() && self.last_accepted.is_none_or(|(last, _)| last <= part.position) {
                    self.last_accepted = Some((part.position, outbound.extent()));
                }
                self.set_state(part, PartState::Prepared);
                let reservation = reservation.split(cost(outbound.size()));
                self.prepared.insert(
                    part,
                    PreparedPart { outbound, reservation, only_for_consumer: result.only_for_consumer },
                );
            }
            (None, Some(until)) => {
                if part.alias.is_none() && !self.is_shared() {
                    self.record_deferred(part.position);
                }
                self.set_state(part, PartState::Waiting(until));
                if result.tag.is_delayed
                    && let Some(keys) = &mut self.keys
                {
                    keys.let_others_overtake(part);
                }
            }
            (None, None) => self.finish(part),
        }
    }

    /// Advances the frontier to a newly read entry, and opens the entry unless it is complete.
    fn open_new(&mut self, result: &TaskResult) {
        let (part, position) = (result.tag.part, result.tag.part.position);
        self.frontier = Some(position);
        // Rejected entries are not tracked, because a filter may reject nearly all.
        let is_rejected = result.is_rejected() && self.keys.is_none() && !self.chunks.is_chunk(position);
        if is_rejected || self.is_acked_early(position) {
            self.version += 1;
            return;
        }

        let open = OpenPart {
            is_reduced: self.may_be_reduced(position, result.action.indexes()),
            deferred: self.may_be_deferred(position).then(Deferral::default),
            ..OpenPart::new(result.tag.previous, result.messages, self.numbering_of_new(position))
        };
        self.open.insert(part, open);
        self.open_messages += u64::from(result.messages);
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
        let Some(open) = self.open.get_mut(&result.tag.part) else { return };
        let try_next_consumer = consumer_verdicts::record_decline(self.kind, &self.consumers, open, result);
        let mut before = std::mem::take(&mut open.waiting);
        before.sort_unstable_by_key(|waiting| waiting.index);
        let mut after: Vec<WaitingMessage> =
            before.iter().filter(|message| !evaluated.contains(message.index)).copied().collect();
        let (not_evaluated, now_millis) = (after.len(), millis(SystemTime::now()));
        let may_suit_another =
            result.only_for_consumer.is_some() && self.kind == Some(SubscriptionType::Shared);
        let mut has_quarantined = false;
        for (index, wait) in &result.waits {
            let previous =
                before.binary_search_by_key(index, |waiting| waiting.index).ok().map(|at| &before[at]);
            let mut waiting = self.limits.wait(*index, wait, previous, now, now_millis);
            if may_suit_another && matches!(wait, WaitReason::Reschedule(..)) {
                self.limits.exempt_from_quarantine(&mut waiting);
                if try_next_consumer {
                    (waiting.until, waiting.attempts) =
                        (now, previous.map_or(0, |previous| previous.attempts));
                }
            }
            let withheld_before = previous.is_some_and(|previous| previous.was_withheld);
            self.filter.failed_withheld += u64::from(waiting.was_withheld && !withheld_before);
            waiting.was_withheld |= withheld_before;
            waiting.is_delayed = result.tag.is_delayed;
            if self.limits.is_due_for_quarantine(&waiting)
                && self.quarantine.has_capacity(self.limits.max_quarantined)
                && let Some(cause) = WithholdCause::for_quarantine(wait)
            {
                let row = quarantine_row(&cause, open.messages, waiting.since, now_millis, waiting.attempts);
                self.chunks.record_verdict(position, ChunkVerdict::Quarantined(cause));
                self.version += 1;
                self.quarantine.put(MessagePosition { position, index: *index }, row, self.version);
                self.filter.quarantined += 1;
                has_quarantined = true;
            } else {
                after.push(waiting);
            }
        }
        open.unacked =
            result.outbound.as_ref().map_or(Indexes::Only([].into()), |outbound| outbound.accepted.clone());
        match &result.outbound {
            Some(_) => self.chunks.record_verdict(position, ChunkVerdict::Accepted),
            None if result.waits.is_empty() => self.chunks.record_verdict(position, ChunkVerdict::Rejected),
            None => open.deferred = Some(Deferral::default()),
        }
        if open.unacked_count() + ((after.len() - not_evaluated) as u64)
            < u64::from(evaluated.count(result.messages))
        {
            open.is_reduced = true;
            self.version += 1;
        }
        if self.keys.is_some() {
            enforce_order(&mut after);
        }
        open.waiting.clone_from(&after);
        if has_quarantined && open.len() > 0 {
            // Persist first. After a crash, the quarantined messages would otherwise reappear under the id
            // with which the others are sent.
            self.require_persist();
        }
        self.count_waiting(&before, false);
        self.count_waiting(&after, true);
    }
}

/// Adjusts the due times so that no message of a batch is evaluated before an earlier one.
fn enforce_order(waiting: &mut [WaitingMessage]) {
    waiting.sort_unstable_by_key(|message| message.index);
    for at in 1..waiting.len() {
        waiting[at].until = waiting[at].until.max(waiting[at - 1].until);
    }
}

impl DispatchLimits {
    fn wait(
        &self,
        index: u32,
        wait: &WaitReason,
        before: Option<&WaitingMessage>,
        now: Instant,
        now_millis: u64,
    ) -> WaitingMessage {
        if let WaitReason::NotEvaluated(delay) = wait {
            return WaitingMessage {
                until: now + *delay,
                ..before.copied().unwrap_or(WaitingMessage::new(index, now))
            };
        }
        let before = before.filter(|before| before.since > 0);
        let (withheld_count, attempts, since) = before
            .map_or((0, 0, now_millis), |before| (before.withheld_count, before.attempts, before.since));
        let result = WaitingMessage { since, was_evaluated: true, ..WaitingMessage::new(index, now) };
        match wait {
            WaitReason::Delayed(delay) | WaitReason::NotEvaluated(delay) => {
                WaitingMessage::new(index, now + *delay.min(&MAX_RESCHEDULE_DELAY))
            }
            WaitReason::Reschedule(delay, _) => {
                let attempts = attempts + u32::from(before.is_some());
                // Always apply a backoff. A message that is due immediately would take precedence over new
                // entries forever.
                let until = now + self.backoff(attempts).max(*delay.min(&MAX_RESCHEDULE_DELAY));
                WaitingMessage { until, attempts, ..result }
            }
            WaitReason::Blocked => result,
            WaitReason::Quarantine(_) => {
                let until = now + self.withhold_max_backoff;
                WaitingMessage {
                    until,
                    withheld_count: withheld_count + 1,
                    attempts: u32::MAX,
                    was_withheld: true,
                    ..result
                }
            }
            WaitReason::Withhold(cause) => {
                let (until, attempts) =
                    (now + self.backoff(withheld_count), attempts + u32::from(cause.counts_as_attempt()));
                WaitingMessage {
                    until,
                    withheld_count: withheld_count + 1,
                    attempts,
                    was_withheld: true,
                    ..result
                }
            }
        }
    }

    /// Returns the backoff for a message that has already waited `times` times.
    fn backoff(&self, times: u32) -> Duration {
        let doubled = 1_u32.checked_shl(times.min(20)).unwrap_or(u32::MAX);
        self.withhold_initial_backoff.saturating_mul(doubled).min(self.withhold_max_backoff)
    }
}
