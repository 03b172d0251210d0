//! Access to Pulsar's own admin API, which only the embedded broker serves.

use std::sync::Arc;

use axum::extract::{FromRequestParts, Request};
use axum::http::Method;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use weir_broker::Broker;

use crate::http::access::Access;
use crate::http::errors::{ApiError, ApiResult};
use crate::{Admin, Shared};

/// The state of a handler that needs the embedded broker.
pub(crate) struct Embedded {
    pub(crate) access: Access,
    pub(crate) broker: Arc<Broker>,
}

impl std::ops::Deref for Embedded {
    type Target = Admin;

    fn deref(&self) -> &Admin {
        &self.access.admin
    }
}

impl FromRequestParts<Shared> for Embedded {
    type Rejection = ApiError;
    async fn from_request_parts(parts: &mut Parts, admin: &Shared) -> ApiResult<Self> {
        let broker = admin.backend().embedded().ok_or_else(|| refusal(admin, parts.uri.path()))?;
        Ok(Self { broker: Arc::clone(broker), access: Access::from_request_parts(parts, admin).await? })
    }
}

/// Middleware that refuses Pulsar's API on a gateway, except for what depends on extensions.
pub(crate) async fn guard(admin: Shared, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_pulsar_api = path.starts_with("/admin/") || path.starts_with("/lookup/");
    let needs_broker = is_pulsar_api && !is_served_by_gateway(request.method(), path);
    if needs_broker && admin.backend().embedded().is_none() {
        return refusal(&admin, path).into_response();
    }
    next.run(request).await
}

/// Returns whether a request to Pulsar's API lists the topics of a namespace, or analyzes a backlog.
pub(crate) fn is_served_by_gateway(method: &Method, path: &str) -> bool {
    match path.strip_prefix("/admin/v2/").unwrap_or_default().splitn(8, '/').collect::<Vec<_>>()[..] {
        ["persistent" | "non-persistent", _, _] | ["namespaces", _, _, "topics"] => method == Method::GET,
        ["persistent", _, _, _, "subscription", _, "analyzeBacklog"] => method == Method::POST,
        _ => false,
    }
}

fn refusal(admin: &Admin, path: &str) -> ApiError {
    let mut reason =
        "this needs the embedded broker, but this weir is a gateway; use the cluster's admin URL".to_owned();
    if path.starts_with("/lookup/") || path.ends_with("/partitions") {
        reason += &format!(
            " for administration, and the gateway's pulsar:// URL (port {}) for clients, because HTTP lookups would \
             lead them around it",
            admin.pulsar.port()
        );
    }
    if path.starts_with("/admin/") {
        reason += "; gateway.pulsar-admin-relay = true serves Pulsar's admin API here";
    }
    ApiError::unsupported(reason)
}
