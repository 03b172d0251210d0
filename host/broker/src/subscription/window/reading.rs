//! What to read next, and what has become of it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use weir_store::{MessagePlace, Position, StoredEntry};

use super::super::aside::Cause;
use super::super::cursor::{Snapshot, next};
use super::super::joining::Rest;
use super::super::seat::millis;
use super::copies::Copies;
use super::numbering::Numbering;
use super::pieces::Said;
use super::{
    Began, Indexes, Judged, Keys, Limits, Offered, Open, Pause, Pieces, Place, Prepared, SentBefore,
    SubscriptionType, Task, Wait, Waiting, Want, Window, Work, offering,
};
use crate::budget::{Held, cost};
use crate::stats::FilterStats;

/// With so many entries open, nothing new is read until one is done. Pulsar:
/// `maxUnackedMessagesPerSubscription`, 200,000.
const MAX_OPEN_ENTRIES: usize = 100_000;

/// With so many messages in the open entries, nothing new is read: an acknowledgement of indexes makes us
/// keep the index of each message of the entry that it leaves.
const MAX_OPEN_MESSAGES: u64 = 4_000_000;

/// With so many entries of a key-shared subscription waiting for the consumers of their keys, nothing new is read for
/// the others. Pulsar: `keySharedLookAheadMsgInReplayThresholdPerSubscription`.
const MAX_AHEAD: usize = 20_000;

/// Who could take more if its connection had room is looked at again after this time.
const ROOM_POLL: Duration = Duration::from_millis(50);

/// Where filters reject nearly all, a read takes up to so many times as many entries: of a small batch most of the time
/// would go into handing it on.
const MAX_REACH: usize = 4;

/// The longest time that a filter may put a message off.
const MAX_RESCHEDULE: Duration = Duration::from_secs(24 * 60 * 60);

impl Window {
    /// What to do next. Hands out what is prepared first.
    pub(crate) fn next_work(&mut self, now: Instant, last: Option<Position>) -> Work {
        while let Some(&(until, position)) = self.timers.first()
            && until <= now
        {
            self.put(position, Place::Ready);
        }
        let lacks_room = self.hand_out();
        let is_behind = last > self.frontier;
        let holds = self.hold(is_behind);
        let prepared = self.prepared.first_key_value();
        if !self.someone_can_take() {
            // Kept for whoever can, unless somebody else needs the room.
            if prepared.is_some_and(|(_, prepared)| prepared.held.share().is_crowded()) {
                self.put_down();
            }
            return Work::NoTaker;
        }
        let ready = self.first_ready();
        let is_stuck = |(position, prepared): (&Position, &Prepared)| match self.keys {
            // Those that can take it are of other connections, which have no room now.
            None if !self.is_held(*position) => ready.is_none_or(|ready| ready > *position),
            // It waits for a certain consumer, and may do so as long as nobody needs the room.
            _ => prepared.held.share().is_crowded(),
        };
        let free = self.prepared.iter().find(|(position, _)| !self.is_held(**position));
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

    /// The first entries to read once more, as one run that a single read covers.
    fn replay_run(&self) -> Option<(Position, usize)> {
        /// Reading so many entries in vain costs less than another read.
        const MAX_GAP: u64 = 16;
        let mut ready = self.to_read().iter().filter(|position| !self.is_held(**position));
        let first = *ready.next()?;
        let most = self.most_replayed();
        let mut end = first;
        for position in ready {
            let near = position.ledger == first.ledger && position.entry - end.entry <= MAX_GAP;
            if !near || position.entry - first.entry >= most {
                break;
            }
            end = *position;
        }
        Some((first, usize::try_from(end.entry - first.entry + 1).unwrap_or(1)))
    }

    /// How many entries a read may cover: where room is scarce no more than can be taken, as the others would be
    /// put down again.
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

    /// What is to be made of new entries, and how far the cursor's knowledge reaches with them.
    pub(crate) fn plan_new(&mut self, entries: Vec<StoredEntry>) -> Vec<Task> {
        let mut tasks = Vec::with_capacity(entries.len());
        let mut previous = self.frontier;
        for entry in entries {
            let position = entry.position;
            if Some(position) <= self.frontier {
                continue;
            }
            if !self.is_done_early(position, entry.messages) && !self.resumed.is_done(position) {
                let rest = self.resumed.rest(position);
                let want = Want::Judge(rest.map_or(Indexes::All, Indexes::These));
                let offered = Offered::default();
                tasks.push(Task {
                    entry,
                    opened: None,
                    previous,
                    want,
                    broke_before: Vec::new(),
                    was_judged: false,
                    offered,
                    rest: Rest::None,
                    shape: None,
                    keeps_order: self.shares_by_key(),
                });
            }
            previous = Some(position);
        }
        tasks
    }

    /// What is to be made of entries read once more, from `from` on. With `each_time` what was accepted is judged again.
    pub(crate) fn plan_replay(
        &mut self,
        entries: Vec<StoredEntry>,
        from: Position,
        now: Instant,
        each_time: bool,
    ) -> Vec<Task> {
        if entries.first().is_none_or(|first| first.position != from) && self.ready.contains(&from) {
            tracing::warn!(?from, "an entry that was not acknowledged is gone from the store");
            self.finish(from);
        }
        let mut tasks = Vec::with_capacity(entries.len());
        for entry in entries {
            let position = entry.position;
            if !self.to_read().contains(&position) {
                continue;
            }
            let Some(open) = self.open.get(&position) else { continue };
            let previous = open.previous;
            let broken = open.waiting.iter().filter(|waiting| waiting.broke > 0);
            let mut broke_before: Vec<u32> = broken.map(|waiting| waiting.index).collect();
            broke_before.sort_unstable();
            let was_judged = open.waiting.iter().all(|waiting| waiting.was_judged);
            let again = match open.left.is_empty() {
                true => Some(open.due(now)),
                false if each_time => {
                    Some((0..open.messages).filter(|index| open.left.contains(*index)).collect())
                }
                false => None,
            };
            let is_known = again.iter().flatten().any(|index| open.was_sent(*index));
            let redelivery_count = if is_known { open.redeliveries } else { 0 };
            let offered = Offered { to: None, redelivery_count };
            let want = match again {
                Some(again) if again.is_empty() => {
                    // What was due has been acknowledged after all.
                    if let Some(until) = open.waiting.iter().map(|waiting| waiting.until).min() {
                        self.put(position, Place::Waiting(until));
                    }
                    continue;
                }
                Some(again) => Want::Judge(Indexes::These(again.into())),
                None => Want::Deliver(open.left.clone()),
            };
            let shape = open.shape_for_the_rest().filter(|_| matches!(want, Want::Deliver(_)));
            if let Some(keys) = &mut self.keys {
                keys.learn(position);
            }
            self.put(position, Place::Busy);
            let (opened, rest, keeps_order) = (None, Rest::None, self.shares_by_key());
            tasks.push(Task {
                entry,
                opened,
                previous,
                want,
                broke_before,
                was_judged,
                offered,
                rest,
                shape,
                keeps_order,
            });
        }
        tasks
    }

    /// Takes up what has become of entries; those that may be delivered get their part of `held`. `read_to` is the last one that was read, if all were judged.
    pub(crate) fn apply(
        &mut self,
        epoch: u64,
        judged: Vec<Judged>,
        read_to: Option<Position>,
        tally: &FilterStats,
        held: &mut Held,
        now: Instant,
    ) {
        self.filter.add(tally);
        if epoch != self.epoch {
            return;
        }
        if read_to.is_some() {
            let rejected = judged.iter().filter(|judged| judged.is_rejected()).count();
            let (first, most) = (self.limits.max_read_entries, self.limits.max_read_entries * MAX_REACH);
            self.reach = if rejected * 4 > judged.len() * 3 { most.min(self.reach * 2) } else { first };
        }
        for judged in judged {
            self.apply_one(judged, held, now);
        }
        if read_to > self.frontier {
            self.frontier = read_to;
            self.version += 1;
        }
        self.forget_behind();
    }

    fn apply_one(&mut self, judged: Judged, held: &mut Held, now: Instant) {
        let position = judged.position;
        if !judged.waits.is_empty() {
            self.note_kept_back();
        }
        let new = Some(position) > self.frontier;
        if new {
            self.frontier = Some(position);
            if self.is_done_early(position, judged.messages) {
                // Acknowledged while it was judged, by a client that had it from the process before us.
                self.version += 1;
                return;
            }
            if judged.is_rejected() && self.keys.is_none() && !self.pieces.has(position) {
                // Nothing is kept of it: a filter may reject nearly all.
                self.version += 1;
                return;
            }
            // The process before us may have sent it cut: to what its filters said, or to what was left.
            let is_rest = matches!(judged.want, Want::Judge(Indexes::These(_)));
            let was_cut =
                (is_rest && Some(position) <= self.sent_up_to) || self.before.may_hold_cut(position);
            let numbering = if was_cut { Numbering::lost() } else { Numbering::default() };
            let open = Open {
                previous: judged.previous,
                messages: judged.messages,
                redeliveries: 0,
                place: Place::Busy,
                left: Indexes::These(Arc::default()),
                waiting: Vec::new(),
                sent: None,
                queued: None,
                numbering,
                sent_at: 0,
                is_later_part: false,
                copies: Copies::default(),
                in_doubt: Copies::default(),
                passed_over: false,
                declined: BTreeSet::new(),
            };
            self.open.insert(position, open);
            self.open_messages += u64::from(judged.messages);
            if let Some(keys) = &mut self.keys {
                keys.open(position);
            }
            self.pieces.open(position);
            if let Some(keys) = &mut self.keys
                && self.pieces.is_later(position)
            {
                keys.stay(position);
            }
        }
        // Acknowledged while it was judged.
        let Some(open) = self.open.get_mut(&position).filter(|open| open.place == Place::Busy) else {
            return;
        };
        match &judged.want {
            Want::Deliver(wanted) if *wanted != open.left => return self.put(position, Place::Ready),
            Want::Deliver(_) => {}
            // Acknowledged in part while it was judged once more.
            Want::Judge(_) if !new && open.has_lost_some_of(&judged.want) => {
                return self.put(position, Place::Ready);
            }
            Want::Judge(_) => {
                let is_for_the_next = offering::is_for_the_next(self.kind, &self.seats, open, &judged);
                let mut before = std::mem::take(&mut open.waiting);
                before.sort_unstable_by_key(|waiting| waiting.index);
                let asked = |waiting: &Waiting| match &judged.want {
                    Want::Judge(indexes) => indexes.contains(waiting.index),
                    Want::Deliver(_) => false,
                };
                let mut after: Vec<Waiting> =
                    before.iter().filter(|waiting| !asked(waiting)).copied().collect();
                let wall = millis(SystemTime::now());
                let may_suit_another =
                    judged.only_for.is_some() && self.kind == Some(SubscriptionType::Shared);
                let mut waits = 0;
                for (index, wait) in &judged.waits {
                    let known = before
                        .binary_search_by_key(index, |waiting| waiting.index)
                        .ok()
                        .map(|at| &before[at]);
                    let mut waiting = self.limits.wait(*index, wait, known, now, wall);
                    if may_suit_another && matches!(wait, Wait::Reschedule(..)) {
                        self.limits.wait_for_another(&mut waiting);
                        if is_for_the_next {
                            (waiting.until, waiting.tries) = (now, known.map_or(0, |known| known.tries));
                        }
                    }
                    let withheld_before = known.is_some_and(|known| known.was_withheld);
                    self.filter.broke_withheld += u64::from(waiting.was_withheld && !withheld_before);
                    waiting.was_withheld |= withheld_before;
                    if self.limits.is_due(&waiting)
                        && self.aside.has_room(self.limits.max_quarantined)
                        && let Some(cause) = Cause::to_set_aside(wait)
                    {
                        let row = cause.row(open.messages, waiting.since, wall, waiting.tries);
                        self.pieces.decide(position, Said::SetAside(cause));
                        self.version += 1;
                        self.aside.put(MessagePlace { position, index: *index }, row, self.version);
                        self.filter.quarantined += 1;
                        continue;
                    }
                    waits += 1;
                    after.push(waiting);
                }
                open.accept(judged.parcel.as_ref().map(|parcel| &parcel.accepted));
                let asked = match &judged.want {
                    Want::Judge(indexes) | Want::Deliver(indexes) => indexes.count(judged.messages),
                };
                let kept = open.left() + waits;
                match &judged.parcel {
                    Some(_) => self.pieces.decide(position, Said::Accepted),
                    None if judged.waits.is_empty() => self.pieces.decide(position, Said::Rejected),
                    None => {}
                }
                if self.keys.is_some() {
                    line_up(&mut after);
                }
                open.waiting = after.clone();
                self.count_waiting(&before, false);
                self.count_waiting(&after, true);
                if kept < u64::from(asked) {
                    self.version += 1;
                }
            }
        }
        if judged.parcel.is_none() {
            self.recall_later(position);
        }
        if !new {
            self.wake_later(position, now);
        }
        let until = self.open.get(&position).and_then(|open| open.waiting.iter().map(|w| w.until).min());
        match (judged.parcel, until) {
            (Some(parcel), _) => {
                if self.accepted.is_none_or(|(last, _)| last <= position) {
                    self.accepted = Some((position, parcel.messages));
                }
                self.put(position, Place::Prepared);
                let held = held.split(cost(parcel.bytes.len()));
                self.prepared.insert(position, Prepared { parcel, held, only_for: judged.only_for });
            }
            (None, Some(until)) => {
                self.put(position, Place::Waiting(until));
                if judged.is_early
                    && let Some(keys) = &mut self.keys
                {
                    keys.step_aside(position);
                }
            }
            (None, None) => self.finish(position),
        }
    }

    /// Entries that were to be judged and were not: they will be read again.
    pub(crate) fn give_back(&mut self, positions: impl IntoIterator<Item = Position>) {
        for position in positions {
            if self.open.get(&position).is_some_and(|open| open.place == Place::Busy) {
                self.put(position, Place::Ready);
            }
        }
    }

    fn forget_behind(&mut self) {
        if let Some(frontier) = self.frontier {
            self.resumed.forget_up_to(frontier);
            self.early = self.early.split_off(&next(frontier));
            self.released = self.released.split_off(&next(frontier));
        }
    }

    /// Whether waiting would tell no more of what lies up to `last`: all is judged; or nobody takes more, and has something.
    pub(crate) fn has_settled(&self, last: Option<Position>) -> bool {
        let is_judged = self.frontier >= last && self.withheld + self.rescheduled == 0;
        is_judged || (!self.someone_can_take() && !self.open.is_empty())
    }

    /// Whether all up to `last` is read, and some of it is not judged again before that time. Looks at every open entry
    /// if something waits.
    pub(crate) fn is_put_off(&self, last: Option<Position>, until: Instant) -> bool {
        let is_put_off = |open: &Open| open.waiting.iter().any(|waiting| waiting.until > until);
        self.frontier >= last && self.withheld + self.rescheduled > 0 && self.open.values().any(is_put_off)
    }

    /// The last one that is let through, of what lies up to where the subscription began, was looked for.
    pub(crate) fn learn_last(&mut self, end: Position, last: Option<(Position, u32)>) {
        if self.accepted == Some((end, 0)) {
            self.accepted = last;
        }
    }

    /// The last entry that was read of which something is delivered, or may be yet, and how many messages that are.
    pub(crate) fn last_not_rejected(&self) -> Option<(Position, u32)> {
        let is_later = |position| self.accepted.is_none_or(|(accepted, _)| position > accepted);
        let mut later = self.open.iter().rev().take_while(|(position, _)| is_later(**position));
        let waiting = later.find(|(_, open)| !open.waiting.is_empty());
        let messages = |open: &Open| u32::try_from(open.waiting.len()).unwrap_or(u32::MAX);
        waiting.map(|(position, open)| (*position, messages(open))).or(self.accepted)
    }

    /// Reads on behind this entry, which lies beyond what was read. What is being read of it is dropped.
    pub(super) fn pass_over(&mut self, up_to: Position) {
        self.epoch += 1;
        self.version += 1;
        self.frontier = Some(up_to);
        self.forget_behind();
    }

    pub(crate) fn is_open(&self, position: Position) -> bool {
        self.open.contains_key(&position)
    }

    /// What is written may be another cursor: this one is to be written once more.
    pub(crate) fn rewrite(&mut self) {
        self.version += 1;
    }

    /// Moves the cursor and forgets everything else; consumers are closed. What is set aside stays so, but for
    /// what lies behind the new place and comes again by itself; `rows` are where the disk has rows.
    pub(crate) fn seek(&mut self, mark_delete: Option<Position>, rows: BTreeSet<MessagePlace>) {
        self.clear_seats();
        self.epoch += 1;
        self.version += 1;
        self.aside.seek(mark_delete, rows, self.version);
        self.frontier = mark_delete;
        self.began = (mark_delete, Began::Set);
        self.accepted = mark_delete.map(|position| (position, 0));
        self.forget_open();
        // What comes again is acknowledged when it has come.
        self.before = SentBefore::default();
        self.cumulative = None;
        self.early.clear();
        self.early_up_to = None;
        self.released.clear();
        self.resumed = Snapshot::default();
    }

    /// Forgets what is open, without a change of the cursor: it is read again, as after a restart.
    pub(super) fn read_anew(&mut self) {
        if self.open.is_empty() {
            return;
        }
        let cursor = self.cursor();
        self.epoch += 1;
        self.frontier = cursor.mark_delete;
        self.forget_open();
        self.resumed = Snapshot::of(cursor);
    }

    fn forget_open(&mut self) {
        self.open.clear();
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

/// Has no message of a batch judged before those that lie in front of it.
fn line_up(waiting: &mut [Waiting]) {
    waiting.sort_unstable_by_key(|one| one.index);
    for at in 1..waiting.len() {
        waiting[at].until = waiting[at].until.max(waiting[at - 1].until);
    }
}

impl Limits {
    fn wait(&self, index: u32, wait: &Wait, before: Option<&Waiting>, now: Instant, wall: u64) -> Waiting {
        if let Wait::Unasked(delay) = wait {
            return Waiting { until: now + *delay, ..before.copied().unwrap_or(Waiting::new(index, now)) };
        }
        let before = before.filter(|before| before.since > 0);
        let (broke, tries, since) =
            before.map_or((0, 0, wall), |before| (before.broke, before.tries, before.since));
        let judged = Waiting { since, was_judged: true, ..Waiting::new(index, now) };
        match wait {
            Wait::Early(delay) | Wait::Unasked(delay) => {
                Waiting::new(index, now + *delay.min(&MAX_RESCHEDULE))
            }
            Wait::Reschedule(delay, _) => {
                let tries = tries + u32::from(before.is_some());
                // What is judged again at once would come before all that is new, for ever.
                let until = now + self.pause(tries).max(*delay.min(&MAX_RESCHEDULE));
                Waiting { until, tries, ..judged }
            }
            Wait::Behind => judged,
            Wait::Aside(_) => {
                let until = now + self.withhold_longest_pause;
                Waiting { until, broke: broke + 1, tries: u32::MAX, was_withheld: true, ..judged }
            }
            Wait::Withhold(cause) => {
                let (until, tries) = (now + self.pause(broke), tries + u32::from(cause.is_a_try()));
                Waiting { until, broke: broke + 1, tries, was_withheld: true, ..judged }
            }
        }
    }

    /// How long a message waits that has waited so many times.
    fn pause(&self, times: u32) -> Duration {
        let doubled = 1_u32.checked_shl(times.min(20)).unwrap_or(u32::MAX);
        self.withhold_first_pause.saturating_mul(doubled).min(self.withhold_longest_pause)
    }
}
