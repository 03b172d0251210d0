//! The cluster behind a gateway as the backend.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use weir_broker::{Broker, BrokerMetrics};
use weir_inspect::{
    BacklogAnalysis, Diagnosis, Inspector, NoRetention, Positions, Replay, Start, SubscriptionRoles,
    TopicStats,
};
use weir_listing::{AcceptedQuery, ListResponse};
use weir_model::GatewaySubscription;
use weir_pipeline::{SchemaSource, SubscriptionFilterStats};
use weir_plan::{Cluster, PlanResult, Quarantined, Reply};
use weir_pulsar_gateway::Gateway;
use weir_types::access::Permission;
use weir_types::{Mode, NamespaceName, Position, SeekTo, TopicName};

use super::{Backend, Findings, Totals};
use crate::http::errors::{ApiError, ApiResult};
use crate::weir::quarantine::{MessageId, Quarantine};

pub(super) struct GatewayBackend(pub(super) Arc<Gateway>);

impl Cluster for GatewayBackend {
    fn is_granted<'a>(&'a self, role: &'a str, permission: &'a Permission) -> Reply<'a, bool> {
        Box::pin(async move {
            let mut grants = Vec::new();
            for scope in permission.scopes() {
                grants.push(self.0.grants(&scope).await?);
            }
            Ok(permission.is_granted(role, &grants))
        })
    }

    fn namespaces<'a>(&'a self, tenant: Option<&'a str>) -> Reply<'a, Vec<NamespaceName>> {
        Box::pin(async move { self.0.namespaces(tenant).await })
    }

    fn all_topics(&self, namespace: NamespaceName, mode: Mode) -> BoxFuture<'_, PlanResult<ListResponse>> {
        Box::pin(async move { Ok(self.0.all_topics(namespace, mode).await?) })
    }

    fn list(&self, query: AcceptedQuery) -> BoxFuture<'_, PlanResult<ListResponse>> {
        Box::pin(async move { Ok(Gateway::list(&self.0, query).await?) })
    }

    fn known_topics(&self) -> Vec<TopicName> {
        self.0.filtered_topics()
    }

    fn partition_count<'a>(&'a self, topic: &'a TopicName) -> Reply<'a, Option<u32>> {
        Box::pin(async move { self.0.partitions(topic).await })
    }

    fn stats<'a>(&'a self, topic: &'a TopicName) -> Reply<'a, TopicStats> {
        Box::pin(async move {
            let mut stats = self.0.stats(topic).await?;
            for (name, pause) in self.0.pauses(topic) {
                stats.subscriptions.entry(name).and_modify(|subscription| subscription.paused = Some(pause));
            }
            Ok(stats)
        })
    }

    fn positions<'a>(&'a self, topic: &'a TopicName, subscriptions: &'a [String]) -> Reply<'a, Positions> {
        Box::pin(self.0.positions(topic, subscriptions))
    }

    fn seek<'a>(&'a self, topic: &'a TopicName, subscription: &'a str, to: SeekTo) -> Reply<'a, ()> {
        Box::pin(async move { self.0.seek(topic, subscription, to).await })
    }

    fn quarantined<'a>(&'a self, topic: &'a TopicName, subscription: &'a str) -> Reply<'a, Vec<Quarantined>> {
        Box::pin(async move {
            let letters = self.0.dead_letters(topic, subscription).await?.into_iter();
            Ok(letters
                .map(|(partition, origin, letter)| Quarantined { partition, origin, letter: Some(letter) })
                .collect())
        })
    }

    fn missing_retention<'a>(&'a self, topic: &'a TopicName) -> BoxFuture<'a, Option<NoRetention>> {
        Box::pin(self.0.missing_retention(topic))
    }

    fn replay<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: Option<&'a str>,
        start: Start,
    ) -> Reply<'a, Replay> {
        Box::pin(async move { self.0.replay(topic, subscription, start).await })
    }

    fn schema_source(&self) -> Arc<dyn SchemaSource> {
        self.0.schema_source()
    }

    fn roles<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        with_record: bool,
    ) -> Reply<'a, SubscriptionRoles> {
        Box::pin(self.0.roles(topic, subscription, with_record))
    }

    fn served_topics(&self) -> Vec<TopicName> {
        super::served_topics(self)
    }

    fn gateway(&self) -> Option<&Gateway> {
        Some(&self.0)
    }
}

impl Backend for GatewayBackend {
    fn embedded(&self) -> Option<&Arc<Broker>> {
        None
    }

    fn inspector(&self) -> &Inspector {
        self.0.inspector()
    }

    fn tenants(&self) -> Reply<'_, Vec<String>> {
        Box::pin(async move { self.0.tenants().await })
    }

    fn check_bundle(&self, _: &NamespaceName, _: &str) -> ApiResult<()> {
        Err(ApiError::unsupported("a gateway cannot list one bundle; use the cluster's admin URL"))
    }

    fn analyze_backlog<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        from: Option<Position>,
    ) -> Reply<'a, BacklogAnalysis> {
        Box::pin(async move { self.0.analyze_backlog(topic, subscription, from).await })
    }

    fn delete_subscription<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        force: bool,
    ) -> Reply<'a, ()> {
        Box::pin(async move { self.0.delete_subscription(topic, subscription, force).await })
    }

    fn assign_role<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        role: &'a str,
    ) -> Reply<'a, ()> {
        Box::pin(async move { self.0.assign_role(topic, subscription, role).await })
    }

    fn quarantine(&self) -> &dyn Quarantine {
        &self.0
    }

    fn diagnose<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        message: &'a MessageId,
        reevaluate: bool,
    ) -> BoxFuture<'a, ApiResult<(TopicName, Position, Diagnosis)>> {
        Box::pin(async move {
            let (partition, position) = (message.topic_in_cluster(topic)?, message.position);
            let diagnosis =
                self.0.diagnose(&partition, subscription, (position, message.index), reevaluate).await;
            // For the name of a partitioned topic, the cluster says only that it does not exist.
            if diagnosis.is_err()
                && let Ok(count @ Some(_)) = self.0.partitions(topic).await
            {
                message.topic_among(topic, count)?;
            }
            Ok((partition, position, diagnosis?))
        })
    }

    fn visit_subscriptions(&self, visit: &mut dyn FnMut(&TopicName, &str, Findings)) {
        for served in self.0.status().subscriptions {
            let GatewaySubscription { topic, subscription, warning, skipped, .. } = served;
            let Ok(topic) = TopicName::new(&topic) else { continue };
            let paused = self.0.pause(&topic, &subscription);
            let findings = Findings { paused, warning, skipped, ..Findings::default() };
            visit(&topic, &subscription, findings);
        }
        // A measured quarantine is the same on every instance, so it is not a finding of this one.
        for ((topic, subscription), size) in self.0.quarantine_sizes() {
            if !size.is_measured {
                visit(&topic, &subscription, Findings { quarantined: size.messages, ..Findings::default() });
            }
        }
    }

    fn totals(&self) -> Totals {
        let status = self.0.status();
        let mut broker = BrokerMetrics {
            pending_delivery_bytes: status.held_bytes,
            skipped_messages: self.0.skipped_messages(),
            quarantined_messages: self.0.quarantine_sizes().values().map(|size| size.messages).sum(),
            ..BrokerMetrics::default()
        };
        for served in &status.subscriptions {
            broker.subscriptions += u64::from(served.consumers > 0);
            broker.consumers += served.consumers;
            let pause = TopicName::new(&served.topic)
                .ok()
                .and_then(|topic| self.0.pause(&topic, &served.subscription));
            broker.paused_subscriptions += u64::from(pause.is_some_and(|pause| pause.is_fault()));
            broker.withheld_messages += served.withheld;
        }
        Totals {
            broker,
            properties_age: self.0.properties_age(),
            buffered_bytes: status.buffered_bytes,
            dead_letters: self.0.quarantined_messages(),
        }
    }

    fn filter_stats(&self) -> Vec<SubscriptionFilterStats> {
        self.0.filter_stats()
    }
}
