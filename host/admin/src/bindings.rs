//! Admin routes for bindings, which attach filters to topics and subscriptions.

use axum::Json;
use axum::http::StatusCode;
use serde::Deserialize;
use weir_filter::{Binding, FilterRef, OnFailure, Origin, Target};
use weir_types::TopicName;

use super::Shared;
use super::errors::{ApiError, ApiResult};
use super::extractors::{NoBody, QueryParams, RequestBody, from_json};
use super::route_builder::{Api, get};

pub(super) fn routes() -> Api {
    let methods = get(list, "List bindings")
        .put(put, "Create or replace a binding")
        .body("a binding: {\"topic\": \"…\", \"subscription\": \"…\", \"filters\": [\"class\"]}")
        .delete(remove, "Delete a binding")
        .query(&["topic", "pattern", "group", "subscription"]);
    Api::new().route("/bindings", methods)
}

/// Query parameters that identify a binding.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct BindingSelector {
    topic: Option<TopicName>,
    pattern: Option<String>,
    /// RocketMQ `topic@group`.
    group: Option<String>,
    subscription: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct BindingRequest {
    topic: Option<TopicName>,
    pattern: Option<String>,
    /// RocketMQ `topic@group`.
    group: Option<String>,
    subscription: Option<String>,
    filters: Vec<FilterRef>,
    #[serde(default)]
    on_failure: OnFailure,
}

async fn list(admin: Shared) -> Json<Vec<Binding>> {
    Json(admin.bindings.list())
}

/// Creates a binding, or replaces the one with the same target and subscription. The binding is active and
/// persisted before the response is sent.
async fn put(admin: Shared, RequestBody(body): RequestBody) -> ApiResult<StatusCode> {
    let expected = "a binding such as {\"topic\": \"…\", \"subscription\": \"…\", \"filters\": [\"class\"]}";
    let request: BindingRequest = from_json(&body, expected)?;
    let binding = Binding {
        target: target(request.topic, request.pattern, request.group)?,
        subscription: request.subscription,
        filters: request.filters,
        on_failure: request.on_failure,
        origin: Origin::Rest,
    };
    let remote = admin.gateway.as_ref().map(|gateway| gateway.filtered_topics()).unwrap_or_default();
    admin.broker.put_binding_among(binding, remote).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    admin: Shared,
    QueryParams(selector): QueryParams<BindingSelector>,
    _: NoBody,
) -> ApiResult<StatusCode> {
    let target = target(selector.topic, selector.pattern, selector.group)?;
    match admin.broker.remove_binding(&target, selector.subscription.as_deref()).await? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(ApiError::not_found(format!("no such binding for {target}"))),
    }
}

fn target(topic: Option<TopicName>, pattern: Option<String>, group: Option<String>) -> ApiResult<Target> {
    match (topic, pattern, group) {
        (Some(topic), None, None) => Ok(Target::Topic(topic)),
        (None, Some(pattern), None) => Ok(Target::Pattern(pattern)),
        (None, None, Some(group)) => Ok(Target::Group(group)),
        (None, None, None) => Err(ApiError::bad_request("one of topic, pattern or group is required")),
        _ => Err(ApiError::bad_request("only one of topic, pattern and group may be specified")),
    }
}
