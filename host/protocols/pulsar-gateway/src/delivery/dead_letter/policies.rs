//! Topic policies that exempt a dead-letter topic from those of its namespace and broker, which would delete or
//! refuse its messages. A policy that an operator has set on the topic itself stays.
//!
//! Pulsar 3.0 writes all policies of a topic at once, from a cache that lags, so one change can erase another. Each is
//! therefore read back before the next. Another instance may be writing too, so passes repeat until one changes nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;

use crate::cluster::policies::{BrokerConfiguration, NamespacePolicies};
use crate::cluster::rest::Rest;
use crate::cluster::until;

/// Initial and maximum delay between two attempts for one topic.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// Interval at which a new policy is read back, and the time allowed for it to appear.
const READ_BACK_INTERVAL: Duration = Duration::from_millis(200);
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which a topic is remembered as exempt.
const MAX_AGE: Duration = Duration::from_secs(3600);

/// Maximum number of topics that are remembered. Further ones get a single attempt with each producer.
const MAX_TOPICS: usize = 10_000;

/// A policy that harms a quarantine while its value is positive.
pub(super) struct Policy {
    pub(super) title: &'static str,
    /// The resource below a topic that returns the topic's value.
    pub(super) resource: &'static str,
    /// The value in a namespace's policies.
    in_namespace: fn(&NamespacePolicies) -> Option<i64>,
    /// The broker's keys for the default.
    pub(super) in_broker: &'static [&'static str],
    kind: Kind,
}

/// Policies that can delete messages are always turned off, because the namespace may gain them at any time.
enum Kind {
    Expiry,
    /// A backlog quota of this type.
    Quota(&'static str),
    /// Is turned off only if it applies.
    Limit,
    /// The same, for a policy that is on or off.
    Flag,
}

pub(super) static POLICIES: [Policy; 8] = [
    Policy {
        title: "message TTL",
        resource: "messageTTL",
        in_namespace: |it| it.message_ttl_in_seconds,
        in_broker: &["ttlDurationDefaultInSeconds"],
        kind: Kind::Expiry,
    },
    Policy {
        title: "subscription expiry",
        resource: "subscriptionExpirationTime",
        in_namespace: |it| it.subscription_expiration_time_minutes,
        in_broker: &["subscriptionExpirationTimeMinutes"],
        kind: Kind::Expiry,
    },
    Policy {
        title: "backlog size quota",
        resource: "backlogQuotaMap",
        in_namespace: |it| Some(it.backlog_quota_map.destination_storage.as_ref()?.limit_size),
        in_broker: &["backlogQuotaDefaultLimitBytes", "backlogQuotaDefaultLimitGB"],
        kind: Kind::Quota("destination_storage"),
    },
    Policy {
        title: "backlog age quota",
        resource: "backlogQuotaMap",
        in_namespace: |it| Some(it.backlog_quota_map.message_age.as_ref()?.limit_time),
        in_broker: &["backlogQuotaDefaultLimitSecond"],
        kind: Kind::Quota("message_age"),
    },
    Policy {
        title: "producer limit",
        resource: "maxProducers",
        in_namespace: |it| it.max_producers_per_topic,
        in_broker: &["maxProducersPerTopic"],
        kind: Kind::Limit,
    },
    Policy {
        title: "consumer limit",
        resource: "maxConsumers",
        in_namespace: |it| it.max_consumers_per_topic,
        in_broker: &["maxConsumersPerTopic"],
        kind: Kind::Limit,
    },
    Policy {
        title: "subscription limit",
        resource: "maxSubscriptionsPerTopic",
        in_namespace: |it| it.max_subscriptions_per_topic,
        in_broker: &["maxSubscriptionsPerTopic"],
        kind: Kind::Limit,
    },
    // This matters only if a typed consumer has given the topic a schema.
    Policy {
        title: "schema enforcement",
        resource: "schemaValidationEnforced",
        in_namespace: |it| Some(it.schema_validation_enforced.into()),
        in_broker: &[],
        kind: Kind::Flag,
    },
];

/// The policies that the topics of a namespace inherit.
pub(super) struct Inherited {
    pub(super) namespace: NamespacePolicies,
    pub(super) broker: BrokerConfiguration,
}

impl Inherited {
    /// Fails unless the role is an admin of the tenant.
    pub(super) async fn fetch(rest: &Rest, topic: &TopicName) -> Result<Self, RequestError> {
        let namespace = rest.policies(&topic.namespace()).await?;
        let broker = match rest.broker_configuration().await {
            Ok(broker) => broker,
            Err(error) if Rest::is_outage(&error) && !Rest::is_unknown_route(&error) => return Err(error),
            Err(_needs_superuser) => BrokerConfiguration::default(),
        };
        Ok(Self { namespace, broker })
    }

    /// Returns the namespace's value or else the broker's, if it is positive.
    pub(super) fn positive(&self, in_namespace: Option<i64>, in_broker: &[&str]) -> Option<f64> {
        let positive = |number: f64| (number > 0.0).then_some(number);
        match in_namespace {
            Some(number) => positive(number as f64),
            None => in_broker.iter().find_map(|key| positive(self.broker.get(key)?)),
        }
    }

    pub(super) fn has(&self, policy: &Policy) -> bool {
        self.positive((policy.in_namespace)(&self.namespace), policy.in_broker).is_some()
    }
}

/// The topics that have a task, each with whether that uses a client's rights.
#[derive(Default)]
pub(super) struct Exemptions(Mutex<HashMap<(TopicName, bool), Arc<Task>>>);

#[derive(Default)]
struct Task {
    /// The signal to start over.
    outdated: Notify,
    /// Why the last pass failed.
    failure: Mutex<Option<String>>,
}

impl Exemptions {
    /// Exempts a topic in the background, unless that was done recently and `is_outdated` is false.
    pub(super) fn ensure(self: &Arc<Self>, rest: &Arc<Rest>, topic: &TopicName, is_outdated: bool) {
        let (key, mut topics) = ((topic.clone(), rest.is_for_client()), self.0.lock());
        match topics.get(&key) {
            Some(task) if is_outdated => return task.outdated.notify_one(),
            Some(_) => return,
            None => {}
        }
        let task = (topics.len() < MAX_TOPICS).then(|| Arc::clone(topics.entry(key.clone()).or_default()));
        let (this, rest) = (Arc::clone(self), Arc::clone(rest));
        tokio::spawn(async move {
            maintain(&rest, &key.0, task.as_deref()).await;
            if task.is_some() {
                this.0.lock().remove(&key);
            }
        });
    }

    /// Returns why a topic could not be exempted recently.
    pub(super) fn failure(&self, topic: &TopicName) -> Option<String> {
        let topics = self.0.lock();
        [false, true]
            .into_iter()
            .find_map(|is_client| topics.get(&(topic.clone(), is_client))?.failure.lock().clone())
    }
}

/// Exempts a topic, and repeats that after a change, an outage of the admin API or a signal.
async fn maintain(rest: &Rest, topic: &TopicName, task: Option<&Task>) {
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let Pass { is_settled, failure } =
            weir_tasks::contain_async("the setup of a dead-letter topic", exempt(rest, topic))
                .await
                .unwrap_or_else(|panic| Ok(Pass { is_settled: false, failure: Some(panic.to_string()) }))
                .unwrap_or_else(|error| Pass {
                    is_settled: !Rest::is_outage(&error),
                    failure: Some(error.text),
                });
        if let Some(error) = &failure {
            warn!(%topic, error,
                "cannot exempt the dead-letter topic from its namespace's policies, so its messages may expire");
        }
        let Some(task) = task else { return };
        *task.failure.lock() = failure;
        sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
        if is_settled && timeout(MAX_AGE, task.outdated.notified()).await.is_err() {
            return;
        }
    }
}

/// The result of trying all policies.
struct Pass {
    /// Whether another pass would find nothing to do.
    is_settled: bool,
    /// The last failure that matters.
    failure: Option<String>,
}

async fn exempt(rest: &Rest, topic: &TopicName) -> Result<Pass, RequestError> {
    let (inherited, mut pass) =
        (Inherited::fetch(rest, topic).await?, Pass { is_settled: true, failure: None });
    for policy in &POLICIES {
        let applies = inherited.has(policy);
        if !applies && matches!(policy.kind, Kind::Limit | Kind::Flag) {
            continue;
        }
        let result = policy.turn_off(rest, topic).await;
        if result.as_ref().is_err_and(Rest::is_unknown_route) {
            // This version lacks the route only if Pulsar still answers on others.
            Inherited::fetch(rest, topic).await?;
        }
        match result {
            Ok(is_changed) => pass.is_settled &= !is_changed,
            Err(error) if Rest::is_outage(&error) && !Rest::is_unknown_route(&error) => return Err(error),
            Err(error) if applies => {
                pass.failure = Some(format!("{} ({})", policy.cannot_be_turned_off(), error.text));
            }
            Err(error) => debug!(%topic, error = error.text, "cannot turn off a policy that does not apply"),
        }
    }
    Ok(pass)
}

impl Policy {
    /// Describes the problem of a quarantine that has to keep this policy, and the remedy.
    pub(super) fn cannot_be_turned_off(&self) -> String {
        let key = self.in_broker.first().map(|key| format!(" ({key})")).unwrap_or_default();
        format!(
            "the namespace's {}{key} applies to it, and the cluster cannot turn that off for one topic; turn it off \
             for the namespace, use Pulsar 4.2 or later with topicLevelPoliciesEnabled and systemTopicEnabled, or bind \
             with --on-failure pause",
            self.title
        )
    }

    /// Returns whether the topic has a value of its own.
    async fn is_set(&self, rest: &Rest, topic: &TopicName) -> Result<bool, RequestError> {
        let own: Value = rest.get(topic, &[self.resource]).await?.unwrap_or_default();
        Ok(match self.kind {
            Kind::Quota(kind) => own.get(kind).is_some(),
            Kind::Expiry | Kind::Limit => own.is_number(),
            Kind::Flag => own == true,
        })
    }

    /// Returns whether it has made a change that can be read back.
    async fn turn_off(&self, rest: &Rest, topic: &TopicName) -> Result<bool, RequestError> {
        if self.is_set(rest, topic).await? {
            return Ok(false);
        }
        let Self { resource, title, .. } = *self;
        let (resource, query, body) = match self.kind {
            Kind::Quota(kind) => {
                let unlimited = json!({ "limitSize": -1, "limitTime": -1, "policy": "producer_exception" });
                ("backlogQuota", Some(format!("backlogQuotaType={kind}")), Some(unlimited))
            }
            Kind::Expiry => (resource, Some(format!("{resource}=0")), None),
            Kind::Limit => (resource, None, Some(json!(0))),
            Kind::Flag => (resource, None, Some(json!(false))),
        };
        if !rest.change(Method::POST, topic, &[resource], query.as_deref(), body.as_ref()).await? {
            return Err(RequestError::not_allowed(format!("the cluster has no {title} for this topic")));
        }
        // A flag that is off looks like one that is not set. The only one comes last.
        if matches!(self.kind, Kind::Flag) {
            return Ok(false);
        }
        let read_back = async {
            while !self.is_set(rest, topic).await? {
                sleep(READ_BACK_INTERVAL).await;
            }
            Ok(true)
        };
        until(Instant::now() + READ_BACK_TIMEOUT, read_back).await
    }
}
