//! Namespace-wide operations, and minor Pulsar endpoints that clients call and that are trivial on a single
//! broker.
//!
//! Source of paths and formats: Pulsar's `Namespaces` and `PersistentTopics`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use weir_broker::{BrokerError, SeekTo, Topic};
use weir_types::{Domain, NamespaceName};

use super::errors::ApiError;
use super::extractors::{NamespacePath, PathParams, TopicPath};
use super::lookup::{info, require_namespace};
use super::route_builder::{Api, get, post};
use super::{Admin, Shared};

/// Returns the namespace routes, mounted under `/admin/v2`.
pub(super) fn namespace_routes() -> Api {
    Api::new()
        .route(
            "/namespaces/{tenant}/{namespace}/clearBacklog",
            post(clear_all, "Clear the backlog of all subscriptions in a namespace"),
        )
        .route(
            "/namespaces/{tenant}/{namespace}/clearBacklog/{subscription}",
            post(clear, "Clear the backlog of the named subscription on all topics of a namespace"),
        )
        .route(
            "/namespaces/{tenant}/{namespace}/unsubscribe/{subscription}",
            post(
                unsubscribe,
                "Delete the named subscription from all topics of a namespace; it must have no consumers",
            ),
        )
        .route(
            "/namespaces/{tenant}/{namespace}/bundles",
            get(bundles, "Get the bundles of a namespace (always one)"),
        )
        .route(
            "/namespaces/{tenant}/{namespace}/replication",
            get(clusters, "Get the replication clusters of a namespace"),
        )
        .route(
            "/namespaces/{tenant}/{namespace}/permissions",
            get(permissions, "Get namespace permissions (always empty: roles are not supported)"),
        )
}

/// Returns the topic routes, mounted under `/admin/v2/{domain}`.
pub(super) fn topic_routes() -> Api {
    Api::new()
        .route(
            "/{tenant}/{namespace}/{topic}/permissions",
            get(topic_permissions, "Get topic permissions (always empty: roles are not supported)"),
        )
        .route(
            "/{tenant}/{namespace}/{topic}/createMissedPartitions",
            post(missed_partitions, "Create missing partitions (no effect: all partitions always exist)"),
        )
        .route(
            "/{tenant}/{namespace}/{topic}/partitioned-internalStats",
            get(partitioned_internal_stats, "Get the internal stats (ledgers and cursors) of each partition"),
        )
}

#[derive(Deserialize)]
struct SubscriptionPath {
    subscription: String,
}

/// Returns the persistent topics of a namespace, with each partition as a separate topic.
async fn topics(admin: &Admin, namespace: &NamespaceName) -> Result<Vec<Arc<Topic>>, ApiError> {
    let mut topics = Vec::new();
    for topic in admin.broker.list(namespace)? {
        if topic.name.domain() == Domain::NonPersistent {
            continue;
        }
        let names = match topic.partitions {
            None => vec![topic.name],
            Some(partitions) => {
                (0..partitions).map(|partition| topic.name.with_partition(partition)).collect()
            }
        };
        for name in names {
            match admin.broker.topic(&name, false).await {
                Ok(topic) => topics.push(topic),
                // The topic was deleted after it was listed.
                Err(BrokerError::TopicNotFound(_)) => {}
                Err(other) => return Err(other.into()),
            }
        }
    }
    Ok(topics)
}

async fn clear_backlogs(
    admin: &Admin,
    namespace: &NamespaceName,
    only_subscription: Option<&str>,
) -> Result<StatusCode, ApiError> {
    for topic in topics(admin, namespace).await? {
        let all = topic.subscriptions();
        for subscription in all
            .iter()
            .filter(|name| only_subscription.is_none_or(|only_subscription| only_subscription == *name))
        {
            match topic.seek(subscription, SeekTo::Latest).await {
                Ok(()) | Err(BrokerError::SubscriptionNotFound(_)) => {}
                Err(other) => return Err(other.into()),
            }
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn clear_all(
    State(admin): Shared,
    NamespacePath(namespace): NamespacePath,
) -> Result<StatusCode, ApiError> {
    clear_backlogs(&admin, &namespace, None).await
}

async fn clear(
    State(admin): Shared,
    NamespacePath(namespace): NamespacePath,
    PathParams(SubscriptionPath { subscription }): PathParams<SubscriptionPath>,
) -> Result<StatusCode, ApiError> {
    clear_backlogs(&admin, &namespace, Some(&subscription)).await
}

async fn unsubscribe(
    State(admin): Shared,
    NamespacePath(namespace): NamespacePath,
    PathParams(SubscriptionPath { subscription }): PathParams<SubscriptionPath>,
) -> Result<StatusCode, ApiError> {
    for topic in topics(&admin, &namespace).await? {
        match topic.delete_subscription(&subscription, false).await {
            Ok(()) | Err(BrokerError::SubscriptionNotFound(_)) => {}
            Err(other) => return Err(other.into()),
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn bundles(
    State(admin): Shared,
    NamespacePath(namespace): NamespacePath,
) -> Result<Json<Value>, ApiError> {
    require_namespace(&admin, &namespace)?;
    Ok(Json(json!({ "boundaries": ["0x00000000", "0xffffffff"], "numBundles": 1 })))
}

async fn clusters(
    State(admin): Shared,
    NamespacePath(namespace): NamespacePath,
) -> Result<Json<Vec<String>>, ApiError> {
    require_namespace(&admin, &namespace)?;
    Ok(Json(vec![admin.options.cluster.clone()]))
}

async fn permissions(
    State(admin): Shared,
    NamespacePath(namespace): NamespacePath,
) -> Result<Json<Value>, ApiError> {
    require_namespace(&admin, &namespace)?;
    Ok(Json(json!({})))
}

async fn topic_permissions(
    State(admin): Shared,
    TopicPath(name): TopicPath,
) -> Result<Json<Value>, ApiError> {
    info(&admin, &name.base())?;
    Ok(Json(json!({})))
}

async fn missed_partitions(State(admin): Shared, TopicPath(name): TopicPath) -> Result<StatusCode, ApiError> {
    info(&admin, &name)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn partitioned_internal_stats(
    State(admin): Shared,
    TopicPath(name): TopicPath,
) -> Result<Json<Value>, ApiError> {
    let topic_info = info(&admin, &name)?;
    let Some(partition_count) = topic_info.partitions else {
        return Err(ApiError::not_found(format!("Topic {name} is not the partitioned topic.")));
    };
    let mut partitions = BTreeMap::new();
    for partition in 0..partition_count {
        let partition = name.with_partition(partition);
        partitions.insert(partition.to_string(), admin.broker.internal_stats(&partition).await?);
    }
    let metadata =
        json!({ "partitions": partition_count, "deleted": false, "properties": topic_info.properties });
    Ok(Json(json!({ "metadata": metadata, "partitions": partitions })))
}
