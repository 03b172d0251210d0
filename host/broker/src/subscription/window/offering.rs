//! Whom entries are offered to, for filters that ask for that: what they say is then said of one consumer.
//!
//! An entry is offered to whoever would get it: the only one, the owner of its key, or each in its turn. If that one cannot
//! take it after all and another can, it is judged once more, for that one. On a shared subscription a filter that puts a
//! message off says *not this one*: the next one is offered it at once, and only when all have been the message waits. It is
//! never set aside for that, and a consumer that comes is offered it. On other subscriptions nobody else could have it, and its
//! tries count.
//!
//! Growth: a message that nobody is to have is judged once for each consumer between two of its pauses, and remembers them
//! meanwhile. A consumer that comes costs a look at all open entries where any is put off.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::super::judging;
use super::super::seat::Seat;
use super::pieces::Turn;
use super::{Judged, Limits, Open, Part, Place, SubscriptionType, Task, Wait, Waiting, Want, Window};
use crate::budget::Share;

/// So long waits what only those may have who can take nothing now. Longer, the more do: they are read again each time.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_FOR_EACH: usize = 256;

/// So many entries are offered to each consumer at least, however few it can take: a filter may reject most of them.
const LEAST: i64 = 32;

impl Window {
    /// Says of what is to be judged to whom it is offered; the tasks end where nobody can take more. Gives back what is
    /// offered to nobody now. `charged` is the share of a connection that has taken up already what was read.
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

    /// Whether there is a consumer that could have it, and was not offered it in vain.
    fn is_for_some(&self, open: &Open) -> bool {
        self.is_shared() && self.seats.keys().any(|id| !open.declined.contains(id))
    }

    /// What is prepared for a consumer that cannot take it is judged again, if another one can.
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

    /// Another consumer has come: it is offered what the others were not to have.
    pub(super) fn offer_to_new(&mut self) {
        if self.rescheduled == 0 {
            return;
        }
        let (now, mut waiting) = (Instant::now(), Vec::new());
        for (part, open) in &mut self.open {
            if !open.declined.is_empty() && matches!(open.place, Place::Waiting(_)) {
                // By key, none goes past one that a filter broke on.
                for one in open.waiting.iter_mut().filter(|one| one.broke == 0 || self.keys.is_some()) {
                    // A try before its time does not count.
                    one.tries = one.tries.saturating_sub(u32::from(one.until > now));
                    one.until = now;
                }
                waiting.push(*part);
            }
        }
        waiting.into_iter().for_each(|part| self.put(part, Place::Ready));
    }
}

/// Notes for whom an entry was judged. Gives back whether what a filter put off is offered to another consumer now, of
/// `all` that are connected.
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
        // All were asked, and it has waited since.
        open.declined.clear();
    }
    open.declined.insert(id);
    kind == Some(SubscriptionType::Shared) && is_left(open)
}

impl Limits {
    /// What a filter put off for one consumer is not at fault: it waits for another one, however often it is offered.
    pub(super) fn wait_for_another(&self, waiting: &mut Waiting) {
        if self.quarantine_after > 0 {
            waiting.tries = waiting.tries.min(self.quarantine_after - 1);
        }
    }
}
