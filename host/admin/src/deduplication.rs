//! Admin routes for the deduplication policy of namespaces and topics.
//!
//! Source of the paths: Pulsar's `Namespaces` and `PersistentTopics`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use weir_broker::PolicyScope;

use super::Shared;
use super::errors::ApiError;
use super::extractors::{NamespacePath, QueryParams, RequestBody, TopicPath, from_json};
use super::policies::{AppliedParams, change, json_or_no_content};
use super::route_builder::{Api, get};

/// Returns the topic routes.
pub(super) fn topic_routes() -> Api {
    let policy = get(get_for_topic, "Get the deduplication policy of a topic")
        .query(&["applied"])
        .post(set_for_topic, "Enable or disable deduplication for a topic")
        .body(EXPECTED_BODY)
        .delete(remove_for_topic, "Remove the deduplication policy of a topic");
    Api::new().route("/{tenant}/{namespace}/{topic}/deduplicationEnabled", policy)
}

/// Returns the namespace routes.
pub(super) fn namespace_routes() -> Api {
    let policy = get(get_for_namespace, "Get the deduplication policy of a namespace")
        .post(set_for_namespace, "Enable or disable deduplication for a namespace")
        .body(EXPECTED_BODY)
        .delete(remove_for_namespace, "Remove the deduplication policy of a namespace");
    Api::new().route("/namespaces/{tenant}/{namespace}/deduplication", policy)
}

const EXPECTED_BODY: &str = "true or false";

async fn get_for_topic(
    State(admin): Shared,
    TopicPath(name): TopicPath,
    QueryParams(AppliedParams { applied }): QueryParams<AppliedParams>,
) -> Result<Response, ApiError> {
    let policy = admin.broker.topic_policy(&PolicyScope::Topic(name.clone()))?;
    Ok(json_or_no_content(match applied {
        true => Some(admin.broker.topic_rule(&name).deduplication),
        false => policy.deduplication,
    }))
}

async fn set_for_topic(
    state: Shared,
    TopicPath(name): TopicPath,
    body: RequestBody,
) -> Result<StatusCode, ApiError> {
    let enabled = from_json(&body.0, EXPECTED_BODY)?;
    change(state, PolicyScope::Topic(name), move |policy| policy.deduplication = Some(enabled)).await
}

async fn remove_for_topic(state: Shared, TopicPath(name): TopicPath) -> Result<StatusCode, ApiError> {
    change(state, PolicyScope::Topic(name), |policy| policy.deduplication = None).await
}

async fn get_for_namespace(
    State(admin): Shared,
    NamespacePath(name): NamespacePath,
) -> Result<Response, ApiError> {
    Ok(json_or_no_content(admin.broker.topic_policy(&PolicyScope::Namespace(name))?.deduplication))
}

async fn set_for_namespace(
    state: Shared,
    name: NamespacePath,
    body: RequestBody,
) -> Result<StatusCode, ApiError> {
    let enabled = from_json(&body.0, EXPECTED_BODY)?;
    change(state, PolicyScope::Namespace(name.0), move |policy| policy.deduplication = Some(enabled)).await
}

async fn remove_for_namespace(state: Shared, name: NamespacePath) -> Result<StatusCode, ApiError> {
    change(state, PolicyScope::Namespace(name.0), |policy| policy.deduplication = None).await
}
