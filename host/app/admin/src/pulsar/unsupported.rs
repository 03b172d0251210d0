//! Fallback for unsupported Pulsar admin operations, with responses that Pulsar's clients handle.
//!
//! An unsupported policy is reported as unset, in the same way as Pulsar reports it. Setting such a policy,
//! or calling any other unsupported operation, returns 405, for which clients display the reason. A 404 would
//! suggest that the topic is missing.

use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};

use crate::http::errors::ApiError;

/// Unsupported topic and namespace policies, by the last segment of their path. Source: Pulsar's
/// `PersistentTopics` and `Namespaces`.
const POLICIES: &[&str] = &[
    "antiAffinity",
    "autoSubscriptionCreation",
    "autoTopicCreation",
    "backlogQuota",
    "backlogQuotaMap",
    "compactionThreshold",
    "deduplicationSnapshotInterval",
    "delayedDelivery",
    "dispatchRate",
    "dispatcherPauseOnAckStatePersistent",
    "inactiveTopicPolicies",
    "maxConsumers",
    "maxConsumersPerSubscription",
    "maxConsumersPerTopic",
    "maxMessageSize",
    "maxProducers",
    "maxProducersPerTopic",
    "maxSubscriptionsPerTopic",
    "maxTopicsPerNamespace",
    "maxUnackedMessagesOnConsumer",
    "maxUnackedMessagesOnSubscription",
    "maxUnackedMessagesPerConsumer",
    "maxUnackedMessagesPerSubscription",
    "persistence",
    "publishRate",
    "replicatorDispatchRate",
    "resourcegroup",
    "schemaCompatibilityStrategy",
    "subscribeRate",
    "subscriptionDispatchRate",
    "subscriptionExpirationTime",
    "subscriptionTypesEnabled",
];

/// Pulsar's resources under `/admin/v2` and `/admin/v3`. Any other path is unknown to Pulsar too.
const PULSAR_RESOURCES: &[&str] = &[
    "bookies",
    "broker-stats",
    "brokers",
    "clusters",
    "functions",
    "namespaces",
    "non-persistent",
    "packages",
    "persistent",
    "resource-quotas",
    "resourcegroups",
    "schemas",
    "sinks",
    "sources",
    "tenants",
    "transactions",
    "worker",
    "worker-stats",
];

/// Handles requests that match no route.
pub(crate) async fn handle(request: Request) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let parts: Vec<&str> = path.split('/').skip(1).collect();
    let policy = match parts[..] {
        ["admin", "v2", "namespaces", _, _, policy] => Some(policy),
        ["admin", "v2", "persistent" | "non-persistent", _, _, _, policy] => Some(policy),
        _ => None,
    };
    let policy = policy.filter(|policy| POLICIES.contains(policy));
    // The effective value of a policy cannot be reported as unset.
    let is_applied = request.uri().query().is_some_and(|query| query.contains("applied=true"));
    match policy {
        Some(_) if *method == Method::GET && !is_applied => StatusCode::NO_CONTENT.into_response(),
        Some(_) if *method == Method::DELETE => StatusCode::NO_CONTENT.into_response(),
        Some(policy) => not_allowed(&format!("weir does not support the {policy} policy")),
        None if matches!(parts[..], ["admin", _, resource, ..] if PULSAR_RESOURCES.contains(&resource)) => {
            not_allowed(&format!("weir does not support {method} {path}"))
        }
        None => ApiError::not_found(format!("unknown path {path}")).into_response(),
    }
}

fn not_allowed(problem: &str) -> Response {
    let reason = format!("{problem}; see /openapi.json for the supported operations");
    ApiError::unsupported(reason).into_response()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[tokio::test]
    async fn unsupported_operations_return_statuses_that_clients_handle() {
        for (method, path, status) in [
            ("GET", "/admin/v2/namespaces/a/b/publishRate", 204),
            ("GET", "/admin/v2/persistent/a/b/c/publishRate?applied=false", 204),
            ("GET", "/admin/v2/persistent/a/b/c/publishRate?applied=true", 405),
            ("DELETE", "/admin/v2/persistent/a/b/c/maxProducers", 204),
            ("POST", "/admin/v2/persistent/a/b/c/maxProducers", 405),
            ("POST", "/admin/v2/persistent/a/b/c/terminate", 405),
            ("GET", "/admin/v3/functions/a/b", 405),
            ("GET", "/admin/v2/nothing/here", 404),
            ("GET", "/nothing", 404),
        ] {
            let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            assert_eq!(handle(request).await.status(), status, "{method} {path}");
        }
    }
}
