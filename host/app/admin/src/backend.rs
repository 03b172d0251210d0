//! The topics that weir's own routes work on: those of the embedded broker, or of the cluster behind a gateway.

mod embedded;
mod gateway;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use weir_broker::{Broker, BrokerMetrics, Retention};
use weir_filter::PauseStatus;
use weir_inspect::{BacklogAnalysis, Diagnosis, Inspector};
use weir_listing::Listing;
use weir_pipeline::SubscriptionFilterStats;
use weir_plan::{Cluster, Reply};
use weir_pulsar_gateway::Gateway;
use weir_types::{NamespaceName, Position, TopicName};

use crate::http::errors::ApiResult;
use crate::weir::quarantine::{MessageId, Quarantine};

/// The mode in which Pulsar clients are served.
pub struct PulsarBackend(pub(crate) Arc<dyn Backend>);

impl PulsarBackend {
    /// The embedded broker, whose topics are in the index of `listing`. `retention` is its default.
    pub fn embedded(broker: Arc<Broker>, listing: Arc<Listing>, retention: Retention) -> Self {
        Self(Arc::new(embedded::EmbeddedBackend { broker, listing, retention }))
    }

    /// The cluster behind a gateway.
    pub fn gateway(gateway: Arc<Gateway>) -> Self {
        Self(Arc::new(gateway::GatewayBackend(gateway)))
    }
}

/// Everything that differs between the modes. Except where noted, a topic is a non-partitioned topic or one partition.
///
/// The futures are boxed by hand. Under the lifetime bounds of `async_trait`, the compiler proves again for each method that
/// the whole broker is `Send`, which takes minutes.
pub(crate) trait Backend: Cluster {
    /// Returns the embedded broker. Pulsar's own admin API needs it.
    fn embedded(&self) -> Option<&Arc<Broker>>;

    /// Returns the decision logs and traces.
    fn inspector(&self) -> &Inspector;

    fn tenants(&self) -> Reply<'_, Vec<String>>;

    /// Checks that the topics of a bundle are all the topics of its namespace.
    fn check_bundle(&self, namespace: &NamespaceName, bundle: &str) -> ApiResult<()>;

    /// Evaluates the backlog of a subscription as a dry run.
    fn analyze_backlog<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        from: Option<Position>,
    ) -> Reply<'a, BacklogAnalysis>;

    fn delete_subscription<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        force: bool,
    ) -> Reply<'a, ()>;

    /// Records the role that a subscription serves.
    fn assign_role<'a>(&'a self, topic: &'a TopicName, subscription: &'a str, role: &'a str)
    -> Reply<'a, ()>;

    fn quarantine(&self) -> &dyn Quarantine;

    /// Diagnoses a message of a topic, which may be partitioned. Returns it with its partition and stored position.
    fn diagnose<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        message: &'a MessageId,
        reevaluate: bool,
    ) -> BoxFuture<'a, ApiResult<(TopicName, Position, Diagnosis)>>;

    /// Calls `visit` with the subscriptions that this instance serves. Blocks briefly.
    fn visit_subscriptions(&self, visit: &mut dyn FnMut(&TopicName, &str, Findings));

    /// Returns the totals for `/metrics`. Blocks briefly.
    fn totals(&self) -> Totals;

    /// Returns the statistics of the filtered subscriptions, sorted by name. Blocks briefly.
    fn filter_stats(&self) -> Vec<SubscriptionFilterStats>;
}

fn served_topics(backend: &dyn Backend) -> Vec<TopicName> {
    let mut topics = Vec::new();
    backend.visit_subscriptions(&mut |topic, _, _| topics.push(topic.base()));
    topics
}

/// What needs attention on a subscription.
#[derive(Default, PartialEq)]
pub(crate) struct Findings {
    pub(crate) paused: Option<PauseStatus>,
    pub(crate) warning: Option<String>,
    pub(crate) quarantined: u64,
    pub(crate) skipped: u64,
}

/// Every mode reports all totals, with zero for what it does not have.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) broker: BrokerMetrics,
    pub(crate) properties_age: Duration,
    pub(crate) buffered_bytes: u64,
    pub(crate) dead_letters: u64,
}
