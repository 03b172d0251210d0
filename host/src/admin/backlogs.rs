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
use weir_broker::{BrokerError, Domain, NamespaceName, SeekTo, Topic};

use super::api::{Api, get, post};
use super::errors::Refusal;
use super::names::{InNamespace, Named, Segments};
use super::namespaces::exists;
use super::topics::info;
use super::{Admin, Shared};

/// Returns the namespace routes, mounted under `/admin/v2`.
pub(super) fn of_namespaces() -> Api {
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
pub(super) fn of_topics() -> Api {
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
struct Of {
    subscription: String,
}

/// Returns the persistent topics of a namespace, with each partition as a separate topic.
async fn topics(admin: &Admin, namespace: &NamespaceName) -> Result<Vec<Arc<Topic>>, Refusal> {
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

async fn clear_named(
    admin: &Admin,
    namespace: &NamespaceName,
    wanted: Option<&str>,
) -> Result<StatusCode, Refusal> {
    for topic in topics(admin, namespace).await? {
        let all = topic.subscriptions();
        for subscription in all.iter().filter(|name| wanted.is_none_or(|wanted| wanted == *name)) {
            match topic.seek(subscription, SeekTo::Latest).await {
                Ok(()) | Err(BrokerError::SubscriptionNotFound(_)) => {}
                Err(other) => return Err(other.into()),
            }
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn clear_all(State(admin): Shared, InNamespace(namespace): InNamespace) -> Result<StatusCode, Refusal> {
    clear_named(&admin, &namespace, None).await
}

async fn clear(
    State(admin): Shared,
    InNamespace(namespace): InNamespace,
    Segments(Of { subscription }): Segments<Of>,
) -> Result<StatusCode, Refusal> {
    clear_named(&admin, &namespace, Some(&subscription)).await
}

async fn unsubscribe(
    State(admin): Shared,
    InNamespace(namespace): InNamespace,
    Segments(Of { subscription }): Segments<Of>,
) -> Result<StatusCode, Refusal> {
    for topic in topics(&admin, &namespace).await? {
        match topic.delete_subscription(&subscription, false).await {
            Ok(()) | Err(BrokerError::SubscriptionNotFound(_)) => {}
            Err(other) => return Err(other.into()),
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn bundles(State(admin): Shared, InNamespace(namespace): InNamespace) -> Result<Json<Value>, Refusal> {
    exists(&admin, &namespace)?;
    Ok(Json(json!({ "boundaries": ["0x00000000", "0xffffffff"], "numBundles": 1 })))
}

async fn clusters(
    State(admin): Shared,
    InNamespace(namespace): InNamespace,
) -> Result<Json<Vec<String>>, Refusal> {
    exists(&admin, &namespace)?;
    Ok(Json(vec![admin.config.broker.cluster.clone()]))
}

async fn permissions(
    State(admin): Shared,
    InNamespace(namespace): InNamespace,
) -> Result<Json<Value>, Refusal> {
    exists(&admin, &namespace)?;
    Ok(Json(json!({})))
}

async fn topic_permissions(State(admin): Shared, Named(name): Named) -> Result<Json<Value>, Refusal> {
    info(&admin, &name.base())?;
    Ok(Json(json!({})))
}

async fn missed_partitions(State(admin): Shared, Named(name): Named) -> Result<StatusCode, Refusal> {
    info(&admin, &name)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn partitioned_internal_stats(
    State(admin): Shared,
    Named(name): Named,
) -> Result<Json<Value>, Refusal> {
    let known = info(&admin, &name)?;
    let Some(number) = known.partitions else {
        return Err(Refusal::not_found(format!("Topic {name} is not the partitioned topic.")));
    };
    let mut partitions = BTreeMap::new();
    for partition in 0..number {
        let partition = name.with_partition(partition);
        partitions.insert(partition.to_string(), admin.broker.internal_stats(&partition).await?);
    }
    let metadata = json!({ "partitions": number, "deleted": false, "properties": known.properties });
    Ok(Json(json!({ "metadata": metadata, "partitions": partitions })))
}
