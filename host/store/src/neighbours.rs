//! Who else is there: a topic with much to do makes room for others only if they have come lately.

use std::time::{Duration, Instant};

use crate::entries::TopicId;

/// The topics that have had something to do lately. Two of them are enough to know of one other than any; so it does not grow.
#[derive(Default)]
pub struct Neighbours {
    last: Option<(TopicId, Instant)>,
    /// The last one that is another topic.
    before: Option<(TopicId, Instant)>,
}

impl Neighbours {
    /// Who has come within this time may come again at any moment.
    pub const LATELY: Duration = Duration::from_secs(1);

    /// A topic has come.
    pub fn note(&mut self, topic: TopicId, now: Instant) {
        if let Some(other) = self.last.replace((topic, now)).filter(|(last, _)| *last != topic) {
            self.before = Some(other);
        }
    }

    /// Whether another topic than this one has come lately.
    pub fn are_beside(&self, topic: TopicId, now: Instant) -> bool {
        self.last.iter().chain(&self.before).any(|(other, at)| *other != topic && now < *at + Self::LATELY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_his_own_neighbour_or_makes_another_one_forgotten() {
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
