//! Spare time: the part of its time for initialization that an instance has left after `configure`.
//!
//! An interrupted instance is dropped, so a lazy initialization that exceeds one deadline would never complete. Calls
//! may therefore overrun their deadlines by the spare time. An endless loop cannot be told from an initialization
//! until that is used up, and its message is evaluated many times: in its batch, alone, on a new instance, and at each
//! retry. [`Loops`] lets it spend the time about once, and still gives all of it to any other message before that fails.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_types::CallFailureKind;

/// For this long after a loop, a batch gets no spare time, and only a single message on a new instance gets all of it.
const CAUTION_PERIOD: Duration = Duration::from_secs(60);

/// For this long, an input that has looped gets no spare time. That covers the default retries. It ends, because a
/// table or the date can be the cause.
const RETENTION: Duration = Duration::from_secs(300);

/// Maximum number of remembered inputs.
const MAX_INPUTS: usize = 4096;

/// The recent loops of all instances of one code.
#[derive(Default)]
pub(super) struct Loops {
    /// Lets the calls of healthy code skip the lock.
    has_recent: AtomicBool,
    recent: Mutex<RecentLoops>,
    hasher: RandomState,
}

#[derive(Default)]
struct RecentLoops {
    /// When a call has last spent spare time in vain.
    latest: Option<Instant>,
    /// The hashes of the inputs that have had all the spare time, and when.
    inputs: HashMap<u64, Instant>,
}

/// What the recent loops mean for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    None,
    /// Another input has just looped.
    General,
    /// This input has looped.
    Proven,
}

impl Loops {
    /// Assesses a call. `input` is its only message or request, or `None` for a batch.
    #[inline]
    pub(super) fn suspicion(&self, input: Option<&impl Hash>) -> Suspicion {
        if !self.has_recent.load(Ordering::Relaxed) {
            return Suspicion::None;
        }
        self.suspicion_at(input.map(|input| self.hasher.hash_one(input)), Instant::now())
    }

    #[cold]
    fn suspicion_at(&self, input: Option<u64>, now: Instant) -> Suspicion {
        let mut recent = self.recent.lock();
        let is_within =
            |time: Option<&Instant>, period| time.is_some_and(|time| now.duration_since(*time) < period);
        if !is_within(recent.latest.as_ref(), RETENTION) {
            *recent = RecentLoops::default();
            self.has_recent.store(false, Ordering::Relaxed);
        }
        if is_within(input.and_then(|input| recent.inputs.get(&input)), RETENTION) {
            Suspicion::Proven
        } else if is_within(recent.latest.as_ref(), CAUTION_PERIOD) {
            Suspicion::General
        } else {
            Suspicion::None
        }
    }

    /// Records a call that has spent spare time in vain, and the input that is to blame, if that is known.
    #[cold]
    fn record(&self, culprit: Option<&impl Hash>, now: Instant) {
        let culprit = culprit.map(|input| self.hasher.hash_one(input));
        let mut recent = self.recent.lock();
        recent.latest = Some(now);
        recent.inputs.retain(|_, time| now.duration_since(*time) < RETENTION);
        if recent.inputs.len() < MAX_INPUTS {
            recent.inputs.extend(culprit.map(|culprit| (culprit, now)));
        }
        self.has_recent.store(true, Ordering::Relaxed);
    }
}

/// The spare time of one instance.
#[derive(Default)]
pub(super) struct SpareTime {
    total: Duration,
    /// The sum of the overruns so far.
    spent: Duration,
    is_used: bool,
}

impl SpareTime {
    pub(super) fn new(total: Duration) -> Self {
        Self { total, ..Self::default() }
    }

    /// Returns whether the instance has had a message or request.
    pub(super) fn is_used(&self) -> bool {
        self.is_used
    }

    /// Returns whether a call has overrun its deadline.
    pub(super) fn was_late(&self) -> bool {
        !self.spent.is_zero()
    }

    /// Returns the time by which the next call may overrun its deadline.
    #[inline]
    pub(super) fn allowance(&self, suspicion: Suspicion, is_batch: bool) -> Duration {
        let left = self.total.saturating_sub(self.spent);
        match suspicion {
            Suspicion::Proven => Duration::ZERO,
            // If this call fails, its messages are evaluated one by one.
            Suspicion::General if is_batch => Duration::ZERO,
            // With none, no instance could complete a second initialization. With all, each loop would cost twice as much.
            Suspicion::General if self.is_used => left.min(self.total / 2),
            // A batch cannot show which message loops, so that one spends the time again.
            Suspicion::None if self.is_used && is_batch => left.min(self.total / 2),
            Suspicion::General | Suspicion::None => left,
        }
    }

    /// Accounts for a call that has overrun its deadline by `overrun`, which is usually zero.
    #[inline]
    pub(super) fn settle(
        &mut self,
        overrun: Duration,
        failure: Option<CallFailureKind>,
        loops: &Loops,
        input: Option<&impl Hash>,
    ) {
        if failure.is_some() && !self.total.is_zero() && overrun >= self.total / 2 {
            // On a used instance, the cause can be what earlier messages have left there, such as a large cache.
            let is_proven = failure == Some(CallFailureKind::Deadline) && !self.is_used;
            loops.record(input.filter(|_| is_proven), Instant::now());
        }
        self.spent += overrun;
        self.is_used = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const DEADLINE: Option<CallFailureKind> = Some(CallFailureKind::Deadline);

    /// Evaluates like a server, and returns each call's overrun in milliseconds and whether the last one succeeds. A
    /// message is its name and the milliseconds by which it overruns.
    fn evaluate(loops: &Loops, instance: &mut SpareTime, (name, millis): (&str, u64)) -> (Vec<u128>, bool) {
        let (needed, mut overruns) = (Duration::from_millis(millis), Vec::new());
        loop {
            let (was_used, allowance) =
                (instance.is_used(), instance.allowance(loops.suspicion(Some(&name)), false));
            let (overrun, succeeds) = (needed.min(allowance), needed <= allowance);
            instance.settle(overrun, DEADLINE.filter(|_| !succeeds), loops, Some(&name));
            overruns.push(overrun.as_millis());
            if !succeeds {
                *instance = SpareTime::new(SECOND);
            }
            if succeeds || !was_used {
                return (overruns, succeeds);
            }
        }
    }

    #[track_caller]
    fn check(steps: &[(&str, u64, &[u128], bool)]) {
        let (loops, mut instance) = (Loops::default(), SpareTime::new(SECOND));
        for (name, millis, overruns, succeeds) in steps {
            assert_eq!(
                evaluate(&loops, &mut instance, (name, *millis)),
                (overruns.to_vec(), *succeeds),
                "{name}"
            );
        }
    }

    #[test]
    fn looping_message_spends_the_time_once_and_others_still_get_it() {
        check(&[
            ("fast", 0, &[0], true),
            ("loop", 9000, &[1000, 1000], false),
            ("initialize", 900, &[900], true),
            ("other loop", 9000, &[100, 1000], false),
            ("fast", 0, &[0], true),
            ("initialize", 900, &[500, 900], true),
            ("loop", 9000, &[0, 0], false),
            ("other loop", 9000, &[0], false),
        ]);
    }

    #[test]
    fn message_is_not_blamed_for_the_time_that_others_have_used() {
        check(&[("one", 100, &[100], true), ("two", 950, &[900, 950], true)]);
    }

    #[test]
    fn message_that_stalls_a_used_instance_still_gets_the_time_on_a_new_one() {
        let (loops, mut instance) = (Loops::default(), SpareTime::new(SECOND));
        instance.settle(Duration::ZERO, None, &loops, Some(&"fast"));
        instance.settle(SECOND, DEADLINE, &loops, Some(&"innocent"));
        assert_eq!(evaluate(&loops, &mut SpareTime::new(SECOND), ("innocent", 900)), (vec![900], true));
    }

    #[test]
    fn initializations_share_an_instance_while_nothing_loops() {
        check(&[("fast", 0, &[0], true), ("one", 600, &[600], true), ("two", 300, &[300], true)]);
    }

    #[test]
    fn initializations_share_an_instance_after_a_loop() {
        check(&[("loop", 9000, &[1000], false), ("one", 400, &[400], true), ("two", 400, &[400], true)]);
    }

    #[test]
    fn batch_gets_less_time_once_its_instance_is_used_and_none_after_a_loop() {
        let (loops, mut instance) = (Loops::default(), SpareTime::new(SECOND));
        let allowance = |instance: &SpareTime| instance.allowance(loops.suspicion(None::<&()>), true);
        assert_eq!(allowance(&instance), SECOND);
        instance.settle(Duration::ZERO, None, &loops, None::<&()>);
        assert_eq!(allowance(&instance), SECOND / 2);
        instance.settle(SECOND / 2, DEADLINE, &loops, None::<&()>);
        assert_eq!(allowance(&SpareTime::new(SECOND)), Duration::ZERO);
    }

    #[test]
    fn suspicion_expires() {
        let (loops, start) = (Loops::default(), Instant::now());
        loops.record(Some(&"loop"), start);
        let inputs = ["loop", "other"].map(|input| Some(loops.hasher.hash_one(input)));
        for (later, expected) in [
            (SECOND, [Suspicion::Proven, Suspicion::General]),
            (CAUTION_PERIOD, [Suspicion::Proven, Suspicion::None]),
            (RETENTION, [Suspicion::None; 2]),
        ] {
            assert_eq!(inputs.map(|input| loops.suspicion_at(input, start + later)), expected);
        }
        assert!(!loops.has_recent.load(Ordering::Relaxed));
    }
}
