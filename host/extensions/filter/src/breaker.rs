//! Circuit breaker for filters that fail on every message.
//!
//! While it is open, the filter is not called. This avoids evaluating batches one message at a time, where
//! each call may run until its deadline without producing a verdict.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use weir_types::{CallFailure, CallFailureKind};

/// Consecutive batches in which every message failed individually that open the breaker. One such batch is
/// enough if the filter has never returned a verdict.
const MIN_FAILED_BATCHES: u32 = 3;
/// Minimum total number of messages in the failed batches for the breaker to open.
pub(crate) const MIN_FAILED_MESSAGES: usize = 32;
/// Period within which the failures must occur. It prevents a few withheld messages, retried with backoff on
/// an idle topic, from opening the breaker and blocking later messages.
const FAILURE_WINDOW: Duration = Duration::from_secs(300);
/// A filter that has only failed for other subscriptions is tested on a few sample messages. At the maximum
/// backoff, one attempt in this many uses the whole batch, in case the samples were at fault.
const FULL_PROBE_INTERVAL: u32 = 4;
/// With the `discard` policy, the maximum number of consecutive failed messages that are acknowledged. None
/// are acknowledged before the filter's first verdict. A filter that fails on every message must not discard
/// a backlog, however slowly the messages arrive.
const MAX_CONSECUTIVE_DISCARDS: usize = 8;
/// Duration of the first open period. Each further one is twice as long.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Circuit breaker state of one filter for one topic and subscription.
///
/// After the backoff, the next batch is a probe (half-open state). If any of its messages gets a verdict, the
/// breaker closes; otherwise the backoff doubles. A different filter version resets the state.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    /// The [`ConfiguredExtension::id`](weir_registry::ConfiguredExtension::id) that the other fields refer to.
    filter: u64,
    failed_batches: u32,
    messages: usize,
    /// Time of the first failed batch counted in `failed_batches`.
    first_failure_at: Option<Instant>,
    open: Option<OpenState>,
    has_verdict: bool,
    /// Messages that failed individually since the last verdict, without a time limit.
    failures_since_verdict: usize,
    /// Whether one of those failures was a missed deadline.
    missed_deadline: bool,
}

/// A [`Breaker`] shared by all workers that use one chain. It is neither locked nor written while the filter
/// works.
#[derive(Debug)]
pub(crate) struct SharedBreaker {
    /// ID of the filter if it works and has no recorded failures, otherwise [`NO_FILTER`]. Written under the
    /// lock.
    healthy_filter: AtomicU64,
    /// Held briefly, never across a filter call.
    breaker: Mutex<Breaker>,
}

/// What a filter's latest results show, in order of significance for its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecentResults {
    /// No message has reached this version.
    None,
    /// The last batch produced a verdict.
    Verdict,
    /// A few messages have failed since the last verdict.
    FewFailures,
    /// See [`Breaker::is_suspect`].
    Suspect,
}

/// Sentinel that is not the ID of any filter.
const NO_FILTER: u64 = u64::MAX;

#[derive(Debug)]
struct OpenState {
    until: Instant,
    backoff: Duration,
    last_failure: CallFailure,
}

impl Default for SharedBreaker {
    fn default() -> Self {
        Self { healthy_filter: AtomicU64::new(NO_FILTER), breaker: Mutex::default() }
    }
}

impl SharedBreaker {
    /// Locks and returns the failure state, or returns `None` if the filter's last batch produced a verdict.
    pub(crate) fn failures(&self, filter: u64) -> Option<MutexGuard<'_, Breaker>> {
        (self.healthy_filter.load(Ordering::Relaxed) != filter).then(|| self.lock())
    }

    pub(crate) fn remaining_backoff(&self, filter: u64, now: Instant) -> Option<(Duration, CallFailure)> {
        self.failures(filter)?.remaining_backoff(filter, now)
    }

    pub(crate) fn recent_results(&self, filter: u64) -> RecentResults {
        match self.failures(filter) {
            None => RecentResults::Verdict,
            Some(breaker) if breaker.filter != filter => RecentResults::None,
            Some(breaker) => match (breaker.failures_since_verdict, breaker.is_suspect()) {
                (0, true) => RecentResults::None,
                (0, false) => RecentResults::Verdict,
                (_, false) => RecentResults::FewFailures,
                (_, true) => RecentResults::Suspect,
            },
        }
    }

    pub(crate) fn record_success(&self, filter: u64) {
        if let Some(mut breaker) = self.failures(filter) {
            breaker.record_success(filter);
            self.healthy_filter.store(filter, Ordering::Relaxed);
        }
    }

    /// Locks the breaker for any other query or update, which disables the lock-free fast path.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Breaker> {
        let breaker = self.breaker.lock();
        self.healthy_filter.store(NO_FILTER, Ordering::Relaxed);
        breaker
    }
}

impl Breaker {
    /// Returns the remaining backoff and the last failure while the breaker is open, or `None` if the filter
    /// may be called.
    pub(crate) fn remaining_backoff(&self, filter: u64, now: Instant) -> Option<(Duration, CallFailure)> {
        let open = self.open.as_ref().filter(|_| self.filter == filter)?;
        let remaining = open.until.checked_duration_since(now).filter(|remaining| !remaining.is_zero())?;
        Some((remaining, open.last_failure.clone()))
    }

    /// Returns whether the latest failures may be the filter's fault rather than the messages'. If so, they
    /// must not cause any message to be discarded.
    pub(crate) fn is_suspect(&self) -> bool {
        !self.has_verdict || self.failures_since_verdict > MAX_CONSECUTIVE_DISCARDS
    }

    /// Returns whether the last batch produced no verdict. Retried batches do not count, nor do a few fast
    /// failures of a filter that has worked before.
    pub(crate) fn last_batch_failed(&self, filter: u64) -> bool {
        self.filter == filter && self.failed_batches > 0 && (self.is_suspect() || self.missed_deadline)
    }

    /// Returns whether the breaker has opened and the filter has returned no verdict since.
    pub(crate) fn has_opened(&self, filter: u64) -> bool {
        self.filter == filter && self.open.is_some()
    }

    /// Picks three sample rows, different on each attempt, to test whether a filter that fails for other
    /// subscriptions also fails here. Returns `None` if all rows should be evaluated.
    pub(crate) fn sample(&self, filter: u64, rows: &[u32]) -> Option<[u32; 3]> {
        let (open, attempt) = match self.filter == filter {
            true => (self.open.as_ref(), self.failed_batches as usize),
            false => (None, 0),
        };
        let at_max_backoff = open.is_some_and(|open| open.backoff == MAX_BACKOFF);
        if rows.len() <= 3 || (at_max_backoff && self.failed_batches.is_multiple_of(FULL_PROBE_INTERVAL)) {
            return None;
        }
        let pick = |part: usize| rows[(attempt + part * rows.len() / 3) % rows.len()];
        Some([pick(0), pick(1), pick(2)])
    }

    /// Records a batch in which at least one message got a verdict.
    pub(crate) fn record_success(&mut self, filter: u64) {
        *self = Self { filter, has_verdict: true, ..Self::default() };
    }

    /// Records a verdict on a probe message from elsewhere in the topic. Closes the breaker but keeps the
    /// failure count, so the failing messages are still not discarded.
    pub(crate) fn record_probe_success(&mut self, filter: u64) {
        let failures_since_verdict = if self.filter == filter { self.failures_since_verdict } else { 0 };
        *self = Self { filter, has_verdict: true, failures_since_verdict, ..Self::default() };
    }

    /// Like [`record_failure`](Self::record_failure), for retried messages. Their failures count towards the
    /// backoff only if the breaker has already opened.
    pub(crate) fn retry_failure(
        &mut self,
        filter: u64,
        messages: usize,
        failure: &CallFailure,
        now: Instant,
    ) -> Option<Duration> {
        if self.has_opened(filter) {
            return self.record_failure(filter, messages, failure, now);
        }
        self.record_no_verdict(filter, messages);
        None
    }

    /// Records messages without a verdict that do not count towards opening the breaker.
    pub(crate) fn record_no_verdict(&mut self, filter: u64, messages: usize) {
        if self.filter != filter {
            *self = Self { filter, ..Self::default() };
        }
        self.failures_since_verdict = self.failures_since_verdict.saturating_add(messages);
    }

    /// Records a batch in which every message failed individually. Returns the backoff if the breaker opens.
    pub(crate) fn record_failure(
        &mut self,
        filter: u64,
        messages: usize,
        failure: &CallFailure,
        now: Instant,
    ) -> Option<Duration> {
        let is_expired =
            |first_failure_at: Instant| now.saturating_duration_since(first_failure_at) > FAILURE_WINDOW;
        self.record_no_verdict(filter, messages);
        if self.open.is_none() && self.first_failure_at.is_some_and(is_expired) {
            self.failed_batches = 0;
            self.messages = 0;
            self.first_failure_at = None;
        }
        self.first_failure_at.get_or_insert(now);
        self.missed_deadline |= failure.kind == CallFailureKind::Deadline;
        self.failed_batches = self.failed_batches.saturating_add(1);
        self.messages = self.messages.saturating_add(messages);
        let min_batches = if self.has_verdict { MIN_FAILED_BATCHES } else { 1 };
        let backoff = match &self.open {
            Some(open) => (open.backoff * 2).min(MAX_BACKOFF),
            None if self.failed_batches >= min_batches && self.messages >= MIN_FAILED_MESSAGES => {
                INITIAL_BACKOFF
            }
            None => return None,
        };
        self.open = Some(OpenState { until: now + backoff, backoff, last_failure: failure.clone() });
        Some(backoff)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trap() -> CallFailure {
        CallFailure::new(CallFailureKind::Trap, "unreachable")
    }

    #[test]
    fn whole_batch_is_probed_periodically_at_max_backoff() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        let rows: Vec<u32> = (0..64).collect();
        let mut sampled = Vec::new();
        for _ in 0..16 {
            sampled.push(breaker.sample(1, &rows).is_some());
            now += breaker.record_failure(1, 64, &trap(), now).unwrap();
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
        breaker.record_success(1);
        assert_eq!(breaker.record_failure(1, 256, &trap(), now), None);
        assert_eq!(breaker.record_failure(1, 256, &trap(), now), None);
        for backoff in [1, 2, 4, 8, 16, 32, 60, 60] {
            assert_eq!(breaker.record_failure(1, 256, &trap(), now), Some(seconds(backoff)));
            assert_eq!(breaker.remaining_backoff(1, now), Some((seconds(backoff), trap())));
            assert_eq!(breaker.remaining_backoff(1, now + seconds(backoff)), None);
            now += seconds(backoff);
        }
    }

    #[test]
    fn opens_after_one_batch_if_filter_never_worked() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        assert_eq!(
            breaker.record_failure(1, MIN_FAILED_MESSAGES - 1, &trap(), now),
            None,
            "too few messages to open the breaker"
        );
        assert_eq!(breaker.record_failure(1, 1, &trap(), now), Some(INITIAL_BACKOFF));
    }

    #[test]
    fn fast_failure_of_working_filter_is_not_a_failed_batch() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        breaker.record_success(1);
        breaker.record_failure(1, 1, &trap(), now);
        assert!(!breaker.last_batch_failed(1));
        breaker.record_failure(1, 1, &CallFailure { kind: CallFailureKind::Deadline, ..trap() }, now);
        assert!(breaker.last_batch_failed(1));
    }

    #[test]
    fn one_verdict_closes_breaker() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..3 {
            breaker.record_failure(1, 256, &trap(), now);
        }
        breaker.record_success(1);
        assert_eq!(breaker.remaining_backoff(1, now), None);
        assert_eq!(breaker.record_failure(1, 256, &trap(), now), None);
    }

    #[test]
    fn repeated_failure_of_one_message_does_not_open() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..31 {
            assert_eq!(breaker.record_failure(1, 1, &trap(), now), None);
        }
    }

    #[test]
    fn failures_spread_over_hours_do_not_open() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        for _ in 0..1000 {
            assert_eq!(breaker.record_failure(1, 3, &trap(), now), None);
            now += seconds(60);
        }
        // Failures in quick succession open the breaker from the eleventh batch on.
        now += FAILURE_WINDOW;
        let backoffs = (0..12).filter_map(|_| breaker.record_failure(1, 3, &trap(), now));
        assert_eq!(backoffs.collect::<Vec<_>>(), [seconds(1), seconds(2)]);
    }

    #[test]
    fn filter_is_suspect_before_first_verdict_and_after_consecutive_failures() {
        let (mut breaker, mut now) = (Breaker::default(), Instant::now());
        breaker.record_failure(1, 1, &trap(), now);
        assert!(breaker.is_suspect(), "the filter has never returned a verdict");
        breaker.record_success(1);
        for n in 1..100 {
            // Too infrequent to open the breaker.
            now += FAILURE_WINDOW * 2;
            assert_eq!(breaker.record_failure(1, 1, &trap(), now), None);
            assert_eq!(breaker.is_suspect(), n > MAX_CONSECUTIVE_DISCARDS, "{n}");
        }
        breaker.record_success(1);
        breaker.record_failure(1, MAX_CONSECUTIVE_DISCARDS + 1, &trap(), now);
        assert!(breaker.is_suspect(), "failures within one batch also count");
        breaker.record_success(1);
        breaker.record_failure(2, 1, &trap(), now);
        assert!(breaker.is_suspect(), "a new version must return a verdict first");
    }

    #[test]
    fn retry_failures_count_only_after_opening() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..100 {
            assert_eq!(breaker.retry_failure(1, 256, &trap(), now), None);
        }
        assert!(breaker.is_suspect(), "the filter is still suspect, so nothing is discarded");
        breaker.record_success(1);
        assert_eq!(breaker.retry_failure(1, 1, &trap(), now), None);
        for _ in 0..2 {
            assert_eq!(breaker.record_failure(1, 256, &trap(), now), None);
        }
        assert_eq!(breaker.retry_failure(1, 256, &trap(), now), None);
        assert_eq!(breaker.record_failure(1, 256, &trap(), now), Some(INITIAL_BACKOFF));
        let later = now + INITIAL_BACKOFF;
        assert_eq!(
            breaker.retry_failure(1, 1, &trap(), later),
            Some(2 * INITIAL_BACKOFF),
            "the filter still fails"
        );
    }

    #[test]
    fn new_version_resets_state() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for _ in 0..3 {
            breaker.record_failure(1, 256, &trap(), now);
        }
        assert_eq!(breaker.remaining_backoff(2, now), None);
        assert_eq!(breaker.record_failure(2, 1, &trap(), now), None);
    }
}
