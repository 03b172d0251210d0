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
    let headers = parts.headers.iter().flat_map(|(name, value)| [name.as_ref(), value.as_bytes()]);
    let name = SOURCE_PROPERTY.as_bytes();
    if headers.chain([&*body]).any(|text| text.windows(name.len()).any(|it| it.eq_ignore_ascii_case(name))) {
        return Err(refusal.into());
    }
    Ok(Response::from_parts(parts, Body::from(body)))
}
