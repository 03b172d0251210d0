//! The refusal of a response that shows the stored bytes of a copy, which can be another topic's original.

use axum::body::{Body, to_bytes};
use axum::response::Response;
use weir_plan::PlanError;
use weir_types::message::SOURCE_PROPERTY;

use super::errors::{ApiError, ApiResult};

/// Returns the response unless there is a `refusal` and the message names a source. Pulsar's format has the properties
/// in headers, or in the body of a batch, which is not compressed.
pub(crate) async fn withhold(refusal: Option<PlanError>, response: Response) -> ApiResult<Response> {
    let Some(refusal) = refusal else { return Ok(response) };
    let (parts, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(ApiError::internal)?;
    let (name, in_header) = (SOURCE_PROPERTY.as_bytes(), SOURCE_PROPERTY.to_lowercase());
    let names_source = |text: &[u8]| text.windows(name.len()).any(|it| it == name);
    if parts.headers.keys().any(|key| key.as_str().contains(&in_header))
        || parts.headers.values().any(|value| names_source(value.as_bytes()))
        || names_source(&body)
    {
        return Err(refusal.into());
    }
    Ok(Response::from_parts(parts, Body::from(body)))
}
