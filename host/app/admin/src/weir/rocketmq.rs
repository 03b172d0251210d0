//! Admin route that lists RocketMQ topics with their queues and consumer group offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use weir_broker::queues::{QueueTopic, Queues};
use weir_model::routes::ListRocketmqTopics;
use weir_model::{RocketmqGroup, RocketmqQueue, RocketmqTopic};

use crate::Shared;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::QueryParams;

pub(super) async fn topics(
    QueryParams(params): QueryParams<ListRocketmqTopics>,
    admin: Shared,
) -> ApiResult<Json<Vec<RocketmqTopic>>> {
    let queues = Arc::clone(&admin.queues);
    // Use a blocking thread: there may be 100,000 topics and a million offsets.
    let descriptions = tokio::task::spawn_blocking(move || match params.topic {
        Some(name) => match queues.topic(&name) {
            Some(topic) => Ok(vec![describe_topic(&queues, &topic)]),
            None => Err(ApiError::not_found(format!("RocketMQ topic {name} does not exist"))),
        },
        None => {
            let topics = queues.names().into_iter().filter_map(|name| queues.topic(&name));
            let mut descriptions: Vec<_> = topics.map(|topic| describe_topic(&queues, &topic)).collect();
            descriptions
                .iter_mut()
                .flat_map(|topic| &mut topic.groups)
                .for_each(|group| group.offsets.clear());
            Ok(descriptions)
        }
    });
    descriptions.await.map_err(|_stopping| ApiError::unavailable())?.map(Json)
}

/// Describes a topic. Group offsets are sparse, with one entry per committed offset, because clients can
/// create any number of groups.
pub(crate) fn describe_topic(all_queues: &Queues, topic: &Arc<QueueTopic>) -> RocketmqTopic {
    let (mut queues, mut groups) = (Vec::new(), BTreeMap::<Arc<str>, BTreeMap<usize, u64>>::new());
    for (queue_id, queue) in (0..topic.len()).filter_map(|queue_id| Some((queue_id, topic.queue(queue_id)?)))
    {
        // Read the offsets before the queue's end, so that no group appears to be ahead of it.
        for (group, offset) in all_queues.offsets(queue) {
            groups.entry(group).or_default().insert(queue_id, offset);
        }
        queues.push(RocketmqQueue { begin: queue.begin(), end: queue.end() });
    }
    let messages: u64 = queues.iter().map(|queue| queue.end - queue.begin.min(queue.end)).sum();
    let consumed = |(queue_id, offset): (&usize, &u64)| {
        let RocketmqQueue { begin, end } = queues[*queue_id];
        offset.clamp(&begin, &end.max(begin)) - begin
    };
    let groups = groups.into_iter().map(|(group, offsets)| RocketmqGroup {
        group: group.to_string(),
        behind: messages.saturating_sub(offsets.iter().map(consumed).sum()),
        offsets,
    });
    RocketmqTopic { topic: topic.name().to_owned(), groups: groups.collect(), queues }
}
