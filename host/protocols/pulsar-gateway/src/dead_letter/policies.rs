//! Topic policies that exempt a dead-letter topic from those of its namespace and broker, which would delete or
//! refuse its messages. A policy that an operator has set on the topic itself stays.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};
use weir_pulsar_common::RequestError;
use weir_types::TopicName;

use crate::rest::Rest;

/// Initial and maximum delay between two attempts for one topic.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// Time for which a topic is remembered as exempt.
const MAX_AGE: Duration = Duration::from_secs(3600);

/// Maximum number of topics that are remembered. Further ones get a single attempt with each producer.
const MAX_TOPICS: usize = 10_000;

/// A policy that harms a quarantine while its value is positive.
pub(super) struct Policy {
    pub(super) title: &'static str,
    /// The resource below a topic that returns the topic's value.
    pub(super) resource: &'static str,
    /// The JSON pointer to the value in a namespace's policies.
    pub(super) in_namespace: &'static str,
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
}

pub(super) static POLICIES: [Policy; 8] = [
    Policy {
        title: "message TTL",
        resource: "messageTTL",
        in_namespace: "/message_ttl_in_seconds",
        in_broker: &["ttlDurationDefaultInSeconds"],
        kind: Kind::Expiry,
    },
    Policy {
        title: "subscription expiry",
        resource: "subscriptionExpirationTime",
        in_namespace: "/subscription_expiration_time_minutes",
        in_broker: &["subscriptionExpirationTimeMinutes"],
        kind: Kind::Expiry,
    },
    Policy {
        title: "backlog size quota",
        resource: "backlogQuotaMap",
        in_namespace: "/backlog_quota_map/destination_storage/limitSize",
        in_broker: &["backlogQuotaDefaultLimitBytes", "backlogQuotaDefaultLimitGB"],
        kind: Kind::Quota("destination_storage"),
    },
    Policy {
        title: "backlog age quota",
        resource: "backlogQuotaMap",
        in_namespace: "/backlog_quota_map/message_age/limitTime",
        in_broker: &["backlogQuotaDefaultLimitSecond"],
        kind: Kind::Quota("message_age"),
    },
    Policy {
        title: "producer limit",
        resource: "maxProducers",
        in_namespace: "/max_producers_per_topic",
        in_broker: &["maxProducersPerTopic"],
        kind: Kind::Limit,
    },
    Policy {
        title: "consumer limit",
        resource: "maxConsumers",
        in_namespace: "/max_consumers_per_topic",
        in_broker: &["maxConsumersPerTopic"],
        kind: Kind::Limit,
    },
    Policy {
        title: "subscription limit",
        resource: "maxSubscriptionsPerTopic",
        in_namespace: "/max_subscriptions_per_topic",
        in_broker: &["maxSubscriptionsPerTopic"],
        kind: Kind::Limit,
    },
    // This matters only if a typed consumer has given the topic a schema.
    Policy {
        title: "schema enforcement",
        resource: "schemaValidationEnforced",
        in_namespace: "/schema_validation_enforced",
        in_broker: &[],
        kind: Kind::Limit,
    },
];

/// The policies that the topics of a namespace inherit.
pub(super) struct Inherited {
    pub(super) namespace: Value,
    /// The broker's configuration, or null.
    pub(super) broker: Value,
}

impl Inherited {
    /// Fails unless the role is an admin of the tenant.
    pub(super) async fn fetch(rest: &Rest, topic: &TopicName) -> Result<Self, RequestError> {
        let namespace = rest.get_path(&format!("namespaces/{}", topic.namespace()), None).await?;
        // Only superusers may read this.
        let broker = rest.get_path("brokers/configuration/runtime", None).await.ok().flatten();
        Ok(Self { namespace: namespace.unwrap_or_default(), broker: broker.unwrap_or_default() })
    }

    /// Returns the namespace's value or else the broker's, if it is positive.
    pub(super) fn positive(&self, in_namespace: &str, in_broker: &[&str]) -> Option<f64> {
        let positive = |value: &Value| {
            let number = value.as_f64().or(value.as_bool().map(f64::from));
            number.or_else(|| value.as_str()?.parse().ok()).filter(|number| *number > 0.0)
        };
        match self.namespace.pointer(in_namespace).filter(|value| !value.is_null()) {
            Some(value) => positive(value),
            None => in_broker.iter().find_map(|key| positive(&self.broker[key])),
        }
    }

    pub(super) fn has(&self, policy: &Policy) -> bool {
        self.positive(policy.in_namespace, policy.in_broker).is_some()
    }
}

/// The topics that have a task, each with whether that uses a client's rights, and a signal to start over.
#[derive(Default)]
pub(super) struct Exemptions(Mutex<HashMap<(TopicName, bool), Arc<Notify>>>);

impl Exemptions {
    /// Exempts a topic in the background, unless that was done recently and `is_outdated` is false.
    pub(super) fn ensure(self: &Arc<Self>, rest: &Arc<Rest>, topic: &TopicName, is_outdated: bool) {
        let (key, mut topics) = ((topic.clone(), rest.is_for_client()), self.0.lock());
        match topics.get(&key) {
            Some(outdated) if is_outdated => return outdated.notify_one(),
            Some(_) => return,
            None => {}
        }
        let outdated =
            (topics.len() < MAX_TOPICS).then(|| Arc::clone(topics.entry(key.clone()).or_default()));
        let (this, rest) = (Arc::clone(self), Arc::clone(rest));
        tokio::spawn(async move {
            maintain(&rest, &key.0, outdated.as_deref()).await;
            if outdated.is_some() {
                this.0.lock().remove(&key);
            }
        });
    }
}

/// Exempts a topic, and repeats that after an outage of the admin API or a signal.
async fn maintain(rest: &Rest, topic: &TopicName, outdated: Option<&Notify>) {
    let mut backoff = INITIAL_BACKOFF;
    loop {
        let result = exempt(rest, topic).await;
        if let Err(error) = &result {
            warn!(%topic, error = error.text,
                "cannot exempt the dead-letter topic from its namespace's policies, so its messages may expire");
        }
        let Some(outdated) = outdated else { return };
        sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
        if !result.is_err_and(|error| Rest::is_outage(&error))
            && timeout(MAX_AGE, outdated.notified()).await.is_err()
        {
            return;
        }
    }
}

/// Tries all policies, and returns the last failure that matters.
async fn exempt(rest: &Rest, topic: &TopicName) -> Result<(), RequestError> {
    let (inherited, mut result) = (Inherited::fetch(rest, topic).await?, Ok(()));
    for policy in &POLICIES {
        let applies = inherited.has(policy);
        if !applies && matches!(policy.kind, Kind::Limit) {
            continue;
        }
        match policy.turn_off(rest, topic, &inherited).await {
            Ok(()) => {}
            Err(error) if Rest::is_outage(&error) => return Err(error),
            Err(error) if applies => result = Err(error),
            Err(error) => debug!(%topic, error = error.text, "cannot turn off a policy that does not apply"),
        }
    }
    result
}

impl Policy {
    async fn turn_off(
        &self,
        rest: &Rest,
        topic: &TopicName,
        inherited: &Inherited,
    ) -> Result<(), RequestError> {
        let Self { resource, title, .. } = *self;
        let own: Value = rest.get(topic, &[resource]).await?.unwrap_or_default();
        let is_flag = inherited.namespace.pointer(self.in_namespace).is_some_and(Value::is_boolean);
        let (resource, query, body) = match self.kind {
            Kind::Quota(kind) if own.get(kind).is_some() => return Ok(()),
            _ if own.is_number() || own == true => return Ok(()),
            Kind::Quota(kind) => {
                let unlimited = json!({ "limitSize": -1, "limitTime": -1, "policy": "producer_exception" });
                ("backlogQuota", Some(format!("backlogQuotaType={kind}")), Some(unlimited))
            }
            Kind::Expiry => (resource, Some(format!("{resource}=0")), None),
            Kind::Limit => (resource, None, Some(if is_flag { json!(false) } else { json!(0) })),
        };
        match rest.change(Method::POST, topic, &[resource], query.as_deref(), body.as_ref()).await? {
            true => Ok(()),
            false => Err(RequestError::not_allowed(format!("the cluster has no {title} for this topic"))),
        }
    }
}
