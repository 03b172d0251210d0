//! The resend: the test of whether a silent consumer has batch index acknowledgement off, or is only slow.
//!
//! Most clients complete a masked batch only with that option, which SUBSCRIBE does not reveal. A silent consumer gets its
//! latest masked batch once more, [aligned](crate::BatchForms::aligned), which every client can complete. If it acknowledges
//! that, and nothing by index, the option is taken to be off. That conclusion can be wrong, because a client that completes
//! the resend discards the index acknowledgements that it has not sent yet.
//!
//! For example, a consumer got `- B C` and stays silent. It then gets `B B C`, and acknowledges the whole entry. So it has
//! the option off, and gets rewritten batches from then on. A slow one acknowledges index 1 of either copy, which is `B` in
//! both, and keeps getting masked batches.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The silence after which a consumer gets a resend. It doubles with each resend.
const RESEND_DELAY: Duration = Duration::from_secs(30);

/// The same, if the application is probably just slow: it has left other entries unacknowledged too, or earlier
/// consumers of the subscription have acknowledged by index.
const LONG_RESEND_DELAY: Duration = Duration::from_secs(300);

/// Maximum number of masked batches that a probe remembers. It forgets the first.
const MAX_OPEN: usize = 16_384;

/// Time after subscribing in which a Java or Go client with default options sends the index acknowledgements that it has
/// collected. Until then, it would apply them to a batch that returns in another numbering.
pub const FLUSH_TIME: Duration = Duration::from_millis(250);

/// The warning for a consumer that does not complete masked batches.
pub const NO_INDEX_ACKS: &str = "a consumer has left masked batches unacknowledged; if it has batch index \
    acknowledgement turned off, give it the property weir.batch-index-ack=false, or they stay in the backlog or arrive twice";

const ACK_TIMEOUT: &str = "a Java consumer's ackTimeout has expired for a masked batch that it had \
    acknowledged, which a dead-letter policy can then publish; use Java 4.2.4 or later, or the property \
    weir.batch-index-ack=false";

const POSSIBLE_ACK_TIMEOUT: &str = "a Java consumer of masked batches has asked for its messages again; if it has an \
    ackTimeout, that also expires for batches that it has acknowledged, and repeats messages; remove the timeout, use Java \
    4.2.4 or later, or set the property weir.batch-index-ack=false";

/// Returns the warning for a redelivery request of a Java consumer that never stops the timer of a masked batch.
///
/// `completed` is the first such batch that its individual acknowledgements have completed. On an Exclusive or Failover
/// subscription, a request names no entry, so it may also come from a negative acknowledgement.
pub fn timeout_warning<K: PartialEq>(
    completed: &K,
    requested: &[K],
    is_shared: bool,
) -> Option<&'static str> {
    if requested.contains(completed) {
        return Some(ACK_TIMEOUT);
    }
    (requested.is_empty() && !is_shared).then_some(POSSIBLE_ACK_TIMEOUT)
}

/// What a consumer has done with the entries that it can complete in any case.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Pace {
    /// It has received none.
    #[default]
    Unknown,
    /// It has received one, and has acknowledged nothing.
    Slow,
    /// It has acknowledged something.
    Acknowledging,
}

impl Pace {
    /// Takes note of a delivery that is not masked.
    pub fn add_unmasked(&mut self) {
        if *self == Self::Unknown {
            *self = Self::Slow;
        }
    }
}

/// The state of the test for one consumer. `K` identifies a batch.
pub struct Probe<K> {
    delay: Duration,
    /// The masked batches that the consumer holds, and the one that it has received last.
    open: BTreeSet<K>,
    latest: Option<K>,
    /// The start of the silence about them. A resend ends it.
    since: Option<Instant>,
    /// The last batch that awaits redelivery, and how long the silence had lasted. It continues if that batch returns, because
    /// an acknowledgement timeout would otherwise postpone the resend forever.
    interrupted: Option<(K, Duration)>,
    /// The batch of the latest resend.
    asked: Option<K>,
}

impl<K: Copy + Ord> Probe<K> {
    /// Starts a test. `expects_index_acks` is whether earlier consumers have acknowledged by index, and none has failed to.
    pub fn new(expects_index_acks: bool) -> Self {
        let delay = if expects_index_acks { LONG_RESEND_DELAY } else { RESEND_DELAY };
        Self { delay, open: BTreeSet::new(), latest: None, since: None, interrupted: None, asked: None }
    }

    /// Takes note of the delivery of a masked batch.
    pub fn add(&mut self, batch: K, now: Instant) {
        if self.open.len() >= MAX_OPEN {
            self.open.pop_first();
        }
        self.open.insert(batch);
        self.latest = Some(batch);
        let earlier = self.interrupted.take_if(|(interrupted, _)| *interrupted == batch);
        let start = earlier.and_then(|(_, silence)| now.checked_sub(silence)).unwrap_or(now);
        self.since = Some(self.since.map_or(start, |since| since.min(start)));
    }

    /// Records that the consumer no longer holds a batch, because it is acknowledged or awaits redelivery.
    pub fn remove(&mut self, batch: K, now: Instant) {
        self.latest.take_if(|latest| *latest == batch);
        let was_open = self.open.remove(&batch);
        if was_open && self.open.is_empty() {
            self.interrupted = self.since.take().map(|since| (batch, now.saturating_duration_since(since)));
        } else if self.asked == Some(batch) && !self.open.is_empty() {
            // The consumer may never answer it, so the other batches need another resend.
            self.since.get_or_insert(now);
        }
    }

    /// Like [`remove`](Self::remove), for all batches up to `last`, or without it, for all.
    pub fn remove_up_to(&mut self, last: Option<K>, now: Instant) {
        while let Some(&first) = self.open.first().filter(|first| last.is_none_or(|last| **first <= last)) {
            self.remove(first, now);
        }
    }

    /// Lets the silence start again.
    pub fn postpone(&mut self, now: Instant) {
        self.since = self.since.map(|_| now);
    }

    /// Returns when the next resend is due.
    pub fn due(&self, pace: Pace) -> Option<Instant> {
        let least = if pace == Pace::Slow { LONG_RESEND_DELAY } else { RESEND_DELAY };
        Some(self.since? + self.delay.max(least))
    }

    /// Returns the batch to resend, if a resend is due. Another is due later, unless the caller [asks](Self::ask).
    pub fn take_due(&mut self, pace: Pace, now: Instant) -> Option<K> {
        self.due(pace).filter(|due| *due <= now)?;
        self.postpone(now);
        self.latest.or(self.open.last().copied())
    }

    /// Takes note of a resend.
    pub fn ask(&mut self, batch: K) {
        self.open.remove(&batch);
        self.latest = None;
        self.since = None;
        self.asked = Some(batch);
        self.delay *= 2;
    }

    /// Returns whether the acknowledgement of this whole entry answers the resend.
    pub fn is_answered_by(&self, batch: K) -> bool {
        self.asked == Some(batch)
    }

    /// Returns the masked batches that the consumer holds.
    pub fn open(&self) -> impl Iterator<Item = K> {
        self.open.iter().copied()
    }

    /// Returns whether a masked batch or a resend is unanswered.
    pub fn is_waiting(&self) -> bool {
        self.since.is_some() || self.asked.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACE: Pace = Pace::Acknowledging;

    fn holding(batches: &[u32]) -> (Probe<u32>, Instant) {
        let (mut probe, start) = (Probe::new(false), Instant::now());
        batches.iter().for_each(|batch| probe.add(*batch, start));
        (probe, start + RESEND_DELAY)
    }

    #[test]
    fn earlier_batch_is_resent_after_a_later_one_has_moved() {
        let (mut probe, due) = holding(&[1, 2, 3]);
        probe.remove(3, due - RESEND_DELAY / 2);
        assert_eq!(probe.take_due(PACE, due), Some(2));
        probe.ask(2);
        assert_eq!(probe.due(PACE), None);
        probe.remove(2, due);
        assert_eq!(probe.take_due(PACE, due + 2 * RESEND_DELAY), Some(1));
    }

    #[test]
    fn silence_continues_only_if_the_same_batch_returns() {
        for (returning, left) in [(2, RESEND_DELAY / 3), (3, RESEND_DELAY)] {
            let (mut probe, due) = holding(&[1, 2]);
            probe.remove_up_to(None, due - RESEND_DELAY / 3);
            assert!(!probe.is_waiting());
            let later = due + LONG_RESEND_DELAY;
            probe.add(returning, later);
            assert_eq!(probe.due(PACE), Some(later + left));
        }
    }

    #[test]
    fn only_requests_that_a_timer_can_have_made_get_a_warning() {
        for (requested, is_shared, expected) in [
            (&[1, 2][..], true, Some(ACK_TIMEOUT)),
            (&[2], true, None),
            (&[], true, None),
            (&[], false, Some(POSSIBLE_ACK_TIMEOUT)),
        ] {
            assert_eq!(timeout_warning(&1, requested, is_shared), expected);
        }
    }
}
