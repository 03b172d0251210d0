//! Admin routes for tenants and namespaces.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use weir_broker::BrokerError;
use weir_listing::{Client, ListResponse, Names, Query};
use weir_net::memory::with_guard;
use weir_types::access::GrantScope;
use weir_types::{ListRequest, Mode, NamespaceName};

use super::access::Access;
use super::errors::{ApiError, ApiResult};
use super::extractors::{ForceParams, PathNames, QueryParams, RequestBody, from_json};
use super::lookup::require_namespace;
use super::namespace_policies::{NamespacePolicies, Policies, PoliciesResponse};
use super::route_builder::{Api, get, put};
use super::{
    Admin, Shared, entry_filters, grants, namespace_operations, offload, policies, properties, retention,
    schemas,
};

const TENANT_BODY: &str = "{\"adminRoles\": [\"…\"], \"allowedClusters\": [\"…\"]}";

pub(super) fn routes() -> Api {
    let tenant = get(tenant, "Get a tenant")
        .put(create_tenant, "Create a tenant")
        .optional_body::<TenantInfo>(TENANT_BODY)
        .post(update_tenant, "Replace the admin roles of a tenant (only the local cluster is valid)")
        .optional_body::<TenantInfo>(TENANT_BODY)
        .delete(delete_tenant, "Delete a tenant that has no namespaces");
    let namespace = get(show_policies, "Get the supported policies of a namespace")
        .put(create_namespace, "Create a namespace")
        .optional_body::<Policies>("namespace policies (optional)")
        .delete(delete_namespace, "Delete a namespace that has no topics");
    let topics = get(topics, "List the topics of a namespace as a pattern consumer sees them").listing();
    let below_namespace = Api::new()
        .route("/topics", topics)
        .route("/unload", put(unload, "Unload the topics of a namespace; their clients reconnect"))
        .merge(namespace_operations::namespace_routes())
        .merge(grants::namespace_routes())
        .merge(offload::namespace_routes())
        .merge(entry_filters::namespace_routes())
        .merge(schemas::namespace_routes())
        .merge(policies::namespace_routes())
        .merge(retention::namespace_routes());
    Api::new()
        .merge(grants::bulk_routes())
        .route("/tenants", get(tenants, "List tenants"))
        .route("/tenants/{tenant}", tenant)
        .route("/namespaces/{tenant}", get(namespaces, "List the namespaces of a tenant"))
        .route("/namespaces/{tenant}/{namespace}", namespace)
        .nest("/namespaces/{tenant}/{namespace}", below_namespace)
}

/// Returns weir's own route for unfiltered topic listings.
pub(super) fn all_topics_routes() -> Api {
    let methods =
        get(get_all_topics, "List all topics of a namespace, bypassing the active lister").listing();
    Api::new().route("/topics/{tenant}/{namespace}", methods)
}

async fn get_all_topics(access: Access, namespace: NamespaceName) -> ApiResult<TopicListResponse> {
    require_namespace(&access.admin, &namespace)?;
    list_unfiltered(&access, namespace, Mode::All, &BTreeMap::new()).await
}

/// Lists all topics, including system topics, without calling the lister. A caller that requests system
/// topics is an administrator and sees all other topics too.
pub(super) async fn list_unfiltered(
    access: &Access,
    namespace: NamespaceName,
    mode: Mode,
    properties: &BTreeMap<String, String>,
) -> ApiResult<TopicListResponse> {
    access.require_owner(Some(namespace.tenant())).await?;
    let admin = &access.admin;
    if !properties.is_empty() {
        return Err(ApiError::bad_request(
            "includeSystemTopic lists all topics and cannot be combined with properties",
        ));
    }
    match &admin.gateway {
        Some(gateway) => listing_response(admin, gateway.all_topics(namespace, mode).await),
        None => listing_response(admin, admin.listing.all(namespace, mode).await),
    }
}

async fn tenants(admin: Shared) -> Json<Vec<String>> {
    Json(admin.broker.tenants())
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TenantInfo {
    #[serde(default)]
    allowed_clusters: Vec<String>,
    admin_roles: Option<BTreeSet<String>>,
}

async fn tenant(admin: Shared, path: PathNames) -> ApiResult<Json<TenantInfo>> {
    if !admin.broker.tenants().contains(&path.tenant) {
        return Err(ApiError::not_found("Tenant does not exist"));
    }
    let grants = admin.broker.grants(&GrantScope::Tenant(path.tenant));
    Ok(Json(TenantInfo {
        allowed_clusters: vec![admin.options.cluster.clone()],
        admin_roles: Some(grants.admins.clone()),
    }))
}

async fn create_tenant(
    access: Access,
    path: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let admins = read_tenant(&access.admin, &body)?;
    access.admin.broker.create_tenant(&path.tenant).await?;
    set_admins(&access, path.tenant, admins).await
}

async fn update_tenant(
    access: Access,
    path: PathNames,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let admins = read_tenant(&access.admin, &body)?;
    if !access.admin.broker.tenants().contains(&path.tenant) {
        return Err(ApiError::not_found("Tenant does not exist"));
    }
    set_admins(&access, path.tenant, admins).await
}

async fn set_admins(access: &Access, tenant: String, admins: BTreeSet<String>) -> ApiResult<StatusCode> {
    let what = ("grant.set", format!("admin roles: {}", json!(admins)));
    grants::change(access, GrantScope::Tenant(tenant), what, move |grants| grants.admins = admins).await
}

async fn delete_tenant(
    access: Access,
    path: PathNames,
    QueryParams(params): QueryParams<ForceParams>,
) -> ApiResult<StatusCode> {
    let deletion = access.admin.broker.delete_tenant(&path.tenant);
    let deleted = grants::delete_with(&access, GrantScope::Tenant(path.tenant.clone()), deletion).await;
    deleted.map_err(|error| deletion_error(error, params.force))
}

/// Validates the clusters in a tenant's request body, and returns its admin roles. An empty body means the local
/// cluster and no admins.
fn read_tenant(admin: &Admin, body: &[u8]) -> ApiResult<BTreeSet<String>> {
    if body.trim_ascii().is_empty() {
        return Ok(BTreeSet::new());
    }
    let TenantInfo { allowed_clusters, admin_roles } = from_json(body, TENANT_BODY)?;
    let reject = |reason| Err(ApiError::new(StatusCode::PRECONDITION_FAILED, reason));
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

async fn namespaces(admin: Shared, path: PathNames) -> ApiResult<Json<Vec<NamespaceName>>> {
    Ok(Json(admin.broker.namespaces(&path.tenant)?))
}

async fn show_policies(admin: Shared, namespace: NamespaceName) -> ApiResult<Json<PoliciesResponse>> {
    Ok(Json(NamespacePolicies::show(&admin, namespace)?))
}

async fn create_namespace(
    admin: Shared,
    access: Access,
    namespace: NamespaceName,
    RequestBody(body): RequestBody,
) -> ApiResult<StatusCode> {
    let initial_policies = NamespacePolicies::read(&admin, &body)?;
    admin.broker.create_namespace(&namespace).await?;
    initial_policies.persist(&access, namespace).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn unload(admin: Shared, namespace: NamespaceName) -> ApiResult<StatusCode> {
    admin.broker.unload_namespace(&namespace).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn delete_namespace(
    access: Access,
    namespace: NamespaceName,
    QueryParams(params): QueryParams<ForceParams>,
) -> ApiResult<StatusCode> {
    let deletion = access.admin.broker.delete_namespace(&namespace);
    let deleted = grants::delete_with(&access, GrantScope::Namespace(namespace.clone()), deletion).await;
    deleted.map_err(|error| deletion_error(error, params.force))
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
struct TopicsParams {
    mode: Mode,
    /// In the form `key=value,key=value`.
    properties: String,
    include_system_topic: bool,
}

/// Lists topics for a pattern subscription of a client with an HTTP service URL. Listing rules apply, as they
/// do in the binary protocol. Pulsar has no `properties` parameter on this route, but weir accepts it
/// ([`properties::parse`]).
async fn topics(
    admin: Shared,
    access: Access,
    headers: HeaderMap,
    namespace: NamespaceName,
    QueryParams(TopicsParams { mode, properties, include_system_topic }): QueryParams<TopicsParams>,
) -> ApiResult<TopicListResponse> {
    let properties = properties::parse(&properties).map_err(ApiError::bad_request)?;
    require_namespace(&admin, &namespace)?;
    if include_system_topic {
        return list_unfiltered(&access, namespace, mode, &properties).await;
    }
    let client = client(&access, &headers);
    list(&admin, Some(client), ListRequest { namespace, mode, properties, role: access.caller.role }).await
}

/// Returns the client that listing rules are matched against.
fn client(access: &Access, headers: &HeaderMap) -> Client {
    /// REST listings have no pattern, so no per-connection state is stored.
    const NO_CONNECTION: u64 = u64::MAX;
    let version = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    let (peer, role) = (access.peer.address.ip().to_string(), access.caller.role.clone());
    Client { connection: NO_CONNECTION, peer, version: version.to_owned(), role }
}

/// Lists topics through the same code path as the binary protocol. Without a `client`, only the
/// listing rules for a role apply.
pub(super) async fn list(
    admin: &Admin,
    client: Option<Client>,
    request: ListRequest,
) -> ApiResult<TopicListResponse> {
    let query = Query { request, pattern: None, hash: None };
    match (&admin.gateway, &client) {
        (Some(gateway), client) => listing_response(admin, gateway.list(client.as_ref(), query).await),
        (None, Some(client)) => listing_response(admin, admin.listing.list_for(client, query).await),
        (None, None) => listing_response(admin, admin.listing.list(query).await),
    }
}

/// A JSON list of topic names. It holds its memory reservation until the response is fully sent.
pub(super) struct TopicListResponse(Names);

impl IntoResponse for TopicListResponse {
    fn into_response(self) -> Response {
        /// Two quotes and one byte that covers the brackets. The comma is counted with the name.
        const OVERHEAD_PER_NAME: usize = 3;
        let mut json = Vec::with_capacity(self.0.bytes() + OVERHEAD_PER_NAME * self.0.len() + 2);
        match serde_json::to_writer(&mut json, &self.0) {
            Ok(()) => {
                ([(header::CONTENT_TYPE, "application/json")], with_guard(json, self.0)).into_response()
            }
            Err(error) => ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

fn listing_response(
    admin: &Admin,
    result: Result<ListResponse, impl Into<ApiError>>,
) -> ApiResult<TopicListResponse> {
    let counter = if result.is_ok() { &admin.metrics.listings } else { &admin.metrics.listings_failed };
    counter.inc();
    Ok(TopicListResponse(result.map_err(Into::into)?.topics))
}
