//! Admin routes for bindings, which attach filters to topics and subscriptions.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::Deserialize;
use weir_broker::{Binding, Target, TopicName};
use weir_filter::{FilterRef, OnFailure, Origin};

use super::Shared;
use super::api::{Api, get};
use super::errors::Refusal;
use super::names::{Params, Sent, from_json};
use super::no_body::NoBody;

pub(super) fn routes() -> Api {
    const WHICH: &[&str] = &["topic", "pattern", "group", "subscription"];
    let calls = get(list, "List bindings")
        .put(put, "Create or replace a binding")
        .body("a binding: {\"topic\": \"…\", \"subscription\": \"…\", \"filters\": [\"class\"]}")
        .delete(remove, "Delete a binding")
        .query(WHICH);
    Api::new().route("/bindings", calls)
}

/// Query parameters that identify a binding.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Which {
    topic: Option<TopicName>,
    pattern: Option<String>,
    /// RocketMQ `topic@group`.
    group: Option<String>,
    subscription: Option<String>,
}

/// Request body that defines a binding.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Written {
    topic: Option<TopicName>,
    pattern: Option<String>,
    /// RocketMQ `topic@group`.
    group: Option<String>,
    subscription: Option<String>,
    filters: Vec<FilterRef>,
    #[serde(default)]
    on_failure: OnFailure,
}

async fn list(State(admin): Shared) -> Json<Vec<Binding>> {
    Json(admin.bindings.list())
}

/// Creates a binding, or replaces the one with the same target and subscription. The binding is active and
/// persisted before the response is sent.
async fn put(State(admin): Shared, Sent(body): Sent) -> Result<StatusCode, Refusal> {
    let expected = "a binding such as {\"topic\": \"…\", \"subscription\": \"…\", \"filters\": [\"class\"]}";
    let written: Written = from_json(&body, expected)?;
    let binding = Binding {
        target: target(written.topic, written.pattern, written.group)?,
        subscription: written.subscription,
        filters: written.filters,
        on_failure: written.on_failure,
        origin: Origin::Rest,
    };
    admin.broker.put_binding(binding).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(admin): Shared,
    Params(which): Params<Which>,
    _: NoBody,
) -> Result<StatusCode, Refusal> {
    let target = target(which.topic, which.pattern, which.group)?;
    match admin.broker.remove_binding(&target, which.subscription.as_deref()).await? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(Refusal::not_found(format!("no such binding for {target}"))),
    }
}

fn target(
    topic: Option<TopicName>,
    pattern: Option<String>,
    group: Option<String>,
) -> Result<Target, Refusal> {
    match (topic, pattern, group) {
        (Some(topic), None, None) => Ok(Target::Topic(topic)),
        (None, Some(pattern), None) => Ok(Target::Pattern(pattern)),
        (None, None, Some(group)) => Ok(Target::Group(group)),
        (None, None, None) => Err(Refusal::bad_request("one of topic, pattern or group is required")),
        _ => Err(Refusal::bad_request("only one of topic, pattern and group may be specified")),
    }
}
