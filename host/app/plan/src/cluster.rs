//! What planning needs of the topics, in either mode.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use weir_inspect::{NoRetention, Positions, Replay, Start, SubscriptionRoles, ToolError, TopicStats};
use weir_listing::{AcceptedQuery, ListResponse};
use weir_pipeline::SchemaSource;
use weir_pulsar_gateway::{Gateway, Origin};
use weir_rocketmq::sample::Sample;
use weir_types::access::Permission;
use weir_types::{MessagePosition, Mode, NamespaceName, Position, SeekTo, TopicName};

use crate::error::{PlanError, PlanResult};

/// A quarantined message.
#[derive(Clone)]
pub struct Quarantined {
    /// Its partition.
    pub partition: TopicName,
    /// Its entry, and its index unless that is the whole entry.
    pub origin: Origin,
    /// On a gateway, the position of one of its dead letters.
    pub letter: Option<Position>,
}

impl Quarantined {
    pub(crate) fn first_message(&self) -> MessagePosition {
        MessagePosition { position: self.origin.0, index: self.origin.1.unwrap_or(0) }
    }
}

/// The answer to a request to a [`Cluster`].
pub type Reply<'a, T> = BoxFuture<'a, Result<T, ToolError>>;

/// The embedded broker, or the Pulsar cluster behind a gateway. Except where noted, a topic is a non-partitioned topic or
/// one partition.
pub trait Cluster: Send + Sync {
    /// Returns whether a role that is not a superuser has a permission.
    fn is_granted<'a>(&'a self, role: &'a str, permission: &'a Permission) -> Reply<'a, bool>;

    /// Returns the namespaces of a tenant, or of all tenants.
    fn namespaces<'a>(&'a self, tenant: Option<&'a str>) -> Reply<'a, Vec<NamespaceName>>;

    /// Lists topics without the lister, including system topics.
    fn all_topics(&self, namespace: NamespaceName, mode: Mode) -> BoxFuture<'_, PlanResult<ListResponse>>;

    /// Lists topics through the lister.
    fn list(&self, query: AcceptedQuery) -> BoxFuture<'_, PlanResult<ListResponse>>;

    /// Returns the topics that are known without a request, on which two patterns must not overlap.
    fn known_topics(&self) -> Vec<TopicName>;

    /// Returns the number of partitions, or `None` if the name is not that of a partitioned topic.
    fn partition_count<'a>(&'a self, topic: &'a TopicName) -> Reply<'a, Option<u32>>;

    /// Returns the statistics, with the reasons for paused subscriptions.
    fn stats<'a>(&'a self, topic: &'a TopicName) -> Reply<'a, TopicStats>;

    /// Returns the ledgers, and the backlogs of those `subscriptions` that exist.
    fn positions<'a>(&'a self, topic: &'a TopicName, subscriptions: &'a [String]) -> Reply<'a, Positions>;

    /// Moves a subscription, which disconnects its consumers.
    fn seek<'a>(&'a self, topic: &'a TopicName, subscription: &'a str, to: SeekTo) -> Reply<'a, ()>;

    /// Returns all quarantined messages of a subscription. The topic may be partitioned.
    fn quarantined<'a>(&'a self, topic: &'a TopicName, subscription: &'a str) -> Reply<'a, Vec<Quarantined>>;

    /// Returns where a base topic is known to lack retention.
    fn missing_retention<'a>(&'a self, topic: &'a TopicName) -> BoxFuture<'a, Option<NoRetention>>;

    /// Opens the stored messages. Filters see `subscription` and its properties.
    fn replay<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: Option<&'a str>,
        start: Start,
    ) -> Reply<'a, Replay>;

    /// Returns the schemas of one topic, as filters see them.
    fn schema_source(&self) -> Arc<dyn SchemaSource>;

    /// Returns the roles that use a subscription. Reading the recorded one can cost a request.
    fn roles<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        with_record: bool,
    ) -> Reply<'a, SubscriptionRoles>;

    /// Returns the base topic of each subscription that this instance serves. Blocks briefly.
    fn served_topics(&self) -> Vec<TopicName>;

    /// Returns the gateway, unless the broker is embedded.
    fn gateway(&self) -> Option<&Gateway>;

    /// Returns the partitions of a partitioned topic, or else the name itself, which need not exist.
    fn partitions<'a>(&'a self, topic: &'a TopicName) -> Reply<'a, Vec<TopicName>> {
        Box::pin(async move {
            Ok(match self.partition_count(topic).await? {
                None => vec![topic.clone()],
                Some(count) => (0..count).map(|index| topic.with_partition(index)).collect(),
            })
        })
    }
}

/// The embedded RocketMQ broker, or those behind a gateway.
pub trait Groups: Send + Sync {
    /// Returns the store time of the oldest message that a group has not consumed, if there is one.
    fn backlog_time(
        self: Arc<Self>,
        topic: String,
        group: String,
    ) -> BoxFuture<'static, PlanResult<Option<u64>>>;

    /// Returns the last `count` messages of a topic, as a group would get them.
    fn recent(
        self: Arc<Self>,
        topic: String,
        group: String,
        count: usize,
    ) -> BoxFuture<'static, PlanResult<Sample>>;
}

impl Groups for weir_rocketmq::gateway::Sampler {
    fn backlog_time(
        self: Arc<Self>,
        topic: String,
        group: String,
    ) -> BoxFuture<'static, PlanResult<Option<u64>>> {
        Box::pin(async move {
            Self::backlog_time(&self, &topic, &group)
                .await
                .map_err(|error| ToolError::Cluster(error.to_string()).into())
        })
    }

    fn recent(
        self: Arc<Self>,
        topic: String,
        group: String,
        count: usize,
    ) -> BoxFuture<'static, PlanResult<Sample>> {
        Box::pin(async move {
            self.sample(&topic, &group, count)
                .await
                .map_err(|error| ToolError::Cluster(error.to_string()).into())
        })
    }
}

impl Groups for weir_rocketmq::server::Service {
    fn backlog_time(
        self: Arc<Self>,
        topic: String,
        group: String,
    ) -> BoxFuture<'static, PlanResult<Option<u64>>> {
        let time = tokio::task::spawn_blocking(move || Self::backlog_time(&self, &topic, &group));
        Box::pin(async move { Ok(time.await.map_err(PlanError::internal)??) })
    }

    fn recent(
        self: Arc<Self>,
        topic: String,
        group: String,
        count: usize,
    ) -> BoxFuture<'static, PlanResult<Sample>> {
        let sample = tokio::task::spawn_blocking(move || self.sample(&topic, &group, count));
        Box::pin(async move { Ok(sample.await.map_err(PlanError::internal)??) })
    }
}
