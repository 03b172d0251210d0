//! Read planning: chooses the next read, and turns the entries read into tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use weir_pipeline::{BatchExtent, BatchForms, DeliveryTarget, Indexes, TaskAction};
use weir_store::{CursorState, MessagePosition, Position, StoredEntry};

use super::ack_after_restart::PreviousDeliveries;
use super::batch_index::Numbering;
use super::chunks::ChunkTracker;
use super::entry::{OpenPart, PartState, PreparedPart};
use super::key_shared::KeyRouter;
use super::message_status::StartReason;
use super::pausing::DeliveryPause;
use super::recipients::Recipients;
use super::{DispatchState, NextAction};
use crate::position::{SeekTarget, next};
use crate::subscription::part::Part;
use crate::subscription::snapshot::CursorSnapshot;
use crate::subscription::task::{EntryTask, TaskTag, new_task};

/// Number of open entries at which no new entries are read. Pulsar: `maxUnackedMessagesPerSubscription`,
/// 200,000.
const MAX_OPEN_ENTRIES: usize = 100_000;

/// Number of messages in open entries at which no new entries are read. A batch index acknowledgement makes
/// the broker store the index of each remaining message of the entry.
const MAX_OPEN_MESSAGES: u64 = 4_000_000;

/// Number of Key_Shared entries waiting for their keys' owners at which nothing new is read for other
/// consumers. Pulsar: `keySharedLookAheadMsgInReplayThresholdPerSubscription`.
const MAX_LOOK_AHEAD: usize = 20_000;

/// Poll interval for a consumer that is limited only by its connection budget.
const BUDGET_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl DispatchState {
    /// Dispatches the prepared parts, and then returns the next action.
    pub(crate) fn next_action(&mut self, now: Instant, last: Option<Position>) -> NextAction {
        while let Some(&(until, part)) = self.timers.first()
            && until <= now
        {
            self.set_state(part, PartState::Ready);
        }
        let lacks_budget = self.dispatch_prepared();
        let has_unread = last > self.frontier;
        let is_blocked = self.update_read_block(has_unread);
        let prepared = self.prepared.first_key_value();
        if !self.has_available_consumer() {
            // Retain the prepared parts for the next available consumer, unless their memory is needed.
            if prepared.is_some_and(|(_, prepared)| prepared.reservation.connection().is_under_pressure()) {
                self.drop_prepared();
            }
            return NextAction::NoConsumer;
        }
        let ready = self.first_ready();
        let is_stuck = |(part, prepared): (&Part, &PreparedPart)| match self.keys {
            // The available consumers are on other connections, whose budgets are exhausted.
            None if !self.is_blocked_by_affinity(*part) => ready.is_none_or(|ready| ready > *part),
            // The part waits for a specific consumer, and can stay in memory unless the memory is needed.
            _ => prepared.reservation.connection().is_under_pressure(),
        };
        let free = self.prepared.iter().find(|(part, _)| !self.is_blocked_by_affinity(**part));
        if prepared.into_iter().chain(free).any(is_stuck) {
            self.drop_prepared();
        }
        if let Some(DeliveryPause { until, .. }) = self.paused
            && until > now
        {
            return NextAction::Idle { until: Some(until) };
        }
        let full = is_blocked
            || self.open.len() >= MAX_OPEN_ENTRIES
            || self.open_messages >= MAX_OPEN_MESSAGES
            || (self.is_key_shared() && self.ready.len() + self.prepared.len() >= MAX_LOOK_AHEAD);
        let reads = has_unread && !full;
        if let Some((from, max_entries)) = self.replay_run()
            && !(self.prefers_new_entries && reads)
        {
            return NextAction::Replay { from, max_entries };
        }
        if reads {
            let from = self.frontier.map_or(Position { ledger: 0, entry: 0 }, next);
            return NextAction::Read { from, max_entries: self.read_size };
        }
        let poll = lacks_budget.then(|| now + BUDGET_POLL_INTERVAL);
        let until = self.timers.first().map(|(until, _)| *until);
        NextAction::Idle { until: until.into_iter().chain(poll).min() }
    }

    /// Returns the start and length of the first range to replay in a single read.
    fn replay_run(&self) -> Option<(Position, usize)> {
        /// Reading this many unneeded entries is cheaper than a second read.
        const MAX_GAP: u64 = 16;
        let mut ready = self
            .parts_to_replay()
            .iter()
            .filter(|part| !self.is_blocked_by_affinity(**part))
            .map(|part| part.position);
        let first = ready.next()?;
        let max = self.max_replay_entries();
        let mut end = first;
        for position in ready {
            let near = position.ledger == first.ledger && position.entry - end.entry <= MAX_GAP;
            if !near || position.entry - first.entry >= max {
                break;
            }
            end = position;
        }
        Some((first, usize::try_from(end.entry - first.entry + 1).unwrap_or(1)))
    }

    /// Returns the maximum number of entries per replay. Under memory pressure it is limited to what
    /// consumers can accept, because the rest would be dropped again.
    fn max_replay_entries(&self) -> u64 {
        let max = self.limits.max_read_entries as u64;
        let (mut total_capacity, mut unpressured_capacity, mut under_pressure) = (0_u64, 0_u64, false);
        for (_, consumer) in self.available_consumers() {
            total_capacity = total_capacity.saturating_add(consumer.entry_capacity());
            if consumer.budget.is_under_pressure() {
                under_pressure = true;
            } else {
                unpressured_capacity = unpressured_capacity.saturating_add(consumer.entry_capacity());
            }
        }
        match (under_pressure, unpressured_capacity) {
            (false, _) => max,
            (true, 0) => max.min(total_capacity).max(1),
            (true, others) => max.min(others),
        }
    }

    /// Creates tasks for new entries. Their aliased parts are opened when the results are applied.
    pub(crate) fn plan_new(&mut self, entries: Vec<StoredEntry>, has_chain: bool) -> Vec<EntryTask> {
        let mut tasks = Vec::with_capacity(entries.len());
        let (mut previous, needed) = (self.frontier, self.forms_needed());
        for entry in entries {
            let position = entry.position;
            if Some(position) <= self.frontier {
                continue;
            }
            if let Some(indexes) =
                self.snapshot.unaliased(position).filter(|_| !self.is_acked_early(position))
            {
                let is_filtered = has_chain || self.may_be_reduced(position, &indexes);
                let mut task = new_task(entry, indexes);
                task.tag.previous = previous;
                task.forms = forms(needed, is_filtered, &self.numbering_of_new(position));
                task.preserves_order = self.is_key_shared();
                tasks.push(task);
            }
            previous = Some(position);
        }
        tasks
    }

    /// Creates tasks for entries replayed from `from`. With `reevaluates`, accepted messages are evaluated
    /// again.
    pub(crate) fn plan_replay(
        &mut self,
        entries: &[StoredEntry],
        from: Position,
        now: Instant,
        (has_chain, reevaluates): (bool, bool),
    ) -> Vec<EntryTask> {
        let parts_of = |parts: &BTreeSet<Part>, position| -> Vec<Part> {
            parts.range(Part::of(position)..=Part::upper_bound(position)).copied().collect()
        };
        if entries.first().is_none_or(|first| first.position != from) {
            for part in parts_of(&self.ready, from) {
                tracing::warn!(?from, "an unacknowledged entry is missing from the store");
                self.finish(part);
            }
        }
        let (mut tasks, needed) = (Vec::with_capacity(entries.len()), self.forms_needed());
        for entry in entries {
            for part in parts_of(self.parts_to_replay(), entry.position) {
                let Some(open) = self.open.get(&part) else { continue };
                let action = match (open.next_due(), reevaluates) {
                    (None, false) => TaskAction::Deliver(open.unacked.clone()),
                    (None, true) => TaskAction::Evaluate(Indexes::Only(open.indexes().into())),
                    (Some(until), _) if until <= now => {
                        TaskAction::Evaluate(Indexes::Only(open.due(now).into()))
                    }
                    // The messages that were due have been acknowledged in the meantime.
                    (Some(until), _) => {
                        self.set_state(part, PartState::Waiting(until));
                        continue;
                    }
                };
                let failed = open.waiting.iter().filter(|waiting| waiting.withheld_count > 0);
                let mut failed_before: Vec<u32> = failed.map(|waiting| waiting.index).collect();
                failed_before.sort_unstable();
                let was_evaluated = open.waiting.iter().all(|waiting| waiting.was_evaluated);
                let tag = TaskTag {
                    part,
                    previous: open.previous,
                    failed_before,
                    was_evaluated,
                    is_delayed: false,
                };
                tasks.push(EntryTask {
                    target: DeliveryTarget { consumer: None, redelivery_count: open.redeliveries },
                    forms: forms(needed, has_chain || open.is_reduced, &open.numbering),
                    preserves_order: self.is_key_shared(),
                    ..EntryTask::new(tag, entry.bytes.clone(), entry.messages, action)
                });
                if let Some(keys) = &mut self.keys {
                    keys.learn_key(part);
                }
                self.set_state(part, PartState::Busy);
            }
        }
        tasks
    }

    /// Makes busy parts that were not evaluated ready to be read again.
    pub(crate) fn return_unevaluated(&mut self, parts: impl IntoIterator<Item = Part>) {
        for part in parts {
            if self.open.get(&part).is_some_and(|open| open.state == PartState::Busy) {
                self.set_state(part, PartState::Ready);
            }
        }
    }

    pub(super) fn discard_read_state(&mut self) {
        if let Some(frontier) = self.frontier {
            self.snapshot.discard_up_to(frontier);
            self.early_acks = self.early_acks.split_off(&next(frontier));
            self.released = self.released.split_off(&next(frontier));
        }
    }

    /// Returns whether waiting would reveal nothing more about the entries up to `last`: either all are
    /// evaluated, or some are open and no consumer is available.
    pub(crate) fn has_settled(&self, last: Option<Position>) -> bool {
        let is_evaluated = self.frontier >= last && self.withheld + self.rescheduled == 0;
        is_evaluated || (!self.has_available_consumer() && !self.open.is_empty())
    }

    /// Returns whether all entries up to `last` have been read and some message is not due before `until`.
    /// Visits every open entry if any message waits.
    pub(crate) fn is_waiting_past(&self, last: Option<Position>, until: Instant) -> bool {
        let is_waiting_past = |open: &OpenPart| open.waiting.iter().any(|waiting| waiting.until > until);
        self.frontier >= last
            && self.withheld + self.rescheduled > 0
            && self.open.values().any(is_waiting_past)
    }

    /// Caches the result of searching for the last deliverable entry up to `end`, the subscription's start
    /// position.
    pub(crate) fn cache_last_deliverable(&mut self, end: Position, last: Option<(Position, BatchExtent)>) {
        if self.last_accepted == Some((end, BatchExtent::default())) {
            self.last_accepted = last;
        }
    }

    /// Returns the last entry read that has a deliverable or waiting message, and its extent.
    pub(crate) fn last_not_rejected(&self) -> Option<(Position, BatchExtent)> {
        let is_later = |position| self.last_accepted.is_none_or(|(accepted, _)| position > accepted);
        let mut later = self.open.iter().rev().take_while(|(part, _)| is_later(part.position));
        let waiting = later.find(|(part, open)| part.alias.is_none() && !open.waiting.is_empty());
        waiting
            .map(|(part, open)| (part.position, BatchExtent::of(open.indexes().into_iter())))
            .or(self.last_accepted)
    }

    /// Advances the frontier to the unread position `up_to`, and invalidates reads in progress.
    pub(super) fn skip_to(&mut self, up_to: Position) {
        self.epoch += 1;
        self.version += 1;
        self.frontier = Some(up_to);
        self.discard_read_state();
    }

    pub(crate) fn is_open(&self, part: Part) -> bool {
        self.open.contains_key(&part)
    }

    /// Forces another cursor write, because the store may hold a different state.
    pub(crate) fn force_rewrite(&mut self) {
        self.version += 1;
    }

    /// Moves the cursor, closes all consumers and discards the open parts. Quarantined messages before the
    /// target stay quarantined; later ones are delivered again. `rows` lists the persisted quarantine rows.
    pub(crate) fn seek(&mut self, target: &SeekTarget, rows: BTreeSet<MessagePosition>) {
        let mark_delete = target.mark_delete;
        self.remove_all_consumers();
        self.epoch += 1;
        self.version += 1;
        self.quarantine.seek(target, rows, self.version);
        self.frontier = mark_delete;
        self.start = (mark_delete, StartReason::Seek);
        self.last_accepted = mark_delete.map(|position| (position, BatchExtent::default()));
        self.clear_open_parts();
        // After a seek, acknowledgements apply only to new deliveries.
        self.previous_deliveries = PreviousDeliveries::default();
        self.recipients = Recipients::default();
        if let Some(filtered) = &mut self.filtered {
            filtered.deferred_up_to = None;
        }
        self.early_acks.clear();
        self.early_acks_up_to = None;
        self.released.clear();
        let partial = target.partial_batch.iter().cloned().collect();
        self.snapshot = CursorSnapshot::of(CursorState { partly_acked: partial, ..CursorState::default() });
    }

    /// Discards the open parts without changing the cursor. They are read again, as after a restart.
    pub(super) fn reread_open_parts(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let cursor = self.cursor();
        self.epoch += 1;
        self.previous_deliveries.up_to = self.sent_up_to;
        self.previous_deliveries.has_held_back |= self.open.values().any(|open| open.deferred.is_some());
        self.frontier = cursor.mark_delete;
        self.clear_open_parts();
        self.snapshot = CursorSnapshot::of(cursor);
    }

    fn clear_open_parts(&mut self) {
        self.open.clear();
        self.aliases.clear();
        self.open_messages = 0;
        self.ready.clear();
        self.replay_requests.clear();
        self.prepared.clear();
        self.timers.clear();
        if let Some(keys) = &mut self.keys {
            **keys = KeyRouter::default();
        }
        self.chunks = ChunkTracker::default();
        (self.withheld, self.rescheduled, self.overdue) = (0, 0, 0);
    }
}

/// Returns the forms in which to prepare a part. `needed` are the forms that the consumers need for filtered
/// batches.
fn forms(needed: BatchForms, is_filtered: bool, numbering: &Numbering) -> BatchForms {
    let padded = numbering.may_be_rewritten();
    // A consumer of a stored entry with an `ack_set` may never complete it if its index acknowledgements are ignored.
    if is_filtered || padded { BatchForms { padded, ..needed } } else { BatchForms::default() }
}
