//! The embedded broker as the backend.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use futures_util::future::BoxFuture;
use weir_broker::{Broker, BrokerError, DeliveryState, MAX_QUARANTINE_PAGE, PolicyScope, Retention};
use weir_filter::PauseStatus;
use weir_inspect::{
    BacklogAnalysis, ConsumerStats, Decision, Diagnosis, Inspector, NoRetention, Positions, Replay, Start,
    SubscriptionRoles, SubscriptionStats, TopicStats,
};
use weir_listing::{AcceptedQuery, ListResponse, Listing};
use weir_pipeline::{SchemaSource, SubscriptionFilterStats};
use weir_plan::{Cluster, PlanResult, Quarantined, Reply};
use weir_pulsar_gateway::Gateway;
use weir_types::access::Permission;
use weir_types::{Mode, NamespaceName, Position, SeekTo, TopicName};

use super::{Backend, Findings, Totals};
use crate::http::errors::{ApiError, ApiResult};
use crate::weir::quarantine::{MessageId, Quarantine, topic_of_message};

/// The name of the only bundle of a namespace.
const BUNDLE: &str = "0x00000000_0xffffffff";

pub(super) struct EmbeddedBackend {
    pub(super) broker: Arc<Broker>,
    pub(super) listing: Arc<Listing>,
    pub(super) retention: Retention,
}

fn subscription_stats(stats: weir_broker::SubscriptionStats) -> SubscriptionStats {
    let consumer = |stats: weir_broker::ConsumerStats| ConsumerStats {
        name: stats.consumer_name,
        address: Some(stats.origin.address),
        client_version: Some(stats.origin.client_version),
        connected_since: Some(stats.connected_since),
        unacknowledged: stats.unacked_messages,
        properties: stats.metadata,
        is_blocked: false,
    };
    SubscriptionStats {
        backlog: stats.msg_backlog,
        kind: Some(stats.kind.to_owned()),
        is_durable: stats.durable,
        properties: stats.subscription_properties,
        consumers: stats.consumers.into_iter().map(consumer).collect(),
        is_blocked: false,
        acknowledged_ranges: stats.non_contiguous_deleted_messages_ranges,
        quarantined: Some(stats.filter.quarantined_now),
        paused: stats.paused.map(|paused| PauseStatus::new(paused.code, paused.reason)),
    }
}

impl Cluster for EmbeddedBackend {
    fn is_granted<'a>(&'a self, role: &'a str, permission: &'a Permission) -> Reply<'a, bool> {
        Box::pin(async move { Ok(self.broker.is_granted(role, permission)) })
    }

    fn namespaces<'a>(&'a self, tenant: Option<&'a str>) -> Reply<'a, Vec<NamespaceName>> {
        Box::pin(async move {
            let mut namespaces = Vec::new();
            for name in
                self.broker.tenants().iter().filter(|name| tenant.is_none_or(|tenant| tenant == *name))
            {
                namespaces.extend(self.broker.namespaces(name)?);
            }
            Ok(namespaces)
        })
    }

    fn all_topics(&self, namespace: NamespaceName, mode: Mode) -> BoxFuture<'_, PlanResult<ListResponse>> {
        Box::pin(async move { Ok(self.listing.all(namespace, mode).await?) })
    }

    fn list(&self, query: AcceptedQuery) -> BoxFuture<'_, PlanResult<ListResponse>> {
        Box::pin(async move { Ok(self.listing.prepare(self.listing.index(), query).await?.finish().await?) })
    }

    fn known_topics(&self) -> Vec<TopicName> {
        self.broker.topic_names()
    }

    fn partition_count<'a>(&'a self, topic: &'a TopicName) -> Reply<'a, Option<u32>> {
        Box::pin(async move { Ok(self.broker.partitions(topic, false)?) })
    }

    fn stats<'a>(&'a self, topic: &'a TopicName) -> Reply<'a, TopicStats> {
        Box::pin(async move {
            let all = self.broker.topic(topic, false).await?.stats().await?.subscriptions.into_iter();
            Ok(TopicStats {
                subscriptions: all.map(|(name, stats)| (name, subscription_stats(stats))).collect(),
            })
        })
    }

    fn positions<'a>(&'a self, topic: &'a TopicName, subscriptions: &'a [String]) -> Reply<'a, Positions> {
        Box::pin(async move {
            let topic = self.broker.topic(topic, false).await?;
            let mut positions = Positions {
                ends: topic.ledger_ends().await?,
                floor: topic.floor(),
                backlogs: BTreeMap::new(),
                acknowledged: BTreeMap::new(),
                compacted_before: None,
            };
            for name in subscriptions {
                let start = match topic.peek(name, 1).await {
                    Err(BrokerError::SubscriptionNotFound(_)) => continue,
                    Err(BrokerError::MessageNotFound(_)) => positions.next_from(Position::MAX),
                    entry => entry?.0,
                };
                positions.backlogs.insert(name.clone(), start);
                positions.acknowledged.insert(name.clone(), topic.acknowledged(name)?);
            }
            Ok(positions)
        })
    }

    fn seek<'a>(&'a self, topic: &'a TopicName, subscription: &'a str, to: SeekTo) -> Reply<'a, ()> {
        Box::pin(async move { Ok(self.broker.topic(topic, false).await?.seek(subscription, to).await?) })
    }

    fn quarantined<'a>(&'a self, topic: &'a TopicName, subscription: &'a str) -> Reply<'a, Vec<Quarantined>> {
        Box::pin(async move {
            let mut all = Vec::new();
            for partition in self.partitions(topic).await? {
                let (stored, mut after) = (self.broker.topic(&partition, false).await?, None);
                while stored.subscriptions().iter().any(|it| it == subscription) {
                    let rows = stored.quarantined(subscription, after, MAX_QUARANTINE_PAGE).await?;
                    let Some(last) = rows.last() else { break };
                    after = Some(last.location);
                    all.extend(rows.iter().map(|row| Quarantined {
                        partition: partition.clone(),
                        origin: (row.location.position, Some(row.location.index)),
                        letter: None,
                    }));
                }
            }
            Ok(all)
        })
    }

    fn missing_retention<'a>(&'a self, topic: &'a TopicName) -> BoxFuture<'a, Option<NoRetention>> {
        Box::pin(async move {
            let Retention { size, time, .. } =
                self.retention.with_overrides(self.broker.topic_rule(topic).retention);
            let own = self.broker.topic_policy(&PolicyScope::Topic(topic.clone()));
            match own.ok().and_then(|policy| policy.retention) {
                _ if size != Some(0) && time != Some(Duration::ZERO) => None,
                Some(_) => Some(NoRetention::Topic(topic.clone())),
                None => Some(NoRetention::Namespace(topic.namespace())),
            }
        })
    }

    fn replay<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: Option<&'a str>,
        start: Start,
    ) -> Reply<'a, Replay> {
        Box::pin(async move {
            let from = match start {
                Start::At(position) => SeekTo::Position(position),
                Start::Since(millis) => SeekTo::PublishTime(millis),
            };
            Ok(self.broker.topic(topic, false).await?.replay(subscription.map(str::to_owned), from).await?)
        })
    }

    fn schema_source(&self) -> Arc<dyn SchemaSource> {
        self.broker.schema_source()
    }

    fn roles<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        _: bool,
    ) -> Reply<'a, SubscriptionRoles> {
        Box::pin(async move { Ok(self.broker.topic(topic, false).await?.roles(subscription).await?) })
    }

    fn served_topics(&self) -> Vec<TopicName> {
        super::served_topics(self)
    }

    fn gateway(&self) -> Option<&Gateway> {
        None
    }
}

impl Backend for EmbeddedBackend {
    fn embedded(&self) -> Option<&Arc<Broker>> {
        Some(&self.broker)
    }

    fn inspector(&self) -> &Inspector {
        self.broker.inspector()
    }

    fn tenants(&self) -> Reply<'_, Vec<String>> {
        Box::pin(async move { Ok(self.broker.tenants()) })
    }

    fn check_bundle(&self, namespace: &NamespaceName, bundle: &str) -> ApiResult<()> {
        if bundle.trim() == BUNDLE {
            return Ok(());
        }
        let reason = format!("{namespace} has no bundle {bundle:?}; its only bundle is {BUNDLE}");
        Err(ApiError::new(StatusCode::PRECONDITION_FAILED, reason))
    }

    fn analyze_backlog<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        from: Option<Position>,
    ) -> Reply<'a, BacklogAnalysis> {
        Box::pin(async move {
            Ok(self.broker.topic(topic, false).await?.analyze_backlog(subscription, from).await?)
        })
    }

    fn delete_subscription<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        force: bool,
    ) -> Reply<'a, ()> {
        Box::pin(async move {
            Ok(self.broker.topic(topic, false).await?.delete_subscription(subscription, force).await?)
        })
    }

    fn assign_role<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        role: &'a str,
    ) -> Reply<'a, ()> {
        Box::pin(
            async move { Ok(self.broker.topic(topic, false).await?.assign_role(subscription, role).await?) },
        )
    }

    fn quarantine(&self) -> &dyn Quarantine {
        &self.broker
    }

    fn diagnose<'a>(
        &'a self,
        topic: &'a TopicName,
        subscription: &'a str,
        message: &'a MessageId,
        reevaluate: bool,
    ) -> BoxFuture<'a, ApiResult<(TopicName, Position, Diagnosis)>> {
        Box::pin(async move {
            let topic = topic_of_message(&self.broker, topic, message).await?;
            let found = topic.diagnose(subscription, message.position, message.index).await?;
            let (position, index) = (found.location.position, Some(found.location.index));
            let reevaluation = match reevaluate {
                true => Some(topic.reevaluate(subscription, position, index).await?),
                false => None,
            };
            let reason = match (&found.state, found.decisions.first().map(Decision::decider)) {
                (DeliveryState::Rejected, Some(class)) => format!("was rejected by {class}"),
                (DeliveryState::Discarded, Some(class)) => {
                    format!("was discarded, because {class} failed on it")
                }
                (state, _) => state.to_string(),
            };
            let diagnosis = Diagnosis {
                index: index.filter(|_| found.messages > 1).or(message.index),
                state: found.state.as_str(),
                reason,
                is_stored: found.entry.is_some(),
                filters: found.filters,
                decisions: found.decisions,
                oldest_decision_at: found.oldest_decision_at,
                reevaluation,
            };
            Ok((topic.name().clone(), position, diagnosis))
        })
    }

    fn visit_subscriptions(&self, visit: &mut dyn FnMut(&TopicName, &str, Findings)) {
        self.broker.visit_subscriptions(|topic, name, paused, quarantined, warning| {
            let warning = warning.map(str::to_owned);
            visit(topic, name, Findings { paused, warning, quarantined, ..Findings::default() });
        });
    }

    fn totals(&self) -> Totals {
        Totals { broker: self.broker.metrics(), ..Totals::default() }
    }

    fn filter_stats(&self) -> Vec<SubscriptionFilterStats> {
        self.broker.filter_stats()
    }
}
