//! The gateway's routes, and the wait for other instances after a change.

use std::time::Duration;

use axum::Json;
use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_model::{AuditRecord, GatewayInit, GatewayReport, WARNING_HEADER};
use weir_state::SharedState;

use super::attention::{self, AttentionKind};
use crate::Shared;
use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{NoBody, QueryParams};
use crate::http::route_builder::{Api, delete, get, post};

/// Time that a change waits for the other instances.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for an apply. The others start to compile its components only once all of them are stored.
const APPLY_CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn routes() -> Api {
    Api::new()
        .route(
            "/gateway",
            get(status, "Get the gateway's brokers, connections, filtered subscriptions and instances"),
        )
        .route("/gateway/init", post(init, "Create the shared state in an empty store"))
        .route("/gateway/instances", delete(forget, "Remove a stopped instance from the list"))
}

async fn status(access: Access) -> ApiResult<Json<GatewayReport>> {
    let admin = &access.admin;
    let mut report = match (admin.backend().gateway_status().await, &admin.shared_state) {
        (Some(status), _) => status,
        (None, Some(_)) => GatewayReport::default(),
        (None, None) => {
            return Err(ApiError::not_found(
                "this weir has neither gateway.pulsar-service-url nor gateway.state",
            ));
        }
    };
    if let Some(state) = &admin.shared_state {
        report.status.instances = state.instances().await;
        let (_, items) =
            attention::find(&access, |item| item.kind != AttentionKind::Warning || item.topic.is_some())
                .await?;
        for instance in &mut report.status.instances {
            let own = items.iter().filter(|item| item.instance.as_ref() == Some(&instance.name));
            instance.set_attention(own.map(|item| serde_json::json!(item)).collect());
        }
    }
    Ok(Json(report))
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

/// Returns whether a request that is not a mere read changes the shared state.
fn changes_shared_state(route: &str) -> bool {
    match route.strip_prefix("/weir/v1/") {
        Some("bindings" | "bindings/rollback" | "listing/lister" | "manifest/apply") => true,
        Some(route) => route.starts_with("extensions") && !route.ends_with("/replay"),
        None => route.ends_with("/entryFilters"),
    }
}

/// Middleware that answers a change once all instances have applied it, or adds a warning that names the others.
///
/// A request that changes nothing waits too, because it may repeat one that ended with the warning.
pub(crate) async fn confirm_changes(admin: Shared, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    // The other changes of a table fail unless all instances confirm them.
    let removes_table = request.method() == Method::DELETE && route == Some("/weir/v1/tables/{table}");
    let is_change = removes_table || (!request.method().is_safe() && route.is_some_and(changes_shared_state));
    let access = request.extensions().get::<Access>().filter(|_| is_change).cloned();
    let is_apply = route.is_some_and(|route| route.ends_with("/manifest/apply"));
    let limit = if is_apply { APPLY_CONFIRM_TIMEOUT } else { CONFIRM_TIMEOUT };
    let mut response = next.run(request).await;
    access.iter().for_each(|access| access.peer.activity.enter("waiting for the other instances"));
    if let Some(state) = admin.shared_state.as_ref().filter(|_| is_change && response.status().is_success())
        && let Some(warning) = state.confirm(limit).await
    {
        let value = HeaderValue::try_from(warning.escape_default().to_string());
        response.headers_mut().insert(WARNING_HEADER, value.expect("the text has been escaped"));
    }
    response
}
