//! Admin routes for the retention policy of namespaces and topics, and for trimming and truncating topics.
//!
//! Source of paths and messages: Pulsar's `Namespaces` and `PersistentTopics`.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde::{Deserialize, Serialize};
use weir_broker::{Domain, PolicyOf, RetentionPolicy};

use super::Shared;
use super::api::{Api, delete, get, post};
use super::errors::Refusal;
use super::names::{InNamespace, Named, Params, Sent, from_json};
use super::policies::{Applied, change, or_nothing};
use super::subscriptions::topics;
use crate::config::Storage;

const BODY: &str = "{\"retentionTimeInMinutes\": 60, \"retentionSizeInMB\": -1}";

/// Returns the topic routes.
pub(super) fn of_topics() -> Api {
    let policy = get(of_topic, "Get the retention policy of a topic (-1 means unlimited)")
        .query(&["applied"])
        .post(set_of_topic, "Set the retention policy of a topic")
        .body(BODY)
        .delete(remove_of_topic, "Remove the retention policy of a topic");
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
pub(super) fn of_namespaces() -> Api {
    let policy = get(of_namespace, "Get the retention policy of a namespace (-1 means unlimited)")
        .post(set_of_namespace, "Set the retention policy of a namespace")
        .body(BODY)
        .delete(remove_of_namespace, "Remove the retention policy of a namespace");
    Api::new().route("/namespaces/{tenant}/{namespace}/retention", policy)
}

/// Source: Pulsar's `RetentionPolicies`.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Kept {
    #[serde(rename = "retentionTimeInMinutes")]
    time: i32,
    #[serde(rename = "retentionSizeInMB")]
    size: i64,
}

impl From<RetentionPolicy> for Kept {
    fn from(RetentionPolicy { time, size }: RetentionPolicy) -> Self {
        Self { time, size }
    }
}

impl From<&Storage> for Kept {
    /// Returns the configured default retention, rounded up to whole minutes and megabytes.
    fn from(storage: &Storage) -> Self {
        let minutes = storage.retention_time.map(|time| time.as_secs().div_ceil(60));
        let size = storage.retention_size.map(|size| size.0.div_ceil(1024 * 1024));
        Self {
            time: minutes.map_or(-1, |minutes| i32::try_from(minutes).unwrap_or(i32::MAX)),
            size: size.map_or(-1, |size| i64::try_from(size).unwrap_or(i64::MAX)),
        }
    }
}

/// Validates a policy, using Pulsar's error messages. A single limit of 0 is invalid because it would retain
/// nothing regardless of the other limit.
pub(super) fn check(Kept { time, size }: Kept) -> Result<RetentionPolicy, Refusal> {
    let wrong = |reason| Err(Refusal::bad_request(format!("Invalid retention policy: {reason}")));
    if size < -1 {
        return wrong("size limit must be >= -1");
    }
    if time < -1 {
        return wrong("time limit must be >= -1");
    }
    if (time == 0) != (size == 0) {
        return wrong(
            "Setting a single time or size limit to 0 is invalid when one of the limits has a non-zero value. \
             Use the value of -1 instead of 0 to ignore a specific limit. To disable retention both limits must \
             be set to 0.",
        );
    }
    Ok(RetentionPolicy { time, size })
}

fn read(body: &Sent) -> Result<RetentionPolicy, Refusal> {
    check(from_json(&body.0, BODY)?)
}

async fn of_topic(
    State(admin): Shared,
    Named(name): Named,
    Params(Applied { applied }): Params<Applied>,
) -> Result<Response, Refusal> {
    let said = admin.broker.topic_policy(&PolicyOf::Topic(name.clone()))?.retention;
    if !applied {
        return Ok(or_nothing(said.map(Kept::from)));
    }
    let holds = admin.broker.topic_rule(&name).retention;
    Ok(Json(holds.map_or_else(|| Kept::from(&admin.config.storage), Kept::from)).into_response())
}

async fn set_of_topic(state: Shared, Named(name): Named, body: Sent) -> Result<StatusCode, Refusal> {
    let said = read(&body)?;
    change(state, PolicyOf::Topic(name), move |policy| policy.retention = Some(said)).await
}

async fn remove_of_topic(state: Shared, Named(name): Named) -> Result<StatusCode, Refusal> {
    change(state, PolicyOf::Topic(name), |policy| policy.retention = None).await
}

async fn of_namespace(State(admin): Shared, InNamespace(name): InNamespace) -> Result<Response, Refusal> {
    let said = admin.broker.topic_policy(&PolicyOf::Namespace(name))?.retention;
    Ok(or_nothing(said.map(Kept::from)))
}

async fn set_of_namespace(
    state: Shared,
    InNamespace(name): InNamespace,
    body: Sent,
) -> Result<StatusCode, Refusal> {
    let said = read(&body)?;
    change(state, PolicyOf::Namespace(name), move |policy| policy.retention = Some(said)).await
}

async fn remove_of_namespace(state: Shared, InNamespace(name): InNamespace) -> Result<StatusCode, Refusal> {
    change(state, PolicyOf::Namespace(name), |policy| policy.retention = None).await
}

async fn trim(State(admin): Shared, Named(name): Named) -> Result<StatusCode, Refusal> {
    stores(&name)?;
    for topic in topics(&admin, &name, false).await? {
        topic.trim().await?;
    }
    Ok(StatusCode::OK)
}

async fn truncate(State(admin): Shared, Named(name): Named) -> Result<StatusCode, Refusal> {
    stores(&name)?;
    for topic in topics(&admin, &name, false).await? {
        topic.truncate().await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

fn stores(name: &weir_broker::TopicName) -> Result<(), Refusal> {
    match name.domain() {
        Domain::Persistent => Ok(()),
        Domain::NonPersistent => Err(Refusal::new(
            StatusCode::PRECONDITION_FAILED,
            format!("{name} is a non-persistent topic and has no stored messages to delete"),
        )),
    }
}
