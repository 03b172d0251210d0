//! Rejections under a stored filter, until it is known that the filter still applied.
//!
//! The cluster does not announce a change of a subscription's properties. So a rejection is final only after a read that
//! began when the entry already existed, and that has shown the same filter. Until then, the entry is not acknowledged, and
//! nothing is delivered whose acknowledgement would complete it. If the filter has changed, the broker sends it again.
//!
//! For example, entry 7 is rejected, and entry 8 is accepted whole. A Shared consumer gets 8 at once, and 7 is acknowledged
//! after the next read. An Exclusive one could acknowledge 8 cumulatively, so 8 waits, and the read starts at once.
//!
//! A rewind after a change would need no such reads. But a consumer's later acknowledgements can undo it, a crash can prevent
//! it, and it repeats everything that was acknowledged after the oldest open message.

use std::time::{Duration, Instant};

use weir_filter::PauseStatus;
use weir_types::Position;
use weir_wire::pulsar::command::MessageIdData;

use super::acks::position;
use super::queue::Pause;

/// Time for which rejections wait for a read if no delivery does.
const DELAY: Duration = Duration::from_secs(2);

/// The number of arriving messages that ends that delay, and the silence that does. Rejected messages count towards the
/// broker's limit of unacknowledged ones, which is 50,000 by default, and at which it stops.
const MAX_DELAYED: u64 = 5000;
const MAX_SILENCE: Duration = Duration::from_millis(100);

/// The unconfirmed rejections of one consumer. It does no I/O.
#[derive(Default)]
pub(super) struct Confirmation {
    /// The last entry for which the filter is confirmed.
    confirmed: Option<Position>,
    /// The last entry that is known to exist, and since when.
    end: Option<(Position, Instant)>,
    /// The number of messages that have arrived since the last read began.
    arrived: u64,
    last_arrival: Option<Instant>,
    /// Since when the rejections have waited for a read to start.
    waiting_since: Option<Instant>,
    rejected: Vec<MessageIdData>,
    /// Those that have become final, and are not yet sent.
    released: Vec<MessageIdData>,
    /// Whether a delivery waits.
    is_blocking: bool,
    /// When the next read starts, if nothing else happens.
    due: Option<Instant>,
    is_reading: bool,
    /// Why the last read has confirmed nothing, and when to try again.
    failure: Option<(PauseStatus, Instant)>,
}

impl Confirmation {
    /// Notes an entry that has arrived, or without messages the topic's end. One read thus covers a whole backlog.
    pub(super) fn exists(&mut self, entry: Position, messages: u32, now: Instant) {
        self.arrived += u64::from(messages);
        self.last_arrival = self.last_arrival.max((messages > 0).then_some(now));
        if self.end.is_none_or(|(end, _)| end < entry) {
            self.end = Some((entry, now));
        }
    }

    /// Takes the unconfirmed ones out of the `rejections` that are about to be sent, and adds those that have become final.
    /// Deliveries must be [checked](Self::allows) afterwards.
    pub(super) fn screen(&mut self, rejections: &mut Vec<MessageIdData>) {
        let confirmed = self.confirmed;
        self.rejected.extend(rejections.extract_if(.., |id| Some(position(id)) > confirmed));
        rejections.append(&mut self.released);
        self.is_blocking = false;
    }

    /// Returns whether an entry may be delivered now. A whole one has no rejected message.
    pub(super) fn allows(&mut self, entry: Position, is_whole: bool, is_ordered: bool) -> bool {
        let hides = !is_whole || (is_ordered && !self.rejected.is_empty());
        self.is_blocking = hides && Some(entry) > self.confirmed;
        !self.is_blocking
    }

    /// Starts a read if one is due. Returns the last entry that it confirms, and the earliest time at which it may have begun.
    pub(super) fn start_read(&mut self, now: Instant) -> Option<(Position, Instant)> {
        if self.rejected.is_empty() && !self.is_blocking {
            (self.due, self.failure, self.waiting_since) = (None, None, None);
            return None;
        }
        if self.is_reading {
            return None;
        }
        let is_urgent = self.is_blocking || self.confirmed.is_none() || self.arrived >= MAX_DELAYED;
        let due = match &self.failure {
            Some((_, retry)) => *retry,
            None if is_urgent => now,
            None => (*self.waiting_since.get_or_insert(now) + DELAY)
                .min(self.last_arrival.unwrap_or(now) + MAX_SILENCE),
        };
        self.due = Some(due).filter(|due| now < *due);
        let end = self.end.filter(|_| self.due.is_none())?;
        (self.is_reading, self.arrived, self.waiting_since) = (true, 0, None);
        Some(end)
    }

    /// Ends the read, with the entry from [`start_read`](Self::start_read) if it has shown the same filter.
    pub(super) fn end_read(&mut self, result: Result<Position, Pause>, now: Instant) {
        (self.is_reading, self.failure) = (false, None);
        match result {
            Ok(end) => {
                self.confirmed = Some(end);
                self.released.extend(self.rejected.extract_if(.., |id| position(id) <= end));
            }
            Err(pause) => self.failure = Some((pause.status, now + pause.delay)),
        }
    }

    /// Like [`screen`](Self::screen), after the filter has changed. Returns the entries that must be evaluated again.
    pub(super) fn withdraw(&mut self, rejections: &mut Vec<MessageIdData>) -> Vec<Position> {
        self.screen(rejections);
        self.rejected.drain(..).map(|id| position(&id)).collect()
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.due
    }

    pub(super) fn pause_status(&self) -> Option<PauseStatus> {
        self.failure.as_ref().map(|(status, _)| status.clone())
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

    fn confirmed_up_to(entry: u64, now: Instant) -> Confirmation {
        let mut confirmation = Confirmation::default();
        confirmation.end_read(Ok(at(entry)), now);
        confirmation
    }

    #[test]
    fn read_confirms_only_the_entries_that_existed_before_it() {
        let (mut confirmation, now) = (Confirmation::default(), Instant::now());
        assert!(reject(&mut confirmation, &[0], now).is_empty());
        assert_eq!(confirmation.start_read(now), Some((at(0), now)));
        assert!(reject(&mut confirmation, &[1], now).is_empty());
        assert_eq!(confirmation.start_read(now + DELAY), None);
        confirmation.end_read(Ok(at(0)), now);
        assert_eq!(reject(&mut confirmation, &[], now), [0]);
        assert_eq!(confirmation.withdraw(&mut vec![whole(at(2))]), [at(1), at(2)]);
    }

    #[test]
    fn backlog_and_accepted_entries_need_no_read() {
        let now = Instant::now();
        let mut confirmation = confirmed_up_to(1000, now);
        assert_eq!(reject(&mut confirmation, &[5, 1000], now), [5, 1000]);
        assert!(confirmation.allows(at(6), false, true) && confirmation.allows(at(1001), true, true));
        assert_eq!((confirmation.start_read(now + DELAY), confirmation.next_timer()), (None, None));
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
            let mut confirmation = confirmed_up_to(0, now);
            reject(&mut confirmation, &[1], now);
            confirmation.exists(at(2), messages, now);
            assert_eq!(confirmation.allows(at(2), is_whole, is_ordered), is_allowed);
            let read = Some((at(2), now));
            if is_delayed {
                assert_eq!(
                    (confirmation.start_read(now), confirmation.next_timer()),
                    (None, Some(now + MAX_SILENCE))
                );
            }
            assert_eq!(confirmation.start_read(if is_delayed { now + MAX_SILENCE } else { now }), read);
        }
    }

    #[test]
    fn steady_rejections_share_one_read() {
        let start = Instant::now();
        let mut confirmation = confirmed_up_to(0, start);
        let first = (0..100).find(|step| {
            let now = start + MAX_SILENCE / 2 * *step;
            reject(&mut confirmation, &[u64::from(*step) + 1], now);
            confirmation.start_read(now).is_some()
        });
        assert_eq!(first.map(|step| MAX_SILENCE / 2 * step), Some(DELAY));
    }

    #[test]
    fn failed_read_is_reported_and_repeated() {
        let (mut confirmation, now) = (Confirmation::default(), Instant::now());
        reject(&mut confirmation, &[0], now);
        confirmation.start_read(now).unwrap();
        let status = PauseStatus::unavailable("denied".to_owned());
        confirmation.end_read(Err(Pause { status, delay: DELAY, is_failing: false }), now);
        assert!(reject(&mut confirmation, &[], now).is_empty() && confirmation.start_read(now).is_none());
        assert_eq!(confirmation.pause_status().unwrap().reason, "denied");
        assert!(confirmation.start_read(now + DELAY).is_some());
    }
}
