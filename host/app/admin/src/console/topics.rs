//! Route that searches the topics of a namespace, one page at a time. It loads no topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use weir_broker::Broker;
use weir_listing::Names;
use weir_model::routes::SearchTopics;
use weir_types::{Mode, NamespaceName, TopicName};

use super::paging::Page;
use crate::Admin;
use crate::blocking::blocking;
use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::QueryParams;
use crate::pulsar::lookup::{partition_names, require_namespace};

/// A namespace with fewer topics is listed again for each request.
const MIN_CACHED_TOPICS: usize = 10_000;

const MAX_CACHED_NAMESPACES: usize = 8;

const CACHE_LIFETIME: Duration = Duration::from_secs(10);

/// Base topics, sorted by name, with their numbers of partitions.
type BaseTopics = Arc<[(TopicName, Option<u32>)]>;

/// The topics of the large namespaces that were searched last, so that typing does not list them for each key.
#[derive(Default)]
pub(super) struct TopicSearchCache(Mutex<Vec<(NamespaceName, Instant, BaseTopics)>>);

impl TopicSearchCache {
    fn get(&self, namespace: &NamespaceName, now: Instant) -> Option<BaseTopics> {
        let mut entries = self.0.lock();
        entries.retain(|(_, at, _)| now - *at < CACHE_LIFETIME);
        entries.iter().find(|(of, ..)| of == namespace).map(|(.., topics)| Arc::clone(topics))
    }

    fn insert(&self, namespace: NamespaceName, topics: &BaseTopics, now: Instant) {
        if topics.len() >= MIN_CACHED_TOPICS {
            let mut entries = self.0.lock();
            entries.insert(0, (namespace, now, Arc::clone(topics)));
            entries.truncate(MAX_CACHED_NAMESPACES);
        }
    }
}

/// A page of topics, sorted by name.
#[derive(Serialize, JsonSchema)]
pub(super) struct TopicPage {
    /// The number of matches on all pages.
    total: usize,
    topics: Vec<TopicRow>,
}

impl Answers<Value> for Json<TopicPage> {}

/// A topic with all its partitions.
#[derive(Serialize, JsonSchema)]
struct TopicRow {
    name: String,
    /// Zero if the topic is not partitioned.
    partitions: u32,
    /// Null on a gateway.
    properties: Option<BTreeMap<String, String>>,
    /// Null on a gateway, and unless all partitions are loaded.
    activity: Option<TopicActivity>,
}

/// The statistics of a loaded topic.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
struct TopicActivity {
    /// Unacknowledged messages, summed over the subscriptions.
    backlog: u64,
    subscriptions: usize,
    /// Messages published per second.
    rate_in: f64,
    storage_bytes: u64,
}

pub(super) async fn list(
    QueryParams(params): QueryParams<SearchTopics>,
    access: Access,
) -> ApiResult<Json<TopicPage>> {
    let (admin, page) = (&access.admin, Page::new(params.search, params.offset, params.limit)?);
    let namespace =
        NamespaceName::new(&params.namespace).map_err(|error| ApiError::bad_request(error.to_string()))?;
    access.require_owner(Some(namespace.tenant())).await?;
    require_namespace(admin, &namespace)?;
    let all = base_topics(admin, namespace).await?;
    let (total, found) =
        blocking(admin, move |_| page.select(all.iter().cloned(), |it| it.0.local().to_owned())).await?;
    let mut topics = Vec::new();
    for (name, partitions) in found {
        let mut row = TopicRow {
            name: name.to_string(),
            partitions: partitions.unwrap_or(0),
            properties: None,
            activity: None,
        };
        if let Some(broker) = admin.backend().embedded()
            && let Some(info) = broker.info(&name)
        {
            row.activity = activity(broker, &name, info.partitions).await;
            row.properties = Some(info.properties);
        }
        topics.push(row);
    }
    Ok(Json(TopicPage { total, topics }))
}

async fn activity(broker: &Broker, name: &TopicName, partitions: Option<u32>) -> Option<TopicActivity> {
    let (mut activity, mut subscriptions) = (TopicActivity::default(), BTreeSet::new());
    for partition in partition_names(name, partitions) {
        // A topic that is being deleted must not fail the page.
        let stats = broker.loaded_topic(&partition)?.stats().await.ok()?;
        activity.rate_in += stats.msg_rate_in;
        activity.storage_bytes += stats.storage_size;
        activity.backlog += stats.subscriptions.values().map(|it| it.msg_backlog).sum::<u64>();
        subscriptions.extend(stats.subscriptions.into_keys());
    }
    Some(TopicActivity { subscriptions: subscriptions.len(), ..activity })
}

async fn base_topics(admin: &Admin, namespace: NamespaceName) -> ApiResult<BaseTopics> {
    if let Some(topics) = admin.console.topics.get(&namespace, Instant::now()) {
        return Ok(topics);
    }
    let names = admin.backend().all_topics(namespace.clone(), Mode::All).await?.topics;
    let topics = blocking(admin, move |_| merge_partitions(&names)).await?;
    admin.console.topics.insert(namespace, &topics, Instant::now());
    Ok(topics)
}

fn merge_partitions(names: &Names) -> BaseTopics {
    // The index holds only valid names.
    let names = names.iter().filter_map(|name| TopicName::new(name).ok());
    let mut topics: Vec<_> =
        names.map(|name| (name.base(), name.partition().map(|index| index + 1))).collect();
    topics.sort();
    topics.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::last).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_keeps_the_latest_large_namespaces_for_a_while() {
        let (cache, start) = (TopicSearchCache::default(), Instant::now());
        let namespace = |n: usize| NamespaceName::new(&format!("tenant/{n}")).unwrap();
        let topics = |count| BaseTopics::from(vec![(TopicName::new("t").unwrap(), None); count]);
        for n in 0..=MAX_CACHED_NAMESPACES {
            cache.insert(namespace(n), &topics(MIN_CACHED_TOPICS + n), start);
        }
        cache.insert(namespace(99), &topics(MIN_CACHED_TOPICS - 1), start);
        let size = |n, age| cache.get(&namespace(n), start + age).map(|topics| topics.len());
        let sizes = [0, 1, 2, 99].map(|n| size(n, CACHE_LIFETIME / 2));
        assert_eq!(sizes, [None, Some(MIN_CACHED_TOPICS + 1), Some(MIN_CACHED_TOPICS + 2), None]);
        assert_eq!(size(1, CACHE_LIFETIME), None);
    }
}
