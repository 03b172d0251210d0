//! Recent activity of topics or tenants, in constant space.

use std::time::{Duration, Instant};

/// What was active within this window is expected to be active again soon.
pub const ACTIVITY_WINDOW: Duration = Duration::from_secs(1);

/// The two most recently active keys, which suffice to tell whether any other than a given one was active.
pub struct Recent<K>([Option<(K, Instant)>; 2]);

impl<K> Default for Recent<K> {
    fn default() -> Self {
        Self([None, None])
    }
}

impl<K: Clone + PartialEq> Recent<K> {
    /// Records activity of a key.
    pub fn record(&mut self, key: &K, now: Instant) {
        match &mut self.0 {
            [Some((last, at)), _] if last == key => *at = now,
            [last, previous] => *previous = last.replace((key.clone(), now)),
        }
    }

    /// Returns whether another key was active within the [`ACTIVITY_WINDOW`].
    pub fn has_other_than(&self, key: Option<&K>, now: Instant) -> bool {
        self.0.iter().flatten().any(|(other, at)| Some(other) != key && now < *at + ACTIVITY_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_keys_count_and_a_busy_key_does_not_evict_them() {
        let (mut recent, now, [hot, quiet]) = (Recent::default(), Instant::now(), [&1, &2]);
        recent.record(hot, now);
        assert!(!recent.has_other_than(Some(hot), now) && recent.has_other_than(Some(quiet), now));
        for key in [quiet, hot, hot] {
            recent.record(key, now);
            assert!(recent.has_other_than(Some(hot), now));
        }
        assert!(!recent.has_other_than(Some(hot), now + ACTIVITY_WINDOW));
    }
}
