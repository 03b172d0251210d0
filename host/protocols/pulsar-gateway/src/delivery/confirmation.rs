//! Rejections under a stored filter, until it is known that the filter still applied.
//!
//! The cluster does not announce a change of a subscription's properties. So a rejection is final only after a read that
//! began when the entry already existed, and that has shown the same filter. Until then, the entry is not acknowledged, and
//! nothing is delivered whose acknowledgement would complete it. If the filter has changed, the broker sends it again.
//! A failed or slow read confirms nothing, however long that lasts.
//!
//! For example, entry 7 is rejected, and entry 8 is accepted whole. A Shared consumer gets 8 at once, and 7 is acknowledged
//! after the next read. An Exclusive one could acknowledge 8 cumulatively, so 8 waits, and the read starts at once.
//!
//! A rewind after a change would need no such reads. But a consumer's later acknowledgements can undo it, a crash can prevent
//! it, and it repeats everything that was acknowledged after the oldest open message. Nor is it enough to hold the client's
//! acknowledgement in place of the delivery: the client can send that again after a reconnect, to an instance that holds nothing.

use std::time::{Duration, Instant};

use weir_filter::PauseStatus;
use weir_types::Position;
use weir_wire::pulsar::command::MessageIdData;

use super::acks::position;
use super::properties::PATIENCE;
use super::queue::Pause;

/// Time for which rejections wait for a read if no delivery does.
const DELAY: Duration = Duration::from_secs(2);

/// The number of arriving messages that ends that delay. Rejected messages count towards the broker's limit of
/// unacknowledged ones, which is 50,000 by default, and at which it stops.
const MAX_DELAYED: u64 = 5000;

/// The number of reads without that delay. The topic's end is known after the first, so the second confirms the backlog.
const FIRST_READS: u8 = 2;

/// The number of unconfirmed entries at which the broker gets no more permits.
const MAX_REJECTED: usize = 10_000;

/// The unconfirmed rejections of one consumer. It does no I/O.
#[derive(Default)]
pub(super) struct Confirmation {
    /// The last entry for which the filter is confirmed, and the number of reads that have confirmed that filter.
    confirmed: Option<Position>,
    reads: u8,
    /// The last entry that is known to exist, and since when.
    end: Option<(Position, Instant)>,
    /// The number of messages that have arrived since the last read began.
    arrived: u64,
    rejected: Vec<MessageIdData>,
    /// The earliest of them.
    first_rejected: Option<Position>,
    /// Those that have become final, and are not yet sent.
    released: Vec<MessageIdData>,
    /// Whether a delivery waits.
    is_blocking: bool,
    read: Read,
    /// Why the last read has confirmed nothing.
    failure: Option<PauseStatus>,
    /// When the next read starts or this one becomes late, if nothing else happens.
    timer: Option<Instant>,
}

/// The state of the read that confirms rejections.
#[derive(Clone, Copy, Default)]
enum Read {
    #[default]
    Unneeded,
    /// It starts at this time, or as soon as it is urgent.
    Delayed(Instant),
    /// It would confirm the entries up to `end`, and counts as unanswered from `late`.
    Running { end: Position, late: Instant },
    /// It is running for a filter that no longer applies.
    Outdated,
    /// It has failed, and is repeated at this time.
    Failed(Instant),
}

impl Confirmation {
    /// Notes an entry that has arrived, or without messages the topic's end. One read thus covers a whole backlog.
    pub(super) fn exists(&mut self, entry: Position, messages: u32, now: Instant) {
        self.arrived += u64::from(messages);
        if self.end.is_none_or(|(end, _)| end < entry) {
            self.end = Some((entry, now));
        }
    }

    /// Takes the unconfirmed ones out of the `rejections` that are about to be sent, and adds those that have become final.
    /// Deliveries must be [checked](Self::allows) afterwards.
    pub(super) fn screen(&mut self, rejections: &mut Vec<MessageIdData>) {
        let (confirmed, earlier) = (self.confirmed, self.rejected.len());
        self.rejected.extend(rejections.extract_if(.., |id| Some(position(id)) > confirmed));
        self.first_rejected = self.rejected[earlier..].iter().map(position).chain(self.first_rejected).min();
        rejections.append(&mut self.released);
        self.is_blocking = false;
    }

    /// Returns whether an entry may be delivered now. A whole one has no rejected message.
    pub(super) fn allows(&mut self, entry: Position, is_whole: bool, is_ordered: bool) -> bool {
        let hides = !is_whole || (is_ordered && self.first_rejected.is_some_and(|first| first <= entry));
        self.is_blocking = hides && Some(entry) > self.confirmed;
        !self.is_blocking
    }

    /// Returns whether the broker must send no more until a read succeeds.
    pub(super) fn is_full(&self) -> bool {
        self.rejected.len() >= MAX_REJECTED
    }

    /// Returns whether accepted messages wait for a read too.
    pub(super) fn stops_delivery(&self) -> bool {
        self.is_blocking || self.is_full()
    }

    fn is_needed(&self) -> bool {
        self.is_blocking || !self.rejected.is_empty()
    }

    /// Starts a read if one is due. Returns the last entry that it confirms, and the earliest time at which it may have begun.
    pub(super) fn start_read(&mut self, now: Instant) -> Option<(Position, Instant)> {
        let is_urgent = self.stops_delivery() || self.reads < FIRST_READS || self.arrived >= MAX_DELAYED;
        self.timer = None;
        let due = match self.read {
            Read::Running { late, .. } => {
                self.timer = Some(late).filter(|late| now < *late);
                return None;
            }
            Read::Outdated => return None,
            _ if !self.is_needed() => {
                (self.read, self.failure) = (Read::Unneeded, None);
                return None;
            }
            Read::Failed(due) => due,
            Read::Unneeded | Read::Delayed(_) if is_urgent => now,
            Read::Delayed(due) => due,
            Read::Unneeded => {
                self.read = Read::Delayed(now + DELAY);
                now + DELAY
            }
        };
        self.timer = Some(due).filter(|due| now < *due);
        let (end, known) = self.end.filter(|_| self.timer.is_none())?;
        let late = now + PATIENCE;
        (self.read, self.arrived, self.timer) = (Read::Running { end, late }, 0, Some(late));
        Some((end, known))
    }

    /// Ends the read. It has succeeded if it has shown the same filter.
    pub(super) fn end_read(&mut self, result: Result<(), Pause>, now: Instant) {
        (self.read, self.failure) = match (self.read, result) {
            (Read::Running { end, .. }, Ok(())) => {
                (self.confirmed, self.reads) = (Some(end), self.reads.saturating_add(1));
                self.released.extend(self.rejected.extract_if(.., |id| position(id) <= end));
                self.first_rejected = self.rejected.iter().map(position).min();
                (Read::Unneeded, None)
            }
            (Read::Running { .. }, Err(pause)) => (Read::Failed(now + pause.delay), Some(pause.status)),
            _ => (Read::Unneeded, None),
        };
    }

    /// Like [`screen`](Self::screen), after the filter has changed. Returns the entries that must be evaluated again.
    /// Nothing is confirmed for the new filter.
    pub(super) fn withdraw(&mut self, rejections: &mut Vec<MessageIdData>) -> Vec<Position> {
        self.screen(rejections);
        (self.confirmed, self.reads, self.failure, self.first_rejected) = (None, 0, None, None);
        self.read = match self.read {
            Read::Running { .. } | Read::Outdated => Read::Outdated,
            Read::Unneeded | Read::Delayed(_) | Read::Failed(_) => Read::Unneeded,
        };
        self.rejected.drain(..).map(|id| position(&id)).collect()
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.timer
    }

    /// Returns why rejections wait for longer than usual, if they do.
    pub(super) fn failure(&self, now: Instant, unanswered: impl FnOnce() -> String) -> Option<PauseStatus> {
        let is_late = matches!(self.read, Read::Running { late, .. } if late <= now) && self.is_needed();
        self.failure.clone().or_else(|| is_late.then(|| PauseStatus::unavailable(unanswered())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delivery::acks::whole;

    fn at(entry: u64) -> Position {
        Position { ledger: 1, entry }
    }

    /// Lets the filter reject entries that have just arrived, and returns those that are acknowledged now.
    fn reject(confirmation: &mut Confirmation, entries: &[u64], now: Instant) -> Vec<u64> {
        entries.iter().for_each(|entry| confirmation.exists(at(*entry), 1, now));
        let mut rejections = entries.iter().map(|entry| whole(at(*entry))).collect();
        confirmation.screen(&mut rejections);
        rejections.iter().map(|id| id.entry_id).collect()
    }

    fn confirmed_up_to(entry: u64) -> Confirmation {
        Confirmation { confirmed: Some(at(entry)), reads: FIRST_READS, ..Confirmation::default() }
    }

    #[test]
    fn read_confirms_only_the_entries_that_existed_before_it() {
        let (mut confirmation, now) = (Confirmation::default(), Instant::now());
        assert!(reject(&mut confirmation, &[0], now).is_empty());
        assert_eq!(confirmation.start_read(now), Some((at(0), now)));
        assert!(reject(&mut confirmation, &[1], now).is_empty());
        assert_eq!(confirmation.start_read(now + DELAY), None);
        confirmation.end_read(Ok(()), now);
        assert_eq!(reject(&mut confirmation, &[], now), [0]);
        assert_eq!(confirmation.withdraw(&mut vec![whole(at(2))]), [at(1), at(2)]);
    }

    #[test]
    fn read_for_an_earlier_filter_confirms_nothing() {
        let (mut confirmation, now) = (Confirmation::default(), Instant::now());
        reject(&mut confirmation, &[0], now);
        confirmation.start_read(now).unwrap();
        assert_eq!(confirmation.withdraw(&mut Vec::new()), [at(0)]);
        confirmation.end_read(Ok(()), now);
        assert!(reject(&mut confirmation, &[0], now).is_empty() && confirmation.start_read(now).is_some());
    }

    #[test]
    fn backlog_and_accepted_entries_need_no_read() {
        let (mut confirmation, now) = (confirmed_up_to(1000), Instant::now());
        assert_eq!(reject(&mut confirmation, &[5, 1000], now), [5, 1000]);
        assert!(confirmation.allows(at(6), false, true) && confirmation.allows(at(1001), true, true));
        assert_eq!((confirmation.start_read(now + DELAY), confirmation.next_timer()), (None, None));
    }

    #[test]
    fn entry_before_the_first_rejection_does_not_wait() {
        let (mut confirmation, now) = (confirmed_up_to(0), Instant::now());
        reject(&mut confirmation, &[4, 2], now);
        assert!(confirmation.allows(at(1), true, true) && !confirmation.allows(at(3), true, true));
    }

    #[test]
    fn read_is_delayed_unless_a_delivery_or_many_messages_wait() {
        let now = Instant::now();
        for (is_whole, is_ordered, messages, is_allowed, is_delayed) in [
            (true, false, 1, true, true),
            (true, false, 5000, true, false),
            (true, true, 1, false, false),
            (false, false, 2, false, false),
        ] {
            let mut confirmation = confirmed_up_to(0);
            reject(&mut confirmation, &[1], now);
            confirmation.exists(at(2), messages, now);
            assert_eq!(confirmation.allows(at(2), is_whole, is_ordered), is_allowed);
            if is_delayed {
                assert_eq!(
                    (confirmation.start_read(now), confirmation.next_timer()),
                    (None, Some(now + DELAY))
                );
            }
            assert_eq!(
                confirmation.start_read(if is_delayed { now + DELAY } else { now }),
                Some((at(2), now))
            );
        }
    }

    #[test]
    fn steady_and_sparse_rejections_share_one_read() {
        for interval in [Duration::from_millis(50), Duration::from_millis(500)] {
            let (mut confirmation, start) = (confirmed_up_to(0), Instant::now());
            let first = (0..100).find(|step| {
                let now = start + interval * *step;
                reject(&mut confirmation, &[u64::from(*step) + 1], now);
                confirmation.start_read(now).is_some()
            });
            assert_eq!(first.map(|step| interval * step), Some(DELAY));
        }
    }

    #[test]
    fn late_or_failed_read_is_reported_and_repeated() {
        let (mut confirmation, now) = (Confirmation::default(), Instant::now());
        let reason =
            |it: &Confirmation, now| it.failure(now, || "late".to_owned()).map(|status| status.reason);
        reject(&mut confirmation, &[0], now);
        confirmation.start_read(now).unwrap();
        assert_eq!(
            (reason(&confirmation, now), reason(&confirmation, now + PATIENCE)),
            (None, Some("late".into()))
        );
        let status = PauseStatus::unavailable("denied".to_owned());
        confirmation.end_read(Err(Pause { status, delay: DELAY, is_failing: false }), now);
        assert!(reject(&mut confirmation, &[], now).is_empty() && confirmation.start_read(now).is_none());
        assert_eq!(reason(&confirmation, now).unwrap(), "denied");
        assert!(confirmation.start_read(now + DELAY).is_some());
    }

    #[test]
    fn too_many_unconfirmed_entries_stop_delivery_until_a_read_succeeds() {
        let (mut confirmation, now) = (Confirmation::default(), Instant::now());
        reject(&mut confirmation, &Vec::from_iter(1..MAX_REJECTED as u64), now);
        assert!(!confirmation.stops_delivery());
        reject(&mut confirmation, &[MAX_REJECTED as u64], now);
        assert!(confirmation.is_full() && confirmation.stops_delivery());
        confirmation.start_read(now).unwrap();
        confirmation.end_read(Ok(()), now);
        assert!(!confirmation.stops_delivery());
    }
}
