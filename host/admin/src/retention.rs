//! Admin routes for the retention policy of namespaces and topics, and for trimming and truncating topics.
//!
//! Source of paths and messages: Pulsar's `Namespaces` and `PersistentTopics`.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use weir_broker::{PolicyScope, RetentionPolicy};
use weir_types::Domain;

use super::Shared;
use super::errors::ApiError;
use super::extractors::{NamespacePath, QueryParams, RequestBody, TopicPath, from_json};
use super::lookup::topics;
use super::policies::{AppliedParams, change, json_or_no_content};
use super::route_builder::{Api, delete, get, post};
use weir_broker::Retention;

const BODY: &str = "{\"retentionTimeInMinutes\": 60, \"retentionSizeInMB\": -1}";

/// Returns the topic routes.
pub(super) fn topic_routes() -> Api {
    let policy = get(get_for_topic, "Get the retention policy of a topic (-1 means unlimited)")
        .query(&["applied"])
        .post(set_for_topic, "Set the retention policy of a topic")
        .body(BODY)
        .delete(remove_for_topic, "Remove the retention policy of a topic");
    Api::new()
        .route("/{tenant}/{namespace}/{topic}/retention", policy)
        .route(
            "/{tenant}/{namespace}/{topic}/trim",
            post(trim, "Delete the fully acknowledged ledgers that retention does not keep"),
        )
        .route(
            "/{tenant}/{namespace}/{topic}/truncate",
            delete(truncate, "Acknowledge all messages on all subscriptions and delete them"),
        )
}

/// Returns the namespace routes.
pub(super) fn namespace_routes() -> Api {
    let policy = get(get_for_namespace, "Get the retention policy of a namespace (-1 means unlimited)")
        .post(set_for_namespace, "Set the retention policy of a namespace")
        .body(BODY)
        .delete(remove_for_namespace, "Remove the retention policy of a namespace");
    Api::new().route("/namespaces/{tenant}/{namespace}/retention", policy)
}

/// Source: Pulsar's `RetentionPolicies`.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct RetentionPolicies {
    #[serde(rename = "retentionTimeInMinutes")]
    time: i32,
    #[serde(rename = "retentionSizeInMB")]
    size: i64,
}

impl From<RetentionPolicy> for RetentionPolicies {
    fn from(RetentionPolicy { time, size }: RetentionPolicy) -> Self {
        Self { time, size }
    }
}

impl From<&Retention> for RetentionPolicies {
    /// Returns the configured default retention, rounded up to whole minutes and megabytes.
    fn from(retention: &Retention) -> Self {
        let minutes = retention.time.map(|time| time.as_secs().div_ceil(60));
        let size = retention.size.map(|size| size.div_ceil(1024 * 1024));
        Self {
            time: minutes.map_or(-1, |minutes| i32::try_from(minutes).unwrap_or(i32::MAX)),
            size: size.map_or(-1, |size| i64::try_from(size).unwrap_or(i64::MAX)),
        }
    }
}

/// Validates a policy, using Pulsar's error messages. A single limit of 0 is invalid because it would retain
/// nothing regardless of the other limit.
pub(super) fn check(
    RetentionPolicies { time, size }: RetentionPolicies,
) -> Result<RetentionPolicy, ApiError> {
    let invalid = |reason| Err(ApiError::bad_request(format!("Invalid retention policy: {reason}")));
    if size < -1 {
        return invalid("size limit must be >= -1");
    }
    if time < -1 {
        return invalid("time limit must be >= -1");
    }
    if (time == 0) != (size == 0) {
        return invalid(
            "Setting a single time or size limit to 0 is invalid when one of the limits has a non-zero value. \
             Use the value of -1 instead of 0 to ignore a specific limit. To disable retention both limits must \
             be set to 0.",
        );
    }
    Ok(RetentionPolicy { time, size })
}

fn read(body: &RequestBody) -> Result<RetentionPolicy, ApiError> {
    check(from_json(&body.0, BODY)?)
}

async fn get_for_topic(
    State(admin): Shared,
    TopicPath(name): TopicPath,
    QueryParams(AppliedParams { applied }): QueryParams<AppliedParams>,
) -> Result<Response, ApiError> {
    let retention = admin.broker.topic_policy(&PolicyScope::Topic(name.clone()))?.retention;
    if !applied {
        return Ok(json_or_no_content(retention.map(RetentionPolicies::from)));
    }
    let effective = admin.broker.topic_rule(&name).retention;
    Ok(Json(
        effective.map_or_else(|| RetentionPolicies::from(&admin.options.retention), RetentionPolicies::from),
    )
    .into_response())
}

async fn set_for_topic(
    state: Shared,
    TopicPath(name): TopicPath,
    body: RequestBody,
) -> Result<StatusCode, ApiError> {
    let retention = read(&body)?;
    change(state, PolicyScope::Topic(name), move |policy| policy.retention = Some(retention)).await
}

async fn remove_for_topic(state: Shared, TopicPath(name): TopicPath) -> Result<StatusCode, ApiError> {
    change(state, PolicyScope::Topic(name), |policy| policy.retention = None).await
}

async fn get_for_namespace(
    State(admin): Shared,
    NamespacePath(name): NamespacePath,
) -> Result<Response, ApiError> {
    let retention = admin.broker.topic_policy(&PolicyScope::Namespace(name))?.retention;
    Ok(json_or_no_content(retention.map(RetentionPolicies::from)))
}

async fn set_for_namespace(
    state: Shared,
    NamespacePath(name): NamespacePath,
    body: RequestBody,
) -> Result<StatusCode, ApiError> {
    let retention = read(&body)?;
    change(state, PolicyScope::Namespace(name), move |policy| policy.retention = Some(retention)).await
}

async fn remove_for_namespace(
    state: Shared,
    NamespacePath(name): NamespacePath,
) -> Result<StatusCode, ApiError> {
    change(state, PolicyScope::Namespace(name), |policy| policy.retention = None).await
}

async fn trim(State(admin): Shared, TopicPath(name): TopicPath) -> Result<StatusCode, ApiError> {
    require_persistent(&name)?;
    for topic in topics(&admin, &name, false).await? {
        topic.trim().await?;
    }
    Ok(StatusCode::OK)
}

async fn truncate(State(admin): Shared, TopicPath(name): TopicPath) -> Result<StatusCode, ApiError> {
    require_persistent(&name)?;
    for topic in topics(&admin, &name, false).await? {
        topic.truncate().await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

fn require_persistent(name: &weir_types::TopicName) -> Result<(), ApiError> {
    match name.domain() {
        Domain::Persistent => Ok(()),
        Domain::NonPersistent => Err(ApiError::new(
            StatusCode::PRECONDITION_FAILED,
            format!("{name} is a non-persistent topic and has no stored messages to delete"),
        )),
    }
}
