//! Which bindings a more specific one takes the place of.

use weir_types::TopicName;

use super::{Bindings, Entry};
use crate::binding::{Binding, Target};

impl Bindings {
    /// Returns the other bindings that do not apply to some subscription because `binding` does. Two patterns are known
    /// to overlap if they are equivalent, both match one of `known_topics`, or one matches the other's text.
    pub fn overridden_by(&self, binding: &Binding, known_topics: &[TopicName]) -> Vec<Binding> {
        let Ok(own) = Entry::new(binding.clone()) else { return Vec::new() };
        let precedence = |it: &Binding| (matches!(it.target, Target::Topic(_)), it.subscription.is_some());
        let as_topic = |entry: &Entry| TopicName::new(entry.pattern_text().trim_start_matches('^')).ok();
        let overlaps =
            |other: &Entry| match (&binding.target, own.pattern.as_ref().zip(other.pattern.as_ref())) {
                (Target::Topic(topic), _) => other.binding.target == binding.target || other.covers(topic),
                (_, Some((pattern, theirs))) => {
                    pattern.is_same(theirs)
                        || as_topic(&own).is_some_and(|topic| other.covers(&topic))
                        || as_topic(other).is_some_and(|topic| own.covers(&topic))
                        || known_topics
                            .iter()
                            .map(TopicName::base)
                            .any(|topic| own.covers(&topic) && other.covers(&topic))
                }
                (_, None) => false,
            };
        let is_overridden = |other: &Entry| {
            let names = other.binding.subscription.as_ref().zip(binding.subscription.as_ref());
            binding.required.is_none()
                && other.binding.required.is_none()
                && precedence(&other.binding) < precedence(binding)
                && names.is_none_or(|(one, two)| one == two)
                && overlaps(other)
        };
        let table = self.table.load();
        table
            .all
            .values()
            .filter(|other| is_overridden(other))
            .map(|other| Binding::clone(&other.binding))
            .collect()
    }
}
