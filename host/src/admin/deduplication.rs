//! Admin routes for the deduplication policy of namespaces and topics.
//!
//! Source of the paths: Pulsar's `Namespaces` and `PersistentTopics`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use weir_broker::PolicyOf;

use super::Shared;
use super::api::{Api, get};
use super::errors::Refusal;
use super::names::{InNamespace, Named, Params, Sent, from_json};
use super::policies::{Applied, change, or_nothing};

/// Returns the topic routes.
pub(super) fn of_topics() -> Api {
    let policy = get(of_topic, "Get the deduplication policy of a topic")
        .query(&["applied"])
        .post(set_of_topic, "Enable or disable deduplication for a topic")
        .body(EXPECTED)
        .delete(remove_of_topic, "Remove the deduplication policy of a topic");
    Api::new().route("/{tenant}/{namespace}/{topic}/deduplicationEnabled", policy)
}

/// Returns the namespace routes.
pub(super) fn of_namespaces() -> Api {
    let policy = get(of_namespace, "Get the deduplication policy of a namespace")
        .post(set_of_namespace, "Enable or disable deduplication for a namespace")
        .body(EXPECTED)
        .delete(remove_of_namespace, "Remove the deduplication policy of a namespace");
    Api::new().route("/namespaces/{tenant}/{namespace}/deduplication", policy)
}

const EXPECTED: &str = "true or false";

async fn of_topic(
    State(admin): Shared,
    Named(name): Named,
    Params(Applied { applied }): Params<Applied>,
) -> Result<Response, Refusal> {
    let policy = admin.broker.topic_policy(&PolicyOf::Topic(name.clone()))?;
    Ok(or_nothing(match applied {
        true => Some(admin.broker.topic_rule(&name).deduplication),
        false => policy.deduplication,
    }))
}

async fn set_of_topic(state: Shared, Named(name): Named, body: Sent) -> Result<StatusCode, Refusal> {
    let on = from_json(&body.0, EXPECTED)?;
    change(state, PolicyOf::Topic(name), move |policy| policy.deduplication = Some(on)).await
}

async fn remove_of_topic(state: Shared, Named(name): Named) -> Result<StatusCode, Refusal> {
    change(state, PolicyOf::Topic(name), |policy| policy.deduplication = None).await
}

async fn of_namespace(State(admin): Shared, InNamespace(name): InNamespace) -> Result<Response, Refusal> {
    Ok(or_nothing(admin.broker.topic_policy(&PolicyOf::Namespace(name))?.deduplication))
}

async fn set_of_namespace(state: Shared, name: InNamespace, body: Sent) -> Result<StatusCode, Refusal> {
    let on = from_json(&body.0, EXPECTED)?;
    change(state, PolicyOf::Namespace(name.0), move |policy| policy.deduplication = Some(on)).await
}

async fn remove_of_namespace(state: Shared, name: InNamespace) -> Result<StatusCode, Refusal> {
    change(state, PolicyOf::Namespace(name.0), |policy| policy.deduplication = None).await
}
