//! The policies that a new namespace brings, and those that it has, in one object. Source: Pulsar's `Policies`.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use weir_broker::{NamespaceName, OffloadPolicy, PolicyOf, TopicPolicy};

use super::errors::Refusal;
use super::names::from_json;
use super::{Admin, message_ttl, offload, retention, schemas};

/// What says how a namespace is spread over brokers.
const OF_ONE_BROKER: &[&str] = &["bundles"];

/// The clusters that a namespace is in: there is one.
const CLUSTERS: &[&str] = &["replication_clusters", "allowed_clusters"];

/// What else clients send where nobody has said anything: up to 2.7 two of them were other than nothing.
const UNSAID: &[(&str, &str)] = &[
    ("deleted", "false"),
    ("encryption_required", "false"),
    ("is_allow_auto_update_schema", "true"),
    ("is_allow_auto_update_schema_with_replicator", "true"),
    ("migrated", "false"),
    ("schema_auto_update_compatibility_strategy", "\"Full\""),
    ("schema_validation_enforced", "false"),
    ("subscription_auth_mode", "\"None\""),
];

/// What a new namespace brings, as it is kept.
#[derive(Default)]
pub(super) struct Brought {
    topics: TopicPolicy,
    offload: OffloadPolicy,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Policies {
    retention_policies: Option<retention::Kept>,
    message_ttl_in_seconds: Option<i64>,
    #[serde(rename = "deduplicationEnabled")]
    deduplication: Option<bool>,
    schema_compatibility_strategy: Option<schemas::Said>,
    offload_policies: Option<offload::Policies>,
    /// -1 says nothing. What `offload_policies` says of the same counts less.
    offload_threshold: Option<i64>,
    offload_threshold_in_seconds: Option<i64>,
    offload_deletion_lag_ms: Option<i64>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

impl Brought {
    /// Takes what weir has a policy for. A client sends a whole object, with nothing said in most of it.
    ///
    /// # Errors
    /// When something else is said: whoever did would rely on it.
    pub(super) fn read(admin: &Admin, body: &[u8]) -> Result<Self, Refusal> {
        let body = body.trim_ascii();
        if matches!(body, b"" | b"null") {
            return Ok(Self::default());
        }
        let said: Policies = from_json(body, "a map of policies, as in {\"message_ttl_in_seconds\": 3600}")?;
        for (name, value) in &said.others {
            let only_here = || only_names(value, &admin.config.broker.cluster);
            let is_known = OF_ONE_BROKER.contains(&&**name) || (CLUSTERS.contains(&&**name) && only_here());
            let is_unsaid = || UNSAID.contains(&(&**name, &*value.to_string()));
            if !is_known && !is_empty(value) && !is_unsaid() {
                let reason = format!(
                    "a new namespace cannot bring {name}, here {value}: weir has no such policy, or one of its own to be \
                     set afterwards; what it serves is at /openapi.json"
                );
                return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, reason));
            }
        }
        // Older clients send 0 where nobody has said anything.
        let ttl = said.message_ttl_in_seconds.filter(|ttl| *ttl != 0);
        let topics = TopicPolicy {
            retention: said.retention_policies.map(retention::check).transpose()?,
            message_ttl_seconds: ttl.map(message_ttl::check).transpose()?,
            deduplication: said.deduplication,
            schema_compatibility: said.schema_compatibility_strategy.and_then(schemas::Said::strategy),
        };
        let offload = said.offload_policies.unwrap_or_default().read(admin)?;
        let number = |said: Option<i64>| said.filter(|said| *said != -1);
        let offload = OffloadPolicy {
            threshold_bytes: number(said.offload_threshold).or(offload.threshold_bytes),
            threshold_seconds: number(said.offload_threshold_in_seconds).or(offload.threshold_seconds),
            deletion_lag_millis: said.offload_deletion_lag_ms.or(offload.deletion_lag_millis),
            ..offload
        };
        Ok(Self { topics, offload })
    }

    /// Keeps it for a namespace, durably.
    ///
    /// # Errors
    /// When the disk cannot be written.
    pub(super) async fn keep(self, admin: &Admin, of: PolicyOf) -> Result<(), Refusal> {
        let Self { topics, offload } = self;
        if topics != TopicPolicy::default() {
            admin.broker.change_topic_policy(of.clone(), move |said| *said = topics).await?;
        }
        if !offload.is_empty() {
            admin.broker.change_offload_policy(of, move |said| *said = offload).await?;
        }
        Ok(())
    }

    /// What a namespace says, as clients read it.
    ///
    /// # Errors
    /// When it does not exist.
    pub(super) fn show(admin: &Admin, namespace: NamespaceName) -> Result<Value, Refusal> {
        let of = PolicyOf::Namespace(namespace);
        let (said, offload) = (admin.broker.topic_policy(&of)?, admin.broker.offload_policy(&of)?);
        let mut policies = json!({
            "replication_clusters": [admin.config.broker.cluster], "deleted": false,
            "retention_policies": said.retention.map(retention::Kept::from),
            "message_ttl_in_seconds": said.message_ttl_seconds,
            "deduplicationEnabled": said.deduplication,
            "schema_compatibility_strategy": said.schema_compatibility,
            "offload_threshold": offload.threshold_bytes,
            "offload_threshold_in_seconds": offload.threshold_seconds,
            "offload_deletion_lag_ms": offload.deletion_lag_millis,
            "offload_policies": (!offload.is_empty()).then(|| offload::Policies::show(admin, &offload)),
        });
        if let Value::Object(policies) = &mut policies {
            policies.retain(|_, said| !said.is_null());
        }
        Ok(policies)
    }
}

/// Whether nothing is said with a value: none, a number that stands for none, or a list or map of such.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(_) | Value::String(_) => false,
        Value::Number(number) => matches!(number.as_i64(), Some(0 | -1)),
        Value::Array(values) => values.is_empty(),
        Value::Object(values) => values.values().all(is_empty),
    }
}

fn only_names(value: &Value, cluster: &str) -> bool {
    value.as_array().is_some_and(|names| names.iter().all(|name| name == cluster))
}
