//! Admin routes for tenants and namespaces.

use std::collections::BTreeSet;

use axum::Json;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use weir_broker::BrokerError;
use weir_types::NamespaceName;
use weir_types::access::GrantScope;

use super::embedded::Embedded;
use super::namespace_policies::{NamespacePolicies, Policies, PoliciesResponse};
use super::{entry_filters, grants, namespace_operations, offload, policies, retention, schemas};
use crate::blocking::blocking;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::{ForceParams, PathNames, QueryParams, RequestBody, from_json};
use crate::http::route_builder::{Api, routes};
use crate::weir::topic_lists;

const TENANT_BODY: &str = "{\"adminRoles\": [\"…\"], \"allowedClusters\": [\"…\"]}";

pub(crate) fn routes() -> Api {
    let top = routes! {
        /// List tenants.
        GET "/tenants" [Superuser] tenants;
        /// Get a tenant.
        GET "/tenants/{tenant}" [TenantAdmin] tenant;
        /// Create a tenant.
        PUT "/tenants/{tenant}" [Superuser] create_tenant, body::<TenantInfo>(TENANT_BODY), optional();
        /// Replace the admin roles of a tenant (only the local cluster is valid).
        POST "/tenants/{tenant}" [Superuser] update_tenant, body::<TenantInfo>(TENANT_BODY), optional();
        /// Delete a tenant that has no namespaces, classes, tables or bindings.
        DELETE "/tenants/{tenant}" [Superuser] delete_tenant;
        /// List the namespaces of a tenant.
        GET "/namespaces/{tenant}" [TenantAdmin] namespaces;
        /// Get the supported policies of a namespace.
        GET "/namespaces/{tenant}/{namespace}" [TenantAdmin] show_policies;
        /// Create a namespace.
        PUT "/namespaces/{tenant}/{namespace}" [TenantAdmin] create_namespace,
            body::<Policies>("namespace policies"), optional();
        /// Delete a namespace that has no topics.
        DELETE "/namespaces/{tenant}/{namespace}" [TenantAdmin] delete_namespace;
        /// List the topics of a namespace as a pattern consumer sees them.
        GET "/namespaces/{tenant}/{namespace}/topics" [List] topic_lists::of_namespace, listing();
        /// Unload the topics of a namespace; their clients reconnect.
        PUT "/namespaces/{tenant}/{namespace}/unload" [Superuser] unload;
    };
    let below_namespace = namespace_operations::namespace_routes()
        .merge(grants::namespace_routes())
        .merge(offload::namespace_routes())
        .merge(entry_filters::namespace_routes())
        .merge(schemas::namespace_routes())
        .merge(policies::namespace_routes())
        .merge(retention::namespace_routes());
    top.merge(grants::bulk_routes()).nest("/namespaces/{tenant}/{namespace}", below_namespace)
}

async fn tenants(admin: Embedded) -> Json<Vec<String>> {
    Json(admin.broker.tenants())
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TenantInfo {
    #[serde(default)]
    allowed_clusters: Vec<String>,
    admin_roles: Option<BTreeSet<String>>,
}

async fn tenant(admin: Embedded, path: PathNames) -> ApiResult<Json<TenantInfo>> {
    if !admin.broker.tenants().contains(&path.tenant) {
        return Err(ApiError::missing_namespace("Tenant does not exist"));
    }
    let grants = admin.broker.grants(&GrantScope::Tenant(path.tenant));
    Ok(Json(TenantInfo {
        allowed_clusters: vec![admin.options.cluster.clone()],
        admin_roles: Some(grants.admins.clone()),
    }))
}

async fn create_tenant(
    admin: Embedded,
    path: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let admins = read_tenant(&admin, &body)?;
    admin.broker.create_tenant(&path.tenant).await?;
    set_admins(&admin, path.tenant, admins).await
}

async fn update_tenant(
    admin: Embedded,
    path: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let admins = read_tenant(&admin, &body)?;
    if !admin.broker.tenants().contains(&path.tenant) {
        return Err(ApiError::missing_namespace("Tenant does not exist"));
    }
    set_admins(&admin, path.tenant, admins).await
}

async fn set_admins(admin: &Embedded, tenant: String, admins: BTreeSet<String>) -> ApiResult<StatusCode> {
    let what = ("grant.set", format!("admin roles: {}", json!(admins)));
    grants::change(admin, GrantScope::Tenant(tenant), what, move |grants| grants.admins = admins).await
}

async fn delete_tenant(
    admin: Embedded,
    path: PathNames,
    QueryParams(params): QueryParams<ForceParams>,
) -> ApiResult<StatusCode> {
    // The broker reports a missing tenant and remaining namespaces, as Pulsar does.
    if admin.broker.namespaces(&path.tenant).is_ok_and(|namespaces| namespaces.is_empty()) {
        admin.refresh().await?;
        let (instance, tenant) = (admin.instance(), path.tenant.clone());
        blocking(&admin, move |_| weir_plan::ownership::check_owns_nothing(&instance, &tenant)).await??;
    }
    let deletion = admin.broker.delete_tenant(&path.tenant);
    let deleted = grants::delete_with(&admin, GrantScope::Tenant(path.tenant.clone()), deletion).await?;
    deleted.map_err(|error| deletion_error(error, params.force))
}

/// Validates the clusters in a tenant's request body, and returns its admin roles. An empty body means the local
/// cluster and no admins.
fn read_tenant(admin: &Embedded, body: &[u8]) -> ApiResult<BTreeSet<String>> {
    if body.trim_ascii().is_empty() {
        return Ok(BTreeSet::new());
    }
    let TenantInfo { allowed_clusters, admin_roles } = from_json(body, TENANT_BODY)?;
    let reject = |reason| Err(ApiError::invalid_for_pulsar(reason));
    if allowed_clusters.is_empty() {
        return reject("Clusters cannot be empty or blank");
    }
    match allowed_clusters.iter().all(|cluster| *cluster == admin.options.cluster) {
        true => Ok(admin_roles.unwrap_or_default()),
        false => reject("Clusters do not exist"),
    }
}

/// Maps a failed deletion to a response. Pulsar returns 409 if the resource is not empty and 412 if it is in
/// use. By default it also rejects `force`.
fn deletion_error(error: BrokerError, force: bool) -> ApiError {
    match error {
        BrokerError::InUse(reason) if force => {
            ApiError::unsupported(format!("{reason}, and force is not supported; delete its contents first"))
        }
        BrokerError::InUse(reason) => ApiError::conflict(reason),
        other => other.into(),
    }
}

async fn namespaces(admin: Embedded, path: PathNames) -> ApiResult<Json<Vec<NamespaceName>>> {
    Ok(Json(admin.broker.namespaces(&path.tenant)?))
}

async fn show_policies(admin: Embedded, namespace: NamespaceName) -> ApiResult<Json<PoliciesResponse>> {
    Ok(Json(NamespacePolicies::show(&admin, namespace)?))
}

async fn create_namespace(
    admin: Embedded,
    namespace: NamespaceName,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let initial_policies = NamespacePolicies::read(&admin, &body)?;
    admin.broker.create_namespace(&namespace).await?;
    initial_policies.persist(&admin, namespace).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn unload(admin: Embedded, namespace: NamespaceName) -> ApiResult<StatusCode> {
    admin.broker.unload_namespace(&namespace).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn delete_namespace(
    admin: Embedded,
    namespace: NamespaceName,
    QueryParams(params): QueryParams<ForceParams>,
) -> ApiResult<StatusCode> {
    let deletion = admin.broker.delete_namespace(&namespace);
    let deleted = grants::delete_with(&admin, GrantScope::Namespace(namespace.clone()), deletion).await?;
    deleted.map_err(|error| deletion_error(error, params.force))
}
