//! The topics that weir's own routes work on: those of the embedded broker, or of the cluster behind a gateway.

mod embedded;
mod gateway;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::Serialize;
use weir_broker::usage::BrokerUsage;
use weir_broker::{Broker, BrokerMetrics, Measured, Retention};
use weir_filter::PauseStatus;
use weir_inspect::{BacklogAnalysis, Diagnosis, Inspector, ToolError};
use weir_listing::Listing;
use weir_model::GatewayStatus;
use weir_pipeline::SubscriptionFilterStats;
use weir_plan::Cluster;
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
    /// Returns `embedded` or `gateway`.
    fn mode(&self) -> &'static str;

    /// Returns the embedded broker. Pulsar's own admin API needs it.
    fn embedded(&self) -> Option<&Arc<Broker>>;

    /// Returns the decision logs and traces.
    fn inspector(&self) -> &Inspector;

    /// Returns why the topics cannot be served, apart from the state of the store.
    fn unready_reason(&self) -> BoxFuture<'_, Option<String>>;

    /// Returns the status of a gateway's brokers, connections and subscriptions.
    fn gateway_status(&self) -> BoxFuture<'_, Option<GatewayStatus>>;

    fn tenants(&self) -> BoxFuture<'_, Result<Vec<String>, ToolError>>;

    /// Returns whether a namespace is known not to exist. Otherwise its listing may still find that out.
    fn lacks_namespace(&self, namespace: &NamespaceName) -> bool;

    /// Checks that the topics of a bundle are all the topics of its namespace.
    fn check_bundle(&self, namespace: &NamespaceName, bundle: &str) -> ApiResult<()>;

    /// Returns what is known of a base topic without a request, and without loading it.
    fn topic_details<'a>(&'a self, topic: &'a TopicName) -> BoxFuture<'a, Option<TopicDetails>>;

    /// Evaluates the backlog of a subscription as a dry run.
    fn analyze_backlog<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        from: Option<Position>,
    ) -> BoxFuture<'a, Result<BacklogAnalysis, ToolError>>;

    fn delete_subscription<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        force: bool,
    ) -> BoxFuture<'a, Result<(), ToolError>>;

    /// Records the role that a subscription serves.
    fn assign_role<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        role: &'a str,
    ) -> BoxFuture<'a, Result<(), ToolError>>;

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

    /// Returns a recent measurement of backlog and storage, if they are known here.
    fn usage(&self) -> BoxFuture<'_, Option<Measured<BrokerUsage>>>;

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

pub(crate) struct TopicDetails {
    pub(crate) properties: BTreeMap<String, String>,
    /// `None` unless all partitions are loaded.
    pub(crate) activity: Option<TopicActivity>,
}

/// The statistics of a loaded topic.
#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct TopicActivity {
    /// Unacknowledged messages, summed over the subscriptions.
    backlog: u64,
    subscriptions: usize,
    /// Messages published per second.
    rate_in: f64,
    storage_bytes: u64,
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
