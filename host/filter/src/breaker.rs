//! Circuit breaker for filters that fail on every message.
//!
//! While it is open, the filter is not called. This avoids evaluating batches one message at a time, where
//! each call may run until its deadline without producing a verdict.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use weir_extension::{Broke, BrokeKind};

/// Consecutive batches in which every message failed individually that open the breaker. One such batch is
/// enough if the filter has never returned a verdict.
const BATCHES: u32 = 3;
/// Minimum total number of messages in the failed batches for the breaker to open.
pub(crate) const MESSAGES: usize = 32;
/// Period within which the failures must occur. It prevents a few withheld messages, retried with backoff on
/// an idle topic, from opening the breaker and blocking later messages.
const WITHIN: Duration = Duration::from_secs(300);
/// A filter that has only failed for other subscriptions is tested on a few sample messages. At the maximum
/// backoff, one attempt in this many uses the whole batch, in case the samples were at fault.
const SAMPLES: u32 = 4;
/// With the `discard` policy, the maximum number of consecutive failed messages that are acknowledged. None
/// are acknowledged before the filter's first verdict. A filter that fails on every message must not discard
/// a backlog, however slowly the messages arrive.
const DISCARDED_IN_A_ROW: usize = 8;
/// Duration of the first open period. Each further one is twice as long.
const FIRST_REST: Duration = Duration::from_secs(1);
const LONGEST_REST: Duration = Duration::from_secs(60);

/// Circuit breaker state of one filter for one topic and subscription.
///
/// After the backoff, the next batch is a probe (half-open state). If any of its messages gets a verdict, the
/// breaker closes; otherwise the backoff doubles. A different filter version resets the state.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    /// The [`Configured::id`](weir_extension::Configured::id) that the other fields refer to.
    filter: u64,
    batches: u32,
    messages: usize,
    /// Time of the first failed batch counted in `failed_batches`.
    since: Option<Instant>,
    rest: Option<Rest>,
    /// Whether the filter has returned a verdict.
    proven: bool,
    /// Messages that failed individually since the last verdict, without a time limit.
    unanswered: usize,
    /// Whether one of those failures was a missed deadline.
    was_slow: bool,
}

/// A [`Breaker`] shared by all workers that use one chain. It is neither locked nor written while the filter
/// works.
#[derive(Debug)]
pub(crate) struct SharedBreaker {
    /// ID of the filter if it works and has no recorded failures, otherwise [`NO_FILTER`]. Written under the
    /// lock.
    works: AtomicU64,
    /// Held briefly, never across a filter call.
    breaker: Mutex<Breaker>,
}

/// Sentinel that is not the ID of any filter.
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
    /// Locks and returns the failure state, or returns `None` if the filter's last batch produced a verdict.
    pub(crate) fn failures(&self, filter: u64) -> Option<MutexGuard<'_, Breaker>> {
        (self.works.load(Ordering::Relaxed) != filter).then(|| self.lock())
    }

    /// See [`Breaker::remaining_backoff`].
    pub(crate) fn resting(&self, filter: u64, now: Instant) -> Option<(Duration, Broke)> {
        self.failures(filter)?.resting(filter, now)
    }

    /// See [`Breaker::record_success`].
    pub(crate) fn worked(&self, filter: u64) {
        if let Some(mut breaker) = self.failures(filter) {
            breaker.worked(filter);
            self.works.store(filter, Ordering::Relaxed);
        }
    }

    /// Locks the breaker for any other query or update, which disables the lock-free fast path.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Breaker> {
        let breaker = self.breaker.lock();
        self.works.store(NONE, Ordering::Relaxed);
        breaker
    }
}

impl Breaker {
    /// Returns the remaining backoff and the last failure while the breaker is open, or `None` if the filter
    /// may be called.
    pub(crate) fn resting(&self, filter: u64, now: Instant) -> Option<(Duration, Broke)> {
        let rest = self.rest.as_ref().filter(|_| self.filter == filter)?;
        let left = rest.until.checked_duration_since(now).filter(|left| !left.is_zero())?;
        Some((left, rest.broke.clone()))
    }

    /// Returns whether the latest failures may be the filter's fault rather than the messages'. If so, they
    /// must not cause any message to be discarded.
    pub(crate) fn doubts(&self) -> bool {
        !self.proven || self.unanswered > DISCARDED_IN_A_ROW
    }

    /// Returns whether the last batch produced no verdict. Retried batches do not count, nor do a few fast
    /// failures of a filter that has worked before.
    pub(crate) fn has_just_broken(&self, filter: u64) -> bool {
        self.filter == filter && self.batches > 0 && (self.doubts() || self.was_slow)
    }

    /// Returns whether the breaker has opened and the filter has returned no verdict since.
    pub(crate) fn has_rested(&self, filter: u64) -> bool {
        self.filter == filter && self.rest.is_some()
    }

    /// Picks three sample rows, different on each attempt, to test whether a filter that fails for other
    /// subscriptions also fails here. Returns `None` if all rows should be evaluated.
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

    /// Records a batch in which at least one message got a verdict.
    pub(crate) fn worked(&mut self, filter: u64) {
        *self = Self { filter, proven: true, ..Self::default() };
    }

    /// Records a verdict on a probe message from elsewhere in the topic. Closes the breaker but keeps the
    /// failure count, so the failing messages are still not discarded.
    pub(crate) fn worked_elsewhere(&mut self, filter: u64) {
        *self = Self { filter, proven: true, unanswered: self.unanswered, ..Self::default() };
    }

    /// Like [`batch_failure`](Self::batch_failure), for retried messages. Their failures count towards the
    /// backoff only if the breaker has already opened.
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

    /// Records a batch in which every message failed individually. Returns the backoff if the breaker opens.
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
    fn whole_batch_is_probed_periodically_at_max_backoff() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        let rows: Vec<u32> = (0..64).collect();
        let mut sampled = Vec::new();
        for _ in 0..16 {
            sampled.push(breaker.sample(1, &rows).is_some());
            now += breaker.broke(1, 64, &trap(), now).unwrap();
        }
        assert!(sampled[..7].iter().all(|is| *is), "{sampled:?}");
        assert_eq!(sampled[7..].iter().filter(|is| !**is).count(), 2, "{sampled:?}");
        assert_eq!(breaker.sample(1, &rows[..3]), None, "a batch this small is not sampled");
    }

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn opens_after_three_failed_batches_with_doubling_backoff() {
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
    fn opens_after_one_batch_if_filter_never_worked() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        assert_eq!(
            breaker.broke(1, MESSAGES - 1, &trap(), now),
            None,
            "too few messages to open the breaker"
        );
        assert_eq!(breaker.broke(1, 1, &trap(), now), Some(FIRST_REST));
    }

    #[test]
    fn fast_failure_of_working_filter_is_not_a_failed_batch() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        breaker.worked(1);
        breaker.broke(1, 1, &trap(), now);
        assert!(!breaker.has_just_broken(1));
        breaker.broke(1, 1, &Broke { kind: BrokeKind::Deadline, ..trap() }, now);
        assert!(breaker.has_just_broken(1));
    }

    #[test]
    fn one_verdict_closes_breaker() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..3 {
            breaker.broke(1, 256, &trap(), now);
        }
        breaker.worked(1);
        assert_eq!(breaker.resting(1, now), None);
        assert_eq!(breaker.broke(1, 256, &trap(), now), None);
    }

    #[test]
    fn repeated_failure_of_one_message_does_not_open() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..31 {
            assert_eq!(breaker.broke(1, 1, &trap(), now), None);
        }
    }

    #[test]
    fn failures_spread_over_hours_do_not_open() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        for _ in 0..1000 {
            assert_eq!(breaker.broke(1, 3, &trap(), now), None);
            now += seconds(60);
        }
        // Failures in quick succession open the breaker from the eleventh batch on.
        now += WITHIN;
        let rests = (0..12).filter_map(|_| breaker.broke(1, 3, &trap(), now));
        assert_eq!(rests.collect::<Vec<_>>(), [seconds(1), seconds(2)]);
    }

    #[test]
    fn filter_is_suspect_before_first_verdict_and_after_consecutive_failures() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        breaker.broke(1, 1, &trap(), now);
        assert!(breaker.doubts(), "the filter has never returned a verdict");
        breaker.worked(1);
        for n in 1..100 {
            // Too infrequent to open the breaker.
            now += WITHIN * 2;
            assert_eq!(breaker.broke(1, 1, &trap(), now), None);
            assert_eq!(breaker.doubts(), n > DISCARDED_IN_A_ROW, "{n}");
        }
        breaker.worked(1);
        breaker.broke(1, DISCARDED_IN_A_ROW + 1, &trap(), now);
        assert!(breaker.doubts(), "failures within one batch also count");
        breaker.worked(1);
        breaker.broke(2, 1, &trap(), now);
        assert!(breaker.doubts(), "a new version must return a verdict first");
    }

    #[test]
    fn retry_failures_count_only_after_opening() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..100 {
            assert_eq!(breaker.broke_again(1, 256, &trap(), now), None);
        }
        assert!(breaker.doubts(), "the filter is still suspect, so nothing is discarded");
        breaker.worked(1);
        assert_eq!(breaker.broke_again(1, 1, &trap(), now), None);
        for _ in 0..2 {
            assert_eq!(breaker.broke(1, 256, &trap(), now), None);
        }
        assert_eq!(breaker.broke_again(1, 256, &trap(), now), None);
        assert_eq!(breaker.broke(1, 256, &trap(), now), Some(FIRST_REST));
        let later = now + FIRST_REST;
        assert_eq!(breaker.broke_again(1, 1, &trap(), later), Some(2 * FIRST_REST), "the filter still fails");
    }

    #[test]
    fn new_version_resets_state() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..3 {
            breaker.broke(1, 256, &trap(), now);
        }
        assert_eq!(breaker.resting(2, now), None);
        assert_eq!(breaker.broke(2, 1, &trap(), now), None);
    }
}
