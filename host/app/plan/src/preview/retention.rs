//! Advice about topics on which a wrong filter could not be undone.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::time::sleep;
use weir_model::SubscriptionChange;
use weir_types::{Domain, TopicName};

use super::comparison::Comparison;
use super::extent::CONCURRENCY;
use crate::topics::named_topic;

/// Maximum number of topics that are checked, and the time allowed for them.
const MAX_ADVISED_TOPICS: usize = 100;
const ADVICE_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks the topics of the bindings that are set, including those that the preview has `examined`.
pub(super) async fn advice(comparison: &Comparison, examined: &[SubscriptionChange]) -> Vec<String> {
    let set = Vec::from_iter(comparison.changes.bindings.values().filter(|affected| affected.is_set));
    if set.is_empty() {
        return Vec::new();
    }
    let mut topics =
        BTreeSet::from_iter(set.iter().filter_map(|affected| named_topic(&affected.binding.target)));
    // The name of a RocketMQ topic has no domain.
    topics.extend(
        examined
            .iter()
            .filter(|row| row.topic.contains("://"))
            .filter_map(|row| TopicName::new(&row.topic).ok()),
    );
    topics.retain(|topic| topic.domain() == Domain::Persistent);
    let cluster = &comparison.requester.instance.cluster;
    let requests =
        Vec::from_iter(topics.iter().take(MAX_ADVISED_TOPICS).map(|topic| cluster.missing_retention(topic)));
    let answers: Vec<_> = stream::iter(requests)
        .buffer_unordered(CONCURRENCY)
        .take_until(sleep(ADVICE_TIMEOUT))
        .collect()
        .await;
    let texts =
        answers.iter().flatten().map(|missing| format!("{}; {}", missing.problem(), missing.remedy()));
    BTreeSet::from_iter(texts).into_iter().collect()
}
