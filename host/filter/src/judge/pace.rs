//! How many messages one call of a filter gets.
//!
//! A call has one deadline, whatever it judges: of a filter that is right and slow, a thousand messages miss it where
//! each alone would pass. And its thread gives way to others between calls, which is the only place where that of a native
//! library can. So the calls of a costly filter begin again with one message, and grow as long as they are brief.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use weir_extension::Configured;
use weir_extension::clock::Stopwatch;

/// A filter is costly if two calls in a row take longer. One may have only waited for a processor.
const LONG: Duration = Duration::from_millis(1);

/// How long its calls are to take then; half as long or twice will do.
const BRIEF: Duration = Duration::from_micros(120);

/// Or so many times as long as its quickest: what a call costs whatever it judges stays a small part.
const QUICKEST_CALLS: u32 = 8;

/// But no longer than this: far below the half second that a call's deadline is more than that of one message.
pub(crate) const A_MOMENT: Duration = Duration::from_millis(100);

/// After so many full calls they begin with one message again: what a call costs may have changed.
const ANEW_AFTER: u32 = 1024;

/// After so many quick calls it is found out whether what was too much once still is.
const QUICK_CALLS: u32 = 64;

/// A filter whose calls may have so many messages is as quick as others, and is forgotten.
const AS_MANY_AS_COME: usize = 1 << 14;

/// What one thread knows of filters that were slow lately, by [`Configured::id`]: none, mostly.
#[derive(Default)]
pub(crate) struct Paces(HashMap<u64, (Weak<Configured>, Pace)>);

struct Pace {
    /// So many messages a call.
    most: usize,
    /// So many broke a call.
    too_much: usize,
    /// How many calls since were quick.
    quick: u32,
    /// Since they began with one message: the quickest call, and how many had all that they may.
    quickest: Duration,
    n_full: u32,
}

impl Paces {
    /// How many messages a call of this filter may have.
    pub(crate) fn most(&self, filter: &Configured) -> usize {
        if self.0.is_empty() {
            return usize::MAX;
        }
        self.0.get(&filter.id()).map_or(usize::MAX, |(_, pace)| pace.most)
    }

    /// A call judged so many messages.
    pub(crate) fn went(&mut self, filter: &Arc<Configured>, messages: usize, took: Duration) {
        if took <= LONG && self.0.is_empty() {
            return;
        }
        match self.0.get_mut(&filter.id()) {
            Some((_, pace)) => {
                pace.went(messages, took);
                if pace.most >= AS_MANY_AS_COME {
                    self.0.remove(&filter.id());
                }
            }
            None if took > 2 * A_MOMENT => self.of(filter).begin(),
            None if took > LONG => _ = self.of(filter),
            None => {}
        }
    }

    /// A call of so many messages broke, and each that was judged alone then has passed.
    pub(crate) fn was_too_much(&mut self, filter: &Arc<Configured>, messages: usize) {
        if messages > 1 {
            let pace = self.of(filter);
            (pace.too_much, pace.quick) = (messages, 0);
            pace.begin();
        }
    }

    fn of(&mut self, filter: &Arc<Configured>) -> &mut Pace {
        self.0.retain(|_, (of, _)| of.strong_count() > 0);
        &mut self.0.entry(filter.id()).or_insert_with(|| (Arc::downgrade(filter), Pace::ONCE_LONG)).1
    }
}

impl Pace {
    /// The next call tells.
    const ONCE_LONG: Self =
        Self { most: usize::MAX, too_much: usize::MAX, quick: 0, quickest: A_MOMENT, n_full: 0 };

    fn begin(&mut self) {
        (self.most, self.quickest, self.n_full) = (1, A_MOMENT, 0);
    }

    fn went(&mut self, messages: usize, took: Duration) {
        if self.most == Self::ONCE_LONG.most {
            if took > LONG {
                self.begin();
            }
            return;
        }
        let is_full = messages >= self.most;
        self.n_full += u32::from(is_full);
        self.quickest = self.quickest.min(took);
        let aim = (self.quickest * QUICKEST_CALLS).clamp(BRIEF, A_MOMENT);
        if self.n_full >= ANEW_AFTER || took > 2 * A_MOMENT {
            self.begin();
        } else if took > 2 * aim {
            self.most = (messages / 2).max(1);
        } else if took < aim / 2 && is_full {
            self.quick += 1;
            if self.most * 2 < self.too_much || self.quick >= QUICK_CALLS {
                (self.most, self.quick) = (self.most * 2, 0);
            }
        }
    }
}

/// The time that a filter has for a batch, in active time: waiting for a processor does not count.
pub(crate) struct Clock {
    began: Instant,
    stopwatch: Stopwatch,
    /// The sum of all laps.
    active: Duration,
    /// Spent in calls that broke, and how much of that there may be.
    lost: Duration,
    patience: Duration,
    /// How long the other calls may take.
    turn: Option<Duration>,
}

impl Clock {
    pub(crate) fn new(filter: &Configured, patience: Duration, turn: Option<Duration>) -> Self {
        let stopwatch = Stopwatch::start(!filter.is_component());
        Self {
            began: stopwatch.last_lap(),
            stopwatch,
            active: Duration::ZERO,
            lost: Duration::ZERO,
            patience,
            turn,
        }
    }

    /// The time since the last call of this, or since it began.
    pub(crate) fn lap(&mut self) -> Duration {
        let lap = self.stopwatch.lap();
        self.active += lap;
        lap
    }

    /// The time since the last call does not count.
    pub(crate) fn skip(&mut self) {
        let before = self.stopwatch.last_lap();
        self.stopwatch.lap();
        self.began += self.stopwatch.last_lap().duration_since(before);
    }

    /// So much was spent in a call that broke.
    pub(crate) fn lose(&mut self, time: Duration) {
        self.lost += time;
    }

    /// Wall-clock time from the beginning to the end of the last call, for the latency metrics.
    pub(crate) fn spent(&self) -> Duration {
        self.stopwatch.last_lap().duration_since(self.began)
    }

    /// Active time from the beginning to the end of the last call.
    pub(crate) fn active(&self) -> Duration {
        self.active
    }

    /// Whether the messages that are left have to wait.
    pub(crate) fn is_up(&self) -> bool {
        let going = self.active.saturating_sub(self.lost);
        self.lost >= self.patience || self.turn.is_some_and(|turn| going >= turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of a thousand messages a call gets in the end, where each call and each message cost so many microseconds.
    fn settles_at(pace: &mut Pace, call: u64, message: u64) -> usize {
        for _ in 0..ANEW_AFTER + 20 {
            let messages = pace.most.min(1000);
            pace.went(messages, Duration::from_micros(call + message * messages as u64));
        }
        pace.most.min(1000)
    }

    #[test]
    fn calls_are_as_brief_as_their_own_cost_allows() {
        for (call, message, messages) in [(1, 10, 8), (1, 1000, 8), (1, 60_000, 1), (2000, 1, 1000)] {
            assert_eq!(settles_at(&mut { Pace::ONCE_LONG }, call, message), messages, "{call} {message}");
        }
    }

    #[test]
    fn they_follow_what_messages_and_calls_cost() {
        let mut pace = Pace::ONCE_LONG;
        let costs = [(1, 2), (1, 50), (100, 0)];
        assert_eq!(costs.map(|(call, message)| settles_at(&mut pace, call, message)), [32, 8, 1000]);
    }
}
