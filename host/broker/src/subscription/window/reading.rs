//! Read planning: chooses the next read, and turns the entries read into tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use weir_store::{CursorState, MessagePlace, Position, StoredEntry};

use super::super::cursor::{Target, next};
use super::super::joining::Rest;
use super::super::parcel::{Extent, Forms};
use super::numbering::Numbering;
use super::{
    Began, Indexes, Keys, Offered, Open, Part, Pause, Pieces, Place, Prepared, Recipients, SentBefore,
    Snapshot, Task, Want, Window, Work,
};

/// Number of open entries at which no new entries are read. Pulsar: `maxUnackedMessagesPerSubscription`,
/// 200,000.
const MAX_OPEN_ENTRIES: usize = 100_000;

/// Number of messages in open entries at which no new entries are read. A batch index acknowledgement makes
/// the broker store the index of each remaining message of the entry.
const MAX_OPEN_MESSAGES: u64 = 4_000_000;

/// Number of Key_Shared entries waiting for their keys' owners at which nothing new is read for other
/// consumers. Pulsar: `keySharedLookAheadMsgInReplayThresholdPerSubscription`.
const MAX_AHEAD: usize = 20_000;

/// Poll interval for a consumer that is limited only by its connection budget.
const ROOM_POLL: Duration = Duration::from_millis(50);

impl Window {
    /// Dispatches the prepared parts, and then returns the next action.
    pub(crate) fn next_work(&mut self, now: Instant, last: Option<Position>) -> Work {
        while let Some(&(until, part)) = self.timers.first()
            && until <= now
        {
            self.put(part, Place::Ready);
        }
        let lacks_room = self.hand_out();
        let is_behind = last > self.frontier;
        let holds = self.hold(is_behind);
        let prepared = self.prepared.first_key_value();
        if !self.someone_can_take() {
            // Retain the prepared parts for the next available consumer, unless their memory is needed.
            if prepared.is_some_and(|(_, prepared)| prepared.held.share().is_crowded()) {
                self.put_down();
            }
            return Work::NoTaker;
        }
        let ready = self.first_ready();
        let is_stuck = |(part, prepared): (&Part, &Prepared)| match self.keys {
            // The available consumers are on other connections, whose budgets are exhausted.
            None if !self.is_held(*part) => ready.is_none_or(|ready| ready > *part),
            // The part waits for a specific consumer, and can stay in memory unless the memory is needed.
            _ => prepared.held.share().is_crowded(),
        };
        let free = self.prepared.iter().find(|(part, _)| !self.is_held(**part));
        if prepared.into_iter().chain(free).any(is_stuck) {
            self.put_down();
        }
        if let Some(Pause { until, .. }) = self.paused
            && until > now
        {
            return Work::Idle { until: Some(until) };
        }
        let full = holds
            || self.open.len() >= MAX_OPEN_ENTRIES
            || self.open_messages >= MAX_OPEN_MESSAGES
            || (self.shares_by_key() && self.ready.len() + self.prepared.len() >= MAX_AHEAD);
        let reads = is_behind && !full;
        if let Some((from, max_entries)) = self.replay_run()
            && !(self.new_first && reads)
        {
            return Work::Replay { from, max_entries };
        }
        if reads {
            let from = self.frontier.map_or(Position { ledger: 0, entry: 0 }, next);
            return Work::Read { from, max_entries: self.reach };
        }
        let poll = lacks_room.then(|| now + ROOM_POLL);
        let until = self.timers.first().map(|(until, _)| *until);
        Work::Idle { until: until.into_iter().chain(poll).min() }
    }

    /// Returns the start and length of the first range to replay in a single read.
    fn replay_run(&self) -> Option<(Position, usize)> {
        /// Reading this many unneeded entries is cheaper than a second read.
        const MAX_GAP: u64 = 16;
        let mut ready = self.to_read().iter().filter(|part| !self.is_held(**part)).map(|part| part.position);
        let first = ready.next()?;
        let most = self.most_replayed();
        let mut end = first;
        for position in ready {
            let near = position.ledger == first.ledger && position.entry - end.entry <= MAX_GAP;
            if !near || position.entry - first.entry >= most {
                break;
            }
            end = position;
        }
        Some((first, usize::try_from(end.entry - first.entry + 1).unwrap_or(1)))
    }

    /// Returns the maximum number of entries per replay. Under memory pressure it is limited to what
    /// consumers can accept, because the rest would be dropped again.
    fn most_replayed(&self) -> u64 {
        let most = self.limits.max_read_entries as u64;
        let (mut of_all, mut of_others, mut scarce) = (0_u64, 0_u64, false);
        for (_, seat) in self.takers() {
            of_all = of_all.saturating_add(seat.entries_wanted());
            if seat.share.is_crowded() {
                scarce = true;
            } else {
                of_others = of_others.saturating_add(seat.entries_wanted());
            }
        }
        match (scarce, of_others) {
            (false, _) => most,
            (true, 0) => most.min(of_all).max(1),
            (true, others) => most.min(others),
        }
    }

    /// Creates tasks for new entries. Their aliased parts are opened when the results are applied.
    pub(crate) fn plan_new(&mut self, entries: Vec<StoredEntry>, has_chain: bool) -> Vec<Task> {
        let mut tasks = Vec::with_capacity(entries.len());
        let (mut previous, needed) = (self.frontier, self.forms_needed());
        for entry in entries {
            let position = entry.position;
            if Some(position) <= self.frontier {
                continue;
            }
            if let Some(indexes) = self.resumed.unaliased(position).filter(|_| !self.is_done_early(position))
            {
                let is_filtered = has_chain || self.may_be_reduced(position, &indexes);
                tasks.push(Task {
                    part: Part::of(position),
                    entry,
                    opened: None,
                    previous,
                    want: Want::Judge(indexes),
                    broke_before: Vec::new(),
                    was_judged: false,
                    offered: Offered::default(),
                    rest: Rest::None,
                    forms: forms(needed, is_filtered, &self.numbering_of_new(position)),
                    keeps_order: self.shares_by_key(),
                });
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
        (has_chain, each_time): (bool, bool),
    ) -> Vec<Task> {
        let parts_of = |parts: &BTreeSet<Part>, position| -> Vec<Part> {
            parts.range(Part::of(position)..=Part::last_of(position)).copied().collect()
        };
        if entries.first().is_none_or(|first| first.position != from) {
            for part in parts_of(&self.ready, from) {
                tracing::warn!(?from, "an unacknowledged entry is missing from the store");
                self.finish(part);
            }
        }
        let (mut tasks, needed) = (Vec::with_capacity(entries.len()), self.forms_needed());
        for entry in entries {
            for part in parts_of(self.to_read(), entry.position) {
                let Some(open) = self.open.get(&part) else { continue };
                let want = match (open.next_due(), each_time) {
                    (None, false) => Want::Deliver(open.left.clone()),
                    (None, true) => Want::Judge(Indexes::These(open.indexes().into())),
                    (Some(until), _) if until <= now => Want::Judge(Indexes::These(open.due(now).into())),
                    // The messages that were due have been acknowledged in the meantime.
                    (Some(until), _) => {
                        self.put(part, Place::Waiting(until));
                        continue;
                    }
                };
                let broken = open.waiting.iter().filter(|waiting| waiting.broke > 0);
                let mut broke_before: Vec<u32> = broken.map(|waiting| waiting.index).collect();
                broke_before.sort_unstable();
                tasks.push(Task {
                    part,
                    entry: entry.clone(),
                    opened: None,
                    previous: open.previous,
                    want,
                    broke_before,
                    was_judged: open.waiting.iter().all(|waiting| waiting.was_judged),
                    offered: Offered { to: None, redelivery_count: open.redeliveries },
                    rest: Rest::None,
                    forms: forms(needed, has_chain || open.is_reduced, &open.numbering),
                    keeps_order: self.shares_by_key(),
                });
                if let Some(keys) = &mut self.keys {
                    keys.learn(part);
                }
                self.put(part, Place::Busy);
            }
        }
        tasks
    }

    /// Makes busy parts that were not evaluated ready to be read again.
    pub(crate) fn give_back(&mut self, parts: impl IntoIterator<Item = Part>) {
        for part in parts {
            if self.open.get(&part).is_some_and(|open| open.place == Place::Busy) {
                self.put(part, Place::Ready);
            }
        }
    }

    pub(super) fn forget_behind(&mut self) {
        if let Some(frontier) = self.frontier {
            self.resumed.forget_up_to(frontier);
            self.early = self.early.split_off(&next(frontier));
            self.released = self.released.split_off(&next(frontier));
        }
    }

    /// Returns whether waiting would reveal nothing more about the entries up to `last`: either all are
    /// evaluated, or some are open and no consumer is available.
    pub(crate) fn has_settled(&self, last: Option<Position>) -> bool {
        let is_judged = self.frontier >= last && self.withheld + self.rescheduled == 0;
        is_judged || (!self.someone_can_take() && !self.open.is_empty())
    }

    /// Returns whether all entries up to `last` have been read and some message is not due before `until`.
    /// Visits every open entry if any message waits.
    pub(crate) fn is_put_off(&self, last: Option<Position>, until: Instant) -> bool {
        let is_put_off = |open: &Open| open.waiting.iter().any(|waiting| waiting.until > until);
        self.frontier >= last && self.withheld + self.rescheduled > 0 && self.open.values().any(is_put_off)
    }

    /// Caches the result of searching for the last deliverable entry up to `end`, the subscription's start
    /// position.
    pub(crate) fn learn_last(&mut self, end: Position, last: Option<(Position, Extent)>) {
        if self.accepted == Some((end, Extent::default())) {
            self.accepted = last;
        }
    }

    /// Returns the last entry read that has a deliverable or waiting message, and its extent.
    pub(crate) fn last_not_rejected(&self) -> Option<(Position, Extent)> {
        let is_later = |position| self.accepted.is_none_or(|(accepted, _)| position > accepted);
        let mut later = self.open.iter().rev().take_while(|(part, _)| is_later(part.position));
        let waiting = later.find(|(part, open)| part.alias.is_none() && !open.waiting.is_empty());
        waiting.map(|(part, open)| (part.position, Extent::of(open.indexes().into_iter()))).or(self.accepted)
    }

    /// Advances the frontier to the unread position `up_to`, and invalidates reads in progress.
    pub(super) fn pass_over(&mut self, up_to: Position) {
        self.epoch += 1;
        self.version += 1;
        self.frontier = Some(up_to);
        self.forget_behind();
    }

    pub(crate) fn is_open(&self, part: Part) -> bool {
        self.open.contains_key(&part)
    }

    /// Forces another cursor write, because the store may hold a different state.
    pub(crate) fn rewrite(&mut self) {
        self.version += 1;
    }

    /// Moves the cursor, closes all consumers and discards the open parts. Quarantined messages before the
    /// target stay quarantined; later ones are delivered again. `rows` lists the persisted quarantine rows.
    pub(crate) fn seek(&mut self, target: &Target, rows: BTreeSet<MessagePlace>) {
        let mark_delete = target.mark_delete;
        self.clear_seats();
        self.epoch += 1;
        self.version += 1;
        self.aside.seek(target, rows, self.version);
        self.frontier = mark_delete;
        self.began = (mark_delete, Began::Set);
        self.accepted = mark_delete.map(|position| (position, Extent::default()));
        self.forget_open();
        // After a seek, acknowledgements apply only to new deliveries.
        self.before = SentBefore::default();
        self.recipients = Recipients::default();
        if let Some(filtered) = &mut self.filtered {
            filtered.deferred_up_to = None;
        }
        self.early.clear();
        self.early_up_to = None;
        self.released.clear();
        let partly = target.within.iter().cloned().collect();
        self.resumed = Snapshot::of(CursorState { partly, ..CursorState::default() });
    }

    /// Discards the open parts without changing the cursor. They are read again, as after a restart.
    pub(super) fn read_anew(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let cursor = self.cursor();
        self.epoch += 1;
        self.before.up_to = self.sent_up_to;
        self.before.has_kept_back |= self.open.values().any(|open| open.deferred.is_some());
        self.frontier = cursor.mark_delete;
        self.forget_open();
        self.resumed = Snapshot::of(cursor);
    }

    fn forget_open(&mut self) {
        self.open.clear();
        self.aliases.clear();
        self.open_messages = 0;
        self.ready.clear();
        self.wanted.clear();
        self.prepared.clear();
        self.timers.clear();
        if let Some(keys) = &mut self.keys {
            **keys = Keys::default();
        }
        self.pieces = Pieces::default();
        (self.withheld, self.rescheduled, self.overdue) = (0, 0, 0);
    }
}

/// Returns the forms in which to prepare a part. `needed` are the forms that the consumers need for filtered
/// batches.
fn forms(needed: Forms, is_filtered: bool, numbering: &Numbering) -> Forms {
    let padded = numbering.may_be_rewritten();
    // A consumer of a stored entry with an `ack_set` may never complete it if its index acknowledgements are ignored.
    if is_filtered || padded { Forms { padded, ..needed } } else { Forms::default() }
}
