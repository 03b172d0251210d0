//! Extractor for mutating requests that accept no body. Ignoring a body could turn a narrow deletion into a
//! broad one.

use std::sync::Arc;

use axum::extract::{FromRequest, Request};
use serde_json::{Map, Value};

use super::Admin;
use super::errors::ApiError;
use super::extractors::RequestBody;

/// Requires the body to be absent or blank. Clients send `null`, `""` or `{}` in place of an empty body.
pub(super) struct NoBody;

impl FromRequest<Arc<Admin>> for NoBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, admin: &Arc<Admin>) -> Result<Self, ApiError> {
        let RequestBody(body) = RequestBody::from_request(request, admin).await?;
        let is_blank = |json: Value| json.is_null() || json == "" || json == Value::Object(Map::new());
        match body.trim_ascii().is_empty() || weir_text::json::from_slice(&body).is_ok_and(is_blank) {
            true => Ok(Self),
            false => Err(ApiError::bad_request(
                "this operation does not accept a body; pass its options as query parameters",
            )),
        }
    }
}
