//! Warnings that name a broker setting: for a new binding, and for the subscriptions in the status.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use tokio::time::Instant;
use weir_inspect::{NoRetention, SubscriptionStats, TopicStats};
use weir_model::{GatewayStatus, GatewaySubscription};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;

use crate::Gateway;
use crate::cluster::broker_settings::{
    self, INDEX_ACKS, PERSISTED_RANGES, Settings, UNACKED_PER_CONSUMER, UNACKED_PER_SUBSCRIPTION,
};
use crate::cluster::policies::BrokerConfiguration;
use crate::cluster::rest::Rest;
use crate::cluster::side_connection::SideConnection;
use crate::cluster::{index_acks, until};
use crate::delivery::{advice, dead_letter};

/// Time allowed for each round of requests. A binding takes two, and the command line waits for it.
const ADVICE_TIMEOUT: Duration = Duration::from_millis(2500);

/// Maximum number of subscriptions whose statistics are read for the status.
const MAX_EXAMINED: usize = 32;

/// Time for which the status reuses what it has read.
const FINDINGS_LIFETIME: Duration = Duration::from_secs(2);

/// The broker limits that subscriptions have reached.
#[derive(Default)]
pub(crate) struct ReachedLimits {
    expiry: Mutex<Option<Instant>>,
    /// By topic and subscription.
    warnings: Mutex<HashMap<(String, String), Vec<String>>>,
}

impl Gateway {
    /// Returns the settings that can stop a filtered consumer of a topic, or of any, each with its remedy.
    pub async fn delivery_warnings(&self, topic: Option<&TopicName>) -> Vec<String> {
        let policies = async { optional(self.rest.policies(&topic?.namespace())).await };
        let ((mut configuration, version), policies) = join(self.broker_facts(), policies).await;
        if let Some(topic) = topic
            && configuration.is_empty()
            && let Ok(credentials) = self.cluster.own_credentials().await
            && let Some(is_on) =
                optional(index_acks::are_applied(&self.cluster, &credentials, topic, "check")).await
        {
            configuration.set(INDEX_ACKS, &is_on);
        }
        let policies = policies.unwrap_or_default();
        for (key, limit) in [
            (UNACKED_PER_CONSUMER, policies.max_unacked_messages_per_consumer),
            (UNACKED_PER_SUBSCRIPTION, policies.max_unacked_messages_per_subscription),
        ] {
            if let Some(limit @ 0..) = limit {
                configuration.set(key, &limit);
            }
        }
        let warnings = broker_settings::warnings(&configuration, &version);
        warnings.iter().filter(|warning| warning.can_stall).map(ToString::to_string).collect()
    }

    /// Returns where a topic lacks retention, if the cluster says so.
    pub async fn missing_retention(&self, topic: &TopicName) -> Option<NoRetention> {
        self.rest.topic_without_retention(topic).await
    }

    /// Returns why the cluster's admin API cannot be used at the moment.
    pub async fn admin_outage(&self) -> Option<String> {
        let answer =
            until(Instant::now() + ADVICE_TIMEOUT, self.rest.get_path::<IgnoredAny>("clusters", None)).await;
        answer.err().filter(Rest::is_outage).map(|error| error.text)
    }

    /// Returns the [status](Self::status), with the warnings that depend on the cluster.
    pub async fn status_with_advice(&self) -> GatewayStatus {
        self.examine_subscriptions().await;
        let mut status = self.status();
        for details in &mut status.subscriptions {
            let key = (details.topic.clone(), details.subscription.clone());
            let mut all = self.reached_limits.warnings.lock().get(&key).cloned().unwrap_or_default();
            all.extend(
                TopicName::new(&key.0).ok().and_then(|topic| dead_letter::warning(self, &topic, &key.1)),
            );
            all.extend(details.warning.take());
            details.warning = advice::join(all);
        }
        status
    }

    /// Returns a broker's configuration and its version. Each is empty if it cannot be read.
    pub(crate) async fn broker_facts(&self) -> (BrokerConfiguration, String) {
        let configuration = self.rest.broker_configuration();
        let version = async {
            let credentials = self.cluster.own_credentials().await?;
            Ok(SideConnection::to_any(&self.cluster, &credentials).await?.server_version)
        };
        let (configuration, version) = join(optional(configuration), optional(version)).await;
        (configuration.unwrap_or_default(), version.unwrap_or_default())
    }

    /// Reads the statistics of the connected subscriptions that have rejected the most messages.
    async fn examine_subscriptions(&self) {
        let now = Instant::now();
        match &mut *self.reached_limits.expiry.lock() {
            Some(expiry) if now < *expiry => return,
            expiry => *expiry = Some(now + FINDINGS_LIFETIME),
        }
        let mut examined = Vec::from_iter(self.subscriptions.all().iter().map(|it| it.status()));
        examined.retain(|summary| self.has_admin_url && summary.consumers > 0 && summary.rejected > 0);
        examined.sort_by_key(|summary| Reverse(summary.rejected));
        examined.truncate(MAX_EXAMINED);
        let mut requests = Vec::new();
        for summary in &examined {
            requests.push(self.subscription_stats(summary));
        }
        let mut warnings = HashMap::new();
        if !requests.is_empty() {
            let ((configuration, version), stats) = join(self.broker_facts(), join_all(requests)).await;
            for (summary, stats) in examined.iter().zip(stats) {
                let found =
                    reached_limits(&stats.unwrap_or_default(), Settings::new(&configuration, &version));
                warnings.insert((summary.topic.clone(), summary.subscription.clone()), found);
            }
        }
        *self.reached_limits.warnings.lock() = warnings;
    }

    async fn subscription_stats(&self, summary: &GatewaySubscription) -> Option<SubscriptionStats> {
        let topic = TopicName::new(&summary.topic).ok()?;
        let mut stats = optional(self.rest.get::<TopicStats>(&topic, &["stats"])).await??;
        stats.subscriptions.remove(&summary.subscription)
    }
}

/// Ignores a failure, because bindings and the status must work without the cluster and without admin rights.
async fn optional<T>(request: impl Future<Output = Result<T, RequestError>>) -> Option<T> {
    until(Instant::now() + ADVICE_TIMEOUT, request).await.ok()
}

/// Describes the limits that a subscription has reached, according to Pulsar's statistics of it.
fn reached_limits(stats: &SubscriptionStats, settings: Settings<'_>) -> Vec<String> {
    let blocked = [
        (UNACKED_PER_CONSUMER, stats.consumers.iter().any(|consumer| consumer.is_blocked)),
        (UNACKED_PER_SUBSCRIPTION, stats.is_blocked),
    ];
    let other = if settings.has_index_acks() { String::new() } else { format!(", or set {INDEX_ACKS}=true") };
    let mut warnings = Vec::from_iter(blocked.iter().filter(|(_, is_blocked)| *is_blocked).map(|(key, _)| {
        format!(
            "the broker has stopped delivery at {key}, which also counts the rejected messages of unacknowledged \
             batches; raise that limit{other}"
        )
    }));
    let ranges = stats.acknowledged_ranges;
    if let Some(limit) = settings.persisted_ranges().filter(|limit| ranges >= (*limit).max(1)) {
        warnings.push(format!(
            "rejected and acknowledged entries form {ranges} ranges between unacknowledged ones, and the broker saves \
             {limit}, so acknowledged messages are delivered again if the topic moves; raise {PERSISTED_RANGES}, or \
             acknowledge sooner"
        ));
    }
    warnings
}
