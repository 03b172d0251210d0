//! Admin routes for the deduplication and message TTL policies of namespaces and topics, and helpers for the
//! other policy routes. The TTL is in seconds, and 0 disables expiry.
//!
//! Source of the paths: Pulsar's `Namespaces` and `PersistentTopics`.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_broker::{PolicyScope, TopicPolicy};
use weir_types::TopicName;

use super::embedded::Embedded;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};
use crate::http::signature::{Describe, Signature};

const DEDUPLICATION_BODY: &str = "true or false";

pub(crate) fn topic_routes() -> Api {
    routes! {
        /// Get the deduplication policy of a topic.
        GET "/deduplicationEnabled" [TenantAdmin] topic_deduplication;
        /// Enable or disable deduplication for a topic.
        POST "/deduplicationEnabled" [TenantAdmin] set_deduplication, body::<bool>(DEDUPLICATION_BODY);
        /// Remove the deduplication policy of a topic.
        DELETE "/deduplicationEnabled" [TenantAdmin] remove_deduplication;
        /// Get the message TTL of a topic, in seconds.
        GET "/messageTTL" [TenantAdmin] topic_ttl;
        /// Set the message TTL of a topic.
        POST "/messageTTL" [TenantAdmin] set_topic_ttl;
        /// Remove the message TTL of a topic.
        DELETE "/messageTTL" [TenantAdmin] remove_ttl;
    }
}

pub(crate) fn namespace_routes() -> Api {
    routes! {
        /// Get the deduplication policy of a namespace.
        GET "/deduplication" [TenantAdmin] namespace_deduplication;
        /// Enable or disable deduplication for a namespace.
        POST "/deduplication" [TenantAdmin] set_deduplication, body::<bool>(DEDUPLICATION_BODY);
        /// Remove the deduplication policy of a namespace.
        DELETE "/deduplication" [TenantAdmin] remove_deduplication;
        /// Get the message TTL of a namespace, in seconds.
        GET "/messageTTL" [TenantAdmin] namespace_ttl;
        /// Set the message TTL of a namespace.
        POST "/messageTTL" [TenantAdmin] set_namespace_ttl, body::<u32>("a number of seconds");
        /// Remove the message TTL of a namespace.
        DELETE "/messageTTL" [TenantAdmin] remove_ttl;
    }
}

/// The `applied` parameter, which requests the effective policy merged from all levels instead of one level's
/// setting.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct AppliedParams {
    #[serde(default)]
    pub(crate) applied: bool,
}

/// Responds with the value as JSON, or 204 No Content if it is unset, as Java clients expect.
pub(crate) struct OptionalJson<T>(pub(crate) Option<T>);

impl<T: Serialize> IntoResponse for OptionalJson<T> {
    fn into_response(self) -> Response {
        self.0.map_or_else(|| StatusCode::NO_CONTENT.into_response(), |value| Json(value).into_response())
    }
}

pub(crate) async fn change(
    admin: &Embedded,
    scope: PolicyScope,
    change: impl FnOnce(&mut TopicPolicy) + Send + 'static,
) -> ApiResult<StatusCode> {
    admin.broker.change_topic_policy(scope, change).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn topic_deduplication(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<AppliedParams>,
) -> ApiResult<OptionalJson<bool>> {
    let policy = admin.broker.topic_policy(&PolicyScope::Topic(name.clone()))?;
    Ok(OptionalJson(match params.applied {
        true => Some(admin.broker.topic_rule(&name).deduplication),
        false => policy.deduplication,
    }))
}

async fn namespace_deduplication(admin: Embedded, scope: PolicyScope) -> ApiResult<OptionalJson<bool>> {
    Ok(OptionalJson(admin.broker.topic_policy(&scope)?.deduplication))
}

async fn set_deduplication(admin: Embedded, scope: PolicyScope, body: RequestBody) -> ApiResult<StatusCode> {
    let enabled = from_json(&body.0, DEDUPLICATION_BODY)?;
    change(&admin, scope, move |policy| policy.deduplication = Some(enabled)).await
}

async fn remove_deduplication(admin: Embedded, scope: PolicyScope) -> ApiResult<StatusCode> {
    change(&admin, scope, |policy| policy.deduplication = None).await
}

async fn topic_ttl(
    admin: Embedded,
    name: TopicName,
    QueryParams(params): QueryParams<AppliedParams>,
) -> ApiResult<OptionalJson<u64>> {
    let policy = admin.broker.topic_policy(&PolicyScope::Topic(name.clone()))?;
    Ok(OptionalJson(match params.applied {
        true => Some(admin.broker.topic_rule(&name).message_ttl.map_or(0, |ttl| ttl.as_secs())),
        false => policy.message_ttl_seconds.map(u64::from),
    }))
}

async fn namespace_ttl(admin: Embedded, scope: PolicyScope) -> ApiResult<OptionalJson<u32>> {
    Ok(OptionalJson(admin.broker.topic_policy(&scope)?.message_ttl_seconds))
}

#[derive(Deserialize, JsonSchema)]
struct TtlParams {
    #[serde(rename = "messageTTL")]
    seconds: i64,
}

async fn set_topic_ttl(
    admin: Embedded,
    scope: PolicyScope,
    QueryParams(params): QueryParams<TtlParams>,
) -> ApiResult<StatusCode> {
    let seconds = check_ttl(params.seconds)?;
    change(&admin, scope, move |policy| policy.message_ttl_seconds = Some(seconds)).await
}

async fn set_namespace_ttl(admin: Embedded, scope: PolicyScope, body: RequestBody) -> ApiResult<StatusCode> {
    let seconds = check_ttl(from_json(&body.0, "a number of seconds (0 disables expiry)")?)?;
    change(&admin, scope, move |policy| policy.message_ttl_seconds = Some(seconds)).await
}

async fn remove_ttl(admin: Embedded, scope: PolicyScope) -> ApiResult<StatusCode> {
    change(&admin, scope, |policy| policy.message_ttl_seconds = None).await
}

pub(crate) fn check_ttl(seconds: i64) -> ApiResult<u32> {
    // Pulsar also limits the TTL to 31 bits.
    let seconds = i32::try_from(seconds).ok().and_then(|seconds| u32::try_from(seconds).ok());
    seconds.ok_or_else(|| ApiError::invalid_for_pulsar("Invalid value for message TTL"))
}

impl<T: JsonSchema> Describe for OptionalJson<T> {
    fn describe(signature: &mut Signature) {
        Json::<T>::describe(signature);
        StatusCode::describe(signature);
    }
}
