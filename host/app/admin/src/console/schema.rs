//! Route for the configuration schema of an extension.

use axum::Json;
use serde_json::Value;
use weir_types::ClassName;

use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::route_builder::{Api, get};

pub(super) fn routes() -> Api {
    Api::new()
        .route("/extensions/{class}/schema", get(schema, "Get the JSON Schema of a class's configuration"))
}

/// Every role may read the schema of an installed class, because every tenant may bind it.
async fn schema(access: Access, class: ClassName) -> ApiResult<Json<Value>> {
    if class.tenant().is_some() {
        access.require_owner(class.tenant()).await?;
    }
    let schema = access.admin.extensions.schema(&class);
    schema
        .map(Json)
        .ok_or_else(|| ApiError::missing_class(format!("{class} is not registered or cannot be loaded")))
}
