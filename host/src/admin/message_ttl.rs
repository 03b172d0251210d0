//! Admin routes for the message TTL policy of namespaces and topics. The TTL is in seconds, and 0 disables
//! expiry.
//!
//! Source of the paths: Pulsar's `Namespaces` and `PersistentTopics`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use weir_broker::PolicyOf;

use super::Shared;
use super::api::{Api, get};
use super::errors::Refusal;
use super::names::{InNamespace, Named, Params, Sent, from_json};
use super::policies::{Applied, change, or_nothing};

/// Returns the topic routes.
pub(super) fn of_topics() -> Api {
    let policy = get(of_topic, "Get the message TTL of a topic, in seconds")
        .query(&["applied"])
        .post(set_of_topic, "Set the message TTL of a topic")
        .query(&["messageTTL"])
        .delete(remove_of_topic, "Remove the message TTL of a topic");
    Api::new().route("/{tenant}/{namespace}/{topic}/messageTTL", policy)
}

/// Returns the namespace routes.
pub(super) fn of_namespaces() -> Api {
    let policy = get(of_namespace, "Get the message TTL of a namespace, in seconds")
        .post(set_of_namespace, "Set the message TTL of a namespace")
        .body("a number of seconds")
        .delete(remove_of_namespace, "Remove the message TTL of a namespace");
    Api::new().route("/namespaces/{tenant}/{namespace}/messageTTL", policy)
}

async fn of_topic(
    State(admin): Shared,
    Named(name): Named,
    Params(Applied { applied }): Params<Applied>,
) -> Result<Response, Refusal> {
    let policy = admin.broker.topic_policy(&PolicyOf::Topic(name.clone()))?;
    Ok(or_nothing(match applied {
        true => Some(admin.broker.topic_rule(&name).message_ttl.map_or(0, |ttl| ttl.as_secs())),
        false => policy.message_ttl_seconds.map(u64::from),
    }))
}

#[derive(Deserialize)]
struct Seconds {
    #[serde(rename = "messageTTL")]
    seconds: i64,
}

async fn set_of_topic(
    state: Shared,
    Named(name): Named,
    Params(Seconds { seconds }): Params<Seconds>,
) -> Result<StatusCode, Refusal> {
    let seconds = check(seconds)?;
    change(state, PolicyOf::Topic(name), move |policy| policy.message_ttl_seconds = Some(seconds)).await
}

async fn remove_of_topic(state: Shared, Named(name): Named) -> Result<StatusCode, Refusal> {
    change(state, PolicyOf::Topic(name), |policy| policy.message_ttl_seconds = None).await
}

async fn of_namespace(State(admin): Shared, InNamespace(name): InNamespace) -> Result<Response, Refusal> {
    Ok(or_nothing(admin.broker.topic_policy(&PolicyOf::Namespace(name))?.message_ttl_seconds))
}

async fn set_of_namespace(state: Shared, name: InNamespace, body: Sent) -> Result<StatusCode, Refusal> {
    let seconds = check(from_json(&body.0, "a number of seconds (0 disables expiry)")?)?;
    change(state, PolicyOf::Namespace(name.0), move |policy| policy.message_ttl_seconds = Some(seconds)).await
}

async fn remove_of_namespace(state: Shared, name: InNamespace) -> Result<StatusCode, Refusal> {
    change(state, PolicyOf::Namespace(name.0), |policy| policy.message_ttl_seconds = None).await
}

pub(super) fn check(seconds: i64) -> Result<u32, Refusal> {
    // Pulsar also limits the TTL to 31 bits.
    let seconds = i32::try_from(seconds).ok().and_then(|seconds| u32::try_from(seconds).ok());
    seconds.ok_or_else(|| Refusal::new(StatusCode::PRECONDITION_FAILED, "Invalid value for message TTL"))
}
