//! Tracking of recently active topics. A busy topic yields to other topics only if they were active recently.

use std::time::{Duration, Instant};

use crate::entries::TopicId;

/// The two most recently active topics. Two are enough to tell whether any topic other than a given one was
/// active, so the size is constant.
#[derive(Default)]
pub struct RecentTopics {
    last: Option<(TopicId, Instant)>,
    /// The most recently active topic other than the one in `last`.
    previous: Option<(TopicId, Instant)>,
}

impl RecentTopics {
    /// A topic that was active within this window is expected to be active again soon.
    pub const ACTIVITY_WINDOW: Duration = Duration::from_secs(1);

    /// Records activity on a topic.
    pub fn record(&mut self, topic: TopicId, now: Instant) {
        if let Some(other) = self.last.replace((topic, now)).filter(|(last, _)| *last != topic) {
            self.previous = Some(other);
        }
    }

    /// Returns whether a topic other than `topic` was active recently.
    pub fn has_other_than(&self, topic: TopicId, now: Instant) -> bool {
        self.last
            .iter()
            .chain(&self.previous)
            .any(|(other, at)| *other != topic && now < *at + Self::ACTIVITY_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_topics_count_and_a_busy_topic_does_not_evict_them() {
        let (mut recent, now, [hot, quiet]) = (RecentTopics::default(), Instant::now(), [1, 2].map(TopicId));
        recent.record(hot, now);
        assert!(!recent.has_other_than(hot, now) && recent.has_other_than(quiet, now));
        for topic in [quiet, hot, hot] {
            recent.record(topic, now);
            assert!(recent.has_other_than(hot, now));
        }
        assert!(!recent.has_other_than(hot, now + RecentTopics::ACTIVITY_WINDOW));
    }
}
