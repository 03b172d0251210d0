//! The gateway's routes.

use axum::Json;
use axum::http::StatusCode;
use weir_model::routes::{ForgetInstance, InitGateway};
use weir_model::{AuditRecord, GatewayInit};
use weir_state::SharedState;

use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};

fn shared_state(admin: &Shared) -> ApiResult<&SharedState> {
    admin.shared_state.as_ref().ok_or_else(|| ApiError::not_found("this weir has no gateway.state"))
}

pub(super) async fn init(
    _: QueryParams<InitGateway>,
    access: Access,
    _: NoBody,
) -> ApiResult<Json<GatewayInit>> {
    let state = shared_state(&access.admin)?;
    let record = AuditRecord { target: "gateway.state".to_owned(), ..AuditRecord::default() };
    let announced = access.announce("state.init", record).await?;
    let outcome = state.init().await;
    announced.finish(outcome.as_ref().is_ok_and(|outcome| outcome.created)).await;
    outcome.map(Json).map_err(ApiError::internal)
}

pub(super) async fn forget(
    QueryParams(ForgetInstance { instance: name }): QueryParams<ForgetInstance>,
    access: Access,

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
