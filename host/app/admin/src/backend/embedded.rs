//! The embedded broker as the backend.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use axum::http::StatusCode;
use serde_json::{Value, json};
use weir_broker::usage::BrokerUsage;
use weir_broker::{Broker, BrokerError, Measured};
use weir_filter::Binding;
use weir_inspect::{BacklogAnalysis, Diagnosis, Inspector, Replay, Start};
use weir_listing::{AcceptedQuery, ListResponse, Listing};
use weir_model::GatewayDetails;
use weir_pipeline::{SchemaSource, SubscriptionFilterStats};
use weir_types::access::Permission;
use weir_types::{Mode, NamespaceName, Position, SeekTo, TopicName};

use super::{Backend, Findings, TopicActivity, TopicDetails, Totals};
use crate::Shared;
use crate::errors::{ApiError, ApiResult};
use crate::lookup::partition_names;
use crate::quarantine::{MessageId, Quarantine, topic_of_message};

/// The name of the only bundle of a namespace.
const BUNDLE: &str = "0x00000000_0xffffffff";

pub(super) struct EmbeddedBackend {
    pub(super) broker: Arc<Broker>,
    pub(super) listing: Arc<Listing>,
}

#[async_trait]
impl Backend for EmbeddedBackend {
    fn mode(&self) -> &'static str {
        "embedded"
    }

    fn embedded(&self) -> Option<&Arc<Broker>> {
        Some(&self.broker)
    }

    fn inspector(&self) -> &Inspector {
        self.broker.inspector()
    }

    async fn unready_reason(&self) -> Option<String> {
        None
    }

    async fn gateway_status(&self) -> Option<GatewayDetails> {
        None
    }

    async fn is_granted(&self, role: &str, permission: &Permission) -> Result<bool, BrokerError> {
        Ok(self.broker.is_granted(role, permission))
    }

    async fn tenants(&self) -> Result<Vec<String>, BrokerError> {
        Ok(self.broker.tenants())
    }

    async fn namespaces(&self, tenant: Option<&str>) -> Result<Vec<NamespaceName>, BrokerError> {
        let mut namespaces = Vec::new();
        for name in self.broker.tenants().iter().filter(|name| tenant.is_none_or(|tenant| tenant == *name)) {
            namespaces.extend(self.broker.namespaces(name)?);
        }
        Ok(namespaces)
    }

    fn lacks_namespace(&self, namespace: &NamespaceName) -> bool {
        !self.broker.has_namespace(namespace)
    }

    fn check_bundle(&self, namespace: &NamespaceName, bundle: &str) -> ApiResult<()> {
        if bundle.trim() == BUNDLE {
            return Ok(());
        }
        let reason = format!("{namespace} has no bundle {bundle:?}; its only bundle is {BUNDLE}");
        Err(ApiError::new(StatusCode::PRECONDITION_FAILED, reason))
    }

    async fn list(&self, query: AcceptedQuery) -> ApiResult<ListResponse> {
        Ok(self.listing.prepare(self.listing.index(), query).await?.finish().await?)
    }

    async fn all_topics(&self, namespace: NamespaceName, mode: Mode) -> ApiResult<ListResponse> {
        Ok(self.listing.all(namespace, mode).await?)
    }

    fn known_topics(&self) -> Vec<TopicName> {
        self.broker.topic_names()
    }

    async fn topic_details(&self, topic: &TopicName) -> Option<TopicDetails> {
        let info = self.broker.info(topic)?;
        let activity = activity(&self.broker, topic, info.partitions).await;
        Some(TopicDetails { properties: info.properties, activity })
    }

    async fn partition_count(&self, topic: &TopicName) -> Result<Option<u32>, BrokerError> {
        self.broker.partitions(topic, false)
    }

    async fn stats(&self, topic: &TopicName) -> Result<Value, BrokerError> {
        Ok(json!(self.broker.topic(topic, false).await?.stats().await?))
    }

    async fn ledger_ends(&self, topic: &TopicName) -> Result<Vec<Position>, BrokerError> {
        self.broker.topic(topic, false).await?.ledger_ends().await
    }

    async fn replay(
        &self,
        topic: &TopicName,
        subscription: Option<&str>,
        start: Start,
    ) -> Result<Replay, BrokerError> {
        let from = match start {
            Start::At(position) => SeekTo::Position(position),
            Start::Since(millis) => SeekTo::PublishTime(millis),
        };
        self.broker.topic(topic, false).await?.replay(subscription.map(str::to_owned), from).await
    }

    fn schema_source(&self) -> Arc<dyn SchemaSource> {
        self.broker.schema_source()
    }

    async fn first_unacknowledged(
        &self,
        topic: &TopicName,
        subscription: &str,
    ) -> Result<Option<Position>, BrokerError> {
        match self.broker.topic(topic, false).await?.peek(subscription, 1).await {
            Err(BrokerError::MessageNotFound(_) | BrokerError::SubscriptionNotFound(_)) => Ok(None),
            entry => Ok(Some(entry?.0)),
        }
    }

    async fn analyze_backlog(
        &self,
        topic: &TopicName,
        subscription: &str,
        from: Option<Position>,
    ) -> Result<BacklogAnalysis, BrokerError> {
        self.broker.topic(topic, false).await?.analyze_backlog(subscription, from).await
    }

    async fn seek(&self, topic: &TopicName, subscription: &str, to: SeekTo) -> Result<(), BrokerError> {
        self.broker.topic(topic, false).await?.seek(subscription, to).await
    }

    async fn delete_subscription(
        &self,
        topic: &TopicName,
        subscription: &str,
        force: bool,
    ) -> Result<(), BrokerError> {
        self.broker.topic(topic, false).await?.delete_subscription(subscription, force).await
    }

    async fn assign_role(
        &self,
        topic: &TopicName,
        subscription: &str,
        role: &str,
    ) -> Result<(), BrokerError> {
        self.broker.topic(topic, false).await?.assign_role(subscription, role).await
    }

    async fn binding_warnings(&self, _: &Shared, _: &Binding) -> ApiResult<Vec<String>> {
        Ok(Vec::new())
    }

    fn quarantine(&self) -> &dyn Quarantine {
        &self.broker
    }

    async fn diagnose(
        &self,
        topic: &TopicName,
        subscription: &str,
        message: &MessageId,
        reevaluate: bool,
    ) -> ApiResult<(TopicName, Position, Diagnosis)> {
        let topic = topic_of_message(&self.broker, topic, message).await?;
        let found = topic.diagnose(subscription, message.position, message.index).await?;
        let (position, index) = (found.location.position, Some(found.location.index));
        let reevaluation = match reevaluate {
            true => Some(topic.reevaluate(subscription, position, index).await?),
            false => None,
        };
        let diagnosis = Diagnosis {
            index: index.filter(|_| found.messages > 1).or(message.index),
            state: found.state.as_str(),
            reason: found.state.to_string(),
            is_stored: found.entry.is_some(),
            filters: found.filters,
            decisions: found.decisions,
            oldest_decision_at: found.oldest_decision_at,
            reevaluation,
        };
        Ok((topic.name().clone(), position, diagnosis))
    }

    fn visit_subscriptions(&self, visit: &mut dyn FnMut(&TopicName, &str, Findings)) {
        self.broker.visit_subscriptions(&mut |topic: &TopicName, name: &str, paused, quarantined| {
            visit(topic, name, Findings { paused, quarantined, ..Findings::default() });
        });
    }

    async fn usage(&self) -> Option<Measured<BrokerUsage>> {
        Some(self.broker.usage().await)
    }

    fn totals(&self) -> Totals {
        Totals { broker: self.broker.metrics(), ..Totals::default() }
    }

    fn filter_stats(&self) -> Vec<SubscriptionFilterStats> {
        self.broker.filter_stats()
    }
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
