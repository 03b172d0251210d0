//! Evaluation outcomes: the state transitions of a part once its messages have verdicts.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use weir_store::{MessagePlace, Position};

use super::super::aside::Cause;
use super::super::seat::millis;
use super::pieces::Said;
use super::{
    Deferred, Indexes, Judged, Limits, Open, Place, Prepared, SubscriptionType, Wait, Waiting, Want, Window,
    offering,
};
use crate::budget::{Held, cost};
use crate::stats::FilterStats;

/// Maximum factor by which the read size grows if filters reject nearly everything. With small batches,
/// hand-offs between threads would take most of the time.
const MAX_REACH: usize = 4;

/// Maximum delay by which a filter can reschedule a message.
const MAX_RESCHEDULE: Duration = Duration::from_secs(24 * 60 * 60);

impl Window {
    /// Applies the results of a batch. Deliverable parts take their share of `reservation`. `read_to` is the
    /// last entry read, if all entries were evaluated.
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
        if let Some(frontier) = self.frontier {
            self.open_resumed_aliases(frontier);
        }
        self.forget_behind();
    }

    fn apply_one(&mut self, judged: Judged, held: &mut Held, now: Instant) {
        let part = judged.part;
        if !judged.waits.is_empty() {
            self.note_kept_back();
        }
        let is_new = Some(part.position) > self.frontier;
        if is_new {
            self.open_new(&judged);
        }
        // The part may have been acknowledged during evaluation.
        let Some(open) = self.open.get(&part).filter(|open| open.place == Place::Busy) else { return };
        match &judged.want {
            // Some messages were acknowledged in the meantime.
            Want::Deliver(wanted) if *wanted != open.left => return self.put(part, Place::Ready),
            Want::Judge(_) if !is_new && open.has_lost_some_of(&judged.want) => {
                return self.put(part, Place::Ready);
            }
            Want::Deliver(_) => {}
            Want::Judge(asked) => self.take_verdicts(&judged, asked, now),
        }
        if self.open.get(&part).is_some_and(|open| open.is_reduced) {
            self.note_reduced(part.position);
        }
        if judged.parcel.is_none() {
            self.recall_later(part);
        }
        if !is_new {
            self.wake_later(part, now);
        }
        match (judged.parcel, self.open.get(&part).and_then(Open::next_due)) {
            (Some(parcel), _) => {
                self.split_off_waiting(part);
                if parcel.is_rewritten() {
                    self.note_rewritten(part.position);
                }
                if part.alias.is_none() && self.accepted.is_none_or(|(last, _)| last <= part.position) {
                    self.accepted = Some((part.position, parcel.extent()));
                }
                self.put(part, Place::Prepared);
                let held = held.split(cost(parcel.size()));
                self.prepared.insert(part, Prepared { parcel, held, only_for: judged.only_for });
            }
            (None, Some(until)) => {
                if part.alias.is_none() && !self.is_shared() {
                    self.note_deferred(part.position);
                }
                self.put(part, Place::Waiting(until));
                if judged.is_early
                    && let Some(keys) = &mut self.keys
                {
                    keys.step_aside(part);
                }
            }
            (None, None) => self.finish(part),
        }
    }

    /// Advances the frontier to a newly read entry, and opens the entry unless it is complete.
    fn open_new(&mut self, judged: &Judged) {
        let (part, position) = (judged.part, judged.part.position);
        self.frontier = Some(position);
        // Rejected entries are not tracked, because a filter may reject nearly all.
        let is_rejected = judged.is_rejected() && self.keys.is_none() && !self.pieces.has(position);
        if is_rejected || self.is_done_early(position) {
            self.version += 1;
            return;
        }
        let (Want::Judge(left) | Want::Deliver(left)) = &judged.want;
        let open = Open {
            is_reduced: self.may_be_reduced(position, left),
            deferred: self.may_be_deferred(position).then(Deferred::default),
            ..Open::new(judged.previous, judged.messages, self.numbering_of_new(position))
        };
        self.open.insert(part, open);
        self.open_messages += u64::from(judged.messages);
        self.pieces.open(position);
        if let Some(keys) = &mut self.keys {
            keys.open(part);
            if self.pieces.is_later(position) {
                keys.stay(part);
            }
        }
    }

    /// Sorts the `evaluated` messages into accepted, waiting, quarantined and complete.
    fn take_verdicts(&mut self, judged: &Judged, asked: &Indexes, now: Instant) {
        let position = judged.part.position;
        let Some(open) = self.open.get_mut(&judged.part) else { return };
        let is_for_the_next = offering::is_for_the_next(self.kind, &self.seats, open, judged);
        let mut before = std::mem::take(&mut open.waiting);
        before.sort_unstable_by_key(|waiting| waiting.index);
        let mut after: Vec<Waiting> =
            before.iter().filter(|one| !asked.contains(one.index)).copied().collect();
        let (not_asked, wall) = (after.len(), millis(SystemTime::now()));
        let may_suit_another = judged.only_for.is_some() && self.kind == Some(SubscriptionType::Shared);
        let mut has_quarantined = false;
        for (index, wait) in &judged.waits {
            let known =
                before.binary_search_by_key(index, |waiting| waiting.index).ok().map(|at| &before[at]);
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
            waiting.is_delayed = judged.is_early;
            if self.limits.is_due(&waiting)
                && self.aside.has_room(self.limits.max_quarantined)
                && let Some(cause) = Cause::to_set_aside(wait)
            {
                let row = cause.row(open.messages, waiting.since, wall, waiting.tries);
                self.pieces.decide(position, Said::SetAside(cause));
                self.version += 1;
                self.aside.put(MessagePlace { position, index: *index }, row, self.version);
                self.filter.quarantined += 1;
                has_quarantined = true;
            } else {
                after.push(waiting);
            }
        }
        open.left =
            judged.parcel.as_ref().map_or(Indexes::These([].into()), |parcel| parcel.accepted.clone());
        match &judged.parcel {
            Some(_) => self.pieces.decide(position, Said::Accepted),
            None if judged.waits.is_empty() => self.pieces.decide(position, Said::Rejected),
            None => open.deferred = Some(Deferred::default()),
        }
        if open.left() + ((after.len() - not_asked) as u64) < u64::from(asked.count(judged.messages)) {
            open.is_reduced = true;
            self.version += 1;
        }
        if self.keys.is_some() {
            line_up(&mut after);
        }
        open.waiting.clone_from(&after);
        if has_quarantined && open.len() > 0 {
            // Persist first. After a crash, the quarantined messages would otherwise reappear under the id
            // with which the others are sent.
            self.need_written();
        }
        self.count_waiting(&before, false);
        self.count_waiting(&after, true);
    }
}

/// Adjusts the due times so that no message of a batch is evaluated before an earlier one.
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
                // Always apply a backoff. A message that is due immediately would take precedence over new
                // entries forever.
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

    /// Returns the backoff for a message that has already waited `times` times.
    fn pause(&self, times: u32) -> Duration {
        let doubled = 1_u32.checked_shl(times.min(20)).unwrap_or(u32::MAX);
        self.withhold_first_pause.saturating_mul(doubled).min(self.withhold_longest_pause)
    }
}
