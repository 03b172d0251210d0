//! Handlers that list the topics of a namespace, in either mode.

use std::collections::BTreeMap;

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::Deserialize;
use weir_listing::{Client, ListResponse, Names, Query};
use weir_model::routes::ListAllTopics;
use weir_net::memory::with_guard;
use weir_types::{Domain, ListRequest, Mode, NamespaceName, TopicName};

use crate::http::access::Access;
use crate::http::declared::Answers;
use crate::http::errors::{ApiError, ApiResult};
use crate::http::extractors::QueryParams;
use crate::http::properties;
use crate::http::signature::{Describe, Signature};
use crate::pulsar::lookup::require_namespace;
use crate::{Admin, Shared};

pub(super) async fn all(
    _: QueryParams<ListAllTopics>,
    access: Access,
    namespace: NamespaceName,
) -> ApiResult<TopicListResponse> {
    require_namespace(&access.admin, &namespace)?;
    list_unfiltered(&access, namespace, Mode::All, &BTreeMap::new()).await
}

/// Lists all topics, including system topics, without calling the lister. A caller that requests system
/// topics is an administrator and sees all other topics too.
async fn list_unfiltered(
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
    listing_response(admin, admin.backend().all_topics(namespace, mode).await.map_err(Into::into))
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TopicsParams {
    mode: Mode,
    /// In the form `key=value,key=value`.
    properties: String,
    include_system_topic: bool,
}

/// Lists topics for a pattern subscription of a client with an HTTP service URL. Listing rules apply, as they
/// do in the binary protocol. Pulsar has no `properties` parameter on this route, but weir accepts it
/// ([`properties::parse`]).
pub(crate) async fn of_namespace(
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

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListParams {
    /// In the form `key=value,key=value`.
    properties: String,
    include_system_topic: bool,
    bundle: String,
}

/// Lists the topics visible to a client with the given properties (see [`properties::parse`]). Partitions are
/// listed individually.
pub(crate) async fn of_domain(
    admin: Shared,
    access: Access,
    Extension(domain): Extension<Domain>,
    namespace: NamespaceName,
    QueryParams(params): QueryParams<ListParams>,
) -> ApiResult<TopicListResponse> {
    let properties = properties::parse(&params.properties).map_err(ApiError::bad_request)?;
    require_namespace(&admin, &namespace)?;
    if !params.bundle.trim().is_empty() {
        admin.backend().check_bundle(&namespace, &params.bundle)?;
    }
    let mode = match domain {
        Domain::Persistent => Mode::Persistent,
        Domain::NonPersistent => Mode::NonPersistent,
    };
    if params.include_system_topic {
        return list_unfiltered(&access, namespace, mode, &properties).await;
    }
    list(&admin, None, ListRequest { namespace, mode, properties, role: access.caller.role }).await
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
async fn list(admin: &Admin, client: Option<Client>, request: ListRequest) -> ApiResult<TopicListResponse> {
    let query = Query { request, pattern: None, hash: None };
    let listed = async { Ok(admin.backend().list(admin.listing.accept(client.as_ref(), query)?).await?) };
    listing_response(admin, listed.await)
}

/// A JSON list of topic names. It holds its memory reservation until the response is fully sent.
pub(crate) struct TopicListResponse(Names);

impl IntoResponse for TopicListResponse {
    fn into_response(self) -> Response {
        /// Two quotes and one byte that covers the brackets. The comma is counted with the name.
        const OVERHEAD_PER_NAME: usize = 3;
        let mut json = Vec::with_capacity(self.0.bytes() + OVERHEAD_PER_NAME * self.0.len() + 2);
        match serde_json::to_writer(&mut json, &self.0) {
            Ok(()) => {
                ([(header::CONTENT_TYPE, "application/json")], with_guard(json, self.0)).into_response()
            }
            Err(error) => ApiError::internal(error).into_response(),
        }
    }
}

fn listing_response(admin: &Admin, result: ApiResult<ListResponse>) -> ApiResult<TopicListResponse> {
    let counter = if result.is_ok() { &admin.metrics.listings } else { &admin.metrics.listings_failed };
    counter.inc();
    Ok(TopicListResponse(result?.topics))
}

impl Describe for TopicListResponse {
    fn describe(signature: &mut Signature) {
        Json::<Vec<TopicName>>::describe(signature);
    }
}

impl Answers<Vec<String>> for TopicListResponse {}
