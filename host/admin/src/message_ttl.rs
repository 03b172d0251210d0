//! Admin routes for the message TTL policy of namespaces and topics. The TTL is in seconds, and 0 disables
//! expiry.
//!
//! Source of the paths: Pulsar's `Namespaces` and `PersistentTopics`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use weir_broker::PolicyScope;

use super::Shared;
use super::errors::ApiError;
use super::extractors::{NamespacePath, QueryParams, RequestBody, TopicPath, from_json};
use super::policies::{AppliedParams, change, json_or_no_content};
use super::route_builder::{Api, get};

/// Returns the topic routes.
pub(super) fn topic_routes() -> Api {
    let policy = get(get_for_topic, "Get the message TTL of a topic, in seconds")
        .query(&["applied"])
        .post(set_for_topic, "Set the message TTL of a topic")
        .query(&["messageTTL"])
        .delete(remove_for_topic, "Remove the message TTL of a topic");
    Api::new().route("/{tenant}/{namespace}/{topic}/messageTTL", policy)
}

/// Returns the namespace routes.
pub(super) fn namespace_routes() -> Api {
    let policy = get(get_for_namespace, "Get the message TTL of a namespace, in seconds")
        .post(set_for_namespace, "Set the message TTL of a namespace")
        .body("a number of seconds")
        .delete(remove_for_namespace, "Remove the message TTL of a namespace");
    Api::new().route("/namespaces/{tenant}/{namespace}/messageTTL", policy)
}

async fn get_for_topic(
    State(admin): Shared,
    TopicPath(name): TopicPath,
    QueryParams(AppliedParams { applied }): QueryParams<AppliedParams>,
) -> Result<Response, ApiError> {
    let policy = admin.broker.topic_policy(&PolicyScope::Topic(name.clone()))?;
    Ok(json_or_no_content(match applied {
        true => Some(admin.broker.topic_rule(&name).message_ttl.map_or(0, |ttl| ttl.as_secs())),
        false => policy.message_ttl_seconds.map(u64::from),
    }))
}

#[derive(Deserialize)]
struct TtlParams {
    #[serde(rename = "messageTTL")]
    seconds: i64,
}

async fn set_for_topic(
    state: Shared,
    TopicPath(name): TopicPath,
    QueryParams(TtlParams { seconds }): QueryParams<TtlParams>,
) -> Result<StatusCode, ApiError> {
    let seconds = check(seconds)?;
    change(state, PolicyScope::Topic(name), move |policy| policy.message_ttl_seconds = Some(seconds)).await
}

async fn remove_for_topic(state: Shared, TopicPath(name): TopicPath) -> Result<StatusCode, ApiError> {
    change(state, PolicyScope::Topic(name), |policy| policy.message_ttl_seconds = None).await
}

async fn get_for_namespace(
    State(admin): Shared,
    NamespacePath(name): NamespacePath,
) -> Result<Response, ApiError> {
    Ok(json_or_no_content(admin.broker.topic_policy(&PolicyScope::Namespace(name))?.message_ttl_seconds))
}

async fn set_for_namespace(
    state: Shared,
    name: NamespacePath,
    body: RequestBody,
) -> Result<StatusCode, ApiError> {
    let seconds = check(from_json(&body.0, "a number of seconds (0 disables expiry)")?)?;
    change(state, PolicyScope::Namespace(name.0), move |policy| policy.message_ttl_seconds = Some(seconds))
        .await
}

async fn remove_for_namespace(state: Shared, name: NamespacePath) -> Result<StatusCode, ApiError> {
    change(state, PolicyScope::Namespace(name.0), |policy| policy.message_ttl_seconds = None).await
}

pub(super) fn check(seconds: i64) -> Result<u32, ApiError> {
    // Pulsar also limits the TTL to 31 bits.
    let seconds = i32::try_from(seconds).ok().and_then(|seconds| u32::try_from(seconds).ok());
    seconds.ok_or_else(|| ApiError::new(StatusCode::PRECONDITION_FAILED, "Invalid value for message TTL"))
}
