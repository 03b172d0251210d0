//! The gateway's routes.

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_model::{AuditRecord, GatewayInit};
use weir_state::SharedState;

use super::gateway_status;
use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};
use crate::http::route_builder::{Api, delete, get, post};

pub(crate) fn routes() -> Api {
    Api::new()
        .route(
            "/gateway",
            get(
                gateway_status::report,
                "Get the gateway's brokers, connections, filtered subscriptions and instances",
            ),
        )
        .route("/gateway/init", post(init, "Create the shared state in an empty store"))
        .route("/gateway/instances", delete(forget, "Remove a stopped instance from the list"))
}

fn shared_state(admin: &Shared) -> ApiResult<&SharedState> {
    admin.shared_state.as_ref().ok_or_else(|| ApiError::not_found("this weir has no gateway.state"))
}

async fn init(access: Access, _: NoBody) -> ApiResult<Json<GatewayInit>> {
    let state = shared_state(&access.admin)?;
    let record = AuditRecord { target: "gateway.state".to_owned(), ..AuditRecord::default() };
    let announced = access.announce("state.init", record).await?;
    let outcome = state.init().await;
    announced.finish(outcome.as_ref().is_ok_and(|outcome| outcome.created)).await;
    outcome.map(Json).map_err(ApiError::internal)
}

#[derive(Deserialize, JsonSchema)]
struct InstanceName {
    /// The instance's name in the gateway's status.
    instance: String,
}

async fn forget(
    access: Access,
    QueryParams(InstanceName { instance: name }): QueryParams<InstanceName>,
    _: NoBody,
) -> ApiResult<StatusCode> {
    let state = shared_state(&access.admin)?;
    let record = AuditRecord { target: name.clone(), ..AuditRecord::default() };
    let announced = access.announce("instance.forget", record).await?;
    let forgotten = state.forget(name).await;
    announced.finish(matches!(forgotten, Ok(true))).await;
    if !forgotten.map_err(ApiError::internal)? {
        return Err(ApiError::not_found("no other instance has this name; see `weir gateway status`"));
    }
    Ok(StatusCode::NO_CONTENT)
}
