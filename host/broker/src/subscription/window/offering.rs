//! Per-consumer verdicts, for filters that read the consumer's name or metadata.
//!
//! An entry is evaluated for the consumer that would receive it: the only consumer, the owner of its key, or
//! the next one in round-robin order. If that consumer becomes unavailable and another is available, the
//! entry is evaluated again for the other.
//!
//! On a Shared subscription, rescheduling means "not this consumer". The entry is evaluated for the next
//! consumer immediately, and waits only after all have been tried. It is never quarantined for this, and is
//! evaluated for each newly connected consumer. On other subscription types there is no alternative consumer,
//! so the attempts count towards quarantine.
//!
//! Cost: a message that is declined for all consumers is evaluated once per consumer between two backoffs,
//! and records their ids in the meantime. If any message is rescheduled, connecting a consumer visits all
//! open entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::super::judging;
use super::super::seat::Seat;
use super::pieces::Turn;
use super::{Judged, Limits, Open, Part, Place, SubscriptionType, Task, Wait, Waiting, Want, Window};
use crate::budget::Share;

/// Retry delay for an entry whose eligible consumers are all unavailable. It grows by this amount per
/// `MESSAGES_PER_DELAY_STEP` waiting messages, because each retry reads them again.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_FOR_EACH: usize = 256;

/// Minimum number of messages assigned to each consumer regardless of its permits, because a filter may
/// reject most of them.
const LEAST: i64 = 32;

impl Window {
    /// Assigns a target consumer to each task, and truncates `tasks` when no consumer can accept more.
    /// Returns the results for entries that have no eligible consumer now. `charged` is the connection budget
    /// to which the read is already charged.
    pub(crate) fn offer(&self, tasks: &mut Vec<Task>, charged: &Share) -> Vec<Judged> {
        let has_room = |seat: &Seat| seat.share.id() == charged.id() || seat.share.has_room();
        let takers = self.takers().filter(|(_, seat)| has_room(seat));
        let mut takers: Vec<(u64, &Seat, i64)> =
            takers.map(|(id, seat)| (id, seat, seat.permits.max(LEAST))).collect();
        let is_alone = takers.len() == 1;
        let pause = PAUSE * u32::try_from(1 + self.rescheduled / PAUSE_FOR_EACH).unwrap_or(u32::MAX);
        let (mut offered, mut to_nobody) = (Vec::with_capacity(tasks.len()), Vec::new());
        for mut task in std::mem::take(tasks) {
            let part = task.part;
            let to = match (self.turn(part), &self.keys) {
                (Turn::Of(id), _) => self.seats.get(&id).map(|seat| (id, seat)),
                (_, Some(keys)) => keys.owner_of(part).and_then(|id| Some((id, self.seats.get(&id)?))),
                _ if takers.is_empty() => break,
                (_, None) => {
                    let open = self.open.get(&part).filter(|open| self.is_for_some(open));
                    let may_have = |id: &u64| open.is_none_or(|open| !open.declined.contains(id));
                    let next = takers.iter().enumerate().filter(|(_, (id, ..))| may_have(id));
                    let next = next.min_by_key(|(_, (_, seat, _))| seat.priority).map(|(nth, _)| nth);
                    next.map(|next| {
                        let (id, seat, left) = takers.remove(next);
                        let left = left - i64::from(task.entry.messages);
                        takers.extend((is_alone || left > 0).then_some((id, seat, left)));
                        (id, seat)
                    })
                }
            };
            match to {
                Some((id, seat)) => task.offered.to = Some((id, Arc::clone(&seat.who))),
                None if matches!(task.want, Want::Judge(_)) => {
                    to_nobody.push(judging::wait(task, &Wait::Unasked(pause)));
                    continue;
                }
                None => {}
            }
            offered.push(task);
        }
        *tasks = offered;
        to_nobody
    }

    /// Returns whether this is a shared subscription with a consumer for which the part has not been
    /// declined.
    fn is_for_some(&self, open: &Open) -> bool {
        self.is_shared() && self.seats.keys().any(|id| !open.declined.contains(id))
    }

    /// Schedules parts that were prepared for an unavailable consumer for another evaluation, if a different
    /// consumer is available.
    pub(super) fn offer_anew(&mut self) {
        if self.prepared.values().all(|prepared| prepared.only_for.is_none()) {
            return;
        }
        let takers: Vec<(u64, &Seat, bool)> =
            self.takers().map(|(id, seat)| (id, seat, seat.share.has_room())).collect();
        if !takers.iter().any(|(.., has_room)| *has_room) {
            return;
        }
        let others = self.prepared.iter().filter(|(_, prepared)| {
            let is_charged = |seat: &Seat| seat.share.id() == prepared.held.share().id();
            let takes = |id| takers.iter().any(|(it, seat, room)| *it == id && (*room || is_charged(seat)));
            prepared.only_for.is_some_and(|id| !takes(id))
        });
        let others: Vec<Part> = others.map(|(part, _)| *part).collect();
        others.into_iter().for_each(|part| self.put(part, Place::Ready));
    }

    /// Makes declined parts due immediately, so that they are evaluated for a newly connected consumer.
    pub(super) fn offer_to_new(&mut self) {
        if self.rescheduled == 0 {
            return;
        }
        let (now, mut waiting) = (Instant::now(), Vec::new());
        for (part, open) in &mut self.open {
            if !open.declined.is_empty() && matches!(open.place, Place::Waiting(_)) {
                // On Key_Shared subscriptions, withheld messages are included, because nothing can overtake
                // them.
                for one in open.waiting.iter_mut().filter(|one| one.broke == 0 || self.keys.is_some()) {
                    // An early attempt does not count towards quarantine.
                    one.tries = one.tries.saturating_sub(u32::from(one.until > now));
                    one.until = now;
                }
                waiting.push(*part);
            }
        }
        waiting.into_iter().for_each(|part| self.put(part, Place::Ready));
    }
}

/// Records the consumer for which a part was rescheduled. Returns whether the part should be evaluated for
/// another of the connected `consumers` immediately.
pub(super) fn is_for_the_next(
    kind: Option<SubscriptionType>,
    all: &BTreeMap<u64, Seat>,
    open: &mut Open,
    judged: &Judged,
) -> bool {
    let has = |such: fn(&Wait) -> bool| judged.waits.iter().any(|(_, wait)| such(wait));
    let put_off = judged.only_for.filter(|_| has(|wait| matches!(wait, Wait::Reschedule(..))));
    let Some(id) = put_off else {
        if !has(|wait| matches!(wait, Wait::Unasked(_))) {
            open.declined.clear();
        }
        return false;
    };
    let is_left = |open: &Open| all.keys().any(|id| !open.declined.contains(id));
    if !is_left(open) {
        // All consumers have been tried and the backoff has passed, so start a new pass.
        open.declined.clear();
    }
    open.declined.insert(id);
    kind == Some(SubscriptionType::Shared) && is_left(open)
}

impl Limits {
    /// Keeps the attempt count below the quarantine threshold. A message that was declined for one consumer
    /// is not at fault, and may wait for another indefinitely.
    pub(super) fn wait_for_another(&self, waiting: &mut Waiting) {
        if self.quarantine_after > 0 {
            waiting.tries = waiting.tries.min(self.quarantine_after - 1);
        }
    }
}
