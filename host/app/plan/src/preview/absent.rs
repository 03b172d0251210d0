//! Advice about bindings whose subscription or RocketMQ group does not exist. Binding first is legitimate, but a
//! mistyped name leaves the real subscription unfiltered.

use std::collections::{BTreeMap, BTreeSet};

use weir_filter::{Binding, Coverage, Target};
use weir_text::nearest;
use weir_types::TopicName;

use super::changes::Changes;

/// Maximum number of bindings that get advice.
const MAX_ADVISED_BINDINGS: usize = 100;

/// What a preview has learned about the subscriptions and groups that exist.
#[derive(Default)]
pub(super) struct Census {
    /// The subscriptions of each topic that has been read.
    pub(super) topics: BTreeMap<TopicName, BTreeSet<String>>,
    /// The groups that are known to have neither consumers nor offsets, as `topic@group`.
    pub(super) absent_groups: BTreeSet<String>,
    /// Whether a topic that a pattern covers may not have been read.
    pub(super) has_gaps: bool,
}

impl Census {
    /// Checks the bindings that are set. Blocks.
    pub(super) fn advice(&self, changes: &Changes) -> Vec<String> {
        let set = changes.bindings.values().filter(|affected| affected.is_set);
        set.filter_map(|affected| self.check(&affected.binding)).take(MAX_ADVISED_BINDINGS).collect()
    }

    /// A topic that does not exist has advice of its own.
    fn check(&self, binding: &Binding) -> Option<String> {
        let (place, existing) = match &binding.target {
            Target::Group(name) => {
                let (topic, group) = self.absent_groups.get(name)?.split_once('@')?;
                return Some(format!(
                    "group {group} has no consumer and no offsets on {topic}; the binding applies once it consumes"
                ));
            }
            Target::Topic(topic) => (topic.to_string(), vec![self.topics.get(topic)?]),
            Target::Pattern(_) if self.has_gaps || binding.subscription.is_none() => return None,
            Target::Pattern(text) => {
                let coverage = Coverage::new(binding.target.clone(), None).ok()?;
                let covered = self.topics.iter().filter(|(topic, _)| coverage.covers(topic, ""));
                (format!("any topic of the pattern {text}"), covered.map(|(_, names)| names).collect())
            }
        };
        let name = binding.subscription.as_ref()?;
        if existing.is_empty() || existing.iter().any(|names| names.contains(name)) {
            return None;
        }
        let others = Vec::from_iter(existing.into_iter().flatten().map(String::as_str));
        let hint = match nearest(name, &others) {
            Some(other) => format!("did you mean {other}?"),
            None => "the binding applies once a consumer creates it".to_owned(),
        };
        Some(format!("subscription {name} does not exist on {place}; {hint}"))
    }
}
