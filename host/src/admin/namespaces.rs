//! Admin routes for tenants and namespaces.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use axum::Json;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Value, json};
use weir_broker::{BrokerError, NamespaceName, PolicyOf};
use weir_extension::{ListRequest, Mode};
use weir_listing::{Answer, Client, ListError, Names, Query};

use super::api::{Api, get, put};
use super::brought::Brought;
use super::errors::Refusal;
use super::names::{InNamespace, One, Params, Sent, from_json};
use super::{
    Admin, Shared, backlogs, deduplication, entry_filters, message_ttl, offload, properties, retention,
    schemas,
};
use crate::kept::keeping;

pub(super) fn routes() -> Api {
    const CLUSTERS: &str = "{\"allowedClusters\": [\"…\"]}";
    let tenant = get(tenant, "Get a tenant")
        .put(create_tenant, "Create a tenant")
        .body(CLUSTERS)
        .post(update_tenant, "Update the allowed clusters of a tenant (only the local cluster is valid)")
        .body(CLUSTERS)
        .delete(delete_tenant, "Delete a tenant that has no namespaces")
        .query(&["force"]);
    let namespace = get(policies, "Get the supported policies of a namespace")
        .put(create_namespace, "Create a namespace")
        .body("namespace policies (optional)")
        .delete(delete_namespace, "Delete a namespace that has no topics")
        .query(&["force"]);
    let topics = get(topics, "List the topics of a namespace as a pattern consumer sees them").listing();
    Api::new()
        .route("/tenants", get(tenants, "List tenants"))
        .route("/tenants/{tenant}", tenant)
        .route("/namespaces/{tenant}", get(namespaces, "List the namespaces of a tenant"))
        .route("/namespaces/{tenant}/{namespace}", namespace)
        .route(
            "/namespaces/{tenant}/{namespace}/topics",
            topics.query(&["mode", "properties", "includeSystemTopic"]),
        )
        .route(
            "/namespaces/{tenant}/{namespace}/unload",
            put(unload, "Unload the topics of a namespace; their clients reconnect"),
        )
        .merge(backlogs::of_namespaces())
        .merge(offload::of_namespaces())
        .merge(entry_filters::of_namespaces())
        .merge(schemas::of_namespaces())
        .merge(deduplication::of_namespaces())
        .merge(message_ttl::of_namespaces())
        .merge(retention::of_namespaces())
}

/// Returns weir's own route for unfiltered topic listings.
pub(super) fn all_topics() -> Api {
    let all = get(all_of, "List all topics of a namespace, bypassing the active lister").listing();
    Api::new().route("/topics/{tenant}/{namespace}", all)
}

async fn all_of(State(admin): Shared, InNamespace(namespace): InNamespace) -> Result<Listed, Refusal> {
    exists(&admin, &namespace)?;
    all(&admin, namespace, Mode::All, &BTreeMap::new()).await
}

/// Lists all topics, including system topics, without calling the lister. A caller that requests system
/// topics is an administrator and sees all other topics too.
pub(super) async fn all(
    admin: &Admin,
    namespace: NamespaceName,
    mode: Mode,
    properties: &BTreeMap<String, String>,
) -> Result<Listed, Refusal> {
    if !properties.is_empty() {
        return Err(Refusal::bad_request(
            "includeSystemTopic lists all topics and cannot be combined with properties",
        ));
    }
    listed(admin, admin.listing.all(namespace, mode).await)
}

async fn tenants(State(admin): Shared) -> Json<Vec<String>> {
    Json(admin.broker.tenants())
}

async fn tenant(State(admin): Shared, One(tenant): One) -> Result<Json<Value>, Refusal> {
    if !admin.broker.tenants().contains(&tenant) {
        return Err(Refusal::not_found("Tenant does not exist"));
    }
    Ok(Json(json!({ "adminRoles": [], "allowedClusters": [admin.config.broker.cluster] })))
}

async fn create_tenant(
    State(admin): Shared,
    One(tenant): One,
    Sent(body): Sent,
) -> Result<StatusCode, Refusal> {
    check_clusters(&admin, &body)?;
    admin.broker.create_tenant(&tenant).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn update_tenant(State(admin): Shared, one: One, Sent(body): Sent) -> Result<StatusCode, Refusal> {
    check_clusters(&admin, &body)?;
    tenant(State(admin), one).await.map(|_| StatusCode::NO_CONTENT)
}

async fn delete_tenant(
    State(admin): Shared,
    One(tenant): One,
    Params(params): Params<DeleteParams>,
) -> Result<StatusCode, Refusal> {
    admin.broker.delete_tenant(&tenant).await.map_err(|error| not_empty(error, params.force))?;
    Ok(StatusCode::NO_CONTENT)
}

/// Validates the clusters in a tenant's request body. Its roles are not supported. An empty body means the
/// local cluster.
fn check_clusters(admin: &Admin, body: &[u8]) -> Result<(), Refusal> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct TenantInfo {
        #[serde(default)]
        allowed_clusters: Vec<String>,
    }
    if body.trim_ascii().is_empty() {
        return Ok(());
    }
    let TenantInfo { allowed_clusters } = from_json(body, "{\"allowedClusters\": [\"…\"]}")?;
    let wrong = |reason| Err(Refusal::new(StatusCode::PRECONDITION_FAILED, reason));
    if allowed_clusters.is_empty() {
        return wrong("Clusters cannot be empty or blank");
    }
    match allowed_clusters.iter().all(|cluster| *cluster == admin.config.broker.cluster) {
        true => Ok(()),
        false => wrong("Clusters do not exist"),
    }
}

#[derive(Deserialize)]
struct DeleteParams {
    #[serde(default)]
    force: bool,
}

/// Maps a failed deletion to a response. Pulsar returns 409 if the resource is not empty and 412 if it is in
/// use. By default it also rejects `force`.
fn not_empty(error: BrokerError, force: bool) -> Refusal {
    match error {
        BrokerError::InUse(reason) if force => {
            Refusal::unsupported(format!("{reason}, and force is not supported; delete its contents first"))
        }
        BrokerError::InUse(reason) => Refusal::conflict(reason),
        other => other.into(),
    }
}

async fn namespaces(State(admin): Shared, One(tenant): One) -> Result<Json<Vec<NamespaceName>>, Refusal> {
    Ok(Json(admin.broker.namespaces(&tenant)?))
}

async fn policies(State(admin): Shared, InNamespace(namespace): InNamespace) -> Result<Json<Value>, Refusal> {
    Ok(Json(Brought::show(&admin, namespace)?))
}

async fn create_namespace(
    State(admin): Shared,
    InNamespace(namespace): InNamespace,
    Sent(body): Sent,
) -> Result<StatusCode, Refusal> {
    let of = PolicyOf::Namespace(namespace.clone());
    let brought = Brought::read(&admin, &body)?;
    admin.broker.create_namespace(&namespace).await?;
    brought.keep(&admin, of).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn unload(State(admin): Shared, InNamespace(namespace): InNamespace) -> Result<StatusCode, Refusal> {
    admin.broker.unload_namespace(&namespace).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn delete_namespace(
    State(admin): Shared,
    InNamespace(namespace): InNamespace,
    Params(params): Params<DeleteParams>,
) -> Result<StatusCode, Refusal> {
    admin.broker.delete_namespace(&namespace).await.map_err(|error| not_empty(error, params.force))?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TopicsParams {
    #[serde(default)]
    mode: Mode,
    #[serde(default)]
    properties: String,
    #[serde(default)]
    include_system_topic: bool,
}

/// Lists topics for a pattern subscription of a client with an HTTP service URL. Listing rules apply, as they
/// do in the binary protocol. Pulsar has no `properties` parameter on this route, but weir accepts it
/// ([`properties::parse`]).
async fn topics(
    State(admin): Shared,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    InNamespace(namespace): InNamespace,
    Params(TopicsParams { mode, properties, include_system_topic }): Params<TopicsParams>,
) -> Result<Listed, Refusal> {
    let properties = properties::parse(&properties).map_err(Refusal::bad_request)?;
    exists(&admin, &namespace)?;
    if include_system_topic {
        return all(&admin, namespace, mode, &properties).await;
    }
    let version = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    let client =
        Client { connection: NO_CONNECTION, peer: peer.ip().to_string(), version: version.to_owned() };
    let query = Query { request: ListRequest { namespace, mode, properties }, pattern: None, hash: None };
    listed(&admin, admin.listing.list_for(&client, query).await)
}

/// Placeholder connection ID. REST listings have no pattern, so no per-connection state is stored.
const NO_CONNECTION: u64 = u64::MAX;

/// Lists topics through the same code path as the binary protocol. The caller supplies its own properties, so
/// listing rules do not apply.
pub(super) async fn list(admin: &Admin, request: ListRequest) -> Result<Listed, Refusal> {
    listed(admin, admin.listing.list(Query { request, pattern: None, hash: None }).await)
}

/// A JSON list of topic names. It holds its memory reservation until the response is fully sent.
pub(super) struct Listed(Names);

impl IntoResponse for Listed {
    fn into_response(self) -> Response {
        /// Two quotes and one byte that covers the brackets. The comma is counted with the name.
        const QUOTED: usize = 3;
        let mut json = Vec::with_capacity(self.0.bytes() + QUOTED * self.0.len() + 2);
        match serde_json::to_writer(&mut json, &self.0) {
            Ok(()) => ([(header::CONTENT_TYPE, "application/json")], keeping(json, self.0)).into_response(),
            Err(error) => Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

fn listed(admin: &Admin, answer: Result<Answer, ListError>) -> Result<Listed, Refusal> {
    match answer {
        Ok(answer) => {
            admin.metrics.listings.inc();
            Ok(Listed(answer.topics))
        }
        Err(error) => {
            admin.metrics.listings_failed.inc();
            Err(error.into())
        }
    }
}

pub(super) fn exists(admin: &Admin, namespace: &NamespaceName) -> Result<(), Refusal> {
    match admin.broker.has_namespace(namespace) {
        true => Ok(()),
        false => Err(Refusal::not_found("Namespace does not exist")),
    }
}
