//! Admin route that lists RocketMQ topics with their queues and consumer group offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use serde::Deserialize;
use weir_broker::queues::{QueueTopic, Queues};
use weir_client::admin::model::{RocketmqGroup, RocketmqQueue, RocketmqTopic};

use super::Shared;
use super::api::{Api, get};
use super::errors::Refusal;
use super::names::Params;

pub(super) fn routes() -> Api {
    let topics = get(topics, "List RocketMQ topics with their queues and consumer group offsets");
    Api::new().route("/rocketmq/topics", topics.query(&["topic"]))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    topic: Option<String>,
}

async fn topics(
    State(admin): Shared,
    Params(asked): Params<Asked>,
) -> Result<Json<Vec<RocketmqTopic>>, Refusal> {
    let queues = Arc::clone(&admin.queues);
    // Use a blocking thread: there may be 100,000 topics and a million offsets.
    let told = tokio::task::spawn_blocking(move || match asked.topic {
        Some(name) => match queues.topic(&name) {
            Some(topic) => Ok(vec![told(&queues, &topic)]),
            None => Err(Refusal::not_found(format!("RocketMQ topic {name} does not exist"))),
        },
        None => {
            let topics = queues.names().into_iter().filter_map(|name| queues.topic(&name));
            let mut told: Vec<_> = topics.map(|topic| told(&queues, &topic)).collect();
            told.iter_mut().flat_map(|topic| &mut topic.groups).for_each(|group| group.offsets.clear());
            Ok(told)
        }
    });
    told.await.map_err(|_stopping| Refusal::unavailable())?.map(Json)
}

/// Describes a topic. Group offsets are sparse, with one entry per committed offset, because clients can
/// create any number of groups.
fn told(all: &Queues, topic: &Arc<QueueTopic>) -> RocketmqTopic {
    let (mut queues, mut groups) = (Vec::new(), BTreeMap::<Arc<str>, BTreeMap<usize, u64>>::new());
    for (number, queue) in (0..topic.len()).filter_map(|number| Some((number, topic.queue(number)?))) {
        // Read the offsets before the queue's end, so that no group appears to be ahead of it.
        for (group, offset) in all.offsets(queue) {
            groups.entry(group).or_default().insert(number, offset);
        }
        queues.push(RocketmqQueue { begin: queue.begin(), end: queue.end() });
    }
    let messages: u64 = queues.iter().map(|queue| queue.end - queue.begin.min(queue.end)).sum();
    let looked_at = |(number, offset): (&usize, &u64)| {
        let RocketmqQueue { begin, end } = queues[*number];
        offset.clamp(&begin, &end.max(begin)) - begin
    };
    let groups = groups.into_iter().map(|(group, offsets)| RocketmqGroup {
        group: group.to_string(),
        behind: messages.saturating_sub(offsets.iter().map(looked_at).sum()),
        offsets,
    });
    RocketmqTopic { topic: topic.name().to_owned(), groups: groups.collect(), queues }
}
