//! Helpers shared by the policy routes of namespaces and topics.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use weir_broker::{PolicyScope, TopicPolicy};

use super::Shared;
use super::errors::ApiError;

/// The `applied` parameter, which requests the effective policy merged from all levels instead of one level's
/// setting.
#[derive(Deserialize)]
pub(super) struct AppliedParams {
    #[serde(default)]
    pub(super) applied: bool,
}

/// Returns the value as JSON, or 204 No Content if it is unset, as Java clients expect.
pub(super) fn json_or_no_content<T: Serialize>(value: Option<T>) -> Response {
    value.map_or_else(|| StatusCode::NO_CONTENT.into_response(), |value| Json(value).into_response())
}

pub(super) async fn change(
    State(admin): Shared,
    target: PolicyScope,
    change: impl FnOnce(&mut TopicPolicy) + Send + 'static,
) -> Result<StatusCode, ApiError> {
    admin.broker.change_topic_policy(target, change).await?;
    Ok(StatusCode::NO_CONTENT)
}
