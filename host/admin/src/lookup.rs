//! Lookup of the namespaces, topics and partitions that a request names.

use std::sync::Arc;

use axum::http::StatusCode;
use weir_broker::{BrokerError, Topic, TopicInfo};
use weir_types::{NamespaceName, TopicName};

use super::Admin;
use super::errors::ApiError;

pub(super) fn require_namespace(admin: &Admin, namespace: &NamespaceName) -> Result<(), ApiError> {
    match admin.broker.has_namespace(namespace) {
        true => Ok(()),
        false => Err(ApiError::not_found("Namespace does not exist")),
    }
}

pub(super) fn info(admin: &Admin, name: &TopicName) -> Result<TopicInfo, ApiError> {
    admin.broker.info(name).ok_or_else(|| match admin.broker.info(&name.base()) {
        Some(_) => ApiError::conflict(format!(
            "{name} is a partition of {}; specify the partitioned topic instead",
            name.base()
        )),
        None => not_found(name),
    })
}

pub(super) fn not_found(name: &TopicName) -> ApiError {
    ApiError::not_found(format!("Topic {name} not found"))
}

/// Loads the topic, or each partition of a partitioned topic. With `create`, a missing topic is auto-created
/// if the configuration allows it.
pub(super) async fn topics(
    admin: &Admin,
    name: &TopicName,
    create: bool,
) -> Result<Vec<Arc<Topic>>, ApiError> {
    let names = match admin.broker.partitions(name, create)? {
        None => vec![name.clone()],
        Some(partitions) => (0..partitions).map(|index| name.with_partition(index)).collect(),
    };
    let mut topics = Vec::new();
    for name in names {
        topics.push(admin.broker.topic(&name, create).await?);
    }
    Ok(topics)
}

/// Combines per-partition results. The operation succeeds if it succeeded on at least one partition and
/// `is_done` accepts every error as "already done".
pub(super) fn combine_results(
    results: Vec<Result<(), BrokerError>>,
    is_done: fn(&BrokerError) -> bool,
) -> Result<StatusCode, ApiError> {
    let any = results.iter().any(Result::is_ok);
    let mut errors = results.into_iter().filter_map(Result::err);
    match errors.find(|error| !any || !is_done(error)) {
        Some(error) => Err(error.into()),
        None => Ok(StatusCode::NO_CONTENT),
    }
}
