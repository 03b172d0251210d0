//! Namespace policies as a single object, as sent when a namespace is created and returned when it is read.
//!
//! Source: Pulsar's `Policies`.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use weir_broker::{NamespaceName, OffloadPolicy, PolicyOf, TopicPolicy};

use super::errors::Refusal;
use super::names::from_json;
use super::{Admin, message_ttl, offload, retention, schemas};

/// Fields that distribute a namespace over brokers. They are ignored because there is only one broker.
const OF_ONE_BROKER: &[&str] = &["bundles"];

/// Fields that list the clusters of a namespace. They may name only the local cluster.
const CLUSTERS: &[&str] = &["replication_clusters", "allowed_clusters"];

/// Default values that clients send for unset policies. Up to Pulsar 2.7, two of them had non-empty defaults.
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

/// Initial policies of a new namespace, in their stored form.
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
    /// -1 means unset. These fields take precedence over the same settings in `offload_policies`.
    offload_threshold: Option<i64>,
    offload_threshold_in_seconds: Option<i64>,
    offload_deletion_lag_ms: Option<i64>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

impl Brought {
    /// Parses the policies that weir supports. Clients send the complete object, with most fields unset.
    ///
    /// # Errors
    /// Fails if any other policy is set, because the client would rely on it being enforced.
    pub(super) fn read(admin: &Admin, body: &[u8]) -> Result<Self, Refusal> {
        let body = body.trim_ascii();
        if matches!(body, b"" | b"null") {
            return Ok(Self::default());
        }
        let said: Policies = from_json(body, "a map of policies such as {\"message_ttl_in_seconds\": 3600}")?;
        for (name, value) in &said.others {
            let only_here = || only_names(value, &admin.config.broker.cluster);
            let is_known = OF_ONE_BROKER.contains(&&**name) || (CLUSTERS.contains(&&**name) && only_here());
            let is_unsaid = || UNSAID.contains(&(&**name, &*value.to_string()));
            if !is_known && !is_empty(value) && !is_unsaid() {
                let reason = format!(
                    "cannot create a namespace with {name} = {value}: the policy is either \
                         unsupported or must be set after creation; see /openapi.json for the supported \
                         operations"
                );
                return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, reason));
            }
        }
        // Older clients send 0 for an unset TTL.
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

    /// Persists the policies for a namespace.
    ///
    /// # Errors
    /// Fails if the disk write fails.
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

    /// Returns the policies of a namespace in the JSON format that clients expect.
    ///
    /// # Errors
    /// Fails if the namespace does not exist.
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

/// Returns whether a value means "unset": null, 0, -1, an empty list, or a map of such values.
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
