//! Namespace-wide operations, and minor Pulsar endpoints that clients call and that are trivial on a single
//! broker.
//!
//! Source of paths and formats: Pulsar's `Namespaces` and `PersistentTopics`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use weir_broker::{BrokerError, InternalStats, Topic};
use weir_types::{Domain, NamespaceName, SeekTo, TopicName};

use super::embedded::Embedded;
use super::lookup::{PartitionedMetadata, info, partition_names, partitioned_metadata, require_namespace};
use crate::http::errors::ApiResult;
use crate::http::extractors::PathNames;
use crate::http::route_builder::{Api, routes};

pub(crate) fn namespace_routes() -> Api {
    routes! {
        /// Clear the backlog of all subscriptions in a namespace.
        POST "/clearBacklog" [TenantAdmin] clear_all;
        /// Clear the backlog of the named subscription on all topics of a namespace.
        POST "/clearBacklog/{subscription}" [TenantAdmin] clear;
        /// Delete the named subscription from all topics of a namespace; it must have no consumers.
        POST "/unsubscribe/{subscription}" [TenantAdmin] unsubscribe;
        /// Get the bundles of a namespace (always one).
        GET "/bundles" [List] bundles;
        /// Get the replication clusters of a namespace.
        GET "/replication" [TenantAdmin] clusters;
    }
}

pub(crate) fn topic_routes() -> Api {
    routes! {
        /// Create missing partitions (no effect: all partitions always exist).
        POST "/createMissedPartitions" [TenantAdmin] missed_partitions;
        /// Get the internal stats (ledgers and cursors) of each partition.
        GET "/partitioned-internalStats" [Lookup] partitioned_internal_stats;
    }
}

/// Returns the persistent topics of a namespace, with each partition as a separate topic.
async fn topics(admin: &Embedded, namespace: &NamespaceName) -> ApiResult<Vec<Arc<Topic>>> {
    let mut topics = Vec::new();
    for topic in admin.broker.list(namespace)? {
        if topic.name.domain() == Domain::NonPersistent {
            continue;
        }
        for name in partition_names(&topic.name, topic.partitions) {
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
    admin: &Embedded,
    namespace: &NamespaceName,
    only: Option<&str>,
) -> ApiResult<StatusCode> {
    for topic in topics(admin, namespace).await? {
        for subscription in topic.subscriptions().iter().filter(|name| only.is_none_or(|only| only == *name))
        {
            match topic.seek(subscription, SeekTo::Latest).await {
                Ok(()) | Err(BrokerError::SubscriptionNotFound(_)) => {}
                Err(other) => return Err(other.into()),
            }
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

async fn clear_all(admin: Embedded, namespace: NamespaceName) -> ApiResult<StatusCode> {
    clear_backlogs(&admin, &namespace, None).await
}

async fn clear(admin: Embedded, namespace: NamespaceName, path: PathNames) -> ApiResult<StatusCode> {
    clear_backlogs(&admin, &namespace, Some(&path.subscription)).await
}

async fn unsubscribe(admin: Embedded, namespace: NamespaceName, path: PathNames) -> ApiResult<StatusCode> {
    for topic in topics(&admin, &namespace).await? {
        match topic.delete_subscription(&path.subscription, false).await {
            Ok(()) | Err(BrokerError::SubscriptionNotFound(_)) => {}
            Err(other) => return Err(other.into()),
        }
    }
    Ok(StatusCode::NO_CONTENT)
}

/// The hash ranges of a namespace.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Bundles {
    boundaries: [&'static str; 2],
    num_bundles: u32,
}

async fn bundles(admin: Embedded, namespace: NamespaceName) -> ApiResult<Json<Bundles>> {
    require_namespace(&admin, &namespace)?;
    Ok(Json(Bundles { boundaries: ["0x00000000", "0xffffffff"], num_bundles: 1 }))
}

async fn clusters(admin: Embedded, namespace: NamespaceName) -> ApiResult<Json<Vec<String>>> {
    require_namespace(&admin, &namespace)?;
    Ok(Json(vec![admin.options.cluster.clone()]))
}

async fn missed_partitions(admin: Embedded, name: TopicName) -> ApiResult<StatusCode> {
    info(&admin, &name)?;
    Ok(StatusCode::NO_CONTENT)
}

/// The internal stats of each partition, by name.
#[derive(Serialize, JsonSchema)]
struct PartitionedInternalStats {
    metadata: PartitionedMetadata,
    partitions: BTreeMap<String, InternalStats>,
}

async fn partitioned_internal_stats(
    admin: Embedded,
    name: TopicName,
) -> ApiResult<Json<PartitionedInternalStats>> {
    let (partition_count, metadata) = partitioned_metadata(&admin, &name)?;
    let mut partitions = BTreeMap::new();
    for partition in 0..partition_count {
        let partition = name.with_partition(partition);
        partitions.insert(partition.to_string(), admin.broker.internal_stats(&partition).await?);
    }
    Ok(Json(PartitionedInternalStats { metadata, partitions }))
}
