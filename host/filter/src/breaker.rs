//! When a filter breaks on everything, it is left alone for a while: judging a batch one message at a
//! time, each until its deadline, is the most expensive way to learn nothing.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use weir_extension::{Broke, BrokeKind};

/// After this many batches in a row of which every message broke alone, a filter rests; one that has never given a verdict
/// after the first …
const BATCHES: u32 = 3;
/// … if they were at least this many messages …
pub(crate) const MESSAGES: usize = 32;
/// … within this time: a few that are withheld, and tried again with growing pauses while nothing else
/// comes, do not stop what may come after them.
const WITHIN: Duration = Duration::from_secs(300);
/// Of a filter that has only broken for others, a subscription asks about a few messages, and after so many of the longest
/// rests about all, as those few may have been to blame.
const SAMPLES: u32 = 4;
/// With the policy to discard, at most this many messages in a row are acknowledged of which none got a
/// verdict, and none before the filter gave its first one: one that breaks on everything must not
/// acknowledge a backlog, however slowly that comes in.
const DISCARDED_IN_A_ROW: usize = 8;
/// The first rest; each further one is twice as long.
const FIRST_REST: Duration = Duration::from_secs(1);
/// The longest rest.
const LONGEST_REST: Duration = Duration::from_secs(60);

/// What is known of one filter's failures between one topic and one subscription.
///
/// After a rest, one batch is a trial: if any of its messages gets a verdict, all is well again, if none
/// does, the next rest is twice as long. Another version begins with a clean slate.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    /// The [`Configured::id`](weir_extension::Configured::id) that the rest is about.
    filter: u64,
    batches: u32,
    messages: usize,
    /// When the first of these batches broke.
    since: Option<Instant>,
    rest: Option<Rest>,
    /// It has given a verdict.
    proven: bool,
    /// Messages that broke alone since its last verdict, however long ago that was.
    unanswered: usize,
    /// One of them has taken it until its deadline.
    was_slow: bool,
}

/// A [`Breaker`] for all who judge by one chain. As long as its filter works, nobody locks it or writes to it.
#[derive(Debug)]
pub(crate) struct SharedBreaker {
    /// The filter of which nothing is known but that it works, or [`NONE`]. Changes under the lock.
    works: AtomicU64,
    /// Held for moments, never across a call.
    breaker: Mutex<Breaker>,
}

/// No filter's id.
const NONE: u64 = u64::MAX;

#[derive(Debug)]
struct Rest {
    until: Instant,
    length: Duration,
    broke: Broke,
}

impl Default for SharedBreaker {
    fn default() -> Self {
        Self { works: AtomicU64::new(NONE), breaker: Mutex::default() }
    }
}

impl SharedBreaker {
    /// What is known of a filter's failures; `None` if its last batch got a verdict.
    pub(crate) fn failures(&self, filter: u64) -> Option<MutexGuard<'_, Breaker>> {
        (self.works.load(Ordering::Relaxed) != filter).then(|| self.lock())
    }

    /// See [`Breaker::resting`].
    pub(crate) fn resting(&self, filter: u64, now: Instant) -> Option<(Duration, Broke)> {
        self.failures(filter)?.resting(filter, now)
    }

    /// See [`Breaker::worked`].
    pub(crate) fn worked(&self, filter: u64) {
        if let Some(mut breaker) = self.failures(filter) {
            breaker.worked(filter);
            self.works.store(filter, Ordering::Relaxed);
        }
    }

    /// For whatever else there is to ask and tell.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Breaker> {
        let breaker = self.breaker.lock();
        self.works.store(NONE, Ordering::Relaxed);
        breaker
    }
}

impl Breaker {
    /// How much longer the filter rests, and how it broke the last time; `None` if it may be called.
    pub(crate) fn resting(&self, filter: u64, now: Instant) -> Option<(Duration, Broke)> {
        let rest = self.rest.as_ref().filter(|_| self.filter == filter)?;
        let left = rest.until.checked_duration_since(now).filter(|left| !left.is_zero())?;
        Some((left, rest.broke.clone()))
    }

    /// Whether the filter, rather than the messages, may be to blame for what broke last: nothing is to be
    /// acknowledged on its account then.
    pub(crate) fn doubts(&self) -> bool {
        !self.proven || self.unanswered > DISCARDED_IN_A_ROW
    }

    /// Whether the last batch got no verdict at all; those that were judged again do not count, nor do a few
    /// messages that a proven filter has failed on at once.
    pub(crate) fn has_just_broken(&self, filter: u64) -> bool {
        self.filter == filter && self.batches > 0 && (self.doubts() || self.was_slow)
    }

    /// Whether it had to rest, and has given no verdict since.
    pub(crate) fn has_rested(&self, filter: u64) -> bool {
        self.filter == filter && self.rest.is_some()
    }

    /// A few of many messages, other ones each time, by which to find out whether the filter breaks here as it has for others;
    /// `None` if it is to be asked about all.
    pub(crate) fn sample(&self, filter: u64, rows: &[u32]) -> Option<[u32; 3]> {
        let (rest, nth) = match self.filter == filter {
            true => (self.rest.as_ref(), self.batches as usize),
            false => (None, 0),
        };
        let is_long = rest.is_some_and(|rest| rest.length == LONGEST_REST);
        if rows.len() <= 3 || (is_long && self.batches.is_multiple_of(SAMPLES)) {
            return None;
        }
        let of = |part: usize| rows[(nth + part * rows.len() / 3) % rows.len()];
        Some([of(0), of(1), of(2)])
    }

    /// A batch in which at least one message got a verdict.
    pub(crate) fn worked(&mut self, filter: u64) {
        *self = Self { filter, proven: true, ..Self::default() };
    }

    /// A message from elsewhere got a verdict: the rest is over, and what breaks here is still not to be acknowledged.
    pub(crate) fn worked_elsewhere(&mut self, filter: u64) {
        *self = Self { filter, proven: true, unanswered: self.unanswered, ..Self::default() };
    }

    /// As [`broke`](Self::broke), of messages that had been judged before: only after a rest it counts.
    pub(crate) fn broke_again(
        &mut self,
        filter: u64,
        messages: usize,
        broke: &Broke,
        now: Instant,
    ) -> Option<Duration> {
        if self.filter == filter && self.rest.is_some() {
            return self.broke(filter, messages, broke, now);
        }
        if self.filter != filter {
            *self = Self { filter, ..Self::default() };
        }
        self.unanswered = self.unanswered.saturating_add(messages);
        None
    }

    /// A batch in which every message broke alone. Gives back how long the filter rests now, if it does.
    pub(crate) fn broke(
        &mut self,
        filter: u64,
        messages: usize,
        broke: &Broke,
        now: Instant,
    ) -> Option<Duration> {
        let long_ago = |since: Instant| now.saturating_duration_since(since) > WITHIN;
        if self.filter != filter {
            *self = Self { filter, ..Self::default() };
        } else if self.rest.is_none() && self.since.is_some_and(long_ago) {
            (self.batches, self.messages, self.since) = (0, 0, None);
        }
        self.since.get_or_insert(now);
        self.was_slow |= broke.kind == BrokeKind::Deadline;
        self.unanswered = self.unanswered.saturating_add(messages);
        self.batches = self.batches.saturating_add(1);
        self.messages = self.messages.saturating_add(messages);
        let batches = if self.proven { BATCHES } else { 1 };
        let length = match &self.rest {
            Some(rest) => (rest.length * 2).min(LONGEST_REST),
            None if self.batches >= batches && self.messages >= MESSAGES => FIRST_REST,
            None => return None,
        };
        self.rest = Some(Rest { until: now + length, length, broke: broke.clone() });
        Some(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trap() -> Broke {
        Broke { kind: BrokeKind::Trap, reason: "unreachable".to_owned() }
    }

    #[test]
    fn after_some_of_the_longest_rests_all_messages_count() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        let rows: Vec<u32> = (0..64).collect();
        let mut sampled = Vec::new();
        for _ in 0..16 {
            sampled.push(breaker.sample(1, &rows).is_some());
            now += breaker.broke(1, 64, &trap(), now).unwrap();
        }
        assert!(sampled[..7].iter().all(|is| *is), "{sampled:?}");
        assert_eq!(sampled[7..].iter().filter(|is| !**is).count(), 2, "{sampled:?}");
        assert_eq!(breaker.sample(1, &rows[..3]), None, "so few are asked about as they are");
    }

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn a_filter_rests_after_three_batches_and_longer_each_time() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        breaker.worked(1);
        assert_eq!(breaker.broke(1, 256, &trap(), now), None);
        assert_eq!(breaker.broke(1, 256, &trap(), now), None);
        for rest in [1, 2, 4, 8, 16, 32, 60, 60] {
            assert_eq!(breaker.broke(1, 256, &trap(), now), Some(seconds(rest)));
            assert_eq!(breaker.resting(1, now), Some((seconds(rest), trap())));
            assert_eq!(breaker.resting(1, now + seconds(rest)), None);
            now += seconds(rest);
        }
    }

    #[test]
    fn one_that_has_never_worked_rests_at_once() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        assert_eq!(breaker.broke(1, MESSAGES - 1, &trap(), now), None, "a few messages say little");
        assert_eq!(breaker.broke(1, 1, &trap(), now), Some(FIRST_REST));
    }

    #[test]
    fn one_bad_message_does_not_put_a_proven_filter_among_those_that_loop() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        breaker.worked(1);
        breaker.broke(1, 1, &trap(), now);
        assert!(!breaker.has_just_broken(1));
        breaker.broke(1, 1, &Broke { kind: BrokeKind::Deadline, ..trap() }, now);
        assert!(breaker.has_just_broken(1));
    }

    #[test]
    fn one_verdict_ends_it() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..3 {
            breaker.broke(1, 256, &trap(), now);
        }
        breaker.worked(1);
        assert_eq!(breaker.resting(1, now), None);
        assert_eq!(breaker.broke(1, 256, &trap(), now), None);
    }

    #[test]
    fn one_message_tried_again_and_again_is_not_everything() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..31 {
            assert_eq!(breaker.broke(1, 1, &trap(), now), None);
        }
    }

    #[test]
    fn a_few_messages_tried_again_for_hours_are_not_everything() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        for _ in 0..1000 {
            assert_eq!(breaker.broke(1, 3, &trap(), now), None);
            now += seconds(60);
        }
        // What comes in a rush is, from the eleventh time on.
        now += WITHIN;
        let rests = (0..12).filter_map(|_| breaker.broke(1, 3, &trap(), now));
        assert_eq!(rests.collect::<Vec<_>>(), [seconds(1), seconds(2)]);
    }

    #[test]
    fn a_filter_is_in_doubt_until_it_works_and_after_a_few_failures() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        breaker.broke(1, 1, &trap(), now);
        assert!(breaker.doubts(), "it has never given a verdict");
        breaker.worked(1);
        for n in 1..100 {
            // Slower than what lets it rest.
            now += WITHIN * 2;
            assert_eq!(breaker.broke(1, 1, &trap(), now), None);
            assert_eq!(breaker.doubts(), n > DISCARDED_IN_A_ROW, "{n}");
        }
        breaker.worked(1);
        breaker.broke(1, DISCARDED_IN_A_ROW + 1, &trap(), now);
        assert!(breaker.doubts(), "as many at once");
        breaker.worked(1);
        breaker.broke(2, 1, &trap(), now);
        assert!(breaker.doubts(), "another version has to show that it works");
    }

    #[test]
    fn what_broke_before_is_no_news() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..100 {
            assert_eq!(breaker.broke_again(1, 256, &trap(), now), None);
        }
        assert!(breaker.doubts(), "but nothing is acknowledged on its account");
        breaker.worked(1);
        assert_eq!(breaker.broke_again(1, 1, &trap(), now), None);
        for _ in 0..2 {
            assert_eq!(breaker.broke(1, 256, &trap(), now), None);
        }
        assert_eq!(breaker.broke_again(1, 256, &trap(), now), None);
        assert_eq!(breaker.broke(1, 256, &trap(), now), Some(FIRST_REST));
        let later = now + FIRST_REST;
        assert_eq!(breaker.broke_again(1, 1, &trap(), later), Some(2 * FIRST_REST), "it does not work yet");
    }

    #[test]
    fn another_version_begins_anew() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..3 {
            breaker.broke(1, 256, &trap(), now);
        }
        assert_eq!(breaker.resting(2, now), None);
        assert_eq!(breaker.broke(2, 1, &trap(), now), None);
    }
}
