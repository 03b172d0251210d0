//! Tracking of recently active topics. A busy topic yields to other topics only if they were active recently.

use std::time::{Duration, Instant};

use crate::entries::TopicId;

/// The two most recently active topics. Two are enough to tell whether any topic other than a given one was
/// active, so the size is constant.
#[derive(Default)]
pub struct Neighbours {
    last: Option<(TopicId, Instant)>,
    /// The most recently active topic other than the one in `last`.
    before: Option<(TopicId, Instant)>,
}

impl Neighbours {
    /// A topic that was active within this window is expected to be active again soon.
    pub const LATELY: Duration = Duration::from_secs(1);

    /// Records activity on a topic.
    pub fn note(&mut self, topic: TopicId, now: Instant) {
        if let Some(other) = self.last.replace((topic, now)).filter(|(last, _)| *last != topic) {
            self.before = Some(other);
        }
    }

    /// Returns whether a topic other than `topic` was active recently.
    pub fn are_beside(&self, topic: TopicId, now: Instant) -> bool {
        self.last.iter().chain(&self.before).any(|(other, at)| *other != topic && now < *at + Self::LATELY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_topics_count_and_a_busy_topic_does_not_evict_them() {
        let (mut neighbours, now, [hot, quiet]) =
            (Neighbours::default(), Instant::now(), [1, 2].map(TopicId));
        neighbours.note(hot, now);
        assert!(!neighbours.are_beside(hot, now) && neighbours.are_beside(quiet, now));
        for topic in [quiet, hot, hot] {
            neighbours.note(topic, now);
            assert!(neighbours.are_beside(hot, now));
        }
        assert!(!neighbours.are_beside(hot, now + Neighbours::LATELY));
    }
}
