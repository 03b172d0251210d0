//! Lookup of the namespaces, topics and partitions that a request names.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use weir_broker::{Broker, Topic, TopicInfo};
use weir_types::{NamespaceName, TopicName};

use super::embedded::Embedded;
use crate::Admin;
use crate::http::errors::{ApiError, ApiResult};

pub(crate) fn require_namespace(admin: &Admin, namespace: &NamespaceName) -> ApiResult<()> {
    match admin.backend().embedded().is_some_and(|broker| !broker.has_namespace(namespace)) {
        true => Err(ApiError::missing_namespace("Namespace does not exist")),
        false => Ok(()),
    }
}

pub(crate) fn info(admin: &Embedded, name: &TopicName) -> ApiResult<TopicInfo> {
    admin.broker.info(name).ok_or_else(|| match admin.broker.info(&name.base()) {
        Some(_) => ApiError::conflict(format!(
            "{name} is a partition of {}; specify the partitioned topic instead",
            name.base()
        )),
        None => not_found(name),
    })
}

pub(crate) fn not_found(name: &TopicName) -> ApiError {
    ApiError::not_found(format!("Topic {name} not found"))
}

/// The partition count and properties of a topic.
#[derive(Serialize, JsonSchema)]
pub(crate) struct PartitionedMetadata {
    /// 0 for a non-partitioned topic.
    pub(crate) partitions: u32,
    pub(crate) deleted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) properties: Option<BTreeMap<String, String>>,
}

/// Returns the partition count and Pulsar's metadata of a topic, which must be partitioned.
pub(crate) fn partitioned_metadata(
    admin: &Embedded,
    name: &TopicName,
) -> ApiResult<(u32, PartitionedMetadata)> {
    let TopicInfo { partitions: Some(partitions), properties, .. } = info(admin, name)? else {
        return Err(ApiError::not_found(format!("Topic {name} is not the partitioned topic.")));
    };
    Ok((partitions, PartitionedMetadata { partitions, deleted: false, properties: Some(properties) }))
}

/// Returns the topic itself, or its partitions if it is partitioned.
pub(crate) fn partition_names(topic: &TopicName, partitions: Option<u32>) -> Vec<TopicName> {
    match partitions {
        None => vec![topic.clone()],
        Some(partitions) => (0..partitions).map(|index| topic.with_partition(index)).collect(),
    }
}

/// Loads the topic, or each partition of a partitioned topic. With `create`, a missing topic is auto-created
/// if the configuration allows it.
pub(crate) async fn topics(
    broker: &Arc<Broker>,
    name: &TopicName,
    create: bool,
) -> ApiResult<Vec<Arc<Topic>>> {
    let mut topics = Vec::new();
    for name in partition_names(name, broker.partitions(name, create)?) {
        topics.push(broker.topic(&name, create).await?);
    }
    Ok(topics)
}

/// Combines per-partition results. The operation succeeds if it succeeded on at least one partition and
/// `is_done` accepts every error as "already done".
pub(crate) fn combine_results<E: Into<ApiError>>(
    results: Vec<Result<(), E>>,
    is_done: fn(&E) -> bool,
) -> ApiResult<StatusCode> {
    let any = results.iter().any(Result::is_ok);
    let mut errors = results.into_iter().filter_map(Result::err);
    match errors.find(|error| !any || !is_done(error)) {
        Some(error) => Err(error.into()),
        None => Ok(StatusCode::NO_CONTENT),
    }
}
