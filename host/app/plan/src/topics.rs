//! The topics that a pattern covers.

use std::sync::Arc;

use weir_filter::{Coverage, Target};
use weir_types::{Mode, TopicName};

use crate::context::Instance;
use crate::error::PlanResult;
use crate::ownership::tenant_of;

/// Number of a pattern's topics and partitions that the checks of a binding examine.
pub(crate) const MAX_PATTERN_TOPICS: usize = 100;

/// Returns the first `limit` persistent topics and partitions that a pattern covers.
pub(crate) async fn matching_topics(
    instance: &Instance,
    pattern: &Target,
    limit: usize,
) -> PlanResult<Vec<TopicName>> {
    let coverage = Arc::new(Coverage::new(pattern.clone(), None)?);
    let mut namespaces = instance.cluster.namespaces(tenant_of(pattern).as_deref()).await?;
    if let Target::Pattern(text) = pattern
        && let Some(only) = literal_namespace(text)
    {
        namespaces.retain(|namespace| namespace.to_string() == only);
    }
    let mut topics = Vec::new();
    for namespace in namespaces {
        let names = instance.cluster.all_topics(namespace, Mode::Persistent).await?.topics;
        let coverage = Arc::clone(&coverage);
        let room = limit - topics.len();
        let matching = instance.blocking(move |_| {
            let names = names.iter().filter_map(|name| TopicName::new(name).ok());
            names.filter(|topic| coverage.covers(topic, "")).take(room).collect::<Vec<_>>()
        });
        topics.extend(matching.await?);
        if topics.len() == limit {
            break;
        }
    }
    Ok(topics)
}

/// Returns the namespace with which every match of a pattern evidently begins.
fn literal_namespace(pattern: &str) -> Option<&str> {
    let pattern = pattern.trim_start_matches('^').trim_start_matches("persistent://");
    let (slash, _) = pattern.match_indices('/').nth(1)?;
    let (namespace, rest) = (&pattern[..slash], &pattern[slash + 1..]);
    let is_literal = namespace.chars().all(|c| c.is_ascii_alphanumeric() || "/-_".contains(c));
    (is_literal && !rest.starts_with(['?', '*', '{']) && !rest.contains('|')).then_some(namespace)
}

/// Returns the target's topic, or a name in the namespace that its pattern spells out.
pub(crate) fn named_topic(target: &Target) -> Option<TopicName> {
    // The caller's rights were checked for that tenant only.
    let is_own = |topic: &TopicName| tenant_of(target).as_deref() == Some(topic.namespace().tenant());
    match target {
        Target::Topic(topic) => Some(topic.clone()),
        Target::Pattern(pattern) => TopicName::new(pattern.trim_start_matches('^')).ok().filter(is_own),
        Target::Group(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_that_can_leave_its_namespace_has_none() {
        assert_eq!(literal_namespace("^persistent://a/b-1/x.*"), Some("a/b-1"));
        for pattern in ["a/b./x", "a/b/?c/x", "a/b/x|a/c/x", "(?i)a/b/x", "a/.*"] {
            assert_eq!(literal_namespace(pattern), None, "{pattern}");
        }
    }
}
