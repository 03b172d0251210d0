//! Admin routes for the retention policy of namespaces and topics, and for trimming and truncating topics.
//!
//! Source of paths and messages: Pulsar's `Namespaces` and `PersistentTopics`.

use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_broker::{PolicyScope, Retention, RetentionPolicy};
use weir_types::{Domain, TopicName};

use super::embedded::Embedded;
use super::lookup::topics;
use super::policies::{AppliedParams, OptionalJson, change};
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};

const BODY: &str = "{\"retentionTimeInMinutes\": 60, \"retentionSizeInMB\": -1}";

pub(crate) fn topic_routes() -> Api {
    routes! {
        /// Get the retention policy of a topic (-1 means unlimited).
        GET "/retention" [TenantAdmin] get_for_topic;
        /// Set the retention policy of a topic.
        POST "/retention" [TenantAdmin] set, body::<RetentionPolicies>(BODY);
        /// Remove the retention policy of a topic.
        DELETE "/retention" [TenantAdmin] remove;
        /// Delete the fully acknowledged ledgers that retention does not keep.
        POST "/trim" [TenantAdmin] trim, statuses(&[StatusCode::OK]);
        /// Acknowledge all messages on all subscriptions and delete them.
        DELETE "/truncate" [TenantAdmin] truncate;
    }
}

pub(crate) fn namespace_routes() -> Api {
    routes! {
        /// Get the retention policy of a namespace (-1 means unlimited).
        GET "/retention" [TenantAdmin] get_for_namespace;
        /// Set the retention policy of a namespace.
        POST "/retention" [TenantAdmin] set, body::<RetentionPolicies>(BODY);
        /// Remove the retention policy of a namespace.
        DELETE "/retention" [TenantAdmin] remove;
    }
}

/// Source: Pulsar's `RetentionPolicies`.
#[derive(Clone, Copy, Deserialize, Serialize, JsonSchema)]
pub(crate) struct RetentionPolicies {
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
pub(crate) fn check(RetentionPolicies { time, size }: RetentionPolicies) -> ApiResult<RetentionPolicy> {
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

async fn get_for_topic(
    admin: Embedded,
    name: TopicName,
    QueryParams(AppliedParams { applied }): QueryParams<AppliedParams>,
) -> ApiResult<OptionalJson<RetentionPolicies>> {
    let retention = admin.broker.topic_policy(&PolicyScope::Topic(name.clone()))?.retention;
    if !applied {
        return Ok(OptionalJson(retention.map(RetentionPolicies::from)));
    }
    let effective = admin.broker.topic_rule(&name).retention;
    let effective = effective.map_or_else(|| (&admin.options.retention).into(), RetentionPolicies::from);
    Ok(OptionalJson(Some(effective)))
}

async fn get_for_namespace(
    admin: Embedded,
    scope: PolicyScope,
) -> ApiResult<OptionalJson<RetentionPolicies>> {
    Ok(OptionalJson(admin.broker.topic_policy(&scope)?.retention.map(RetentionPolicies::from)))
}

async fn set(admin: Embedded, scope: PolicyScope, body: RequestBody) -> ApiResult<StatusCode> {
    let retention = check(from_json(&body.0, BODY)?)?;
    change(&admin, scope, move |policy| policy.retention = Some(retention)).await
}

async fn remove(admin: Embedded, scope: PolicyScope) -> ApiResult<StatusCode> {
    change(&admin, scope, |policy| policy.retention = None).await
}

async fn trim(admin: Embedded, name: TopicName) -> ApiResult<StatusCode> {
    require_persistent(&name)?;
    for topic in topics(&admin.broker, &name, false).await? {
        topic.trim().await?;
    }
    Ok(StatusCode::OK)
}

async fn truncate(admin: Embedded, name: TopicName) -> ApiResult<StatusCode> {
    require_persistent(&name)?;
    for topic in topics(&admin.broker, &name, false).await? {
        topic.truncate().await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

fn require_persistent(name: &TopicName) -> ApiResult<()> {
    match name.domain() {
        Domain::Persistent => Ok(()),
        Domain::NonPersistent => Err(ApiError::new(
            StatusCode::PRECONDITION_FAILED,
            format!("{name} is a non-persistent topic and has no stored messages to delete"),
        )),
    }
}
