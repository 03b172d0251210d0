//! Namespace policies as a single object, as sent when a namespace is created and returned when it is read.
//!
//! Source: Pulsar's `Policies`.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_broker::{OffloadPolicy, PolicyScope, TopicPolicy};
use weir_schema::Compatibility;
use weir_types::NamespaceName;
use weir_types::access::{Action, GrantScope, Grants};

use super::embedded::Embedded;
use super::grants::{self, SubscriptionAuthMode};
use super::{offload, policies, retention, schemas};
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::from_json;

/// Fields that distribute a namespace over brokers. They are ignored because there is only one broker.
const IGNORED_FIELDS: &[&str] = &["bundles"];

/// Fields that list the clusters of a namespace. They may name only the local cluster.
const CLUSTER_FIELDS: &[&str] = &["replication_clusters", "allowed_clusters"];

/// Default values that clients send for unset policies. Up to Pulsar 2.7, two of them had non-empty defaults.
const CLIENT_DEFAULTS: &[(&str, &str)] = &[
    ("deleted", "false"),
    ("encryption_required", "false"),
    ("is_allow_auto_update_schema", "true"),
    ("is_allow_auto_update_schema_with_replicator", "true"),
    ("migrated", "false"),
    ("schema_auto_update_compatibility_strategy", "\"Full\""),
    ("schema_validation_enforced", "false"),
];

/// Initial policies of a new namespace, in their stored form.
#[derive(Default)]
pub(crate) struct NamespacePolicies {
    topics: TopicPolicy,
    offload: OffloadPolicy,
    grants: Grants,
}

/// Go's admin library sends `null` for an empty map.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
struct AuthPolicies {
    namespace_auth: Option<BTreeMap<String, BTreeSet<Action>>>,
    subscription_auth_roles: Option<BTreeMap<String, BTreeSet<String>>>,
    /// The grants of topics, which a new namespace does not have yet.
    destination_auth: Option<BTreeMap<String, Value>>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct Policies {
    auth_policies: Option<AuthPolicies>,
    subscription_auth_mode: Option<SubscriptionAuthMode>,
    retention_policies: Option<retention::RetentionPolicies>,
    message_ttl_in_seconds: Option<i64>,
    #[serde(rename = "deduplicationEnabled")]
    deduplication: Option<bool>,
    schema_compatibility_strategy: Option<schemas::StrategySetting>,
    offload_policies: Option<offload::OffloadPolicies>,
    /// -1 means unset. These fields take precedence over the same settings in `offload_policies`.
    offload_threshold: Option<i64>,
    offload_threshold_in_seconds: Option<i64>,
    offload_deletion_lag_ms: Option<i64>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

/// The policies that are set on a namespace.
#[derive(Serialize, JsonSchema)]
pub(crate) struct PoliciesResponse {
    replication_clusters: Vec<String>,
    deleted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    retention_policies: Option<retention::RetentionPolicies>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_ttl_in_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none", rename = "deduplicationEnabled")]
    deduplication: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_compatibility_strategy: Option<Compatibility>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offload_threshold: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offload_threshold_in_seconds: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offload_deletion_lag_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offload_policies: Option<offload::OffloadPolicies>,
    #[serde(skip_serializing_if = "Option::is_none")]
    subscription_auth_mode: Option<SubscriptionAuthMode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    auth_policies: Option<AuthPolicies>,
}

impl NamespacePolicies {
    /// Parses the policies that weir supports. Clients send the complete object, with most fields unset.
    ///
    /// # Errors
    /// Fails if any other policy is set, because the client would rely on it being enforced.
    pub(crate) fn read(admin: &Embedded, body: &[u8]) -> ApiResult<Self> {
        let body = body.trim_ascii();
        if matches!(body, b"" | b"null") {
            return Ok(Self::default());
        }
        let policy: Policies =
            from_json(body, "a map of policies such as {\"message_ttl_in_seconds\": 3600}")?;
        for (name, value) in &policy.others {
            let is_local_only = || names_only_cluster(value, &admin.options.cluster);
            let is_ignored =
                IGNORED_FIELDS.contains(&&**name) || (CLUSTER_FIELDS.contains(&&**name) && is_local_only());
            let is_default = || CLIENT_DEFAULTS.contains(&(&**name, &*value.to_string()));
            if !is_ignored && !is_empty(value) && !is_default() {
                let reason = format!(
                    "cannot create a namespace with {name} = {value}: the policy is either \
                         unsupported or must be set after creation; see /openapi.json for the supported \
                         operations"
                );
                return Err(ApiError::unsupported(reason));
            }
        }
        // Older clients send 0 for an unset TTL.
        let ttl = policy.message_ttl_in_seconds.filter(|ttl| *ttl != 0);
        let topics = TopicPolicy {
            retention: policy.retention_policies.map(retention::check).transpose()?,
            message_ttl_seconds: ttl.map(policies::check_ttl).transpose()?,
            deduplication: policy.deduplication,
            schema_compatibility: policy
                .schema_compatibility_strategy
                .and_then(schemas::StrategySetting::strategy),
        };
        let offload = policy.offload_policies.unwrap_or_default().read(admin)?;
        let if_set = |policy: Option<i64>| policy.filter(|policy| *policy != -1);
        let offload = OffloadPolicy {
            threshold_bytes: if_set(policy.offload_threshold).or(offload.threshold_bytes),
            threshold_seconds: if_set(policy.offload_threshold_in_seconds).or(offload.threshold_seconds),
            deletion_lag_millis: policy.offload_deletion_lag_ms.or(offload.deletion_lag_millis),
            ..offload
        };
        let auth = policy.auth_policies.unwrap_or_default();
        if auth.destination_auth.is_some_and(|topics| !topics.is_empty()) {
            return Err(ApiError::unsupported(
                "cannot create a namespace with auth_policies.destination_auth: create its topics first, then grant \
                 permissions on them",
            ));
        }
        let grants = Grants {
            actions: auth.namespace_auth.unwrap_or_default(),
            subscriptions: auth.subscription_auth_roles.unwrap_or_default(),
            subscription_prefix: policy.subscription_auth_mode == Some(SubscriptionAuthMode::Prefix),
            ..Grants::default()
        };
        Ok(Self { topics, offload, grants })
    }

    /// Persists the policies for a namespace.
    ///
    /// # Errors
    /// Fails if the disk write fails.
    pub(crate) async fn persist(self, admin: &Embedded, namespace: NamespaceName) -> ApiResult<()> {
        let Self { topics, offload, grants: initial } = self;
        let target = PolicyScope::Namespace(namespace.clone());
        if initial != Grants::default() {
            let what = ("grant.set", json!(initial).to_string());
            grants::change(admin, GrantScope::Namespace(namespace), what, move |grants| *grants = initial)
                .await?;
        }
        if topics != TopicPolicy::default() {
            admin.broker.change_topic_policy(target.clone(), move |policy| *policy = topics).await?;
        }
        if !offload.is_empty() {
            admin.broker.change_offload_policy(target, move |policy| *policy = offload).await?;
        }
        Ok(())
    }

    /// Returns the policies of a namespace in the JSON format that clients expect.
    ///
    /// # Errors
    /// Fails if the namespace does not exist.
    pub(crate) fn show(admin: &Embedded, namespace: NamespaceName) -> ApiResult<PoliciesResponse> {
        let grants = admin.broker.grants(&GrantScope::Namespace(namespace.clone()));
        let target = PolicyScope::Namespace(namespace);
        let (policy, offload) = (admin.broker.topic_policy(&target)?, admin.broker.offload_policy(&target)?);
        let has_grants = *grants != Grants::default();
        Ok(PoliciesResponse {
            replication_clusters: vec![admin.options.cluster.clone()],
            deleted: false,
            retention_policies: policy.retention.map(retention::RetentionPolicies::from),
            message_ttl_in_seconds: policy.message_ttl_seconds,
            deduplication: policy.deduplication,
            schema_compatibility_strategy: policy.schema_compatibility,
            offload_threshold: offload.threshold_bytes,
            offload_threshold_in_seconds: offload.threshold_seconds,
            offload_deletion_lag_ms: offload.deletion_lag_millis,
            offload_policies: offload::OffloadPolicies::show(admin, &offload),
            subscription_auth_mode: has_grants.then(|| SubscriptionAuthMode::of(&grants)),
            auth_policies: has_grants.then(|| AuthPolicies {
                namespace_auth: Some(grants.actions.clone()),
                subscription_auth_roles: Some(grants.subscriptions.clone()),
                destination_auth: Some(BTreeMap::new()),
            }),
        })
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

fn names_only_cluster(value: &Value, cluster: &str) -> bool {
    value.as_array().is_some_and(|names| names.iter().all(|name| name == cluster))
}
