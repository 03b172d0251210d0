//! Route for the configuration schema of an extension.

use axum::Json;
use serde_json::Value;
use weir_model::routes::GetConfigSchema;
use weir_types::ClassName;

use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::QueryParams;

/// Every role may read the schema of an installed class, because every tenant may bind it.
pub(super) async fn schema(
    _: QueryParams<GetConfigSchema>,
    access: Access,
    class: ClassName,
) -> ApiResult<Json<Value>> {
    if class.tenant().is_some() {
        access.require_owner(class.tenant()).await?;
    }
    let schema = access.admin.extensions.schema(&class);
    schema
        .map(Json)
        .ok_or_else(|| ApiError::missing_class(format!("{class} is not registered or cannot be loaded")))
}
