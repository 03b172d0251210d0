//! The topics that a pattern covers.

use std::sync::Arc;

use weir_filter::{Coverage, Target};
use weir_types::{Mode, TopicName};

use crate::context::Instance;
use crate::error::PlanResult;
use crate::ownership::tenant_of;

/// Maximum number of topics and partitions that [`matching_topics`] returns.
pub const MAX_PATTERN_TOPICS: usize = 100;

/// Returns the first persistent topics and partitions that a pattern covers.
pub async fn matching_topics(instance: &Instance, pattern: &Target) -> PlanResult<Vec<TopicName>> {
    let coverage = Arc::new(Coverage::new(pattern.clone(), None)?);
    let mut topics = Vec::new();
    for namespace in instance.cluster.namespaces(tenant_of(pattern).as_deref()).await? {
        let (names, coverage) =
            (instance.cluster.all_topics(namespace, Mode::Persistent).await?.topics, Arc::clone(&coverage));
        let room = MAX_PATTERN_TOPICS - topics.len();
        let matching = instance.blocking(move |_| {
            let names = names.iter().filter_map(|name| TopicName::new(name).ok());
            names.filter(|topic| coverage.covers(topic, "")).take(room).collect::<Vec<_>>()
        });
        topics.extend(matching.await?);
        if topics.len() == MAX_PATTERN_TOPICS {
            break;
        }
    }
    Ok(topics)
}
