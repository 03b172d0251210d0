//! Routes that tell callers who they are and which tenants they manage.

use axum::Json;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use weir_model::routes::{GetSession, ListTenants};
use weir_types::access::Permission;

use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::ApiResult;
use crate::http::extractors::QueryParams;

/// Number of tenants about which a gateway asks its cluster at a time.
const CONCURRENT_TENANTS: usize = 8;

/// The caller and the instance.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Session {
    version: &'static str,
    /// How Pulsar clients are served: `embedded` or `gateway`.
    mode: &'static str,
    cluster: String,
    /// `off`, `admin-token` or `on`.
    authentication: &'static str,
    role: Option<String>,
    superuser: bool,
    /// Whether the caller sees every tenant.
    sees_all: bool,
    /// Whether the caller has a read-only role, or there is an admin token that it has not sent.
    read_only: bool,
}

impl Answers<Value> for Json<Session> {}

pub(super) async fn session(_: QueryParams<GetSession>, access: Access) -> Json<Session> {
    let Access { admin, caller, sees_configs, .. } = access;
    let has_read_only_role = admin.authenticator.is_read_only(&caller);
    Json(Session {
        version: env!("CARGO_PKG_VERSION"),
        mode: if admin.backend().gateway().is_some() { "gateway" } else { "embedded" },
        cluster: admin.options.cluster.clone(),
        authentication: match (admin.authenticator.is_enabled(), admin.authenticator.has_admin_token()) {
            (true, _) => "on",
            (false, true) => "admin-token",
            (false, false) => "off",
        },
        role: caller.role.as_deref().map(str::to_owned),
        superuser: caller.is_superuser && !has_read_only_role,
        sees_all: caller.is_superuser,
        read_only: !sees_configs || has_read_only_role,
    })
}

/// A tenant of which the caller is an admin.
#[derive(Serialize, JsonSchema)]
pub(super) struct ManagedTenant {
    name: String,
    /// Each as `TENANT/NAMESPACE`.
    namespaces: Vec<String>,
}

impl Answers<Value> for Json<Vec<ManagedTenant>> {}

pub(super) async fn tenants(
    _: QueryParams<ListTenants>,
    access: Access,
) -> ApiResult<Json<Vec<ManagedTenant>>> {
    let admin = &access.admin;
    let mut names = admin.backend().tenants().await?;
    names.sort();
    let requests: Vec<_> = names.into_iter().map(|name| managed(&access, name)).collect();
    let tenants: Vec<_> = stream::iter(requests).buffered(CONCURRENT_TENANTS).try_collect().await?;
    Ok(Json(tenants.into_iter().flatten().collect()))
}

async fn managed(access: &Access, name: String) -> ApiResult<Option<ManagedTenant>> {
    if !access.has(&Permission::TenantAdmin(name.clone())).await? {
        return Ok(None);
    }
    let namespaces = access.admin.backend().namespaces(Some(&name)).await?;
    let mut namespaces: Vec<_> = namespaces.iter().map(ToString::to_string).collect();
    namespaces.sort();
    Ok(Some(ManagedTenant { name, namespaces }))
}
